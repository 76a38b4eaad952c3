//! VEXPLAIN PLAN: what a router does with a statement of a sharded keyspace, as JSON with the names of its own
//! operators.

use serde::Serialize;

use super::Rows;
use crate::sharding::{Part, Plan, Question, Route, StepKind};

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Operator {
    operator_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    table: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replica_set: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    query: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    inputs: Vec<Operator>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    passes: Vec<&'static str>,
}

impl Operator {
    fn new(operator_type: &'static str) -> Self {
        Operator {
            operator_type,
            ..Operator::default()
        }
    }
}

/// Returns the plan as one row with the column `JSON`. `sets` maps a replica set's index to its name.
pub fn plan(sql: &[u8], plan: &Plan, sets: &dyn Fn(usize) -> String) -> Rows {
    let mut root = route(sql, plan, sets);
    let fetches = plan.fetches.iter().map(|fetch| Operator {
        table: Some(fetch.table.clone()),
        ..part("RowsForOtherServer", &fetch.part, plan, sets)
    });
    root.inputs.splice(0..0, fetches);
    root.passes.clone_from(&plan.passes);
    let mut rows = Rows::new(&["JSON"]);
    // Serializing an `Operator` cannot fail.
    let text = serde_json::to_string_pretty(&root).unwrap_or_default();
    rows.push([text]);
    rows
}

fn route(sql: &[u8], plan: &Plan, sets: &dyn Fn(usize) -> String) -> Operator {
    let own = |part_of: &Part| part("OneServer", part_of, plan, sets);
    match &plan.route {
        Route::Anywhere => asking("AnyServer", sql),
        Route::One(part) => own(part),
        Route::Each(parts) => Operator {
            inputs: parts.iter().map(own).collect(),
            ..Operator::new("OneTransaction")
        },
        Route::Appended(parts) => Operator {
            inputs: parts.iter().map(own).collect(),
            ..Operator::new("Appended")
        },
        Route::Merged(order) => Operator {
            inputs: order.parts.iter().map(own).collect(),
            ..Operator::new("Merged")
        },
        Route::Steps(steps) => {
            let step = |kind: &StepKind| match kind {
                StepKind::Part(part) => own(part),
                StepKind::Statement(sql) => asking("Statement", sql),
                StepKind::Skippable(it) => asking("StatementOrSkip", &it.strict),
                StepKind::Lookup(sql) => asking("LookupAhead", sql),
                StepKind::Leave(it) => asking("DeleteAfterCommit", it.vindex.as_bytes()),
                StepKind::TakeOver { old: it, .. } => asking("TakeOver", it.vindex.as_bytes()),
                StepKind::Unique(it) if it.is_for_late_ids() => {
                    asking("CheckIdsIfLate", it.search.key.as_bytes())
                }
                StepKind::Unique(it) => asking("CheckUniqueKey", it.search.key.as_bytes()),
                StepKind::Moved(it) => asking("CountMoveAtCommit", &it.table),
                StepKind::Copies(parts) => Operator {
                    inputs: parts.iter().map(own).collect(),
                    ..Operator::new("EqualCopies")
                },
                StepKind::Cascade(it) => asking("Cascade", &it.sql),
                StepKind::Forbid(it) => asking("CheckChildren", &it.0.sql),
                StepKind::Lock(it) => asking("LockChildren", &it.sql),
                StepKind::Fail(error) => asking("Fail", error.to_string().as_bytes()),
                StepKind::Warn(error) => asking("Warn", error.to_string().as_bytes()),
                StepKind::RaiseSequence { sequence, .. } => {
                    asking("RaiseSequence", &sequence.table)
                }
            };
            Operator {
                inputs: steps.iter().map(|it| step(&it.what)).collect(),
                ..Operator::new("OneTransaction")
            }
        }
        // The plan is incomplete: it shows the query that the planner must run before it can continue.
        Route::Ask(question) => {
            let operator_type = match question {
                Question::Columns { .. } => "ColumnsFirst",
                Question::Keys { .. } => "KeysFirst",
                Question::Types(_) => "TypesFirst",
                Question::Details { .. } => "DetailsFirst",
                Question::Numbers { .. } | Question::RaiseSequence { .. } => "NumbersFirst",
                Question::Rows(_)
                | Question::Attempt(_)
                | Question::Uncommitted(_)
                | Question::Lookup(_) => "RowsFirst",
                Question::LockLookup(_) | Question::WatchMoves(_) => {
                    return Operator::new("LocksFirst");
                }
                Question::Estimates(_) | Question::Trial(_) => "EstimatesFirst",
                Question::Snapshot | Question::Probe(_) => return Operator::new("JoinKeysFirst"),
            };
            asking(operator_type, question.subject())
        }
    }
}

fn asking(operator_type: &'static str, query: &[u8]) -> Operator {
    Operator {
        query: Some(text(query)),
        ..Operator::new(operator_type)
    }
}

/// The VEXPLAIN operator for one server's SQL, in which a comment with a table name marks where fetched rows go.
fn part(
    operator_type: &'static str,
    part: &Part,
    plan: &Plan,
    sets: &dyn Fn(usize) -> String,
) -> Operator {
    let mut sql = part.text.bytes.clone();
    for hole in part.text.holes.iter().rev() {
        let fetch = plan.fetches.get(hole.fetch);
        let table = fetch.map_or("", |fetch| &fetch.table);
        let mark = format!(" /* and rows of {table} */");
        sql.splice(hole.at..hole.at, mark.into_bytes());
    }
    Operator {
        replica_set: Some(sets(part.set)),
        schema: Some(part.schema.clone()),
        query: Some(text(&sql)),
        ..Operator::new(operator_type)
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
