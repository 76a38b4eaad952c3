//! Decides which tablet is primary: a state machine stored in the log, with one phase per replica set.
//!
//! [`decide`] reads the records and the agents' reports and returns at most one commit; it never acts. Every phase
//! change is a row of [`table`]. `publish/desired.rs` computes what a phase means for each tablet.

pub mod candidate;
pub mod classes;
pub mod copying;
pub mod departure;
pub mod drain;
pub mod durability;
pub mod engines;
pub mod evidence;
pub mod forced;
pub mod history;
pub mod invariants;
pub mod leaving;
pub mod mass_failure;
pub mod membership;
pub mod phase;
pub mod placement;
pub mod raising;
pub mod restored;
pub mod revoke;
pub mod switchover;
pub mod table;
pub mod timeline;
pub mod writes;

use vt_proto::{
    audit::EventKind,
    epoch::{Generation, Revision},
    ids::{ReplicaSetName, TabletAlias},
    report::Report,
    topology::{AuditEvent, Phase, ReplicaSet, Tablet, TabletKind},
};

use crate::{
    event::Now,
    health::Health,
    log::{
        audit::EVENT_BYTES_MAX,
        codec,
        command::{Change, Command, PROPOSAL_BYTES_MAX, RecordValue},
        set_members::SetMembers,
        state::{State, Versioned},
    },
};

use phase::{establishing, forming, revoking, stable, switching};
use table::{PhaseName, Trigger};

/// The size limit for the record of a decision, which shares one log entry with its audit event.
const RECORD_BYTES_MAX: usize = PROPOSAL_BYTES_MAX - EVENT_BYTES_MAX;

/// The text that [`Verdict::Blocked`] carries when a decision was invalid because of a bug.
pub const OWN_FAULT: &str = "this is a bug in Vitrail, please report it";

/// The inputs for a decision about one replica set.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    pub state: &'a State,
    pub members: &'a SetMembers,
    pub health: &'a Health,
    pub now: Now,
    pub set: &'a Versioned<ReplicaSet>,
    /// When this leader first saw the current revision of the record.
    pub since_ms: u64,
    /// When this leader had located every acknowledged write of the deposed primary on the remaining tablets.
    pub found_ms: Option<u64>,
    /// So many primaries are silent at once that the likelier cause is this coordinator's own network connection.
    pub mass_failure: bool,
}

impl<'a> Situation<'a> {
    pub fn record(&self) -> &'a ReplicaSet {
        &self.set.value
    }

    /// How long the record has been unchanged, as far as this leader knows.
    pub fn phase_age_ms(&self) -> u64 {
        self.now.monotonic_ms.saturating_sub(self.since_ms)
    }

    /// This set's audit events of the last `within_ms`, newest first. Uses the wall clock, so it is only advisory.
    pub fn recent_events(&self, within_ms: u64) -> impl Iterator<Item = &'a AuditEvent> {
        let subject = format!("replica-set/{}", self.set.value.name);
        let now_ms = self.now.unix_ms;
        let events = self.state.events.iter().rev().map(|(_, event)| event);
        events
            .take_while(move |event| now_ms.saturating_sub(event.time_unix_ms) <= within_ms)
            .filter(move |event| event.subject == subject)
    }

    /// Whether an operator has paused failovers. A change of primary that has already begun is still finished.
    pub fn is_held(&self) -> bool {
        let record = self.record();
        record.phase == Phase::Stable && self.state.hold(&record.name, self.now.unix_ms).is_some()
    }

    /// The tablets of the set, in order of their aliases.
    pub fn tablets(&self) -> impl Iterator<Item = &'a Tablet> + use<'a> {
        let state = self.state;
        self.members
            .of_set(&self.set.value.name)
            .filter_map(move |alias| state.tablets.get(alias))
            .map(|tablet| &tablet.value)
    }

    /// The tablets that may be promoted.
    pub fn promotable(&self) -> impl Iterator<Item = &'a Tablet> + use<'a> {
        let stranded = &self.set.value.stranded;
        self.tablets().filter(|tablet| {
            tablet.kind == TabletKind::Replica && !stranded.contains(&tablet.alias)
        })
    }

    /// Whether the set's first primary is chosen and does not accept writes yet.
    pub fn is_opening_first(&self) -> bool {
        let record = self.record();
        record.phase == Phase::Establishing && record.history.is_empty()
    }

    /// Whether this tablet may be promoted.
    pub fn is_promotable(&self, alias: &TabletAlias) -> bool {
        self.state.tablets.get(alias).is_some_and(|tablet| {
            tablet.value.kind == TabletKind::Replica
                && tablet.value.replica_set == self.set.value.name
                && !self.set.value.stranded.contains(alias)
        })
    }

    /// The tablet's latest report, if it is recent enough for the tablet to count as responding.
    pub fn answer(&self, alias: &TabletAlias) -> Option<&'a Report> {
        self.health.answer(alias, self.now)
    }

    /// The last report of a tablet, however old.
    pub fn last_report(&self, alias: &TabletAlias) -> Option<&'a Report> {
        self.health.get(alias).map(|tablet| &tablet.report)
    }

    /// Builds an audit event about this replica set.
    pub fn event(
        &self,
        kind: EventKind,
        message: String,
        evidence: Vec<(String, String)>,
    ) -> AuditEvent {
        AuditEvent {
            time_unix_ms: self.now.unix_ms,
            kind: kind.to_string(),
            subject: format!("replica-set/{}", self.set.value.name),
            message,
            evidence,
        }
    }
}

/// The decision for a replica set at this moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Do nothing: the replica set is healthy, or the last step is still in progress.
    Wait,
    /// A step is needed but cannot be taken. The text says why, and what would unblock it.
    Blocked(String),
    /// Replace the replica set's record, on which the decision was based, with `record`.
    Commit {
        trigger: Trigger,
        record: Box<ReplicaSet>,
        events: Vec<AuditEvent>,
    },
}

impl Verdict {
    /// Builds a commit if the transition table allows it. A transition that is not in the table is a bug in this crate.
    fn commit(
        situation: &Situation<'_>,
        trigger: Trigger,
        record: ReplicaSet,
        mut event: AuditEvent,
    ) -> Verdict {
        let (from, to) = (
            PhaseName::of(&situation.record().phase),
            PhaseName::of(&record.phase),
        );
        assert_eq!(
            table::next(from, trigger),
            Some(to),
            "the phase table has no transition from {from} on {trigger:?} to {to}"
        );
        if let Some(why_not) = objection(situation.state, &record) {
            return Verdict::Blocked(format!("{} cannot be written: {why_not}", event.kind));
        }
        event
            .evidence
            .extend(timeline::evidence(situation, trigger, &record));
        Verdict::Commit {
            trigger,
            record: Box::new(record),
            events: vec![event],
        }
    }
}

/// Why a record must not be proposed: it is too large, or breaks an invariant and would crash every coordinator.
fn objection(state: &State, record: &ReplicaSet) -> Option<String> {
    if let Some(broken) = invariants::broken(state, record) {
        return Some(format!("{broken}; {OWN_FAULT}"));
    }
    let change = Change::put(Revision::ZERO, RecordValue::ReplicaSet(record.clone()));
    let command = Command::new(String::new(), vec![change], Vec::new());
    let bytes = codec::encode_command(&command).len();
    (bytes > RECORD_BYTES_MAX).then(|| {
        format!("its GTID sets take {bytes} bytes, and the limit of a record is {RECORD_BYTES_MAX}")
    })
}

/// The next commit for one replica set, if it is time for one.
pub fn decide(situation: &Situation<'_>) -> Verdict {
    if let Some(verdict) = forced::decide(situation) {
        return verdict;
    }
    if restored::is_unknown(situation.record()) {
        return in_phase(situation);
    }
    match restored::ahead(situation) {
        // A tablet that knows a higher epoch than the record is ignored for now; decisions about the others continue.
        Some(Verdict::Blocked(why)) => match in_phase(situation) {
            Verdict::Wait => Verdict::Blocked(why),
            verdict => verdict,
        },
        Some(verdict) => verdict,
        None => in_phase(situation),
    }
}

fn in_phase(situation: &Situation<'_>) -> Verdict {
    match &situation.record().phase {
        Phase::Forming => forming::forming(situation),
        Phase::Stable => stable::stable(situation),
        Phase::Switching { candidate, holds } => switching::switching(situation, candidate, *holds),
        Phase::Revoking { previous, reason } => revoking::revoking(situation, previous, reason),
        Phase::Establishing => establishing::establishing(situation),
    }
}

/// The generation of a replica set's desired states: the highest revision of the records that they are computed from.
///
/// It only grows: `apply` updates the replica set's revision when it loses a shard or a tablet, and every update of a
/// schema change rewrites its keyspace's shards (see `schema`). It is the same on all coordinators.
pub fn generation(state: &State, members: &SetMembers, set: &ReplicaSetName) -> Generation {
    let record = state.replica_sets.get(set).map(|record| record.revision);
    let tablets = members
        .of_set(set)
        .filter_map(|alias| state.tablets.get(alias))
        .map(|tablet| tablet.revision);
    let shards = members.shards_of(state, set).map(|shard| shard.revision);
    // A set that is being cloned replicates from the source set's primary, so the source's revision counts too. The
    // generation does not fall afterwards, because ending the clone rewrites this set's own record.
    let cloned = crate::log::moves::cloning_into(state, set);
    let source = cloned.and_then(|it| Some(state.replica_sets.get(&it.from)?.revision));
    let newest = record
        .into_iter()
        .chain(tablets)
        .chain(shards)
        .chain(source)
        .max();
    Generation(newest.unwrap_or_default().0)
}
