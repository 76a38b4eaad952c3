//! The stopwords of a table's FULLTEXT indexes. InnoDB takes them from the session that builds an index. They are not
//! part of the table's definition, and it reports them only for the name of the table's file.

use vt_client::{Connection, ConnectionError, QUERY_TIME_MAX};

use crate::error::{BackupError, Result};
use crate::server::{Queries as _, constant};
use crate::tables::Table;

/// InnoDB reports on the one table that a global variable names, so readers take turns.
const LOCK: &str = "'vitrail$stopwords'";
const WRONG_VALUE_FOR_VARIABLE: u16 = 1231;
const OF_SESSION: &str = "SELECT @@innodb_ft_enable_stopword, COALESCE(@@innodb_ft_user_stopword_table, @@innodb_ft_server_stopword_table)";
const OF_CHOSEN_TABLE: &str = "SELECT MAX(IF(`key` = 'use_stopword', value, NULL)), MAX(IF(`key` = 'stopword_table_name', value, NULL)) \
    FROM information_schema.innodb_ft_config";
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
    fn of(is_enabled: &str, table: &str) -> Self {
        match (is_enabled, table) {
            ("0", _) => Self::Off,
            (_, "") => Self::BuiltIn,
            _ => Self::Listed(table.to_owned()),
        }
    }

    /// Those with which the session would build an index.
    pub async fn of_session(connection: &mut Connection) -> Result<Self> {
        Self::read(connection, OF_SESSION).await
    }

    /// `None` if the table has no FULLTEXT index. Empty if InnoDB cannot tell at present, and several if the table's name
    /// cannot be told from a similar one.
    pub async fn of_table(connection: &mut Connection, table: &Table) -> Result<Option<Vec<Self>>> {
        if fulltext_indexes(connection, table).await?.is_empty() {
            return Ok(None);
        }
        let files = connection.column(&file_names_query(table)).await?;
        if connection
            .column(&format!("SELECT GET_LOCK({LOCK}, 10)"))
            .await?
            != ["1"]
        {
            return Ok(Some(Vec::new()));
        }
        let found = Self::of_files(connection, &files).await;
        connection.run(&format!("DO RELEASE_LOCK({LOCK})")).await?;
        found.map(Some)
    }

    /// Makes the session build indexes with these stopwords. Returns false if the server no longer offers them.
    pub async fn choose(&self, connection: &mut Connection) -> Result<bool> {
        Ok(accepts(connection, &self.setting()).await?
            && Self::of_session(connection).await? == *self)
    }

    async fn of_files(connection: &mut Connection, files: &[String]) -> Result<Vec<Self>> {
        let choose = |value: &str| format!("SET GLOBAL innodb_ft_aux_table = {value}");
        let before = connection
            .column("SELECT @@innodb_ft_aux_table")
            .await?
            .concat();
        let mut found = Vec::new();
        for file in files {
            if accepts(connection, &choose(&constant(file))).await? {
                found.push(Self::read(connection, OF_CHOSEN_TABLE).await?);
            }
        }
        if before.is_empty() || !accepts(connection, &choose(&constant(&before))).await? {
            connection.run(&choose("NULL")).await?;
        }
        found.dedup();
        Ok(found)
    }

    async fn read(connection: &mut Connection, query: &str) -> Result<Self> {
        let row = connection.texts(query, QUERY_TIME_MAX).await?.pop();
        let [is_enabled, table] = row.unwrap_or_default();
        Ok(Self::of(&is_enabled, &table))
    }

    fn setting(&self) -> String {
        let (is_enabled, table) = match self {
            Self::Off => (0, "NULL".to_owned()),
            Self::BuiltIn => (1, "NULL".to_owned()),
            Self::Listed(table) => (1, constant(table)),
        };
        format!(
            "SET innodb_ft_enable_stopword = {is_enabled}, innodb_ft_user_stopword_table = {table}"
        )
    }
}

/// Runs a SET of a variable that names a table. Returns false if there is no suitable table of that name.
async fn accepts(connection: &mut Connection, setting: &str) -> Result<bool> {
    match connection.run(setting).await {
        Err(BackupError::Server(ConnectionError::Refused {
            code: WRONG_VALUE_FOR_VARIABLE,
            ..
        })) => Ok(false),
        other => other.map(|()| true),
    }
}

/// The names of the table's FULLTEXT indexes.
pub(crate) async fn fulltext_indexes(
    connection: &mut Connection,
    table: &Table,
) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT DISTINCT index_name FROM information_schema.statistics WHERE table_schema = {} AND table_name = {} \
         AND index_type = 'FULLTEXT'",
        constant(&table.schema),
        constant(&table.name)
    );
    connection.column(&sql).await
}

/// A table's file name, with a regular expression in place of each character outside ASCII.
fn encoded(table: &Table) -> [String; 2] {
    let letter = |it: char| match it {
        _ if it.is_ascii_alphanumeric() || it == '_' => it.to_string(),
        _ if it.is_ascii() => format!("@{:04x}", u32::from(it)),
        _ => "@(..|[0-9a-f]{4})".to_owned(),
    };
    [&table.schema, &table.name].map(|it| it.chars().map(letter).collect())
}

/// A query for the names that InnoDB may have for this table. Only a name outside ASCII needs a search of all tables.
fn file_names_query(table: &Table) -> String {
    let is_ascii = table.schema.is_ascii() && table.name.is_ascii();
    let [schema, table] = encoded(table);
    if is_ascii {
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
        let found = encoded(&Table {
            schema: "k$_80".to_owned(),
            name: "a'b/é".to_owned(),
        });
        assert_eq!(found, ["k@0024_80", "a@0027b@002f@(..|[0-9a-f]{4})"]);
    }

    #[test]
    fn the_list_does_not_matter_when_stopwords_are_off() {
        assert_eq!(Stopwords::of("0", "shop/stop"), Stopwords::of("0", ""));
        assert_ne!(Stopwords::of("1", "shop/stop"), Stopwords::of("1", ""));
    }
}
