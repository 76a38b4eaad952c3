//! The unique keys and foreign keys of a table, and the query that reads them from `information_schema`.

use std::collections::BTreeMap;

use vt_sql::{IgnoreCase, ddl::OnChange, splice::quoted_name, value::hex};

use super::column::catalog_query;

const PRIMARY: &str = "PRIMARY";

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Keys {
    /// The unique keys, sorted by name.
    pub unique: Vec<UniqueKey>,
    /// The table's own foreign keys, sorted by name.
    pub foreign: Vec<ForeignKey>,
    /// The foreign keys that refer to this table, sorted by name, which is the order in which InnoDB follows them.
    pub referencing: Vec<ForeignKey>,
    /// The columns of each index that is not unique.
    pub indexes: Vec<Vec<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UniqueKey {
    pub name: String,
    /// The key's whole columns. Expressions and column prefixes are left out.
    pub columns: Vec<String>,
    /// Whether the key has only whole columns, and no expression or prefix.
    pub is_plain: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ForeignKey {
    pub name: String,
    pub child: String,
    pub columns: Vec<String>,
    pub parent: String,
    pub parent_columns: Vec<String>,
    /// The rules as `information_schema` spells them, such as `SET NULL`.
    pub delete_rule: String,
    pub update_rule: String,
}

fn as_bytes(items: &[&str]) -> String {
    Vec::from_iter(items.iter().map(|it| format!("CAST({it} AS BINARY)"))).join(", ")
}

/// A SELECT with a row for each column of a foreign key. `schema` is in hexadecimal.
fn foreign_keys(kind: &str, schema: &str) -> String {
    format!(
        "SELECT k.ordinal_position, {}, {} FROM information_schema.key_column_usage AS k \
         JOIN information_schema.referential_constraints AS r ON r.constraint_name = k.constraint_name \
         WHERE r.constraint_schema = 0x{schema} AND k.table_schema = 0x{schema} AND k.referenced_table_schema = 0x{schema}",
        as_bytes(&[kind, "k.constraint_name", "k.column_name", "k.table_name"]),
        as_bytes(&[
            "k.referenced_table_name",
            "k.referenced_column_name",
            "r.delete_rule",
            "r.update_rule"
        ])
    )
}

fn in_order(query: &str) -> String {
    let fields = [
        "kind",
        "name",
        "part",
        "child",
        "parent",
        "target",
        "on_delete",
        "on_update",
    ];
    let from = format!(
        "({query}) AS parts (place, {}) ORDER BY place",
        fields.join(", ")
    );
    catalog_query(&fields, &from)
}

impl Keys {
    pub const NONE: &'static Keys = &Keys {
        unique: Vec::new(),
        foreign: Vec::new(),
        referencing: Vec::new(),
        indexes: Vec::new(),
    };

    /// The query for a table's keys. [`Keys::of_catalog`] reads its result.
    pub fn query(schema: &str, table: &[u8]) -> String {
        let (schema, table) = (hex(schema.as_bytes()), hex(table));
        let column = "IF(sub_part IS NULL, COALESCE(column_name, ''), '')";
        let indexes = format!(
            "SELECT seq_in_index, {}, '', '', '', '', '' FROM information_schema.statistics \
             WHERE table_schema = 0x{schema} AND table_name = 0x{table}",
            as_bytes(&["IF(non_unique, 'index', 'unique')", "index_name", column])
        );
        let [own, referencing] = [
            ("'foreign'", "table"),
            ("'referencing'", "referenced_table"),
        ]
        .map(|(kind, side)| {
            format!(
                "{} AND k.{side}_name = 0x{table} AND r.{side}_name = 0x{table}",
                foreign_keys(kind, &schema)
            )
        });
        in_order(&[indexes, own, referencing].join(" UNION ALL "))
    }

    /// Like `query`, for the foreign keys of all tables.
    pub fn query_of_schema(schema: &str) -> String {
        in_order(&foreign_keys("'foreign'", &hex(schema.as_bytes())))
    }

    /// Reads the rows of [`Keys::query`].
    pub fn of_catalog(rows: Vec<Vec<Option<Vec<u8>>>>) -> Self {
        let text = |it: Option<Vec<u8>>| String::from_utf8_lossy(&it.unwrap_or_default()).into();
        let rows = rows.into_iter().map(<[_; 8]>::try_from);
        let (mut unique, mut indexes) = (Vec::new(), BTreeMap::<String, Vec<String>>::new());
        let mut foreign = [BTreeMap::new(), BTreeMap::new()];
        for row in rows.flatten() {
            let [
                kind,
                name,
                column,
                child,
                parent,
                target,
                delete_rule,
                update_rule,
            ]: [String; 8] = row.map(text);
            match kind.as_str() {
                "unique" => unique.push((name, column)),
                "index" => indexes.entry(name).or_default().push(column),
                _ => {
                    let all = &mut foreign[usize::from(kind == "referencing")];
                    let key = all.entry(name.clone()).or_insert(ForeignKey {
                        name,
                        child,
                        parent,
                        delete_rule,
                        update_rule,
                        ..ForeignKey::default()
                    });
                    key.columns.push(column);
                    key.parent_columns.push(target);
                }
            }
        }
        let [foreign, referencing] = foreign.map(|it| it.into_values().collect());
        Keys {
            foreign,
            referencing,
            indexes: indexes.into_values().collect(),
            ..Keys::of_rows(unique)
        }
    }

    /// Builds unique keys from pairs of a key's name and one of its columns. A prefix or expression has no column.
    pub fn of_rows(rows: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut unique: BTreeMap<String, UniqueKey> = BTreeMap::new();
        for (name, column) in rows {
            let key = unique.entry(name.clone()).or_insert(UniqueKey {
                name,
                columns: Vec::new(),
                is_plain: true,
            });
            if column.is_empty() {
                key.is_plain = false
            } else {
                key.columns.push(column)
            }
        }
        Keys {
            unique: unique.into_values().collect(),
            ..Keys::default()
        }
    }

    pub fn primary(&self) -> Option<&UniqueKey> {
        self.unique.iter().find(|it| it.name == PRIMARY)
    }

    /// The columns at whose change InnoDB checks this key of the table: all of the key's index, and of the row's key.
    pub fn columns_that_check<'k>(
        &'k self,
        key: &'k ForeignKey,
    ) -> impl Iterator<Item = &'k String> {
        let is_its = |index: &&Vec<String>| index.first() == key.columns.first();
        let has_no_primary = self.primary().is_none();
        let unique = self.unique.iter().filter(move |it| {
            has_no_primary || it.name == PRIMARY || it.columns.first() == key.columns.first()
        });
        let indexes = self.indexes.iter().filter(is_its);
        let all = indexes.chain(unique.map(|it| &it.columns));
        all.flatten().chain(&key.columns)
    }
}

impl UniqueKey {
    /// Whether the key has exactly these columns, in any order.
    pub fn consists_of(&self, columns: &[String]) -> bool {
        self.is_plain
            && self.columns.len() == columns.len()
            && columns.iter().all(|it| self.has(it))
    }

    pub fn has(&self, column: &str) -> bool {
        let mut columns = self.columns.iter();
        columns.any(|it| it.eq_ignore_case(column))
    }
}

impl ForeignKey {
    /// What happens to the children when their parent row is deleted, or else when its key changes.
    pub fn action(&self, is_delete: bool) -> OnChange {
        let rule = if is_delete {
            &self.delete_rule
        } else {
            &self.update_rule
        };
        match rule.as_str() {
            // InnoDB does not cascade an UPDATE into the table that it is updating.
            _ if !is_delete && self.child == self.parent => OnChange::Restrict,
            "CASCADE" => OnChange::Cascade,
            "SET NULL" => OnChange::SetNull,
            _ => OnChange::Restrict,
        }
    }

    /// The key as MySQL's errors 1451 and 1452 show it.
    pub fn describe(&self, keyspace: &str) -> String {
        let list = |all: &[String]| Vec::from_iter(all.iter().map(|it| quoted_name(it))).join(", ");
        let rules = [("DELETE", &self.delete_rule), ("UPDATE", &self.update_rule)];
        let rules = rules.iter().filter(|it| it.1 != "NO ACTION");
        format!(
            "{}.{}, CONSTRAINT {} FOREIGN KEY ({}) REFERENCES {} ({}){}",
            quoted_name(keyspace),
            quoted_name(&self.child),
            quoted_name(&self.name),
            list(&self.columns),
            quoted_name(&self.parent),
            list(&self.parent_columns),
            String::from_iter(rules.map(|(event, rule)| format!(" ON {event} {rule}")))
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> Keys {
        let rows = [
            "unique,PRIMARY,id,,,,,",
            "unique,PRIMARY,owner,,,,,",
            "unique,by_name,,,,,,",
            "index,by_album,album,,,,,",
            "index,by_album,taken,,,,,",
            "index,by_size,size,,,,,",
            "foreign,of_album,album,photo,album,id,SET NULL,NO ACTION",
            "referencing,of_photo,photo,tag,photo,id,CASCADE,RESTRICT",
        ];
        let row = |it: &str| it.split(',').map(|it| Some(it.into())).collect();
        Keys::of_catalog(rows.map(row).to_vec())
    }

    #[test]
    fn keys_are_built_from_one_row_for_each_of_their_columns() {
        let keys = keys();
        assert!(keys.primary().unwrap().has("OWNER"));
        assert!(keys.unique[1].columns.is_empty() && !keys.unique[1].is_plain);
        assert_eq!(keys.referencing[0].action(true), OnChange::Cascade);
        assert_eq!(
            keys.foreign[0].describe("s"),
            "`s`.`photo`, CONSTRAINT `of_album` FOREIGN KEY (`album`) REFERENCES `album` (`id`) ON DELETE SET NULL"
        );
    }

    #[test]
    fn a_foreign_key_is_checked_when_its_index_or_the_primary_key_changes() {
        let keys = keys();
        let columns = Vec::from_iter(keys.columns_that_check(&keys.foreign[0]).cloned());
        assert_eq!(columns.join(" "), "album taken id owner album");
    }
}
