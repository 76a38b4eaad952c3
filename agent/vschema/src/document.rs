//! A vschema as it is written and stored: plain data that has not been validated. Fields with default values are not
//! printed.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Serialize, Serializer};

use crate::vindex::Params;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Keyspace {
    #[serde(skip_serializing_if = "is_default")]
    pub sharded: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub vindexes: BTreeMap<String, VindexDefinition>,
    #[serde(skip_serializing_if = "is_default")]
    pub tables: BTreeMap<String, Table>,
    /// The stored routines that do not run in the first shard.
    #[serde(skip_serializing_if = "is_default")]
    pub routines: BTreeMap<String, Routine>,
    /// If set, the keyspace's tables are found only when it is named or is the session's current one.
    #[serde(skip_serializing_if = "is_default")]
    pub require_explicit_routing: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub foreign_key_mode: ForeignKeyMode,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub multi_tenant_spec: Option<MultiTenantSpec>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Routine {
    /// A call goes to the shard that has this table's rows for the value of `argument`.
    #[serde(skip_serializing_if = "is_default")]
    pub table: String,
    /// The argument's position, from 1.
    #[serde(skip_serializing_if = "is_default")]
    pub argument: usize,
    /// The routine stays defined, but calls are refused. So it may use any table.
    #[serde(skip_serializing_if = "is_default")]
    pub disabled: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ForeignKeyMode {
    /// No mode is set. Each MySQL server enforces foreign keys on its own rows, as with `Unmanaged`.
    #[default]
    Unspecified,
    Disallow,
    /// Each MySQL server enforces foreign keys on its own rows.
    Unmanaged,
    Managed,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MultiTenantSpec {
    #[serde(skip_serializing_if = "is_default")]
    pub tenant_id_column_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub tenant_id_column_type: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct VindexDefinition {
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    pub type_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub params: Params,
    /// The table whose writes maintain this lookup vindex. Empty if it has no owner.
    #[serde(skip_serializing_if = "is_default")]
    pub owner: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Table {
    /// Empty, `sequence` or `reference`.
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    pub type_name: String,
    /// The table's vindexes. The first one decides a row's shard.
    #[serde(skip_serializing_if = "is_default")]
    pub column_vindexes: Vec<ColumnVindex>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_increment: Option<AutoIncrement>,
    #[serde(skip_serializing_if = "is_default")]
    pub columns: Vec<Column>,
    /// The keyspace id, in hexadecimal, to which all rows of the table are pinned.
    #[serde(skip_serializing_if = "is_default")]
    pub pinned: String,
    #[serde(skip_serializing_if = "is_default")]
    pub column_list_authoritative: bool,
    /// For a reference table: the table that receives its writes.
    #[serde(skip_serializing_if = "is_default")]
    pub source: String,
    /// The names of the table's unique and foreign keys that need not hold over all shards.
    #[serde(skip_serializing_if = "is_default")]
    pub unenforced_keys: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ColumnVindex {
    pub name: String,
    pub columns: Vec<String>,
}

/// A single column is written as `column`, and several as `columns`.
impl Serialize for ColumnVindex {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Form<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            column: Option<&'a str>,
            name: &'a str,
            #[serde(skip_serializing_if = "<[_]>::is_empty")]
            columns: &'a [String],
        }
        let (column, columns) = match self.columns.as_slice() {
            [column] => (Some(column.as_str()), &[][..]),
            several => (None, several),
        };
        let name = &self.name;
        Form {
            column,
            name,
            columns,
        }
        .serialize(serializer)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct AutoIncrement {
    pub column: String,
    /// The sequence table, as `table` or `keyspace.table`.
    pub sequence: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Column {
    pub name: String,
    /// The column type, such as `VARCHAR` or `INT64`.
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    pub type_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub invisible: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub default: String,
    #[serde(skip_serializing_if = "is_default")]
    pub collation_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub size: i32,
    #[serde(skip_serializing_if = "is_default")]
    pub scale: i32,
    #[serde(skip_serializing_if = "is_true")]
    pub nullable: bool,
    /// The members of an ENUM or SET column.
    #[serde(skip_serializing_if = "is_default")]
    pub values: Vec<String>,
}

impl Default for Column {
    fn default() -> Self {
        Column {
            name: String::new(),
            type_name: String::new(),
            invisible: false,
            default: String::new(),
            collation_name: String::new(),
            size: 0,
            scale: 0,
            nullable: true,
            values: Vec::new(),
        }
    }
}

/// The vschemas of all keyspaces, and the routing rules.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Vschema {
    #[serde(skip_serializing_if = "is_default")]
    pub keyspaces: BTreeMap<String, Keyspace>,
    #[serde(skip_serializing_if = "is_default")]
    pub routing_rules: Rules<RoutingRule>,
    #[serde(skip_serializing_if = "is_default")]
    pub shard_routing_rules: Rules<ShardRoutingRule>,
    #[serde(skip_serializing_if = "is_default")]
    pub keyspace_routing_rules: Rules<KeyspaceRoutingRule>,
    #[serde(skip_serializing_if = "is_default")]
    pub mirror_rules: Rules<MirrorRule>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Rules<T> {
    pub rules: Vec<T>,
}

impl<T> Default for Rules<T> {
    fn default() -> Self {
        Rules { rules: Vec::new() }
    }
}

/// A rule that redirects the queries for one table to another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RoutingRule {
    /// The name to redirect, such as `keyspace.table@replica`. The keyspace and the role are optional.
    pub from_table: String,
    /// The target tables, of which only the first is used. An empty list disables the name.
    pub to_tables: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ShardRoutingRule {
    pub from_keyspace: String,
    pub to_keyspace: String,
    pub shard: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct KeyspaceRoutingRule {
    pub from_keyspace: String,
    pub to_keyspace: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct MirrorRule {
    pub from_table: String,
    pub to_table: String,
    pub percent: f64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn is_true(value: &bool) -> bool {
    *value
}

/// Prints multi-line JSON that `parse` can read.
impl Keyspace {
    /// Splits the document into JSON without the tables, and the JSON of each table.
    pub fn parts(&self) -> (String, BTreeMap<String, String>) {
        let json = |value: &dyn Fn() -> serde_json::Result<String>| value().unwrap_or_default();
        let besides = Keyspace {
            tables: BTreeMap::new(),
            ..self.clone()
        };
        let tables = self.tables.iter().map(|(name, table)| {
            let text = json(&|| serde_json::to_string(table));
            (name.clone(), text)
        });
        (json(&|| serde_json::to_string(&besides)), tables.collect())
    }
}

impl fmt::Display for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        print(self, f)
    }
}

/// Prints multi-line JSON that `parse` can read.
impl fmt::Display for Vschema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        print(self, f)
    }
}

fn print(document: &impl Serialize, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(&serde_json::to_string_pretty(document).map_err(|_| fmt::Error)?)
}
