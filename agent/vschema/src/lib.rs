//! The vschema, which describes in Vitess's format how the tables of a keyspace are sharded. This crate parses,
//! validates and prints it, applies `ALTER VSCHEMA`, and compiles it for a router. It stores nothing and queries no
//! server. [`vindex`] has the functions that map rows to keyspace ids.
//!
//! ```
//! use vt_vschema::Keyspace;
//!
//! let text = r#"{
//!     "sharded": true,
//!     "vindexes": {"hash": {"type": "hash"}},
//!     "tables": {"customer": {"column_vindexes": [{"column": "id", "name": "hash"}]}}
//! }"#;
//! let parsed = Keyspace::parse(text).map_err(|found| found[0].to_string())?;
//! assert!(parsed.check().is_empty());
//! let keyspace = parsed.document.compile().map_err(|found| found[0].to_string())?;
//! let customer = keyspace.table(b"customer").and_then(|table| table.primary());
//! assert_eq!(customer.map(|primary| primary.columns.as_slice()), Some(&["id".to_owned()][..]));
//! # Ok::<(), String>(())
//! ```

mod alter;
mod compile;
mod document;
mod finding;
mod json;
pub mod limits;
mod name;
mod read;
#[cfg(test)]
mod tests;
pub mod vindex;
mod whole;

pub use alter::{AlterVschema, AlterVschemaError, OWN_LOOKUP_SUFFIX, VschemaChange};
pub use compile::{Candidate, CompiledKeyspace, CompiledTable, Sequence, TableKind, TableVindex};
pub use document::{
    AutoIncrement, Column, ColumnVindex, ForeignKeyMode, Keyspace, KeyspaceRoutingRule, MirrorRule,
    MultiTenantSpec, Routine, RoutingRule, Rules, ShardRoutingRule, Table, VindexDefinition,
    Vschema,
};
pub use finding::{Finding, Item, JsonPath, Severity};
pub use name::{TableName, TableNameError};
pub use read::Parsed;
