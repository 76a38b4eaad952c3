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
pub mod history;
pub mod invariants;
pub mod leaving;
pub mod mass_failure;
pub mod membership;
pub mod phase;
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

/// What the record of a decision may take beside its event.
const RECORD_BYTES_MAX: usize = PROPOSAL_BYTES_MAX - EVENT_BYTES_MAX;

/// What [`Verdict::Blocked`] says of a decision that should not have been made.
pub const OWN_FAULT: &str = "this is a bug in Vitrail, please report it";

/// Everything that a decision about one replica set may look at.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    pub state: &'a State,
    pub members: &'a SetMembers,
    pub health: &'a Health,
    pub now: Now,
    pub set: &'a Versioned<ReplicaSet>,
    /// Since when this leader has seen the record as it is.
    pub since_ms: u64,
    /// Since when it has known every acknowledged write of a revoked epoch.
    pub found_ms: Option<u64>,
    /// Too many replica sets are suspect at once: silence is likelier ours than theirs.
    pub mass_failure: bool,
}

impl<'a> Situation<'a> {
    /// The replica set's record.
    pub fn record(&self) -> &'a ReplicaSet {
        &self.set.value
    }

    /// How long the record has been as it is, as far as this leader knows.
    pub fn phase_age_ms(&self) -> u64 {
        self.now.monotonic_ms.saturating_sub(self.since_ms)
    }

    /// What was told of this set within so long, newest first. By the clock of the wall: it only tells what to think.
    pub fn recent_events(&self, within_ms: u64) -> impl Iterator<Item = &'a AuditEvent> {
        let subject = format!("replica-set/{}", self.set.value.name);
        let now_ms = self.now.unix_ms;
        let events = self.state.events.iter().rev().map(|(_, event)| event);
        events
            .take_while(move |event| now_ms.saturating_sub(event.time_unix_ms) <= within_ms)
            .filter(move |event| event.subject == subject)
    }

    /// Whether an operator wants its primary to stay. A change that has begun is finished all the same.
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
        self.tablets()
            .filter(|tablet| tablet.kind == TabletKind::Replica)
    }

    /// Whether the set's first primary is chosen and has not opened yet.
    pub fn is_opening_first(&self) -> bool {
        let record = self.record();
        record.phase == Phase::Establishing && record.history.is_empty()
    }

    /// Whether this tablet may be promoted.
    pub fn is_promotable(&self, alias: &TabletAlias) -> bool {
        self.state.tablets.get(alias).is_some_and(|tablet| {
            tablet.value.kind == TabletKind::Replica
                && tablet.value.replica_set == self.set.value.name
        })
    }

    /// The report of a tablet that answers now.
    pub fn answer(&self, alias: &TabletAlias) -> Option<&'a Report> {
        self.health.answer(alias, self.now)
    }

    /// The last report of a tablet, however old.
    pub fn last_report(&self, alias: &TabletAlias) -> Option<&'a Report> {
        self.health.get(alias).map(|tablet| &tablet.report)
    }

    /// An entry for the audit about this replica set.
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

/// What should happen to a replica set now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing: all is well, or what was asked for is under way.
    Wait,
    /// Something should happen and cannot: why, and who would unblock it.
    Blocked(String),
    /// Commit this record in place of the one that was looked at.
    Commit {
        trigger: Trigger,
        record: Box<ReplicaSet>,
        events: Vec<AuditEvent>,
    },
}

impl Verdict {
    /// A commit, if the table has a row for it; a pair that the table does not know is a mistake in this crate.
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

/// Why the log would not take a record, or no coordinator could live with it: one that breaks an invariant ends whoever applies it.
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
    if restored::is_unknown(situation.record()) {
        return in_phase(situation);
    }
    match restored::ahead(situation) {
        // Whoever has promised more counts for nothing meanwhile; the others go on.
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

/// The number of the desired states of a replica set's agents: the highest revision among the records they are made of.
///
/// It only grows: `apply` touches the replica set when it loses a shard or a tablet, and whoever changes a schema change puts
/// the shards of its keyspace again (see `schema`). Being made of records, it is the same on all coordinators.
pub fn generation(state: &State, members: &SetMembers, set: &ReplicaSetName) -> Generation {
    let record = state.replica_sets.get(set).map(|record| record.revision);
    let tablets = members
        .of_set(set)
        .filter_map(|alias| state.tablets.get(alias))
        .map(|tablet| tablet.revision);
    let shards = members.shards_of(state, set).map(|shard| shard.revision);
    // Tablets that are being cloned follow the other replica set's primary. The end of that writes their own record.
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
