//! The keys that tables have, and those that they had. The binary log names neither, and a stream that lags needs the keys
//! of the time that it has reached. So the primary's agent notes them in a replicated table, as does a router before DDL.

use std::collections::BTreeMap;

use crate::atomic_commit::{SCHEMA, literal};
use crate::workflow::HIDDEN_PREFIX;

pub const KEY_HISTORY: &str = "key_history";
/// The time of the server, in microseconds.
pub const CLOCK: &str = "CAST(UNIX_TIMESTAMP(SYSDATE(6)) * 1000000 AS UNSIGNED)";
/// The number of columns of [`Key::query`].
const FIELDS: usize = 10;

#[must_use]
pub fn create_table() -> String {
    // A key that is gone was dropped between `seen_us` and `gone_us`.
    format!(
        "CREATE TABLE IF NOT EXISTS {SCHEMA}.{KEY_HISTORY} (digest BINARY(32) NOT NULL PRIMARY KEY, keyspace VARBINARY(256) NOT NULL, \
         definition BLOB NOT NULL, seen_us BIGINT UNSIGNED NOT NULL, gone_us BIGINT UNSIGNED, KEY (keyspace)) ENGINE = InnoDB"
    )
}

/// The keyspace of a shard's schema.
#[must_use]
pub fn keyspace_of(schema: &str) -> &str {
    schema.split('$').next().unwrap_or_default()
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyColumn {
    pub name: String,
    /// Empty if the column holds no text.
    pub collation: String,
    pub of_parent: String,
}

/// A unique key, or a foreign key. It is the same in all shards of a keyspace.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub keyspace: String,
    pub table: String,
    pub name: String,
    /// These four are empty for a unique key.
    pub parent_keyspace: String,
    pub parent: String,
    pub delete_rule: String,
    pub update_rule: String,
    pub columns: Vec<KeyColumn>,
}

impl Key {
    /// A condition for [`Self::query`]. Only the unique keys of shards can pass their values on, and the log names primary keys.
    pub const MAY_BE_NEEDED: &str = "k.constraint_name <> 'PRIMARY' AND (k.referenced_table_name IS NOT NULL OR INSTR(k.table_schema, '$'))";

    /// Whether the history is to have such a key.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        (self.is_unique() || self.cascades())
            && ![&self.table, &self.parent]
                .iter()
                .any(|it| it.starts_with(HIDDEN_PREFIX))
    }

    /// The value of its row's primary key, as SQL.
    #[must_use]
    pub fn digest(&self) -> String {
        format!("UNHEX(SHA2({}, 256))", literal(self.definition()))
    }

    /// The write that says that these keys exist now.
    pub fn note<'a>(keys: impl IntoIterator<Item = &'a Self>) -> String {
        let row = |it: &Self| {
            format!(
                "({}, {}, {}, {CLOCK})",
                it.digest(),
                literal(it.home().to_lowercase()),
                literal(it.definition())
            )
        };
        format!(
            "INSERT INTO {SCHEMA}.{KEY_HISTORY} (digest, keyspace, definition, seen_us) VALUES {} ON DUPLICATE KEY UPDATE seen_us = {CLOCK}, gone_us = NULL",
            Vec::from_iter(keys.into_iter().map(row)).join(", ")
        )
    }

    /// The query for [`Self::of_rows`]. `condition` is about `k`, a row of `key_column_usage`.
    #[must_use]
    pub fn query(condition: &str) -> String {
        format!(
            "SELECT k.table_schema, k.table_name, k.constraint_name, k.referenced_table_schema, k.referenced_table_name, r.delete_rule, \
             r.update_rule, k.column_name, (SELECT c.collation_name FROM information_schema.columns AS c \
             WHERE c.table_schema = k.table_schema AND c.table_name = k.table_name AND c.column_name = k.column_name), k.referenced_column_name \
             FROM information_schema.key_column_usage AS k LEFT JOIN information_schema.referential_constraints AS r \
             ON r.constraint_schema = k.constraint_schema AND r.constraint_name = k.constraint_name AND k.referenced_table_name IS NOT NULL \
             WHERE {condition} ORDER BY k.ordinal_position"
        )
    }

    /// NULL is an empty field. The keys of several shards come once for each.
    pub fn of_rows(rows: impl IntoIterator<Item = Vec<String>>) -> Vec<Self> {
        let mut all = BTreeMap::<_, Vec<KeyColumn>>::new();
        for row in rows.into_iter().flat_map(<[String; FIELDS]>::try_from) {
            let [key @ .., name, collation, of_parent] = row;
            all.entry(key).or_default().push(KeyColumn {
                name,
                collation,
                of_parent,
            });
        }
        let key = |(fields, columns): ([String; 7], _)| {
            let [
                schema,
                table,
                name,
                parent_schema,
                parent,
                delete_rule,
                update_rule,
            ] = fields;
            Self {
                keyspace: keyspace_of(&schema).to_owned(),
                table,
                name,
                parent_keyspace: keyspace_of(&parent_schema).to_owned(),
                parent,
                delete_rule,
                update_rule,
                columns,
            }
        };
        Vec::from_iter(all.into_iter().map(key))
    }

    /// The stored form: the fields of the key's rows, between zero bytes, which no name can have.
    #[must_use]
    pub fn definition(&self) -> String {
        let own = [
            &self.keyspace,
            &self.table,
            &self.name,
            &self.parent_keyspace,
            &self.parent,
            &self.delete_rule,
            &self.update_rule,
        ];
        let rows = self.columns.iter().flat_map(|it| {
            own.into_iter()
                .chain([&it.name, &it.collation, &it.of_parent])
        });
        Vec::from_iter(rows.map(String::as_str)).join("\0")
    }

    #[must_use]
    pub fn parse(definition: &str) -> Option<Self> {
        let fields = Vec::from_iter(definition.split('\0').map(str::to_owned));
        Self::of_rows(fields.chunks(FIELDS).map(<[_]>::to_vec)).pop()
    }

    #[must_use]
    pub fn is_unique(&self) -> bool {
        self.parent.is_empty()
    }

    /// Whether InnoDB changes children after a DELETE of their parent, and after an UPDATE of its key.
    #[must_use]
    pub fn changes_children(&self) -> [bool; 2] {
        [&self.delete_rule, &self.update_rule].map(|it| it == "CASCADE" || it == "SET NULL")
    }

    #[must_use]
    pub fn cascades(&self) -> bool {
        self.changes_children().contains(&true)
    }

    /// The keyspace whose changes need the key.
    #[must_use]
    pub fn home(&self) -> &str {
        if self.is_unique() {
            &self.keyspace
        } else {
            &self.parent_keyspace
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_stored_without_its_shard_and_read_back_whole() {
        let rows = [
            "s$_80,c,k,s$_80,p,CASCADE,RESTRICT,a,,id",
            "s$_80,c,k,,,,,b,utf8mb4_bin,",
            "s$_80,c,k,s$_80,p,CASCADE,RESTRICT,b,utf8mb4_bin,code",
        ];
        let keys = Key::of_rows(rows.map(|row| Vec::from_iter(row.split(',').map(str::to_owned))));
        let facts = keys
            .iter()
            .map(|it| (it.home(), it.columns.len(), it.changes_children()));
        assert_eq!(
            Vec::from_iter(facts),
            [("s", 1, [false; 2]), ("s", 2, [true, false])]
        );
        for key in keys {
            assert_eq!(Key::parse(&key.definition()), Some(key));
        }
    }
}
