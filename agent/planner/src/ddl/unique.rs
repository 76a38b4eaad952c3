//! Decides how a unique key is checked against existing rows, because each shard finds only its own duplicates. That is
//! needed for a new key, and for one whose values may become equal in a new type or collation.

use vt_sql::splice::quoted_name;
use vt_sql::{
    IgnoreCase,
    ddl::{Action, ColumnDefinition, KeyPart},
};
use vt_vschema::{CompiledTable, TableVindex};

use super::changes::{Changes, collation, data_type};
use super::check::{TableFacts, keeps_values, new_unique_keys};
use crate::sharding::{Column, ColumnKind, Keys, UniqueKey};

#[derive(Debug, PartialEq, Eq)]
pub enum UniqueCheck {
    /// Search the values of the key with this name for duplicates.
    Search(String, Vec<KeyValue>),
    /// Nothing can tell whether an existing key will still hold. Refuse the statement with this text.
    Refuse(String),
    /// Without strict mode, each NULL in this column of a key would become the same value.
    ReplacesNull(String),
    /// The key's values are not known yet. Give this warning.
    Warn(&'static str),
}

/// What a part of a key will hold after the statement.
#[derive(Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// An expression of the columns before the statement.
    pub sql: String,
    /// Its type and collation, and the name of its column before the statement.
    pub column: Column,
}

pub const NOT_CHECKED: &str = "could not check a new unique key for duplicates across shards, because it has an expression \
    or a new column; to have it checked, add the column or a generated one first, and the key in a second statement";
const NOT_CONVERTED: &str = "could not check whether the new type of a column gives a unique key duplicates across \
    shards; look for them with GROUP BY and HAVING COUNT(*) > 1";

/// Whether rows with equal values in this key are always in the same shard.
fn is_within_shard<'a>(
    key: impl Iterator<Item = &'a KeyPart> + Clone,
    primary: &TableVindex,
) -> bool {
    let has = |name: &String| {
        key.clone()
            .any(|it| it.column == *name && it.prefix.is_none())
    };
    primary.columns.iter().all(has)
}

impl KeyValue {
    fn of(column: &Column) -> Self {
        Self {
            sql: quoted_name(&column.name),
            column: column.clone(),
        }
    }

    /// A value that is equal only for identical values of the column. These stay equal in any new type.
    fn identical(column: &Column) -> Self {
        match Self::of(column) {
            value if column.collation.is_empty() => value,
            value => value.cast("binary", ""),
        }
    }

    fn in_collation(mut self, collation: &str) -> Self {
        // All collations that the BINARY attribute can select treat the same texts as equal.
        if collation == "BINARY" && !self.column.collation.is_empty() {
            return self.in_collation("utf8mb4_bin");
        }
        let Some((charset, rest)) = collation.split_once('_').filter(|it| it.0 != "binary") else {
            return Self::identical(&self.column);
        };
        if self.column.collation != collation {
            self.sql = format!("CONVERT({} USING {})", self.sql, quoted_name(charset));
            // Otherwise the name stands for the default of its character set.
            if rest != "general_ci" || ["utf8mb4", "latin1"].contains(&charset) {
                self.sql += &format!(" COLLATE {}", quoted_name(collation));
            }
            collation.clone_into(&mut self.column.collation);
        }
        self
    }

    /// The value in a string type. Even strict mode cuts off spaces that do not fit, and CHAR keeps none at the end.
    fn in_string(self, new: &ColumnDefinition, collation: &str) -> Option<Self> {
        let old = self.column.clone();
        let (is_fixed, is_text) = (data_type(new) == "char", !old.collation.is_empty());
        let is_bytes = matches!(old.kind, ColumnKind::Binary | ColumnKind::FixedBinary(_));
        if matches!(old.kind, ColumnKind::Float | ColumnKind::Double)
            || is_fixed && collation.starts_with("binary")
            || is_bytes && collation == "BINARY"
        {
            return None;
        } else if !is_text && !is_bytes {
            return Some(self);
        }
        let mut value = self.in_collation(collation);
        let length = new
            .size
            .filter(|_| is_fixed || data_type(new).starts_with("var"));
        if let Some(length) = length.filter(|new| old.size(0).is_none_or(|old| old > *new)) {
            value.sql = format!("LEFT({}, {length})", value.sql);
        }
        if is_fixed && old.kind != ColumnKind::FixedText && collation.contains("_0900_") {
            value.sql = format!("RTRIM({})", value.sql);
        }
        Some(value)
    }

    /// The value in a numeric type. Without strict mode, one that does not fit becomes the nearest that does.
    fn in_number(mut self, new: &ColumnDefinition) -> Option<Self> {
        let (old, name) = (self.column.clone(), data_type(new));
        let (digits, scale) = (new.size.unwrap_or(10), new.scale.unwrap_or(0));
        let is_unsigned = new.is_unsigned || new.type_name.eq_ignore_ascii_case("serial");
        let kind = Column::of_type("", &name, if is_unsigned { "unsigned" } else { "" }).kind;
        let is_wider = old
            .size(0)
            .zip(old.size(1))
            .is_some_and(|(old_digits, old_scale)| {
                old_scale <= scale && (old_digits - old_scale).saturating_add(scale) <= digits
            });
        let mut value = match (old.kind, kind) {
            (ColumnKind::Named | ColumnKind::Bit | ColumnKind::Time | ColumnKind::DateTime, _) => {
                return None;
            }
            (ColumnKind::Decimal, ColumnKind::Decimal) if is_wider => self,
            (_, ColumnKind::Decimal) => self.cast("decimal", &format!("({digits}, {scale})")),
            (ColumnKind::Float | ColumnKind::Double, ColumnKind::Integer { .. }) => {
                // Like the conversion, and unlike CAST, this rounds a half to the even number.
                self.sql = format!("ROUND({})", self.sql);
                self.cast("decimal", "(65)")
            }
            (_, ColumnKind::Integer { .. }) => self.cast("decimal", "(65)"),
            _ if new.size.is_some() => return None,
            (ColumnKind::Float, _) => self,
            _ => self.cast(&name, ""),
        };
        if let ColumnKind::Integer { min, max } = kind {
            value.sql = format!("LEAST(GREATEST({}, {min}), {max})", value.sql);
        } else if is_unsigned && !old.definition.contains("unsigned") {
            value.sql = format!("GREATEST({}, 0)", value.sql);
        }
        Some(value)
    }

    fn cast(self, data_type: &str, size: &str) -> Self {
        Self {
            sql: format!("CAST({} AS {data_type}{size})", self.sql),
            column: Column::of_type(&self.column.name, data_type, data_type),
        }
    }
}

impl Changes {
    /// Whether [`Changes::unique_checks`] can have a result.
    pub fn affects_unique_keys(&self) -> bool {
        let redefines = |it: &Action| {
            matches!(
                it,
                Action::Redefine(..) | Action::Convert(_) | Action::DropColumn(_)
            )
        };
        !self.unique_keys.is_empty() || self.actions.iter().any(redefines)
    }

    /// The checks for a table with this vschema entry, which has `keys` before the statement.
    pub fn unique_checks(
        &self,
        facts: &TableFacts,
        keys: &Keys,
        entry: &CompiledTable,
    ) -> Vec<UniqueCheck> {
        let Some(primary) = entry.primary() else {
            return Vec::new();
        };
        let added = self.unique_keys.iter();
        let added = added.flat_map(|it| self.check_added(facts, it, primary));
        let kept = keys.unique.iter().filter(|key| {
            !self.drops_key(&key.name)
                && !entry.waives(&key.name)
                && !primary.columns.iter().all(|it| key.has(it))
        });
        added
            .chain(kept.flat_map(|it| self.check_kept(facts, it)))
            .collect()
    }

    /// Whether rows may break this key of the table, as it is after the statement or after its reversal.
    pub fn may_change_key(&self, key: &UniqueKey, facts: &TableFacts) -> bool {
        let is_changed = |name: &String| {
            let name = name.to_lower_name();
            self.retypes(&name)
                || self.added_column(&name).is_some()
                || facts.column(&name).is_some_and(|it| it.is_generated)
        };
        let mut actions = self.actions.iter();
        !self.unique_keys.is_empty()
            || self.drops_key(&key.name)
            || actions.any(|it| matches!(it, Action::DropColumn(_) | Action::Convert(_)))
            || key.columns.iter().any(is_changed)
    }

    pub(super) fn drops_key(&self, name: &str) -> bool {
        let is_named = |it: &Action| matches!(it, Action::DropForeignKey(own) if own.text().eq_ignore_case(name));
        self.dropped_keys.iter().any(|it| it.eq_ignore_case(name))
            || self.actions.iter().any(is_named)
    }

    fn drops_column(&self, name: &str) -> bool {
        let mut actions = self.actions.iter();
        actions.any(|it| matches!(it, Action::DropColumn(own) if own.text().eq_ignore_case(name)))
    }

    fn check_added(
        &self,
        facts: &TableFacts,
        key: &[Option<KeyPart>],
        primary: &TableVindex,
    ) -> Vec<UniqueCheck> {
        let parts = key.iter().flatten();
        let mut new_columns = parts.clone().filter_map(|it| self.added_column(&it.column));
        if is_within_shard(parts.clone(), primary)
            || new_columns.clone().any(|it| it.starts_as_null)
        {
            return Vec::new();
        } else if key.contains(&None) || new_columns.next().is_some() {
            return vec![UniqueCheck::Warn(NOT_CHECKED)];
        }
        let (mut values, mut warning) = (Vec::new(), None);
        for part in parts {
            // MySQL refuses a column that does not exist.
            let Some(column) = facts.column(&self.name_before(&part.column)) else {
                return Vec::new();
            };
            let Some(mut value) = self.value_after(facts, column) else {
                values.push(KeyValue::identical(column));
                warning = Some(UniqueCheck::Warn(NOT_CONVERTED));
                continue;
            };
            if let Some(length) = part.prefix {
                value.sql = format!("LEFT({}, {length})", value.sql);
            }
            values.push(value);
        }
        let columns = Vec::from_iter(key.iter().flatten().map(|it| it.column.clone()));
        let named = new_unique_keys(self).find(|it| it.columns == columns);
        let name = named.map_or_else(|| columns[0].clone(), |it| it.name);
        Vec::from_iter(
            [UniqueCheck::Search(name, values)]
                .into_iter()
                .chain(warning),
        )
    }

    /// The checks for a key that stays, but may lose a column or get other values.
    fn check_kept(&self, facts: &TableFacts, key: &UniqueKey) -> Vec<UniqueCheck> {
        let new_of = |it: &Column| self.redefinition(&it.name.to_lower_name());
        let is_converted = |it: &Column| {
            let still_unique = [KeyValue::of(it), KeyValue::identical(it)];
            self.value_after(facts, it)
                .is_none_or(|it| !still_unique.contains(&it))
        };
        let is_changed =
            |it: &Column| is_converted(it) || new_of(it).is_some_and(|it| it.is_generated);
        let left = key.columns.iter().filter(|it| !self.drops_column(it));
        let left = Vec::from_iter(left.filter_map(|it| facts.column(&it.to_lower_name())));
        // The columns that a prefix, an expression or a generated column uses are not known.
        let is_derived = !key.is_plain || left.iter().any(|it| it.is_generated);
        let is_unknown = is_derived && facts.columns.iter().any(is_changed)
            || left
                .iter()
                .any(|it| new_of(it).is_some_and(|it| it.is_generated));
        let is_narrowed = !left.is_empty() && left.len() < key.columns.len();
        let required = left
            .iter()
            .filter(|it| it.is_nullable && new_of(it).is_some_and(|it| it.is_required));
        let mut checks =
            Vec::from_iter(required.map(|it| UniqueCheck::ReplacesNull(it.name.clone())));
        if is_unknown || is_narrowed || left.iter().copied().any(is_converted) {
            let values = left.iter().map(|it| self.value_after(facts, it));
            checks.push(match values.collect() {
                // Such a key is from an earlier release, and holds only within each shard.
                _ if !key.is_plain => UniqueCheck::Warn(NOT_CONVERTED),
                Some(values) if !is_unknown => UniqueCheck::Search(key.name.clone(), values),
                _ => UniqueCheck::Refuse(format!(
                    "the new values of unique key {} of {} cannot be checked for duplicates across shards beforehand; drop the \
                     key in this statement, and add it again in a second one",
                    key.name,
                    facts.name()
                )),
            });
        }
        checks
    }

    /// A value that is equal for two rows if the column will be. `None` if only the ALTER itself can tell.
    fn value_after(&self, facts: &TableFacts, old: &Column) -> Option<KeyValue> {
        let (same, is_text) = (KeyValue::of(old), !old.collation.is_empty());
        let Some(new) = self.redefinition(&old.name.to_lower_name()) else {
            return Some(match self.converts_to.as_ref().filter(|_| is_text) {
                Some(collation) => same.in_collation(collation),
                None => same,
            });
        };
        let default = self.collation.as_ref().unwrap_or(&facts.collation);
        let named = self.converts_to.clone().or(collation(&new.encoding));
        let collation = named.as_ref().unwrap_or(default);
        let digits = format!("({})", new.size.unwrap_or(0));
        Some(match data_type(new).as_str() {
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => {
                same.in_string(new, collation)?
            }
            "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
                same.in_string(new, "binary")?
            }
            _ if keeps_values(old, new, default) => same,
            // Members are mapped by their names.
            "enum" | "set" if old.kind == ColumnKind::Named => same.in_collation(collation),
            "date" => same.cast("date", ""),
            "datetime" | "timestamp" => same.cast("datetime", &digits),
            "time" => same.cast("time", &digits),
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "float"
            | "double" => same.in_number(new)?,
            _ => return None,
        })
    }

    pub(super) fn redefinition(&self, old_name: &str) -> Option<&ColumnDefinition> {
        self.actions.iter().find_map(|action| match action {
            Action::Redefine(from, to) => {
                (from.as_ref().unwrap_or(&to.name).lowercase() == old_name).then_some(&**to)
            }
            _ => None,
        })
    }

    /// The name that a column has before the statement.
    pub(super) fn name_before(&self, name: &str) -> String {
        let old_name = self.actions.iter().find_map(|action| match action {
            Action::RenameColumn(from, to) if to.lowercase() == name => Some(from),
            Action::Redefine(Some(from), to) if to.name.lowercase() == name => Some(from),
            _ => None,
        });
        old_name.map_or(name.to_owned(), |it| it.lowercase())
    }
}

#[cfg(test)]
mod tests {
    use vt_sql::LexOptions;
    use vt_vschema::Keyspace;

    use super::*;

    fn check(clauses: &str, expected: &str) {
        let vschema = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}},
            "tables": {"t": {"column_vindexes": [{"column": "id", "name": "hash"}]}}}"#;
        let vschema = Keyspace::parse(vschema)
            .unwrap()
            .document
            .compile()
            .unwrap();
        let entry = vschema.table(b"t").unwrap();
        let facts = TableFacts {
            columns: vec![
                Column::of_type("id", "int", "int"),
                Column::described("code", "varchar", "varchar(9)", "utf8mb4_bin", ""),
                Column::of_type("made", "datetime", "datetime"),
                Column::of_type("n", "int", "int"),
                Column::of_type("one", "int", "int"),
                Column::of_type("two", "int", "int"),
                Column::of_type("price", "decimal", "decimal(9,2)"),
                Column::described("name", "varchar", "varchar(9)", "latin1_swedish_ci", ""),
            ],
            collation: "utf8mb4_bin".to_owned(),
            ..TableFacts::default()
        };
        let parts = [
            ("a", "code"),
            ("b", "id"),
            ("b", "code"),
            ("c", "made"),
            ("d", "price"),
            ("e", "one"),
            ("e", "two"),
        ];
        let keys = Keys::of_rows(parts.map(|it| (it.0.to_owned(), it.1.to_owned())));
        let sql = format!("ALTER TABLE t {clauses}");
        let changes = Changes::read(sql.as_bytes(), &LexOptions::default());
        let checks = changes.unique_checks(&facts, &keys, entry);
        let shown = checks.into_iter().flat_map(|check| match check {
            UniqueCheck::Refuse(_) => vec!["refused".to_owned()],
            UniqueCheck::ReplacesNull(column) => vec![format!("NULL in {column}")],
            UniqueCheck::Search(_, key) => Vec::from_iter(key.into_iter().map(|it| it.sql)),
            UniqueCheck::Warn(_) => vec!["warning".to_owned()],
        });
        let shown = Vec::from_iter(shown).join(" ").replace('`', "");
        assert_eq!(shown, expected, "{clauses}");
        assert!(changes.affects_unique_keys(), "{clauses}");
    }

    #[test]
    fn a_unique_key_is_searched_with_the_values_that_it_will_have() {
        let folded = "CONVERT(code USING utf8mb4) COLLATE utf8mb4_0900_ai_ci";
        for (clauses, expected) in [
            ("MODIFY code VARCHAR(20), MODIFY n CHAR(9)", ""),
            ("CHANGE code c VARCHAR(9) CHARSET utf8mb4", folded),
            ("CONVERT TO CHARACTER SET utf8mb4", folded),
            ("CONVERT TO CHARACTER SET gbk", "CONVERT(code USING gbk)"),
            (
                "MODIFY code TINYINT",
                "LEAST(GREATEST(CAST(code AS decimal(65)), -128), 127)",
            ),
            ("MODIFY made DATE", "CAST(made AS date)"),
            ("MODIFY made YEAR", "refused"),
            ("MODIFY made YEAR, DROP KEY c", ""),
            ("DROP two", "one"),
            ("DROP one, DROP two", ""),
            ("MODIFY one INT AS (n) STORED", "refused"),
            ("MODIFY one INT NOT NULL", "NULL in one"),
            (
                "CHANGE n m BIGINT, ADD UNIQUE (m, code(2))",
                "n LEFT(code, 2)",
            ),
            (
                "MODIFY n SERIAL",
                "LEAST(GREATEST(CAST(n AS decimal(65)), 0), 18446744073709551615)",
            ),
            ("MODIFY n INT8 UNIQUE", "n"),
            (
                "MODIFY code MIDDLEINT",
                "LEAST(GREATEST(CAST(code AS decimal(65)), -8388608), 8388607)",
            ),
            (
                "MODIFY code CHARACTER(2) CHARSET utf8mb4",
                &format!("RTRIM(LEFT({folded}, 2))"),
            ),
            ("MODIFY n DECIMAL(9, 2) UNIQUE", "CAST(n AS decimal(9, 2))"),
            ("MODIFY n BIT(9) UNIQUE", "n warning"),
            ("MODIFY price DECIMAL(12, 3)", ""),
            ("MODIFY price NUMERIC(9, 1)", "CAST(price AS decimal(9, 1))"),
            ("MODIFY price DEC", "CAST(price AS decimal(10, 0))"),
            ("MODIFY price FLOAT", "CAST(price AS float)"),
            ("MODIFY price DOUBLE PRECISION(9, 1)", "refused"),
            ("MODIFY code VARBINARY(9)", ""),
            ("MODIFY name VARBINARY(9) UNIQUE", "CAST(name AS binary)"),
            ("MODIFY name VARCHAR(9) BYTE UNIQUE", "CAST(name AS binary)"),
            (
                "MODIFY name VARCHAR(9) BINARY UNIQUE",
                "CONVERT(name USING utf8mb4) COLLATE utf8mb4_bin",
            ),
            (
                "MODIFY code BLOB, ADD UNIQUE (n, code(2))",
                "n LEFT(CAST(code AS binary), 2)",
            ),
            ("ADD UNIQUE (n, id), ADD x INT UNIQUE", ""),
            ("ADD x INT NOT NULL UNIQUE", "warning"),
        ] {
            check(clauses, expected);
        }
    }
}
