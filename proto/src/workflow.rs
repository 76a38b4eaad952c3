//! The record of a workflow, which copies tables while they are in use, and the names of the schemas that it creates.
//!
//! Orders and reports are only passed on and shown, so they keep their protobuf types.

mod mark;
mod state;

use std::fmt;

pub use self::{mark::Mark, state::WorkflowState};
pub use crate::wire::{
    AlterTable, WorkflowPace as Pace, WorkflowPhase as Phase, WorkflowSwitch as Switch,
};
use crate::{
    ids::{KeyspaceName, ReplicaSetName},
    keyrange::KeyRange,
    moves::Move,
    text::duration_text,
    wire,
};

/// The prefix of the schemas that workflows create. No keyspace can have such a schema.
pub const SCHEMA_PREFIX: &str = "vitrail$";
/// The prefix of a workflow's DDL, so that readers of the binary log can distinguish it from an application's.
pub const DDL_MARK: &str = "/* vitrail workflow ";
/// The prefix of the name that a table has for a moment while a switch moves its foreign keys and triggers. The
/// workflow's id and `_` follow.
pub const HIDDEN_PREFIX: &str = "_vitrail_w";
/// A table with more rows counts as large. MySQL rebuilds a smaller one in well under a second.
pub const SMALL_ROWS_MAX: u64 = 20_000;
/// Marks the error for a unique key with duplicate values, so that clients get MySQL's error 1062.
pub const DUPLICATE_MARK: &str = "(error 1062)";
/// The error prefix for a failed check after a cut-over. The old tables are kept, as they may have rows the new lack.
pub const UNVERIFIED: &str = "its switch has happened, but failed verification";

/// The parts of a vschema, as pairs of table name and JSON.
pub type VschemaParts = Vec<(String, String)>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    AlterTable(AlterTable),
    ShardKeyspace(Sharding),
    SplitShards(Split),
    MoveShards(Move),
    MoveTables(Move),
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AlterTable(it) => f.write_str(&it.text()),
            Self::ShardKeyspace(it) => write!(f, "Divide into {} shards", it.shards),
            Self::SplitShards(it) => {
                write!(f, "Replace {} shards by {}", it.before.len(), it.parts)
            }
            Self::MoveShards(it) | Self::MoveTables(it) => f.write_str(&it.text()),
        }
    }
}

impl AlterTable {
    pub fn of(statement: impl Into<String>) -> Self {
        Self {
            statement: statement.into(),
            ..Self::default()
        }
    }

    /// All its statements, for operators.
    pub fn text(&self) -> String {
        let all = [
            std::slice::from_ref(&self.statement),
            &self.further_statements,
        ];
        all.concat().join("; ")
    }
}

/// A keyspace's shards and vschema before and after it is sharded. `workflows.proto` describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sharding {
    pub shards: u16,
    pub padding: u8,
    pub vschema: VschemaParts,
    pub shards_before: Vec<KeyRange>,
    pub vschema_before: VschemaParts,
    pub replica_set: Option<ReplicaSetName>,
}

impl Sharding {
    pub fn ranges(&self) -> Vec<KeyRange> {
        let ranges = KeyRange::split(self.shards).into_iter();
        ranges.map(|it| it.padded(self.padding)).collect()
    }
}

/// Some shards are split or merged. The other shards and the vschema stay as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    /// The number of new shards. In a request that lists no new ranges: the parts per old shard, or 1 to merge them.
    pub parts: u16,
    pub before: Vec<KeyRange>,
    pub after: Vec<KeyRange>,
    pub vschema: VschemaParts,
    pub replica_set: Option<ReplicaSetName>,
}

/// The record of a workflow. `workflows.proto` describes the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workflow {
    pub id: u64,
    pub keyspace: KeyspaceName,
    pub kind: Kind,
    pub phase: Phase,
    pub switched: bool,
    pub switch_wanted: bool,
    pub force: bool,
    pub order: u64,
    pub error: Option<String>,
    pub failed_switches: u32,
    pub switch_failure: String,
    pub created_ms: u64,
    pub changed_ms: u64,
    pub switches: Vec<Switch>,
    pub diff: u32,
    pub pace: Pace,
    pub label: String,
}

impl Workflow {
    pub fn new(id: u64, keyspace: KeyspaceName, kind: Kind, now_ms: u64) -> Self {
        Self {
            id,
            keyspace,
            kind,
            phase: Phase::Running,
            switched: false,
            switch_wanted: false,
            force: false,
            order: 1,
            error: None,
            failed_switches: 0,
            switch_failure: String::new(),
            created_ms: now_ms,
            changed_ms: now_ms,
            switches: Vec::new(),
            // Request one comparison of source and target rows, which runs automatically after the copy.
            diff: 1,
            pace: Pace::Normal,
            label: String::new(),
        }
    }

    /// The name by which operators refer to the workflow.
    pub fn name(&self) -> String {
        match self.table() {
            _ if !self.label.is_empty() => self.label.clone(),
            Some(table) => format!("{}.{table}", self.keyspace),
            None => self.keyspace.to_string(),
        }
    }

    /// The table of a schema change.
    pub fn table(&self) -> Option<&str> {
        self.as_alter().map(|it| it.table.as_str())
    }

    pub fn as_alter(&self) -> Option<&AlterTable> {
        match &self.kind {
            Kind::AlterTable(it) => Some(it),
            _ => None,
        }
    }

    pub fn as_move(&self) -> Option<&Move> {
        match &self.kind {
            Kind::MoveShards(it) | Kind::MoveTables(it) => Some(it),
            _ => None,
        }
    }

    /// The replica set on which a sharding or split workflow replaces shards. Records of early versions lack it.
    pub fn home(&self) -> Option<&ReplicaSetName> {
        match &self.kind {
            Kind::ShardKeyspace(it) => it.replica_set.as_ref(),
            Kind::SplitShards(it) => it.replica_set.as_ref(),
            _ => None,
        }
    }

    /// Whether the workflow belongs to this keyspace or moves tables into it.
    pub fn involves(&self, keyspace: &KeyspaceName) -> bool {
        let target = self.as_move().and_then(|it| it.to_keyspace.as_ref());
        self.keyspace == *keyspace || target == Some(keyspace)
    }

    pub fn is_unverified(&self) -> bool {
        self.error
            .as_ref()
            .is_some_and(|it| it.starts_with(UNVERIFIED))
    }

    pub fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    /// The shards and vschema of a keyspace that is being sharded: after the cut-over if `switched`, else before it.
    /// For a split, only the shards that it replaces or creates.
    pub fn layout(&self, switched: bool) -> Option<(Vec<KeyRange>, &VschemaParts)> {
        match &self.kind {
            Kind::ShardKeyspace(it) if switched => Some((it.ranges(), &it.vschema)),
            Kind::ShardKeyspace(it) if it.shards_before.is_empty() => {
                Some((vec![KeyRange::full()], &it.vschema_before))
            }
            Kind::ShardKeyspace(it) => Some((it.shards_before.clone(), &it.vschema_before)),
            Kind::SplitShards(it) if switched => Some((it.after.clone(), &it.vschema)),
            Kind::SplitShards(it) => Some((it.before.clone(), &it.vschema)),
            _ => None,
        }
    }
}

/// Formats the progress of the copy or the comparison. Empty in other states.
pub fn progress_text(view: &wire::WorkflowView) -> String {
    let is_counted = matches!(
        view.state(),
        WorkflowState::Copying | WorkflowState::Comparing
    );
    let Some(report) = view.progress.as_ref().filter(|_| is_counted) else {
        return String::new();
    };
    let percent = (report.rows_done * 100 / report.rows_total.max(1)).min(99);
    let left = report
        .remaining_ms
        .filter(|it| *it >= 1_000)
        .map(|it| format!(", about {} left", duration_text(it)));
    format!(
        "{} rows, {percent} %{}",
        report.rows_done,
        left.unwrap_or_default()
    )
}

// prost derives `Eq` only for messages without lists of messages. None of these has a float.
impl Eq for wire::WorkflowOrders {}
impl Eq for wire::WorkflowReports {}

impl From<Move> for Kind {
    fn from(moved: Move) -> Self {
        match moved.to_keyspace {
            None => Self::MoveShards(moved),
            Some(_) => Self::MoveTables(moved),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workflow_record_round_trips_through_protobuf() {
        let vschema = vec![("t".to_owned(), "{}".to_owned())];
        let sharding = Kind::ShardKeyspace(Sharding {
            shards: 4,
            padding: 1,
            vschema: vschema.clone(),
            shards_before: KeyRange::split(2),
            replica_set: Some("main".parse().unwrap()),
            vschema_before: Vec::new(),
        });
        let split = Kind::SplitShards(Split {
            parts: 4,
            before: KeyRange::split(2),
            after: KeyRange::split(4),
            vschema,
            replica_set: Some("main".parse().unwrap()),
        });
        for kind in [sharding, split] {
            let workflow = Workflow {
                error: Some("why".to_owned()),
                phase: Phase::Cleaning,
                ..Workflow::new(3, "shop".parse().unwrap(), kind, 9)
            };
            let message = wire::Workflow::from(workflow.clone());
            assert_eq!(Workflow::try_from(message), Ok(workflow));
        }
    }
}
