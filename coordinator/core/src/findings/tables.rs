//! Findings about the tables and stored programs of keyspaces, from a router's latest check.

use std::collections::{BTreeMap, BTreeSet};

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
    let (mut all, mut torn) = (Vec::new(), BTreeSet::new());
    let known = problems
        .iter()
        .filter(|it| state.keyspaces.contains_key(it.0));
    for (keyspace, problems) in known {
        // Each keyspace of a replica set reports its torn commits.
        let new = problems
            .iter()
            .filter(|it| !it.is_torn_commit || torn.insert(&it.message));
        all.extend(new.map(|problem| {
            let (id, sentence, next_step) = describe(keyspace, problem);
            Finding {
                severity: Severity::Warning,
                id,
                subject: RecordKey::Keyspace(keyspace.clone()),
                set: None,
                sentence,
                next_step: next_step.to_owned(),
            }
        }));
    }
    all
}

fn describe(keyspace: &KeyspaceName, problem: &TableProblem) -> (FindingId, String, &'static str) {
    let TableProblem { table, message, .. } = problem;
    if problem.is_torn_commit {
        (
            FindingId::CommitTorn,
            message.clone(),
            "Compare the rows that belong together; `vtctl doctor --explain commit-torn` names the causes",
        )
    } else if problem.is_of_program {
        (
            FindingId::ProgramUnsafe,
            format!("the stored program {keyspace}.{table} may not run: {message}"),
            "Create it again as described, then run `vtctl replica-set check` and take a backup",
        )
    } else if problem.differs_between_shards {
        (
            FindingId::ShardsDiffer,
            format!("{keyspace}.{table} is not the same in all shards: {message}"),
            "Unless a schema change is still running, make the shards equal; `vtctl doctor --explain shards-differ` says how",
        )
    } else if problem.is_unenforced_key {
        (
            FindingId::KeyUnenforced,
            format!("a key of {keyspace}.{table} is not enforced: {message}"),
            "Change the key or waive it as described, then run `vtctl doctor`",
        )
    } else if problem.has_doubled_ids {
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
    }
}
