//! What people type who come from Vitess: its own statements, targets and directives. They are read here, and answered as far as a
//! vschema and a plan say the answer; who may ask, and what routers and servers are doing, is known elsewhere.
//!
//! ```
//! use vt_planner::LexOptions;
//! use vt_planner::vitess::{Command, Like};
//!
//! let found = Command::find(b"SHOW VITESS_SHARDS LIKE 'shop/%'", &LexOptions::default())?;
//! let Some(Command::Shards(Some(like))) = found else { unreachable!() };
//! assert!(like.matches(b"shop/-80"));
//! # Ok::<(), vt_planner::vschema::AlterVschemaError>(())
//! ```

mod command;
mod directive;
mod explain;
mod like;
mod listing;
mod target;
#[cfg(test)]
mod tests;
mod usage;
mod vindex_query;

pub use command::{Command, Vexplain};
pub use directive::Directives;
pub use explain::plan;
pub use like::Like;
pub use listing::{keyspaces, table_vindexes, tables, vindexes};
pub use target::{Place, Target, in_shard};
pub use usage::keys;
pub use vindex_query::{ShardRange, VindexQuery};

/// An answer: texts under the names of columns.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rows {
    pub columns: Vec<String>,
    /// `None` is NULL.
    pub rows: Vec<Vec<Option<Vec<u8>>>>,
}

impl Rows {
    fn new(columns: &[&str]) -> Self {
        Rows {
            columns: columns.iter().map(|it| (*it).to_owned()).collect(),
            rows: Vec::new(),
        }
    }

    fn push<T: Into<Vec<u8>>>(&mut self, values: impl IntoIterator<Item = T>) {
        let row = values.into_iter().map(|it| Some(it.into()));
        self.rows.push(row.collect());
    }
}
