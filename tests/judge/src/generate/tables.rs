//! Generates the tables of one seed: every kind of sharding, and columns of all types with names that several tables
//! share.

use serde_json::json;

use super::dice::Dice;
use super::values::Kind;

#[derive(Debug, Clone)]
pub struct Column {
    pub name: &'static str,
    pub kind: Kind,
    pub is_nullable: bool,
}

#[derive(Debug, Clone)]
pub struct Table {
    pub name: &'static str,
    pub columns: Vec<Column>,
    /// The number of sharding key columns, which come first in the table. Zero if its rows are not spread over shards.
    pub key_count: usize,
    /// The number of leading columns that form the primary key.
    pub primary_count: usize,
    pub is_indexed: bool,
    /// Set if this is a view, which has the columns and most rows of that table.
    pub base: Option<&'static str>,
}

impl Column {
    /// A random literal that the column stores unchanged.
    pub fn value(&self, dice: &mut Dice) -> &'static str {
        dice.word(self.kind.values())
    }
}

/// A table's name, vindex, primary key columns, and how many trailing key columns are not in the sharding key.
type Form = (
    &'static str,
    &'static str,
    &'static [(&'static str, Kind)],
    usize,
);

const FORMS: [Form; 14] = [
    ("device", "xxhash", &[("serial", Kind::FixedBytes)], 0),
    ("account", "hash", &[("id", Kind::Integer)], 0),
    ("member", "hash", &[("id", Kind::Integer)], 0),
    ("setting", "", &[("id", Kind::Integer)], 0),
    ("office.rate", "", &[("id", Kind::Small)], 0),
    ("customer", "hash", &[("id", Kind::Integer)], 0),
    (
        "orders",
        "hash",
        &[("customer_id", Kind::Integer), ("id", Kind::Integer)],
        1,
    ),
    (
        "item",
        "hash",
        &[("customer_id", Kind::Unsigned), ("order_id", Kind::Integer)],
        1,
    ),
    ("session", "xxhash", &[("token", Kind::Exact)], 0),
    ("file", "binary", &[("digest", Kind::Bytes)], 0),
    ("page", "numeric", &[("id", Kind::Unsigned)], 0),
    ("person", "unicode_loose_xxhash", &[("name", Kind::Text)], 0),
    (
        "place",
        "multicol",
        &[("region", Kind::Integer), ("id", Kind::Small)],
        0,
    ),
    ("country", "", &[("id", Kind::Small)], 0),
];

/// Each view with its table.
const VIEWS: [(&str, &str); 2] = [("some_orders", "orders"), ("some_members", "member")];

/// The tables that own two lookup vindexes each, with the prefix of those vindexes' type names.
const OWNERS: [(&str, &str); 2] = [("account", ""), ("member", "consistent_")];

/// For each lookup vindex: its column, its type, and the keyspace and definition of its table.
const LOOKUPS: [(&str, &str, &str, &str); 2] = [
    (
        "total",
        "lookup",
        "judge",
        "total BIGINT, place VARBINARY(8), PRIMARY KEY (total, place)",
    ),
    (
        "label",
        "lookup_unique",
        "office",
        "label VARCHAR(40) COLLATE utf8mb4_0900_bin PRIMARY KEY, place VARBINARY(8)",
    ),
];

/// The tables for many-row transactions: one that owns a unique consistent lookup vindex, and that vindex's sharded
/// table.
pub const SUBSCRIBERS: [(&str, &str); 2] = [
    (
        "judge.subscriber",
        "id INT PRIMARY KEY, phone INT NOT NULL UNIQUE, calls INT NOT NULL",
    ),
    (
        "judge.by_phone",
        "phone INT PRIMARY KEY, place VARBINARY(8)",
    ),
];

fn is_owner(table: &str) -> bool {
    OWNERS.iter().any(|it| it.0 == table)
}

/// The qualified names and definitions of the tables of all lookup vindexes.
pub fn lookups() -> impl Iterator<Item = (String, String)> {
    OWNERS.iter().flat_map(|(_, prefix)| {
        LOOKUPS.map(|(column, _, keyspace, it)| {
            (format!("{keyspace}.{prefix}by_{column}"), it.to_owned())
        })
    })
}

const OTHERS: [(&str, Kind); 30] = [
    ("zip", Kind::Zerofill),
    ("is_new", Kind::Boolean),
    ("seen_at", Kind::Timestamp),
    ("note", Kind::Long),
    ("total", Kind::Integer),
    ("amount", Kind::Unsigned),
    ("level", Kind::Small),
    ("level", Kind::Decimal),
    ("price", Kind::Decimal),
    ("weight", Kind::Double),
    ("ratio", Kind::Float),
    ("title", Kind::Text),
    ("title", Kind::Padded),
    ("label", Kind::Exact),
    ("code", Kind::Char),
    ("data", Kind::Bytes),
    ("day", Kind::Date),
    ("made_at", Kind::DateTime),
    ("hour", Kind::Time),
    ("since", Kind::Year),
    ("extra", Kind::Json),
    ("state", Kind::Enum),
    ("flags", Kind::Set),
    ("bits", Kind::Bit),
    ("total", Kind::Medium),
    ("data", Kind::Blob),
    ("title", Kind::Wide),
    ("code", Kind::Cyrillic),
    ("shape", Kind::Geometry),
    ("embedding", Kind::Vector),
];

/// Generates all tables. `has_vectors` allows VECTOR columns, which need MySQL 9.
pub fn tables(dice: &mut Dice, has_vectors: bool) -> Vec<Table> {
    with_views(Vec::from_iter(
        FORMS.iter().map(|form| table(form, dice, has_vectors)),
    ))
}

/// The same tables for every seed. Each has a column of every name, and `member.label` is NOT NULL.
pub fn fixed_tables() -> Vec<Table> {
    let all = FORMS.iter().map(|form| {
        let mut table = table(form, &mut Dice::new(0), false);
        table.columns.truncate(table.primary_count);
        for (name, kind) in OTHERS.into_iter().filter(|it| it.1.is_comparable()) {
            if table.columns.iter().all(|it| it.name != name) {
                let is_nullable = (table.name, name) != ("member", "label");
                table.columns.push(Column {
                    name,
                    kind,
                    is_nullable,
                });
            }
        }
        table
    });
    with_views(all.collect())
}

fn with_views(mut all: Vec<Table>) -> Vec<Table> {
    for (name, base) in VIEWS {
        let view = all.iter().find(|it| it.name == base).map(|it| Table {
            name,
            base: Some(base),
            ..it.clone()
        });
        all.extend(view);
    }
    all
}

fn table(form: &Form, dice: &mut Dice, has_vectors: bool) -> Table {
    let (name, vindex, keys, others) = *form;
    let mut columns: Vec<Column> = keys
        .iter()
        .map(|(name, kind)| Column {
            name,
            kind: *kind,
            is_nullable: false,
        })
        .collect();
    if is_owner(name) {
        columns.extend(
            [("total", Kind::Integer), ("label", Kind::Exact)].map(|(name, kind)| Column {
                name,
                kind,
                is_nullable: true,
            }),
        );
    }
    for _ in 0..dice.between(3, 7) {
        let (name, kind) = *dice.pick(&OTHERS);
        if columns.iter().all(|it| it.name != name) && (has_vectors || kind != Kind::Vector) {
            // A VECTOR is always nullable: otherwise IGNORE would store an empty one, which MySQL itself cannot copy.
            let is_nullable = dice.chance(75) || kind == Kind::Vector;
            columns.push(Column {
                name,
                kind,
                is_nullable,
            });
        }
    }
    Table {
        name,
        columns,
        key_count: if vindex.is_empty() {
            0
        } else {
            keys.len() - others
        },
        primary_count: keys.len(),
        is_indexed: dice.chance(50),
        base: None,
    }
}

impl Table {
    /// The table's name, qualified with its keyspace.
    pub fn path(&self) -> String {
        if self.name.contains('.') {
            self.name.to_owned()
        } else {
            format!("judge.{}", self.name)
        }
    }

    /// The statement that creates the view. Its condition depends on the collation of the session that sends it.
    pub fn view(&self) -> Option<String> {
        let (name, base, key) = (self.name, self.base?, self.columns[0].name);
        Some(format!(
            "CREATE OR REPLACE VIEW {name} AS SELECT * FROM {base} WHERE IF({key} IN (2, 49), 'SHOWN', 'shown') = 'shown'"
        ))
    }

    pub fn definition(&self) -> String {
        let mut parts: Vec<String> = self
            .columns
            .iter()
            .map(|it| {
                let null = if it.is_nullable { "NULL" } else { "NOT NULL" };
                let default = match it.kind {
                    Kind::Decimal | Kind::Date | Kind::Padded | Kind::Enum => {
                        format!(" DEFAULT {}", it.kind.values()[1])
                    }
                    _ => String::new(),
                };
                format!("`{}` {} {null}{default}", it.name, it.kind.definition())
            })
            .collect();
        let names = |count: usize| {
            let names = self.columns[..count].iter();
            names.map(|it| it.name).collect::<Vec<_>>().join(", ")
        };
        parts.push(format!("PRIMARY KEY ({})", names(self.primary_count)));
        if let Some(other) = self.columns.get(self.primary_count)
            && self.is_indexed
            && !matches!(
                other.kind,
                Kind::Json | Kind::Long | Kind::Blob | Kind::Geometry | Kind::Vector
            )
        {
            parts.push(format!("KEY (`{}`)", other.name));
        }
        if is_owner(self.name) {
            parts.push("UNIQUE KEY (label)".to_owned());
        }
        parts.join(", ")
    }

    /// Generates a row for the VALUES list of an INSERT.
    pub fn row(&self, dice: &mut Dice) -> String {
        let values = self.columns.iter().map(|it| {
            if it.is_nullable && dice.chance(20) {
                "NULL"
            } else {
                it.value(dice)
            }
        });
        format!("({})", values.collect::<Vec<_>>().join(", "))
    }
}

/// The vschema of the generated tables, as JSON.
pub fn vschema() -> String {
    let mut tables = json!({"country": {"type": "reference"}, "setting": {"pinned": "90"}});
    let mut vindexes = json!({});
    let by = |name: &str, columns: &[&str]| json!({"name": name, "columns": columns});
    for (name, vindex, keys, others) in FORMS.iter().filter(|it| !it.1.is_empty()) {
        let columns: Vec<&str> = keys[..keys.len() - others].iter().map(|it| it.0).collect();
        tables[name]["column_vindexes"] = json!([by(vindex, &columns)]);
        vindexes[vindex]["type"] = json!(vindex);
    }
    vindexes["multicol"]["params"] = json!({"column_count": "2"});
    for (owner, prefix) in OWNERS {
        let mut owned = vec![by("hash", &["id"])];
        for (column, kind, keyspace, _) in LOOKUPS {
            let (kind, table) = (
                format!("{prefix}{kind}"),
                format!("{keyspace}.{prefix}by_{column}"),
            );
            let params =
                json!({"table": table, "from": column, "to": "place", "ignore_nulls": "true"});
            vindexes[&kind] = json!({"type": kind, "owner": owner, "params": params});
            owned.push(by(&kind, &[column]));
        }
        tables[owner]["column_vindexes"] = json!(owned);
        tables[format!("{prefix}by_total")]["column_vindexes"] = json!([by("hash", &["total"])]);
    }
    let params = json!({"table": "judge.by_phone", "from": "phone", "to": "place"});
    vindexes["by_phone"] =
        json!({"type": "consistent_lookup_unique", "owner": "subscriber", "params": params});
    tables["subscriber"]["column_vindexes"] =
        json!([by("hash", &["id"]), by("by_phone", &["phone"])]);
    tables["by_phone"]["column_vindexes"] = json!([by("hash", &["phone"])]);
    json!({"sharded": true, "vindexes": vindexes, "tables": tables}).to_string()
}

/// Whether `word` is the name of a generated table or view, without its keyspace.
pub fn is_table(word: &str) -> bool {
    let mut names = FORMS.iter().map(|it| it.0).chain(VIEWS.map(|it| it.0));
    names.any(|it| it.rsplit('.').next() == Some(word))
}

/// Whether `word` is the name of a generated table or column.
pub fn is_name(word: &str) -> bool {
    let of_form =
        |(name, _, keys, _): &Form| *name == word || keys.iter().any(|(column, _)| *column == word);
    FORMS.iter().any(of_form)
        || VIEWS.iter().any(|it| it.0 == word)
        || OTHERS.iter().any(|(column, _)| *column == word)
}
