//! The unique keys of a table, and the query that reads them from `information_schema`.

use std::collections::BTreeMap;

use vt_sql::value::hex;

use super::column::catalog_query;

const PRIMARY: &str = "PRIMARY";

/// The unique keys of a table, and whether others hold on to its rows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Keys {
    /// By name.
    pub unique: Vec<UniqueKey>,
    /// Foreign keys refer to it.
    pub is_referenced: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UniqueKey {
    pub name: String,
    /// Only those that it is over entirely: no expressions, no beginnings.
    pub columns: Vec<String>,
    /// There is nothing else.
    pub is_plain: bool,
}

impl Keys {
    /// Asks a server for them: rows of two texts, for [`Keys::of_rows`].
    pub fn query(schema: &str, table: &[u8]) -> String {
        let (schema, table) = (hex(schema.as_bytes()), hex(table));
        let from = format!(
            "(SELECT index_name, IF(sub_part IS NULL, COALESCE(column_name, ''), '') FROM information_schema.statistics \
             WHERE table_schema = 0x{schema} AND table_name = 0x{table} AND non_unique = 0 \
             UNION ALL SELECT '', '' FROM information_schema.key_column_usage \
             WHERE referenced_table_schema = 0x{schema} AND referenced_table_name = 0x{table}) AS parts (name, part)"
        );
        catalog_query(&["name", "part"], &from)
    }

    /// Reads pairs of a key's name and one of its columns. A pair without a name is a foreign key that refers to the table.
    pub fn of_rows(rows: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut keys = Keys::default();
        let mut unique: BTreeMap<String, UniqueKey> = BTreeMap::new();
        for (name, column) in rows {
            if name.is_empty() {
                keys.is_referenced = true;
                continue;
            }
            let key = unique.entry(name.clone()).or_insert(UniqueKey {
                name,
                columns: Vec::new(),
                is_plain: true,
            });
            match column.is_empty() {
                true => key.is_plain = false,
                false => key.columns.push(column),
            }
        }
        keys.unique = unique.into_values().collect();
        keys
    }

    pub fn primary(&self) -> Option<&UniqueKey> {
        self.unique.iter().find(|it| it.name == PRIMARY)
    }
}

impl UniqueKey {
    pub fn has(&self, column: &str) -> bool {
        let mut columns = self.columns.iter();
        columns.any(|it| it.eq_ignore_ascii_case(column))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_from_pairs() {
        let rows = [
            ("PRIMARY", "id"),
            ("PRIMARY", "owner"),
            ("by_name", ""),
            ("", ""),
        ];
        let rows = rows.map(|(name, column)| (name.to_owned(), column.to_owned()));
        let keys = Keys::of_rows(rows);
        assert!(keys.is_referenced);
        assert!(keys.primary().unwrap().has("OWNER"));
        assert!(keys.unique[1].columns.is_empty() && !keys.unique[1].is_plain);
    }
}
