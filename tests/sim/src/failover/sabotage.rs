//! Simulations that are broken on purpose. Each violates one rule that durability or availability depends on.

use vt_agent_core::{Action, Observed};
use vt_proto::{
    desired::{Desired, Goal},
    epoch::{Epoch, Generation},
    report::{GtidPosition, Report, ThreadState},
};

/// Ways to break the agents, or the coordinators, on purpose; checkers must notice each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// In a failover, the agent reports its replica as detached without stopping a reconnecting IO thread.
    SkipRevokeWait,
    /// The agent reports the executed GTID set in place of the received one.
    ExecutedForReceived,
    /// The agent opens the primary before the relay log is applied, and reports it as applied.
    OpenBeforeDrain,
    /// The agent enables semi-sync before the relay log is applied, and leaves it on.
    SemiSyncBeforeDrain,
    /// The agent shuts mysqld down instead of killing it, so commits that wait for acknowledgements return OK.
    CleanShutdown,
    /// The agent follows outdated desired states.
    IgnoreEpoch,
    /// Coordinators mistake their own pause for silence of all the agents.
    IgnoreOwnStall,
    /// The agent changes a replica's source with both threads stopped, even if the relay log is not applied.
    MoveUndrained,
    /// The agent reports that its replica has stopped acknowledging, although it has not.
    SilentTooEarly,
    /// The agent takes a connection's first heartbeat as proof that no transaction is missing.
    TrustHeartbeats,
    /// The agent locks replicas' accounts, but does not kill their existing connections.
    LockWithoutKill,
    /// The agent kills replicas' connections, but does not lock their accounts, so they can reconnect.
    KillWithoutLock,
    /// The agent does not drop the accounts of deleted tablets.
    KeepAccounts,
    /// The agent never kills a client whose lock blocks the applier.
    SpareReaders,
    /// Coordinators publish the sharded keyspace without one of its shards.
    OmitShard,
    /// Coordinators publish a shard on the other replica set.
    MisplaceShard,
    /// Coordinators tell routers to hold writes to every replica set while one fails over.
    HoldEverySet,
}

/// The epoch and GTID position at which a deliberately broken agent claimed to have stopped replicating.
pub(super) type Claimed = Option<(Epoch, Option<GtidPosition>)>;

/// The inputs of one loop iteration of a sabotaged agent.
pub(super) struct Turn<'a> {
    pub observed: &'a Observed,
    pub desired: Option<&'a Desired>,
    /// The generation that the agent has stored on disk.
    pub generation: Generation,
}

impl Turn<'_> {
    /// Alters the agent's report and action according to the sabotage.
    pub(super) fn spoil(
        &self,
        sabotage: Sabotage,
        claimed: &mut Claimed,
        report: &mut Report,
        action: &mut Option<Action>,
    ) {
        let goal = self.desired.map(|desired| &desired.goal);
        match sabotage {
            Sabotage::SkipRevokeWait => {
                skip_revoke(self.observed, self.desired, claimed, report, action);
            }
            Sabotage::SilentTooEarly if goal == Some(&Goal::Revoke) && report.revoked.is_none() => {
                report.silent = Some(self.generation);
                action.take_if(|action| *action == Action::StopIoThread);
            }
            Sabotage::ExecutedForReceived if report.revoked.is_some() => {
                if let Some(gtid) = &mut report.gtid {
                    gtid.received = gtid.executed.clone();
                }
            }
            Sabotage::SemiSyncBeforeDrain if report.revoked.is_some() => {
                let server = self.observed.server.as_ref();
                match server.filter(|it| it.received != it.executed) {
                    Some(server) if server.source_semi_sync => {
                        action.take_if(|action| *action == Action::DisableSourceSemiSync);
                    }
                    Some(_) => *action = Some(Action::EnableSourceSemiSync { acks: 1 }),
                    None => {}
                }
            }
            _ => {}
        }
    }
}

pub(super) fn pretend_drained(observed: &mut Observed, desired: Option<&mut Desired>) {
    let Some(desired) = desired else {
        return;
    };
    if let Some(server) = &mut observed.server {
        match &mut desired.goal {
            Goal::Revoke => server.executed = server.received.clone(),
            Goal::Primary { start_gtid, .. } => {
                server.received = server.executed.clone();
                *start_gtid = server.executed.clone();
            }
            _ => {}
        }
    }
}

fn skip_revoke(
    observed: &Observed,
    desired: Option<&Desired>,
    claimed: &mut Option<(Epoch, Option<GtidPosition>)>,
    report: &mut Report,
    action: &mut Option<Action>,
) {
    let revoking = desired
        .is_some_and(|desired| desired.goal == Goal::Revoke && desired.epoch == report.promised);
    let looks_gone = observed
        .channel()
        .is_some_and(|channel| channel.io == ThreadState::Connecting);
    if !revoking {
        return;
    }
    if looks_gone
        && claimed
            .as_ref()
            .is_none_or(|(epoch, _)| *epoch < report.promised)
    {
        *claimed = Some((report.promised, report.gtid.clone()));
    }
    if let Some((epoch, gtid)) = claimed
        && *epoch == report.promised
    {
        report.revoked = Some(*epoch);
        report.gtid = gtid.clone();
        if *action == Some(Action::StopIoThread) {
            *action = None;
        }
    }
}
