//! Breaks a deadlock between a clone and commits that wait for acknowledgements.
//!
//! CLONE waits for every uncommitted transaction in the donor's binary log, and gives up after minutes. If the tablet
//! being cloned is the one that would acknowledge, neither wait ends. The primary's mysqld is then restarted: no client
//! got an OK for those commits, and after such a restart it writes nothing until its ackers are connected.

use vt_proto::{
    audit::EventKind,
    ids::TabletAlias,
    report::{MysqldState, Report},
    topology::{Phase, ReplicaSet},
};

use super::{Situation, Verdict, leaving, table::Trigger};
use crate::health::receives;

/// How long commits must have waited, with too few ackers, before the restart. Longer than a restart of the ackers.
pub const WAITING_MS: u64 = 30_000;

/// Restarts the primary's mysqld if its waiting commits block the clone that would let writes continue.
pub fn free_donor(situation: &Situation<'_>, primary: &TabletAlias) -> Verdict {
    let record = situation.record();
    let (Some(report), Some(waiting_ms)) =
        (situation.answer(primary), waiting_ms(situation, primary))
    else {
        return Verdict::Wait;
    };
    let acknowledges = |acker: &&TabletAlias| {
        !leaving::is_lost(situation, acker) && situation.answer(acker).is_some_and(receives)
    };
    let ackers = record.ackers.iter().filter(acknowledges).count();
    let is_told = record.restart_after == Some(report.incarnation);
    if is_told || waiting_ms < WAITING_MS || ackers >= record.durability.acks() as usize {
        return Verdict::Wait;
    }
    let awaits_copy = |alias: &&TabletAlias| {
        let report = situation.answer(alias);
        report.is_some_and(|report| report.awaits_copy)
    };
    let mut others = situation.promotable().map(|tablet| &tablet.alias);
    let Some(copied) = others.find(awaits_copy) else {
        return Verdict::Wait;
    };
    let event = situation.event(
        EventKind::FailoverFreeDonor,
        format!(
            "{primary} restarts its mysqld so that its data can be copied to {copied}: CLONE is blocked by commits that wait for acknowledgements"
        ),
        vec![
            ("waiting_ms".to_owned(), waiting_ms.to_string()),
            ("ackers that replicate".to_owned(), ackers.to_string()),
        ],
    );
    let record = ReplicaSet {
        restart_after: Some(report.incarnation),
        ..record.clone()
    };
    Verdict::commit(situation, Trigger::CopyAwaited, record, event)
}

/// How long the commits of a running primary have been waiting for semi-sync acknowledgements.
fn waiting_ms(situation: &Situation<'_>, primary: &TabletAlias) -> Option<u64> {
    let health = situation.health.get(primary)?;
    let record = situation.record();
    match record.phase {
        // Count the whole phase: a new primary makes its first write at once, unless its mysqld was restarted.
        Phase::Establishing => {
            let waits = record.restart_after.is_none() && is_open_for_its_agent(&health.report);
            waits.then(|| situation.phase_age_ms())
        }
        _ => {
            let since_ms = health.commits_wait_since_ms?;
            Some(health.received_ms.saturating_sub(since_ms))
        }
    }
}

fn is_open_for_its_agent(report: &Report) -> bool {
    report.mysqld == MysqldState::Running
        && report.super_read_only == Some(false)
        && report.semi_sync_source == Some(true)
}
