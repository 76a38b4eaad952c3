//! Plans statements of sharded keyspaces: which servers run a statement, and with which text. The text is the client's
//! own with the table names replaced. A table in several shards is read as one derived table, so MySQL computes the
//! result and the router evaluates no expressions.
//!
//! Planning does no I/O. If the planner lacks information, it returns a question as [`Route::Ask`]; the caller finds
//! the answer and plans the same text again.
//!
//! The layers, from the top; each imports only those below it:
//!
//! - `prepare`, `template`, `rules`: prepared statements, reusable plans, routing rules
//! - `pass_loop`: runs the passes, and bounds the rewrites
//! - `passes`: the list of passes, and the passes themselves
//! - `dml`: what the passes for INSERT, REPLACE, UPDATE and DELETE share
//! - `select`: queries, and the text that one server gets
//! - `route`: which shards a statement needs
//! - `lookup`: lookup vindexes
//! - `table`, `sql`: the statement's tables and literals
//! - `context`: the parsed statement and the questions asked so far
//! - `plan`, `catalog`, `refusal`, `limits`: what the planner returns and what it is given

mod catalog;
mod chosen_shard;
mod context;
mod dml;
mod keys;
mod limits;
mod lookup;
mod pass_loop;
mod passes;
mod plan;
mod prepare;
mod refusal;
mod route;
mod rules;
mod scatter_template;
mod select;
mod sql;
mod table;
mod template;
#[cfg(test)]
mod tests;

use vt_sql::{LexOptions, syntax::Modes};

use self::context::with_context;

pub use self::sql::select_item::with_names_of_parameters;
pub use catalog::column::may_change_offset;
pub use catalog::column::{Column, ColumnKind};
pub use catalog::details::{Details, NEUTRAL_SCHEMA, Trigger, View};
pub use catalog::keys::{ForeignKey, Keys, UniqueKey};
pub use catalog::sequence::{COUNTER_COLUMNS, COUNTER_TABLE, IdSpacing, Sequence, SequenceKind};
pub use catalog::{Catalog, Isolation, Keyspace, Owners, PlainReads, Shard};
pub use chosen_shard::check_in_shard;
pub use keys::validation::KeyScan;
pub use limits::{KeyLimits, ROWS_ASKED_MAX, ROWS_WORTH_A_PROBE, SHIPPED_BYTES_MAX};
pub use lookup::check::{Fault, LookupCheck, Problem, Side};
pub use lookup::checked_table::{CheckedRow, CheckedTable};
pub use passes::passes_of_writes;
pub use passes::variables::{variable_values, variables_query};
pub use plan::answer_key::answer_key;
pub use plan::entries::{Entries, Leftovers};
pub use plan::key_steps::{
    Cascade, ChildPages, KeyIds, KeyValues, SkippableRow, UniqueCheck, UniqueSearch,
};
pub use plan::merged::{Merged, Page, ShortPage};
pub use plan::moves::MovingRows;
pub use plan::probe::{Estimate, Explain, Probe};
pub use plan::query::{Query, Reading, ResultColumn};
pub use plan::shipment::Shipment;
pub use plan::types::TypeProbe;
pub use plan::{
    Answer, Answers, Fetch, NewIds, Part, Plan, Question, Route, Scatter, StepKind, WriteStep,
};
pub use prepare::shape;
pub use refusal::Refusal;
pub use rules::Rules;
pub use scatter_template::ScatterTemplate;
pub use select::vindex_query::{ShardRange, VindexQuery};
pub use template::{Skeleton, Template};

/// A query with FOR SHARE in each block that has no lock. That is how MySQL reads the subqueries of a SET.
pub fn with_shared_locks(
    sql: &[u8],
    dialect: (&LexOptions, Modes),
    catalog: &dyn Catalog,
) -> Option<Vec<u8>> {
    context::inspect(sql, dialect, catalog, |it| Some(it.source().all_shared()))
}

/// Plans a SELECT, INSERT, REPLACE, UPDATE or DELETE.
pub fn route(
    sql: &[u8],
    options: &LexOptions,
    modes: Modes,
    catalog: &dyn Catalog,
    answers: &Answers,
) -> Result<Plan, Refusal> {
    with_context(options, modes, catalog, answers, |context| {
        pass_loop::plan(context, passes::PASSES, sql)
    })
}
