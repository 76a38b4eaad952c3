//! Parses the `metadata` file of a mydumper folder for the number of rows dumped from each table. That number is the
//! only way to detect a missing data file.

/// The row count from one table's section of the file.
#[derive(Debug, PartialEq, Eq)]
pub struct Count {
    pub database: String,
    pub table: String,
    pub rows: u64,
}

/// Parses the row counts. Empty for versions of mydumper that record none.
pub fn counts(text: &str) -> Vec<Count> {
    let (mut counts, mut section) = (Vec::new(), None::<(&str, &str)>);
    for line in text.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            let quoted = name.trim_matches(['`', '"']);
            section = quoted.split_once("`.`").or(quoted.split_once("\".\""));
        }
        let (Some((database, table)), Some((key, value))) = (section, line.split_once('=')) else {
            continue;
        };
        match (key.trim(), value.trim().parse::<u64>()) {
            // A section is named after the table's files, which differs from the table's name for unusual characters.
            ("real_table_name", _) => section = Some((database, value.trim())),
            ("rows", Ok(rows)) => counts.push(Count {
                database: database.to_owned(),
                table: table.to_owned(),
                rows,
            }),
            _ => {}
        }
    }
    counts
}
