//! A table name in a vschema or statement: `table` or `keyspace.table`.

use std::fmt;
use std::str::FromStr;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableName {
    /// `None` means whichever keyspace has the table.
    pub keyspace: Option<String>,
    pub table: String,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid table name: {0}, it must be `table` or `keyspace.table`")]
pub struct TableNameError(String);

/// The keyspace and the table may each be quoted with backticks.
impl FromStr for TableName {
    type Err = TableNameError;

    fn from_str(text: &str) -> Result<Self, TableNameError> {
        let plain = |name: &str| {
            let inner = name
                .strip_prefix('`')
                .and_then(|name| name.strip_suffix('`'));
            let name = inner.unwrap_or(name).trim();
            let is_whole = !name.is_empty() && !name.contains(['.', '`']);
            is_whole.then(|| name.to_owned())
        };
        let (keyspace, table) = match text.split_once('.') {
            Some((keyspace, table)) => (Some(plain(keyspace)), table),
            None => (None, text),
        };
        match (keyspace, plain(table)) {
            (Some(None), _) | (_, None) => Err(TableNameError(text.to_owned())),
            (keyspace, Some(table)) => Ok(TableName {
                keyspace: keyspace.flatten(),
                table,
            }),
        }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(keyspace) = &self.keyspace {
            write!(f, "{keyspace}.")?;
        }
        f.write_str(&self.table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_name_is_parsed_with_or_without_a_keyspace() {
        for (text, printed) in [
            ("a", Some("a")),
            ("ks.a", Some("ks.a")),
            ("`ks`.`a`", Some("ks.a")),
            ("", None),
            ("ks.", None),
            (".a", None),
            ("a.b.c", None),
        ] {
            let name = text.parse::<TableName>().ok();
            assert_eq!(
                name.map(|name| name.to_string()).as_deref(),
                printed,
                "{text}"
            );
        }
    }
}
