//! The tables of the schedules. They all have the columns `id`, `k`, `p` and `n`, with values from one small set, so any
//! statement fits any table. They differ in what the router has to do for them.

use serde_json::{Map, Value, json};

/// All values. The vindex `hash` puts them into four shards in ascending order, so that shards and one server mostly visit
/// rows in the same order.
pub const VALUES: [u32; 11] = [1, 2, 3, 5, 9, 11, 14, 18, 25, 29, 34];
/// Stands for the unsharded keyspace in the statements of a schedule.
pub const OFFICE: &str = "OFFICE";
/// The rows of every table before a schedule. Both `id` and `k` are unique, and `p` is an `id`.
pub const ROWS: [[u32; 4]; 6] = [
    [1, 29, 1, 2],
    [3, 11, 1, 9],
    [9, 1, 14, 5],
    [14, 34, 25, 14],
    [25, 3, 14, 1],
    [34, 14, 25, 25],
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    ShardedBy(&'static str),
    /// Sharded by `id`, with a lookup vindex of this type on `k`.
    WithLookup(&'static str),
    Reference,
    /// A reference table whose source is in the unsharded keyspace.
    Sourced,
    FirstShard,
    Unsharded,
}

pub struct Table {
    pub name: &'static str,
    pub place: Place,
    id: &'static str,
    /// The keys and further columns.
    more: &'static str,
    /// The table that `p` refers to, with the actions of that key.
    pub parent: Option<(&'static str, &'static str)>,
}

const BY_ID: Place = Place::ShardedBy("id");
const BY_K: Place = Place::ShardedBy("k");
const ID: &str = "INT";
const NUMBERED: &str = "BIGINT AUTO_INCREMENT";
const NO_KEY: &str = "INT NOT NULL";
const UNIQUE: &str = "UNIQUE KEY (k)";
const CASCADE: &str = "ON DELETE CASCADE ON UPDATE CASCADE";

const fn table(name: &'static str, place: Place) -> Table {
    Table {
        name,
        place,
        id: ID,
        more: "KEY (k)",
        parent: None,
    }
}

impl Table {
    const fn with(self, more: &'static str) -> Self {
        Table { more, ..self }
    }

    const fn with_id(self, id: &'static str) -> Self {
        Table { id, ..self }
    }

    const fn child_of(self, parent: &'static str, actions: &'static str) -> Self {
        let parent = Some((parent, actions));
        Table { parent, ..self }
    }

    pub fn group(&self) -> &'static [Table] {
        let has_it = |group: &&[Table]| group.iter().any(|it| it.name == self.name);
        GROUPS.iter().copied().find(has_it).unwrap_or_default()
    }

    /// Whether the router and one server generate different ids, so that no statement may depend on them.
    pub fn is_numbered(&self) -> bool {
        self.id == NUMBERED
    }

    pub fn has_primary_key(&self) -> bool {
        self.id != NO_KEY
    }

    pub fn has_unique_k(&self) -> bool {
        self.more == UNIQUE
    }

    /// Whether `SELECT *` gives just the four columns.
    pub fn is_narrow(&self) -> bool {
        !self.more.contains("DEFAULT")
    }

    /// Whether a write to `table` may cascade to this one. What that write reads here then depends on the order of its rows.
    pub fn follows(&self, table: &Table) -> bool {
        self.parent.is_some_and(|(parent, actions)| {
            let mut above = all().filter(|it| it.name == parent);
            !actions.is_empty() && (parent == table.name || above.any(|it| it.follows(table)))
        })
    }

    /// The column by which statements name a row.
    pub fn key(&self) -> &'static str {
        if self.is_numbered() { "k" } else { "id" }
    }

    /// The columns that are compared with one server.
    pub fn columns(&self) -> &'static str {
        if self.is_numbered() {
            "k, p, n"
        } else {
            "id, k, p, n"
        }
    }

    /// The name in a statement.
    pub fn path(&self) -> String {
        match self.place {
            Place::Unsharded => format!("{OFFICE}.{}", self.name),
            _ => self.name.to_owned(),
        }
    }

    pub fn definition(&self, variant: Variant) -> String {
        let order = if variant == Variant::Descending {
            " DESC"
        } else {
            ""
        };
        let default = if self.has_unique_k() { "(2 + 3)" } else { "5" };
        let mut all = vec![
            format!(
                "id {}, k INT NOT NULL DEFAULT {default}, p INT, n INT",
                self.id
            ),
            self.more.replace("(k)", &format!("(k{order})")),
        ];
        if variant == Variant::WideKeys && self.place == BY_K {
            all.push("PRIMARY KEY (id, k), UNIQUE KEY (id)".to_owned());
        } else if self.has_primary_key() {
            all.push(format!("PRIMARY KEY (id{order})"));
        }
        all.extend(self.parent.map(|(parent, actions)| {
            format!("KEY (p{order}), FOREIGN KEY (p) REFERENCES {parent} (id) {actions}")
        }));
        format!("({})", all.join(", "))
    }
}

/// Definitions of the tables that mean the same to SQL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    Usual,
    /// All indexes are descending, and so is the order in which a server visits rows.
    Descending,
    /// The primary keys include the sharding columns.
    WideKeys,
}

/// A schedule uses the tables of one group, which has both ends of their foreign keys. Parents come first.
const GROUPS: &[&[Table]] = &[
    &[table("account", BY_ID), table("audit", BY_ID)],
    &[table("job", BY_K), table("setting", Place::FirstShard)],
    &[
        table("cart", BY_ID),
        table("item", BY_ID).child_of("cart", CASCADE),
    ],
    &[
        table("client", BY_ID),
        table("bill", BY_K).child_of("client", ""),
    ],
    &[
        table("project", BY_ID),
        table("task", BY_K).child_of("project", CASCADE),
        table("note", BY_ID).child_of("task", "ON DELETE SET NULL"),
    ],
    &[table("member", BY_ID).with(UNIQUE), table("tally", BY_ID)],
    &[
        table("handle", Place::WithLookup("consistent_lookup_unique")).with(UNIQUE),
        table("visit", BY_ID),
    ],
    &[
        table("badge", Place::WithLookup("lookup_unique")).with(UNIQUE),
        table("label", Place::WithLookup("consistent_lookup")),
    ],
    &[
        table("rate", Place::Reference).with("token CHAR(36) DEFAULT (UUID()), KEY (k)"),
        table("price", BY_K).child_of("rate", CASCADE),
    ],
    &[
        table("land", Place::Reference).with(UNIQUE),
        table("word", Place::Reference).with_id(NO_KEY),
        table("shop", BY_ID),
    ],
    &[
        table("entry", BY_ID).with_id(NUMBERED),
        table("memo", Place::Unsharded),
        table("zone", Place::Sourced),
    ],
];

pub fn all() -> impl Iterator<Item = &'static Table> {
    GROUPS.iter().copied().flatten()
}

pub const OFFICE_VSCHEMA: &str = r#"{"tables": {"zone": {}, "memo": {}}}"#;

/// The vschema of the sharded keyspace, without the lookups. `office` is the unsharded keyspace.
pub fn vschema(office: &str) -> String {
    let by = |column| json!({"column_vindexes": [{"column": column, "name": "hash"}]});
    let entry = |table: &Table| {
        let entry = match table.place {
            Place::ShardedBy(column) => by(column),
            Place::WithLookup(_) => by("id"),
            Place::Reference => json!({"type": "reference"}),
            Place::Sourced => {
                json!({"type": "reference", "source": format!("{office}.{}", table.name)})
            }
            Place::FirstShard | Place::Unsharded => return None,
        };
        Some((table.name.to_owned(), entry))
    };
    let tables: Map<String, Value> = all().filter_map(entry).collect();
    json!({"sharded": true, "vindexes": {"hash": {"type": "hash"}}, "tables": tables}).to_string()
}
