//! The effects that the core can ask its caller to carry out.

use vt_proto::{
    desired::Desired, epoch::Revision, ids::TabletAlias, routing::RoutingUpdate, wire::ReportPace,
};

use crate::log::{command::Command, refusal::Refusal};

/// An action that the core's caller must carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Propose the command to Raft. [`Effect::Finished`] reports its outcome, unless the proposal is lost.
    Propose(Command),
    /// A command was applied or refused. Tell the callers that wait for this request id.
    Finished {
        request_id: String,
        outcome: Result<Revision, Refusal>,
    },
    /// The newest desired state of one agent. It replaces any earlier one that has not been sent yet.
    SendDesired(Box<Desired>),
    /// How often one agent should report.
    SendPace {
        alias: TabletAlias,
        pace: ReportPace,
    },
    /// A routing update for routers, relative to the previous update.
    PublishRouting(RoutingUpdate),
}
