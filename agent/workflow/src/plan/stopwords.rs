//! The stopwords of a table's FULLTEXT indexes. InnoDB takes them from the session that builds an index. They are not
//! part of the table's definition, and it reports them only for the name of the table's file.

use super::table::{Name, literal};

/// MySQL appends this to the file names that Windows reserves, such as `con`.
const RESERVED_SUFFIX: &str = "@@@";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stopwords {
    Off,
    BuiltIn,
    /// The table that lists them, as `schema/table`.
    Listed(String),
}

impl Stopwords {
    pub fn of(is_enabled: &str, table: &str) -> Self {
        match (is_enabled, table) {
            ("0", _) => Self::Off,
            (_, "") => Self::BuiltIn,
            _ => Self::Listed(table.to_owned()),
        }
    }

    /// The statement after which a session builds indexes with these stopwords.
    pub fn setting(&self) -> String {
        let (is_enabled, table) = match self {
            Self::Off => (0, "NULL".to_owned()),
            Self::BuiltIn => (1, "NULL".to_owned()),
            Self::Listed(table) => (1, literal(table)),
        };
        format!(
            "SET innodb_ft_enable_stopword = {is_enabled}, innodb_ft_user_stopword_table = {table}"
        )
    }
}

/// A table's file name, with a regular expression in place of each character outside ASCII.
fn encoded(name: &Name) -> [String; 2] {
    let letter = |it: char| match it {
        _ if it.is_ascii_alphanumeric() || it == '_' => it.to_string(),
        _ if it.is_ascii() => format!("@{:04x}", u32::from(it)),
        _ => "@(..|[0-9a-f]{4})".to_owned(),
    };
    [&name.schema, &name.table].map(|it| it.chars().map(letter).collect())
}

/// A query for the names that InnoDB may have for this table. Only a name outside ASCII needs a search of all tables.
pub fn file_names_query(name: &Name) -> String {
    let [schema, table] = encoded(name);
    if name.schema.is_ascii() && name.table.is_ascii() {
        return format!(
            "SELECT IF(@@lower_case_table_names, LOWER(name), name) FROM (SELECT '{schema}/{table}' AS name \
             UNION ALL SELECT '{schema}/{table}{RESERVED_SUFFIX}' UNION ALL SELECT '{schema}{RESERVED_SUFFIX}/{table}') AS names"
        );
    }
    format!(
        "SELECT name FROM information_schema.innodb_tables \
         WHERE REGEXP_LIKE(name, '^{schema}({RESERVED_SUFFIX})?/{table}({RESERVED_SUFFIX})?$', IF(@@lower_case_table_names, 'i', 'c'))"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_encoded_as_in_file_names() {
        let found = encoded(&Name::new("k$_80", "a'b/é"));
        assert_eq!(found, ["k@0024_80", "a@0027b@002f@(..|[0-9a-f]{4})"]);
    }

    #[test]
    fn the_list_does_not_matter_when_stopwords_are_off() {
        assert_eq!(Stopwords::of("0", "shop/stop"), Stopwords::of("0", ""));
        assert_ne!(Stopwords::of("1", "shop/stop"), Stopwords::of("1", ""));
    }
}
