//! The record of a workflow, which copies tables while they are in use, and the names of the schemas that it creates.
//!
//! Orders and reports are only passed on and shown, so they keep their protobuf types.

pub use crate::wire::{WorkflowPace as Pace, WorkflowPhase as Phase, WorkflowSwitch as Switch};
use crate::{
    convert::{ConvertError, parse, parse_unless_empty},
    ids::{KeyspaceName, ReplicaSetName},
    keyrange::KeyRange,
    moves::Move,
    text::duration_text,
    wire::{self, workflow::Kind as WireKind},
};

/// The schemas that workflows create begin with this. No keyspace can have such a schema.
pub const SCHEMA_PREFIX: &str = "vitrail$";
/// Begins the DDL of a workflow, so that readers of the binary log can tell it from an application's.
pub const DDL_MARK: &str = "/* vitrail workflow ";
/// Stands in the refusal of a unique key whose values repeat. Clients get that number.
pub const DUPLICATE_MARK: &str = "(error 1062)";
/// Begins the error of a workflow that keeps its old tables, because they may have rows that the new ones lack.
pub const UNVERIFIED: &str = "its switch has happened, but failed verification";

/// The parts of a vschema, as table and JSON.
pub type VschemaParts = Vec<(String, String)>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    AlterTable { table: String, statement: String },
    ShardKeyspace(Sharding),
    MoveShards(Move),
}

/// A keyspace's shards and vschema before and after a switch. `workflows.proto` describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sharding {
    pub shards: u16,
    pub padding: u8,
    pub vschema: VschemaParts,
    pub shards_before: Vec<KeyRange>,
    pub vschema_before: VschemaParts,
    pub is_split: bool,
    pub split_ranges: Vec<KeyRange>,
    pub replica_set: Option<ReplicaSetName>,
}

impl Sharding {
    pub fn ranges(&self) -> Vec<KeyRange> {
        if self.is_split {
            return self.split_ranges.clone();
        }
        let ranges = KeyRange::split(self.shards).into_iter();
        ranges.map(|it| it.padded(self.padding)).collect()
    }
}

/// `workflows.proto` describes the fields.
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
            // The first comparison follows the copy without a request.
            diff: 1,
            pace: Pace::Normal,
            label: String::new(),
        }
    }

    /// What operators call it.
    pub fn name(&self) -> String {
        match self.table() {
            _ if !self.label.is_empty() => self.label.clone(),
            Some(table) => format!("{}.{table}", self.keyspace),
            None => self.keyspace.to_string(),
        }
    }

    /// The table of a schema change.
    pub fn table(&self) -> Option<&str> {
        match &self.kind {
            Kind::AlterTable { table, .. } => Some(table),
            Kind::ShardKeyspace(_) | Kind::MoveShards(_) => None,
        }
    }

    pub fn as_move(&self) -> Option<&Move> {
        match &self.kind {
            Kind::MoveShards(it) => Some(it),
            Kind::AlterTable { .. } | Kind::ShardKeyspace(_) => None,
        }
    }

    pub fn as_sharding(&self) -> Option<&Sharding> {
        match &self.kind {
            Kind::ShardKeyspace(it) => Some(it),
            Kind::AlterTable { .. } | Kind::MoveShards(_) => None,
        }
    }

    /// Whether it splits or merges some shards, and leaves the others alone.
    pub fn is_split(&self) -> bool {
        self.as_sharding().is_some_and(|it| it.is_split)
    }

    /// Whether it has or gets tables of this keyspace.
    pub fn involves(&self, keyspace: &KeyspaceName) -> bool {
        self.keyspace == *keyspace
            || self
                .as_move()
                .is_some_and(|it| it.to_keyspace.as_ref() == Some(keyspace))
    }

    pub fn is_unverified(&self) -> bool {
        self.error
            .as_ref()
            .is_some_and(|it| it.starts_with(UNVERIFIED))
    }

    pub fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    /// The shards and vschema of a keyspace that is being sharded, after or before its switch. For a split, only the shards that it
    /// replaces or creates.
    pub fn layout(&self, switched: bool) -> Option<(Vec<KeyRange>, &VschemaParts)> {
        match &self.kind {
            Kind::AlterTable { .. } | Kind::MoveShards(_) => None,
            Kind::ShardKeyspace(it) if switched => Some((it.ranges(), &it.vschema)),
            Kind::ShardKeyspace(it) if it.shards_before.is_empty() => {
                Some((vec![KeyRange::full()], &it.vschema_before))
            }
            Kind::ShardKeyspace(it) => Some((it.shards_before.clone(), &it.vschema_before)),
        }
    }
}

/// How far the copy or the comparison is, for people. Empty in other states.
pub fn progress_text(view: &wire::WorkflowView) -> String {
    let is_counted = ["copying", "comparing"].contains(&view.state.as_str());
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

fn parts_to_wire(parts: VschemaParts) -> Vec<wire::VschemaPart> {
    let part = |(table, spec_json)| wire::VschemaPart { table, spec_json };
    parts.into_iter().map(part).collect()
}

fn parts_from_wire(parts: Vec<wire::VschemaPart>) -> VschemaParts {
    let parts = parts.into_iter();
    parts.map(|it| (it.table, it.spec_json)).collect()
}

impl From<wire::AlterTable> for Kind {
    fn from(wire::AlterTable { table, statement }: wire::AlterTable) -> Self {
        Self::AlterTable { table, statement }
    }
}

impl TryFrom<wire::ShardKeyspace> for Kind {
    type Error = ConvertError;

    fn try_from(it: wire::ShardKeyspace) -> Result<Self, ConvertError> {
        let before = it.shards_before.iter().map(|it| parse("shards_before", it));
        Ok(Self::ShardKeyspace(Sharding {
            shards: u16::try_from(it.shards)
                .map_err(|_| ConvertError::new("shards", "it is out of range"))?,
            padding: u8::try_from(it.padding)
                .map_err(|_| ConvertError::new("padding", "it is out of range"))?,
            shards_before: before.collect::<Result<_, _>>()?,
            is_split: it.is_split,
            split_ranges: it
                .ranges
                .iter()
                .map(|it| parse("ranges", it))
                .collect::<Result<_, _>>()?,
            replica_set: parse_unless_empty("replica_set", &it.replica_set)?,
            vschema: parts_from_wire(it.vschema),
            vschema_before: parts_from_wire(it.vschema_before),
        }))
    }
}

impl From<Workflow> for wire::Workflow {
    fn from(it: Workflow) -> Self {
        let kind = match it.kind {
            Kind::AlterTable { table, statement } => {
                WireKind::AlterTable(wire::AlterTable { table, statement })
            }
            Kind::ShardKeyspace(it) => WireKind::ShardKeyspace(wire::ShardKeyspace {
                shards: it.shards.into(),
                padding: it.padding.into(),
                shards_before: it.shards_before.iter().map(KeyRange::to_string).collect(),
                is_split: it.is_split,
                ranges: it.split_ranges.iter().map(KeyRange::to_string).collect(),
                replica_set: it.replica_set.map(|it| it.to_string()).unwrap_or_default(),
                vschema: parts_to_wire(it.vschema),
                vschema_before: parts_to_wire(it.vschema_before),
            }),
            Kind::MoveShards(it) => WireKind::MoveShards(it.into()),
        };
        Self {
            id: it.id,
            keyspace: it.keyspace.to_string(),
            kind: Some(kind),
            phase: it.phase.into(),
            switched: it.switched,
            switch_wanted: it.switch_wanted,
            force: it.force,
            order: it.order,
            error: it.error.unwrap_or_default(),
            failed_switches: it.failed_switches,
            switch_failure: it.switch_failure,
            created_ms: it.created_ms,
            changed_ms: it.changed_ms,
            switches: it.switches,
            diff: it.diff,
            pace: it.pace.into(),
            label: it.label,
        }
    }
}

impl TryFrom<wire::Workflow> for Workflow {
    type Error = ConvertError;

    fn try_from(it: wire::Workflow) -> Result<Self, ConvertError> {
        let kind = match it.kind.ok_or_else(|| ConvertError::missing("kind"))? {
            WireKind::AlterTable(change) => change.into(),
            WireKind::ShardKeyspace(sharding) => sharding.try_into()?,
            WireKind::MoveShards(it) => Kind::MoveShards(it.try_into()?),
        };
        Ok(Self {
            id: it.id,
            keyspace: parse("keyspace", &it.keyspace)?,
            kind,
            phase: Phase::try_from(it.phase).map_err(|error| ConvertError::new("phase", error))?,
            switched: it.switched,
            switch_wanted: it.switch_wanted,
            force: it.force,
            order: it.order,
            error: Some(it.error).filter(|error| !error.is_empty()),
            failed_switches: it.failed_switches,
            switch_failure: it.switch_failure,
            created_ms: it.created_ms,
            changed_ms: it.changed_ms,
            switches: it.switches,
            diff: it.diff,
            label: it.label,
            pace: Pace::try_from(it.pace).map_err(|error| ConvertError::new("pace", error))?,
        })
    }
}

/// What the comment before a workflow's DDL says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    /// It concerns only tables that applications do not use.
    Internal,
    /// The switch of a keyspace's layout, or of a schema change that no single statement describes.
    Switch,
    /// The switch to shards that were split or merged, and have the same tables.
    Split,
    /// It makes the copy writable that a move has left of this schema, in order to drop it or to move the shard back.
    OldCopy { schema: String },
    /// A switch that has the effect of this statement in this schema.
    Alter { schema: String, statement: String },
}

impl Mark {
    /// The comment. Texts are in hexadecimal, so that they cannot end it.
    pub fn comment(&self, id: u64) -> String {
        let hex = |text: &str| {
            let digits = String::from_iter(text.bytes().map(|it| format!("{it:02x}")));
            format!("0x{digits}")
        };
        match self {
            Self::Internal => format!("{DDL_MARK}{id} internal */ "),
            Self::Switch => format!("{DDL_MARK}{id} switch */ "),
            Self::Split => format!("{DDL_MARK}{id} split */ "),
            Self::OldCopy { schema } => format!("{DDL_MARK}{id} old-copy {} */ ", hex(schema)),
            Self::Alter { schema, statement } => {
                format!(
                    "{DDL_MARK}{id} alter {} {} */ ",
                    hex(schema),
                    hex(statement)
                )
            }
        }
    }

    /// The workflow's id and the mark, if the statement begins with such a comment.
    pub fn of(statement: &[u8]) -> Option<(u64, Self)> {
        let mut words = statement
            .strip_prefix(DDL_MARK.as_bytes())?
            .split(|it| *it == b' ');
        let mut word = || std::str::from_utf8(words.next()?).ok();
        let text = |hex: &str| String::from_utf8(crate::prepared::bytes(hex)).ok();
        let id = word()?.parse().ok()?;
        let mark = match word()? {
            "internal" => Self::Internal,
            "switch" => Self::Switch,
            "split" => Self::Split,
            "old-copy" => Self::OldCopy {
                schema: text(word()?)?,
            },
            "alter" => Self::Alter {
                schema: text(word()?)?,
                statement: text(word()?)?,
            },
            _ => return None,
        };
        Some((id, mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_read_back_whatever_its_statement_contains() {
        let alter = Mark::Alter {
            schema: "shop".to_owned(),
            statement: "ALTER TABLE t COMMENT '*/ é'".to_owned(),
        };
        let old_copy = Mark::OldCopy {
            schema: "shop$_80".to_owned(),
        };
        for mark in [Mark::Internal, Mark::Switch, Mark::Split, old_copy, alter] {
            let sql = format!("{}RENAME TABLE a TO b", mark.comment(7));
            assert_eq!(sql.matches("*/").count(), 1);
            assert_eq!(Mark::of(sql.as_bytes()), Some((7, mark)));
        }
        assert_eq!(Mark::of(b"/* other */ DO 0"), None);
    }

    #[test]
    fn a_record_survives_its_message() {
        let kind = Kind::ShardKeyspace(Sharding {
            shards: 4,
            padding: 1,
            vschema: vec![("t".to_owned(), "{}".to_owned())],
            shards_before: KeyRange::split(2),
            is_split: true,
            split_ranges: KeyRange::split(4),
            replica_set: Some("main".parse().unwrap()),
            vschema_before: Vec::new(),
        });
        let workflow = Workflow {
            error: Some("why".to_owned()),
            phase: Phase::Cleaning,
            ..Workflow::new(3, "shop".parse().unwrap(), kind, 9)
        };
        let message = wire::Workflow::from(workflow.clone());
        assert_eq!(Workflow::try_from(message), Ok(workflow));
    }
}
