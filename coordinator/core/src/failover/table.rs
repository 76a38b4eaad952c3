//! The phases of a replica set and all transitions between them, each with the reason why it is safe. A table of the
//! manual is generated from this list.

use std::fmt;

use vt_proto::topology::Phase;

/// A phase without its details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PhaseName {
    Forming,
    Stable,
    Switching,
    Revoking,
    Establishing,
}

impl PhaseName {
    pub const ALL: [PhaseName; 5] = [
        PhaseName::Forming,
        PhaseName::Stable,
        PhaseName::Switching,
        PhaseName::Revoking,
        PhaseName::Establishing,
    ];

    pub fn of(phase: &Phase) -> Self {
        match phase {
            Phase::Forming => PhaseName::Forming,
            Phase::Stable => PhaseName::Stable,
            Phase::Switching { .. } => PhaseName::Switching,
            Phase::Revoking { .. } => PhaseName::Revoking,
            Phase::Establishing => PhaseName::Establishing,
        }
    }
}

impl fmt::Display for PhaseName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The cause of a change of a replica set's phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trigger {
    /// Enough tablets are running, and their GTID sets have not diverged.
    TabletsGathered,
    /// The primary is dead, and enough ackers answer to find every acknowledged write.
    PrimaryDead,
    /// The primary's mysqld exited, its agent answers, and too few ackers answer for a failover.
    PrimaryExitedAlone,
    /// A replica is replicating and has caught up with the primary.
    ReplicaCaughtUp,
    /// An acker was lost for a while, and enough others acknowledge.
    AckerLost,
    /// The lost acker, or the primary that has locked it out, has confirmed that it no longer acknowledges.
    AckerSilent,
    /// Other ackers have acknowledged a test write made after the lost acker stopped.
    AckerReplaced,
    /// The removal of an acker is cancelled: too few others remain, or a confirmation has timed out.
    AckerNeeded,
    /// More acknowledgements per write were requested, and that many ackers are replicating.
    AcksOrdered,
    /// A test write has been acknowledged by the new, higher number of ackers.
    AcksConfirmed,
    /// The test write for the higher number of acknowledgements has timed out.
    AcksGivenUp,
    /// A tablet whose replication account was locked has durably stopped acknowledging, so it may connect again.
    ReplicaReadmitted,
    /// A tablet needs a clone before it can acknowledge, and commits waiting for acknowledgements block that clone.
    CopyAwaited,
    /// An operator asks for another primary.
    SwitchoverAsked,
    /// The primary's disk is full or failing, but its writes still complete.
    DiskFailing,
    /// The primary's writes have hung for a long time although its disk is healthy.
    PrimarySaturated,
    /// The primary's host is drained, or its mysqld is about to be stopped, and another tablet can take over.
    PrimaryDrained,
    /// The candidate has almost caught up, or the time for that has run out.
    CandidateNear,
    /// The primary is read-only, and the candidate has all of its transactions.
    PrimaryDemoted,
    /// The primary or the candidate did not get ready in time.
    SwitchoverFailed,
    /// Too few ackers have intact data, and the former primary is fenced and not running.
    DataMissing,
    /// No acker can acknowledge for the old epoch, all acknowledged writes are found, and a candidate has applied them.
    CandidateDrained,
    /// The new primary accepts writes: its first own write has been acknowledged.
    PrimaryOpen,
    /// After a topology restore, a tablet knows an epoch that may be higher than the one in the replica set's record.
    PromiseAhead,
    /// An operator restores the whole set from a backup, and its tablets have the restored data ready.
    BackupRestored,
    /// An operator has given up the primary's region.
    RegionLost,
    /// Another tablet of that region has appeared.
    TabletStranded,
}

/// One allowed transition between phases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub from: PhaseName,
    pub trigger: Trigger,
    pub to: PhaseName,
    pub epoch: EpochChange,
    /// Why this step is safe and needed, in one sentence.
    pub why: &'static str,
}

/// Whether a transition keeps the epoch or starts the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochChange {
    Same,
    Next,
}

const fn row(
    from: PhaseName,
    trigger: Trigger,
    to: PhaseName,
    epoch: EpochChange,
    why: &'static str,
) -> Row {
    Row {
        from,
        trigger,
        to,
        epoch,
        why,
    }
}

use EpochChange::{Next, Same};
use PhaseName::{Establishing, Forming, Revoking, Stable, Switching};

/// All allowed transitions. No other change of phase happens.
pub const TABLE: &[Row] = &[
    row(
        Forming,
        Trigger::TabletsGathered,
        Establishing,
        Next,
        "This record never had an open primary, so there is nothing to revoke; the GTID sets have not diverged, so the largest contains all others.",
    ),
    row(
        Stable,
        Trigger::PrimaryDead,
        Revoking,
        Next,
        "After this commit the old epoch can never be stable again; enough ackers answer to finish the failover.",
    ),
    row(
        Stable,
        Trigger::PrimaryExitedAlone,
        Stable,
        Same,
        "Without enough ackers, only the primary is known to have every acknowledged write, so it may restart, and opens when k ackers have all its transactions.",
    ),
    row(
        Stable,
        Trigger::ReplicaCaughtUp,
        Stable,
        Same,
        "The replica is recorded as an acker before it may acknowledge, so the record lists every replica that might have acknowledged a write.",
    ),
    row(
        Stable,
        Trigger::AckerLost,
        Stable,
        Same,
        "The acker is only asked to stop acknowledging, or the primary to lock it out; it counts as an acker until no write depends on it.",
    ),
    row(
        Stable,
        Trigger::AckerSilent,
        Stable,
        Same,
        "The acker's IO thread is stopped by an order stored on its disk, or the primary has locked its account and has no connection from it; from now on only other ackers acknowledge the primary's writes.",
    ),
    row(
        Stable,
        Trigger::AckerReplaced,
        Stable,
        Same,
        "The acknowledged test write comes after everything that the lost acker ever acknowledged, so k other ackers have all of that.",
    ),
    row(
        Stable,
        Trigger::AckerNeeded,
        Stable,
        Same,
        "The replica counted as an acker the whole time, so it may acknowledge again.",
    ),
    row(
        Stable,
        Trigger::AcksOrdered,
        Stable,
        Same,
        "The primary waits for more acknowledgements than the record says, so the record does not overstate durability.",
    ),
    row(
        Stable,
        Trigger::AcksConfirmed,
        Stable,
        Same,
        "Each acker that acknowledged the test write has everything before it, so that many ackers have every acknowledged write.",
    ),
    row(
        Stable,
        Trigger::AcksGivenUp,
        Stable,
        Same,
        "The record never had the higher number; the primary returns to the recorded one.",
    ),
    row(
        Stable,
        Trigger::ReplicaReadmitted,
        Stable,
        Same,
        "The replica's IO thread is stopped by an order stored on its disk, and runs without acknowledging until the replica is recorded as an acker.",
    ),
    row(
        Stable,
        Trigger::CopyAwaited,
        Stable,
        Same,
        "No client got an OK for the waiting commits; after the restart nothing is written until k ackers are connected, so no commit blocks the clone.",
    ),
    row(
        Stable,
        Trigger::SwitchoverAsked,
        Switching,
        Same,
        "The primary stays primary until it reports that it is read-only, so the step can be taken back.",
    ),
    row(
        Stable,
        Trigger::DiskFailing,
        Switching,
        Same,
        "The primary's writes will soon hang, which would make a switchover impossible; until it is read-only the step can be taken back.",
    ),
    row(
        Stable,
        Trigger::PrimarySaturated,
        Switching,
        Same,
        "The primary completes no writes anyway; until it is read-only the step can be taken back.",
    ),
    row(
        Stable,
        Trigger::PrimaryDrained,
        Switching,
        Same,
        "This is an ordinary switchover that starts automatically; until the primary is read-only the step can be taken back.",
    ),
    row(
        Switching,
        Trigger::CandidateNear,
        Switching,
        Same,
        "Writers would have to wait for the candidate's relay log and for the binary log that it starts for its replicas, so writes are slowed until little is left, and then held.",
    ),
    row(
        Switching,
        Trigger::PrimaryDemoted,
        Establishing,
        Next,
        "The old primary is read-only and will not reopen without a newer desired state, so the new epoch begins at its final GTID set.",
    ),
    row(
        Switching,
        Trigger::SwitchoverFailed,
        Stable,
        Same,
        "Nothing irreversible has happened: the old primary reopens in its epoch, and no client waits longer than the limit.",
    ),
    row(
        Switching,
        Trigger::PrimaryDead,
        Revoking,
        Next,
        "The primary died during the switchover: its acknowledged writes are found as in any other failover.",
    ),
    row(
        Revoking,
        Trigger::DataMissing,
        Revoking,
        Same,
        "The former primary has every write that it confirmed, so it starts closed to writes and bound by its promise, for its transactions to be read.",
    ),
    row(
        Revoking,
        Trigger::CandidateDrained,
        Establishing,
        Same,
        "The old epoch can get no more acknowledgements, and the candidate has applied every acknowledged write.",
    ),
    row(
        Establishing,
        Trigger::PrimaryOpen,
        Stable,
        Same,
        "The primary's first write of the epoch is acknowledged, so enough ackers have everything before it too.",
    ),
    row(
        Establishing,
        Trigger::PrimaryDead,
        Revoking,
        Next,
        "The chosen primary may have been open for a moment, so its epoch is revoked like any other and a new one begins.",
    ),
    row(
        Establishing,
        Trigger::PrimaryExitedAlone,
        Establishing,
        Same,
        "Too few ackers have the transactions that the epoch starts with, so the chosen primary restarts in place.",
    ),
    row(
        Establishing,
        Trigger::ReplicaCaughtUp,
        Establishing,
        Same,
        "The chosen ackers may be permanently lost; another replica that has caught up lets the primary open.",
    ),
    row(
        Establishing,
        Trigger::ReplicaReadmitted,
        Establishing,
        Same,
        "As in a stable replica set; this replica may be the one that lets the primary open.",
    ),
    row(
        Establishing,
        Trigger::CopyAwaited,
        Establishing,
        Same,
        "Only the primary's own first write waits, and no client depends on it; after the restart it is written when k ackers are connected.",
    ),
    row(
        Stable,
        Trigger::PromiseAhead,
        Revoking,
        Next,
        "A tablet refuses orders of an epoch below its promise, so the epoch is raised above it, and the primary is revoked like a dead one.",
    ),
    row(
        Switching,
        Trigger::PromiseAhead,
        Revoking,
        Next,
        "Nothing irreversible has happened: the primary is revoked like a dead one, in an epoch above every promise.",
    ),
    row(
        Establishing,
        Trigger::PromiseAhead,
        Revoking,
        Next,
        "The chosen primary may have been open for a moment, so it is revoked like any other, in an epoch above every promise.",
    ),
    row(
        Revoking,
        Trigger::PromiseAhead,
        Revoking,
        Next,
        "Answers are valid only for the epoch that was requested, so they are requested again in an epoch above every promise.",
    ),
    row(Forming, Trigger::BackupRestored, Forming, Next, NEW_LINEAGE),
    row(Stable, Trigger::BackupRestored, Forming, Next, NEW_LINEAGE),
    row(
        Switching,
        Trigger::BackupRestored,
        Forming,
        Next,
        NEW_LINEAGE,
    ),
    row(
        Revoking,
        Trigger::BackupRestored,
        Forming,
        Next,
        NEW_LINEAGE,
    ),
    row(
        Establishing,
        Trigger::BackupRestored,
        Forming,
        Next,
        NEW_LINEAGE,
    ),
    row(Stable, Trigger::RegionLost, Revoking, Next, FORCED),
    row(Switching, Trigger::RegionLost, Revoking, Next, FORCED),
    row(Revoking, Trigger::RegionLost, Revoking, Next, FORCED),
    row(Establishing, Trigger::RegionLost, Revoking, Next, FORCED),
    row(
        Stable,
        Trigger::TabletStranded,
        Stable,
        Same,
        "It is no acker, and is fenced so that its writes can be saved.",
    ),
];

const FORCED: &str =
    "The operator accepts the loss, and the standby tablets go on as after a topology restore.";
const NEW_LINEAGE: &str =
    "The replica set forms again on the restored data, in an epoch above every promise.";

/// The phase that this trigger leads to. None if the table has no such row.
pub fn next(from: PhaseName, trigger: Trigger) -> Option<PhaseName> {
    TABLE
        .iter()
        .find(|row| row.from == from && row.trigger == trigger)
        .map(|row| row.to)
}

/// Whether the table allows a transition between these phases. Used to check committed records.
pub fn leads(from: PhaseName, to: PhaseName, epoch_grew: bool) -> bool {
    let epoch = if epoch_grew { Next } else { Same };
    TABLE
        .iter()
        .any(|row| row.from == from && row.to == to && row.epoch == epoch)
}

/// The transition table for the manual, as Markdown with a diagram.
pub fn as_markdown() -> String {
    let mut text = String::from("```mermaid\nstateDiagram-v2\n    [*] --> Forming\n");
    for row in TABLE {
        text.push_str(&format!(
            "    {} --> {}: {}\n",
            row.from,
            row.to,
            words(row.trigger)
        ));
    }
    text.push_str(
        "```\n\n| phase | what happened | next phase | epoch | why |\n|---|---|---|---|---|\n",
    );
    for row in TABLE {
        let epoch = match row.epoch {
            Same => "same",
            Next => "next",
        };
        text.push_str(&format!(
            "| {} | {} | {} | {epoch} | {} |\n",
            row.from,
            words(row.trigger),
            row.to,
            row.why
        ));
    }
    text
}

/// A trigger's name in lower-case words: `PrimaryDead` becomes `primary dead`.
pub fn words(trigger: Trigger) -> String {
    let mut text = String::new();
    for letter in format!("{trigger:?}").chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push(' ');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_failover_table_has_at_most_one_transition_per_phase_and_trigger_each_with_a_reason() {
        for (index, row) in TABLE.iter().enumerate() {
            let same = |other: &&Row| other.from == row.from && other.trigger == row.trigger;
            assert_eq!(TABLE.iter().filter(same).count(), 1, "row {index}");
            assert!(row.why.ends_with('.'), "row {index} ends its sentence");
        }
    }

    #[test]
    fn every_transition_that_starts_a_failover_increments_the_epoch() {
        for row in TABLE {
            if row.to == Revoking && row.from != Revoking {
                assert_eq!(row.epoch, Next, "revoking starts an epoch: {row:?}");
            }
        }
        assert_eq!(next(Revoking, Trigger::PrimaryDead), None);
        assert!(!leads(Revoking, Stable, false));
    }

    #[test]
    fn the_diagram_has_an_arrow_for_every_transition() {
        let drawing = as_markdown();
        assert_eq!(
            drawing.lines().filter(|l| l.contains(" --> ")).count(),
            TABLE.len() + 1
        );
        assert!(drawing.contains("primary exited alone"));
    }
}
