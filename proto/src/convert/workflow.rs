//! Converts the record of a workflow to and from protobuf.

use super::{ConvertError, field::Field};
use crate::{
    moves::{CloneStage, Method, Move as MoveShards},
    wire,
    workflow::{Kind, Pace, Phase, Workflow},
};

messages! {
    Workflow {
        kind, id, keyspace, phase, switched, switch_wanted, force, order, error, failed_switches,
        switch_failure, created_ms, changed_ms, switches, diff, pace, label,
    }
    MoveShards { ranges, to, from, method, clone_stage, clone_gtids, to_keyspace, tables }
}

field!(
    Kind,
    Option<wire::workflow::Kind>,
    |it: Self| Some(it.into()),
    kind
);

/// Implements `Field` for protobuf enums that the domain types use directly. An unknown number is an error.
macro_rules! numbered {
    ($($type:ty),+) => {$(
        field!($type, i32, i32::from, |name, it| {
            Self::try_from(it).map_err(|error| ConvertError::new(name, error))
        });
    )+};
}
numbered!(CloneStage, Method, Pace, Phase);

fn kind(name: &str, kind: Option<wire::workflow::Kind>) -> Result<Kind, ConvertError> {
    kind.ok_or_else(|| ConvertError::missing(name))?.try_into()
}
