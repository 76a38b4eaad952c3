//! Converts the record of a workflow to and from protobuf.

use super::{ConvertError, field::Field, parse, parse_unless_empty};
use crate::{
    keyrange::KeyRange,
    moves::{CloneStage, Method, Move as MoveShards},
    wire::{self, start_workflow_request::Kind as RequestedKind, workflow::Kind as WireKind},
    workflow::{Kind, Pace, Phase, Sharding, Split, VschemaParts, Workflow},
};

messages! {
    Workflow {
        kind, id, keyspace, phase, switched, switch_wanted, force, order, error, failed_switches,
        switch_failure, created_ms, changed_ms, switches, diff, pace, label,
    }
    MoveShards { ranges, to, from, method, clone_stage, clone_gtids, to_keyspace, tables }
}

field!(Kind, Option<WireKind>, |it: Self| Some(it.into()), kind);

/// Implements `Field` for protobuf enums that the domain types use directly. An unknown number is an error.
macro_rules! numbered {
    ($($type:ty),+) => {$(
        field!($type, i32, i32::from, |name, it| {
            Self::try_from(it).map_err(|error| ConvertError::new(name, error))
        });
    )+};
}
numbered!(CloneStage, Method, Pace, Phase);

fn kind(name: &str, kind: Option<WireKind>) -> Result<Kind, ConvertError> {
    kind.ok_or_else(|| ConvertError::missing(name))?.try_into()
}

impl TryFrom<wire::ShardKeyspace> for Kind {
    type Error = ConvertError;

    fn try_from(it: wire::ShardKeyspace) -> Result<Self, ConvertError> {
        let ranges = |field, texts: &[String]| -> Result<Vec<KeyRange>, ConvertError> {
            texts.iter().map(|it| parse(field, it)).collect()
        };
        let too_large = |field| ConvertError::new(field, "it is out of range");
        let shards = u16::try_from(it.shards).map_err(|_| too_large("shards"))?;
        let padding = u8::try_from(it.padding).map_err(|_| too_large("padding"))?;
        let before = ranges("shards_before", &it.shards_before)?;
        let after = ranges("ranges", &it.ranges)?;
        let replica_set = parse_unless_empty("replica_set", &it.replica_set)?;
        let vschema = parts_from_wire(it.vschema);
        Ok(if it.is_split {
            Self::SplitShards(Split {
                parts: shards,
                before,
                after,
                vschema,
                replica_set,
            })
        } else {
            Self::ShardKeyspace(Sharding {
                shards,
                padding,
                vschema,
                shards_before: before,
                vschema_before: parts_from_wire(it.vschema_before),
                replica_set,
            })
        })
    }
}

impl TryFrom<WireKind> for Kind {
    type Error = ConvertError;

    fn try_from(kind: WireKind) -> Result<Self, ConvertError> {
        match kind {
            WireKind::AlterTable(it) => Ok(Self::AlterTable(it)),
            WireKind::ShardKeyspace(it) => it.try_into(),
            WireKind::MoveShards(it) => MoveShards::try_from(it).map(Self::from),
        }
    }
}

impl TryFrom<RequestedKind> for Kind {
    type Error = ConvertError;

    fn try_from(kind: RequestedKind) -> Result<Self, ConvertError> {
        Self::try_from(match kind {
            RequestedKind::AlterTable(it) => {
                WireKind::AlterTable(wire::AlterTable::of(it.statement))
            }
            RequestedKind::ShardKeyspace(it) => WireKind::ShardKeyspace(it),
            RequestedKind::MoveShards(mut it) => {
                // A request lacks these replica set names. Use placeholders, which the coordinator replaces later.
                if !it.to_keyspace.is_empty() {
                    "unknown".clone_into(&mut it.to);
                }
                it.from.clone_from(&it.to);
                WireKind::MoveShards(it)
            }
        })
    }
}

impl From<Kind> for WireKind {
    fn from(kind: Kind) -> Self {
        let texts = |ranges: &[KeyRange]| ranges.iter().map(KeyRange::to_string).collect();
        match kind {
            Kind::AlterTable(it) => Self::AlterTable(it),
            Kind::ShardKeyspace(it) => Self::ShardKeyspace(wire::ShardKeyspace {
                shards: it.shards.into(),
                padding: it.padding.into(),
                shards_before: texts(&it.shards_before),
                replica_set: it.replica_set.map(|it| it.to_string()).unwrap_or_default(),
                vschema: parts_to_wire(it.vschema),
                vschema_before: parts_to_wire(it.vschema_before),
                ..Default::default()
            }),
            Kind::SplitShards(it) => Self::ShardKeyspace(wire::ShardKeyspace {
                is_split: true,
                shards: it.parts.into(),
                padding: 0,
                shards_before: texts(&it.before),
                ranges: texts(&it.after),
                replica_set: it.replica_set.map(|it| it.to_string()).unwrap_or_default(),
                vschema: parts_to_wire(it.vschema.clone()),
                vschema_before: parts_to_wire(it.vschema),
            }),
            Kind::MoveShards(it) | Kind::MoveTables(it) => Self::MoveShards(it.into()),
        }
    }
}

fn parts_to_wire(parts: VschemaParts) -> Vec<wire::VschemaPart> {
    let part = |(table, spec_json)| wire::VschemaPart { table, spec_json };
    parts.into_iter().map(part).collect()
}

fn parts_from_wire(parts: Vec<wire::VschemaPart>) -> VschemaParts {
    let parts = parts.into_iter();
    parts.map(|it| (it.table, it.spec_json)).collect()
}
