//! A tablet that needs a copy of the primary's data gets none while commits wait there for acknowledgements: CLONE waits for every
//! transaction that stands in the donor's binary log and is not committed, and gives up after minutes. Where the copy is what would
//! acknowledge, neither ends by itself. Then the primary's mysqld starts anew: nobody was told that those commits succeeded, and after such a
//! start it writes nothing before its ackers are connected.

use vt_proto::{
    audit::EventKind,
    ids::TabletAlias,
    report::{MysqldState, Report},
    topology::{Phase, ReplicaSet},
};

use super::{Situation, Verdict, leaving, table::Trigger};
use crate::health::receives;

/// Commits wait for so long, and nobody who could acknowledge is there: longer than a restart of ackers.
pub const WAITING_MS: u64 = 30_000;

/// Lets the copy begin, if it is what keeps writes from going on.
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
            "{primary} starts its mysqld anew, so that {copied} can be copied from it: its commits wait for acknowledgements, and a copy waits for them"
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

/// For how long commits of a running primary have waited for acknowledgements.
fn waiting_ms(situation: &Situation<'_>, primary: &TabletAlias) -> Option<u64> {
    let health = situation.health.get(primary)?;
    let record = situation.record();
    match record.phase {
        // Its first row, which an agent writes at once only where nothing was started in place.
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
