//! Parses the statements, targets and directives that are specific to Vitess, and answers those that need only a
//! vschema or a plan. Access checks and the state of routers and servers are handled by the caller.
//!
//! ```
//! use vt_sql::LexOptions;
//! use vt_planner::vitess::{Command, Like};
//!
//! let found = Command::find(b"SHOW VITESS_SHARDS LIKE 'shop/%'", &LexOptions::default())?;
//! let Some(Command::Shards(Some(like))) = found else { unreachable!() };
//! assert!(like.matches(b"shop/-80"));
//! # Ok::<(), vt_vschema::AlterVschemaError>(())
//! ```

mod command;
mod explain;
mod like;
mod listing;
#[cfg(test)]
mod tests;
mod usage;

pub use command::{Command, MigrationVerb, Vexplain};
pub use explain::plan;
pub use like::Like;
pub use listing::{keyspaces, table_vindexes, tables, vindexes};
pub use usage::keys;

pub use crate::directive::Directives;
pub use crate::rows::Rows;
pub use crate::sharding::{ShardRange, VindexQuery};
pub use crate::target::{ShardTarget, Target, in_shard};
