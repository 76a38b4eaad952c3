//! Findings about the tables and stored programs of keyspaces, from a router's latest check.

use std::collections::BTreeMap;

use vt_proto::{
    audit::{FindingId, Severity},
    ids::KeyspaceName,
    wire::TableProblem,
};

use super::Finding;
use crate::log::{command::RecordKey, state::State};

pub type TableProblems = BTreeMap<KeyspaceName, Vec<TableProblem>>;

/// The findings for the tables' problems, without those of keyspaces that have been deleted since the check.
pub fn table_findings(state: &State, problems: &TableProblems) -> Vec<Finding> {
    let mut all = Vec::new();
    for (keyspace, problems) in problems
        .iter()
        .filter(|it| state.keyspaces.contains_key(it.0))
    {
        for TableProblem {
            table,
            message,
            has_doubled_ids,
            is_unenforced_key,
            differs_between_shards,
            is_of_program,
        } in problems
        {
            let (id, sentence, next_step) = if *is_of_program {
                (
                    FindingId::ProgramUnsafe,
                    format!(
                        "the stored program {keyspace}.{table} would be refused today: {message}"
                    ),
                    "Create it again as described, then run `vtctl replica-set check` and take a backup",
                )
            } else if *differs_between_shards {
                (
                    FindingId::ShardsDiffer,
                    format!("{keyspace}.{table} is not the same in all shards: {message}"),
                    "Unless a schema change is still running, make the shards equal; `vtctl doctor --explain shards-differ` says how",
                )
            } else if *is_unenforced_key {
                (
                    FindingId::KeyUnenforced,
                    format!("a key of {keyspace}.{table} is not enforced: {message}"),
                    "Change the key or waive it as described, then run `vtctl doctor`",
                )
            } else if *has_doubled_ids {
                (
                    FindingId::IdsDoubled,
                    format!("{keyspace}.{table} has duplicate ids: {message}"),
                    "Give all but one of these rows a new id; `vtctl doctor --explain ids-doubled` has a query that lists them",
                )
            } else {
                (
                    FindingId::RowsHidden,
                    format!("queries may miss rows of {keyspace}.{table}: {message}"),
                    "Change the table or its vschema entry as described, then run `vtctl doctor`",
                )
            };
            all.push(Finding {
                severity: Severity::Warning,
                id,
                subject: RecordKey::Keyspace(keyspace.clone()),
                set: None,
                sentence,
                next_step: next_step.to_owned(),
            });
        }
    }
    all
}
