//! [`Core`] applies committed commands to the replicated state. On the leader it also turns reports
//! and ticks into proposals, desired states and routing updates. It returns these as effects, for
//! its caller to carry out.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use vt_proto::{
    audit::EventKind,
    desired::Desired,
    epoch::{Generation, Revision},
    ids::{ReplicaSetName, TabletAlias},
    report::Report,
    topology::AuditEvent,
    wire::ReportPace,
};

mod duties;
mod mirror;
mod pace;
mod proposals;
mod rounds;

use crate::{
    effect::Effect,
    event::{Event, Now},
    failover::{
        self,
        invariants::{self, Growth},
        mass_failure::MassFailure,
        table::PhaseName,
        timeline::RecordAge,
    },
    health::{Health, Heard, SILENCE_MS},
    log::{
        apply, audit,
        command::{Change, Command, RecordKey},
        moves,
        refusal::Refusal,
        requests::CommandResult,
        set_members::SetMembers,
        state::State,
    },
    notices::Notices,
    publish::{
        deliveries::{Deliveries, Uptake},
        desired,
        routing::{Publisher, Sources},
        window::{Entry, Window},
    },
    timing::PROPOSAL_PATIENCE_MS,
};
use duties::Occasion;
pub use mirror::Mirror;
use pace::Paces;
pub use pace::QUIET_FROM_TABLETS;
use proposals::Proposals;
use rounds::Rounds;

/// One member's replicated state and, while it is the leader, the agents' reports and its decisions.
#[derive(Clone, Debug)]
pub struct Core {
    pub(crate) state: State,
    pub(crate) members: SetMembers,
    window: Window,
    growth: BTreeMap<ReplicaSetName, Growth>,
    leading: bool,
    pub(crate) health: Health,
    pub(crate) publisher: Publisher,
    rounds: Rounds,
    paces: Paces,
    proposals: Proposals,
    proposal_count: u64,
    deliveries: Deliveries,
    /// For each replica set, when this leader first saw the current revision of its record.
    seen: BTreeMap<ReplicaSetName, RecordAge>,
    blocked: BTreeMap<ReplicaSetName, String>,
    /// Why a tablet's reports are refused. Kept so that the audit log records each reason only once.
    refused: BTreeMap<TabletAlias, String>,
    mass_failure: MassFailure,
    notices: Notices,
    /// When this leader last proposed its initial log entry.
    announced_ms: u64,
}

impl Core {
    pub fn new(state: State) -> Self {
        let mut core = Self {
            state: State::default(),
            members: SetMembers::default(),
            window: Window::default(),
            growth: BTreeMap::new(),
            leading: false,
            health: Health::default(),
            publisher: Publisher::default(),
            rounds: Rounds::default(),
            paces: Paces::default(),
            proposals: Proposals::default(),
            proposal_count: 0,
            deliveries: Deliveries::default(),
            seen: BTreeMap::new(),
            blocked: BTreeMap::new(),
            refused: BTreeMap::new(),
            mass_failure: MassFailure::default(),
            notices: Notices::default(),
            announced_ms: 0,
        };
        core.install(state);
        core
    }

    /// Replaces this member's state with the state from a Raft snapshot.
    ///
    /// # Panics
    /// If the snapshot breaks an invariant, or is older than what this member has applied.
    pub fn install(&mut self, state: State) {
        assert!(
            state.applied >= self.state.applied,
            "a snapshot at log index {} cannot replace the state at index {}",
            state.applied,
            self.state.applied
        );
        self.members = SetMembers::of(&state);
        self.window = Window::starting_at(Revision(state.applied));
        self.state = state;
        self.growth.clear();
        let sets: Vec<ReplicaSetName> = self.state.replica_sets.keys().cloned().collect();
        for set in sets {
            self.check(&set);
        }
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// The tablets' reports since this member became the leader. Empty on a follower.
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Which tablets belong to which replica set.
    pub fn members(&self) -> &SetMembers {
        &self.members
    }

    /// The recent changes of records.
    pub fn window(&self) -> &Window {
        &self.window
    }

    /// The revision of the newest routing that routers were sent.
    pub fn routed_revision(&self) -> Revision {
        self.publisher
            .last()
            .map_or(Revision::ZERO, |it| it.version.revision)
    }

    pub fn leading(&self) -> bool {
        self.leading
    }

    /// Why a replica set cannot take its next step, and what would unblock it.
    pub fn blocked(&self, set: &ReplicaSetName) -> Option<String> {
        self.blocked.get(set).cloned()
    }

    /// Why this tablet's reports are refused, if they are.
    pub fn refused(&self, alias: &TabletAlias) -> Option<&str> {
        self.refused.get(alias).map(String::as_str)
    }

    pub fn desired(&self, alias: &TabletAlias) -> Option<Desired> {
        desired::desired(&self.state, &self.members, alias)
    }

    /// Handles one event, and returns the effects that the caller must carry out, in order.
    pub fn step(&mut self, now: Now, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        if self.leading {
            self.health.wake(now);
        }
        match event {
            Event::Tick => self.tick(now, &mut effects),
            Event::LeadershipGained => self.lead(now, &mut effects),
            Event::LeadershipLost => self.follow(now),
            Event::Committed { index, command } => {
                self.committed(now, index, &command, &mut effects);
            }
            Event::Reported { report } if self.leading => {
                self.reported(now, *report, &mut effects);
            }
            Event::Reported { .. } => {}
            Event::StreamEnded { alias } => {
                self.health.stream_ended(&alias, now);
                // A new stream has received nothing yet, so its first report is answered with the desired state again.
                self.deliveries.forget(&alias);
            }
            Event::Overloaded { deaf_ms } => self.health.excuse(now, deaf_ms),
            Event::Late { late_ms } => self.health.note_delay(now, late_ms),
            Event::Relayed { snapshot } => self.publisher.relayed(snapshot),
        }
        let sources = Sources {
            state: &self.state,
            members: &self.members,
            health: &self.health,
            now,
        };
        effects.extend(self.publisher.next(sources).map(Effect::PublishRouting));
        effects
    }

    fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if !self.leading {
            return;
        }
        for alias in self.health.tick(now) {
            let tablet = self.state.tablets.get(&alias);
            if let Some(set) = tablet.map(|tablet| &tablet.value.replica_set) {
                self.publisher.set_changed(set);
                self.rounds.watch(set, true);
            }
        }
        self.proposals.expire(now);
        if !self.publisher.is_started()
            && now.monotonic_ms.saturating_sub(self.announced_ms) >= PROPOSAL_PATIENCE_MS
        {
            self.announce(now, effects);
        }
        self.look_for_mass_failure(now);
        let sets = &self.state.replica_sets;
        let turn = self.rounds.turn(sets.len(), |from| {
            let rest = sets.range::<ReplicaSetName, _>((from, Bound::Unbounded));
            rest.map(|(name, _)| name)
        });
        for set in turn {
            self.do_duties(now, &set, Occasion::Turn, effects);
        }
        self.steer_workflows(now, effects);
    }

    fn lead(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.follow(now);
        self.leading = true;
        // No tablet has reported to this leader yet, so all replica sets are checked at every tick.
        for set in self.state.replica_sets.keys() {
            self.rounds.watch(set, true);
        }
        self.announce(now, effects);
    }

    /// Proposes this leader's first entry, which raises the revision above all that earlier leaders have published.
    /// Routers are updated once it is committed.
    fn announce(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.announced_ms = now.monotonic_ms;
        let event = AuditEvent {
            time_unix_ms: now.unix_ms,
            kind: EventKind::CoordinatorLeads.to_string(),
            subject: format!("cluster/{}", self.state.cluster_id),
            message: "a new leader was elected among the coordinators; the timeouts for agents' reports start again".to_owned(),
            evidence: Vec::new(),
        };
        let request_id = self.request_id(now, "leads");
        let command = Command::new(request_id, Vec::new(), vec![event]);
        effects.push(Effect::Propose(command));
    }

    /// Becomes a follower, and drops all state that only a leader keeps.
    fn follow(&mut self, now: Now) {
        self.leading = false;
        self.health.restart(now, self.crowding_ms());
        self.publisher.stop();
        self.rounds = Rounds::default();
        self.paces.watched.clear();
        self.proposals = Proposals::default();
        self.deliveries = Deliveries::default();
        self.seen.clear();
        self.blocked.clear();
        self.refused.clear();
        self.mass_failure = MassFailure::default();
    }

    fn committed(&mut self, now: Now, index: u64, command: &Command, effects: &mut Vec<Effect>) {
        let mut sets = self.sets_of(command);
        let outcome = apply::apply(&mut self.state, index, command);
        for change in &command.changes {
            self.members.refresh(&self.state, &change.key);
        }
        sets.append(&mut self.sets_of(command));
        self.remember_changes(index, command, &outcome, &sets);
        let had_conflict = matches!(outcome, Err(Refusal::Conflict { .. }));
        effects.push(Effect::Finished {
            request_id: command.request_id.clone(),
            outcome,
        });
        for set in &sets {
            self.check(set);
        }
        if !self.leading {
            return;
        }
        // The tablets of a new replica set all try to create it, and the next report of a quiet one is seconds away.
        if let Some(RecordKey::Tablet(alias)) = self.proposals.finish(&command.request_id)
            && had_conflict
            && self.is_large()
            && let Some(report) = self.health.answer(&alias, now).cloned()
        {
            self.admit(now, &report, effects);
        }
        if !self.publisher.is_started() {
            self.publisher.start(now);
        }
        for change in &command.changes {
            self.publisher.record_changed(&change.key);
            if let RecordKey::SchemaChange(id) = &change.key
                && let Some(change) = self.state.schema_changes.get(id)
            {
                self.publisher.keyspace_changed(&change.value.keyspace);
            }
        }
        for set in &sets {
            self.publisher.set_changed(set);
            self.send_to_set(now, set, effects);
            self.do_duties(now, set, Occasion::Commit, effects);
        }
    }

    /// Remembers which records a command changed, for clients that watch. A repeated request changes nothing.
    fn remember_changes(
        &mut self,
        index: u64,
        command: &Command,
        outcome: &CommandResult,
        sets: &BTreeSet<ReplicaSetName>,
    ) {
        let revision = Revision(index);
        if *outcome != Ok(revision) {
            return;
        }
        // A replica set changes too when a shard or tablet is taken from it.
        let sets = sets.iter().cloned().map(RecordKey::ReplicaSet);
        let touched = sets.filter(|key| self.state.revision_of(key) == revision);
        let changed = command.changes.iter().map(|change| change.key.clone());
        let keys: BTreeSet<RecordKey> = changed.chain(touched).collect();
        if !keys.is_empty() {
            let entry = Entry::of(&self.state, revision, &keys);
            self.window.push(Arc::new(entry));
        }
    }

    /// The replica sets whose desired states may depend on the records that a command changes.
    fn sets_of(&self, command: &Command) -> BTreeSet<ReplicaSetName> {
        let changes = command.changes.iter();
        let sets = changes.filter_map(|change| self.state.set_concerned(&change.key));
        let mut sets = BTreeSet::from_iter(sets.cloned());
        for clone in moves::cloning(&self.state) {
            if sets.contains(&clone.from) {
                sets.insert(clone.to.clone());
            }
        }
        sets
    }

    /// Asserts the invariants of a replica set. This is cheap: it reads one record and its tablets.
    fn check(&mut self, set: &ReplicaSetName) {
        let Some(record) = self.state.replica_sets.get(set) else {
            self.growth.remove(set);
            return;
        };
        if let Some(broken) = invariants::broken(&self.state, &record.value) {
            panic!("replica set {set} breaks an invariant: {broken}");
        }
        let after = Growth {
            epoch: record.value.epoch,
            generation: failover::generation(&self.state, &self.members, set),
            phase: PhaseName::of(&record.value.phase),
        };
        if let Some(before) = self.growth.insert(set.clone(), after)
            && let Some(broken) = invariants::broken_growth(before, after)
        {
            panic!("replica set {set} breaks an invariant: {broken}");
        }
    }

    fn reported(&mut self, now: Now, mut report: Report, effects: &mut Vec<Effect>) {
        let alias = report.tablet.alias.clone();
        if !self.admit(now, &report, effects) {
            return;
        }
        let set = report.tablet.replica_set.clone();
        let occasion = Occasion::Report {
            has_schema_results: !report.schema_results.is_empty(),
            has_workflows: report
                .workflows
                .as_ref()
                .is_some_and(|it| !it.reports.is_empty()),
        };
        let (pace, is_quiet) = (self.pace_of(&set), report.quiet_ms > 0);
        let may_be_quiet = pace == ReportPace::Quiet;
        if !may_be_quiet {
            report.quiet_ms = 0;
        }
        let heard = self.health.report(now, report);
        match heard {
            Heard::Late => return,
            Heard::AsBefore => {}
            Heard::Changed => self.publisher.set_changed(&set),
        }
        if is_quiet != may_be_quiet || heard == Heard::Changed && self.is_large() {
            let alias = alias.clone();
            effects.push(Effect::SendPace { alias, pace });
        }
        self.send(now, &alias, effects);
        self.do_duties(now, &set, occasion, effects);
    }

    /// Proposes the changes to Raft, unless a proposal for the same record is still pending.
    fn propose(
        &mut self,
        now: Now,
        key: RecordKey,
        changes: Vec<Change>,
        mut events: Vec<AuditEvent>,
        effects: &mut Vec<Effect>,
    ) {
        if self.proposals.is_open(&key) {
            return;
        }
        events.iter_mut().for_each(audit::shorten);
        let request_id = self.request_id(now, "core");
        self.proposals.open(key, request_id.clone(), now);
        let command = Command::new(request_id, changes, events);
        effects.push(Effect::Propose(command));
    }

    /// A request id that is unique across leaders: no two have the same applied index, time and proposal count.
    fn request_id(&mut self, now: Now, word: &str) -> String {
        self.proposal_count += 1;
        format!(
            "{word}-{}-{}-{}",
            self.state.applied, now.unix_ms, self.proposal_count
        )
    }

    fn send_to_set(&mut self, now: Now, set: &ReplicaSetName, effects: &mut Vec<Effect>) {
        let aliases: Vec<TabletAlias> = self.members.of_set(set).cloned().collect();
        for alias in aliases {
            // Skip agents that have not reported: they have no stream, and their first report gets the desired state.
            if self.health.get(&alias).is_some() {
                self.send(now, &alias, effects);
            }
        }
    }

    /// Sends an agent its desired state if that is new, was not confirmed in time, or is due for a refresh.
    fn send(&mut self, now: Now, alias: &TabletAlias, effects: &mut Vec<Effect>) {
        let Some(tablet) = self.state.tablets.get(alias) else {
            return;
        };
        // There is almost never anything to send, so only the generation is computed here, not the desired state.
        let set = &tablet.value.replica_set;
        let generation = failover::generation(&self.state, &self.members, set);
        let report = self.health.get(alias).map(|it| &it.report);
        let uptake = match report.filter(|it| it.generation >= generation) {
            None => Uptake::Pending,
            Some(report) if report.quiet_ms > 0 => Uptake::TakenAndQuiet,
            Some(_) => Uptake::Taken,
        };
        // Backup tasks can change without a new generation, so the policy's revision counts too.
        let policy = self.state.backup_policies.get(set);
        let generation = generation.max(Generation(policy.map_or(0, |it| it.revision.0)));
        if !self.deliveries.is_due(now, alias, generation, uptake) {
            return;
        }
        let Some(desired) = self.desired(alias) else {
            return;
        };
        self.deliveries.note(now, alias, generation);
        effects.push(Effect::SendDesired(Box::new(desired)));
    }

    fn look_for_mass_failure(&mut self, now: Now) {
        // Only the watched replica sets can have a silent primary: a set is watched once its primary stops reporting.
        // In a large cluster only those count whose tablets see trouble: the others may still be on their way here.
        let watched = self.rounds.watched();
        let silent = watched
            .filter(|set| self.pace_of(set) != ReportPace::Quiet)
            .filter_map(|set| {
                Some((
                    set,
                    self.state.replica_sets.get(set)?.value.primary.as_ref()?,
                ))
            })
            .filter(|(_, primary)| self.health.silent_ms(primary, now) > SILENCE_MS)
            .map(|(set, primary)| {
                let mut elsewhere = self
                    .members
                    .of_set(set)
                    .filter(|it| it.cell() != primary.cell());
                elsewhere
                    .any(|it| self.health.is_heard(it))
                    .then(|| primary.cell())
            });
        let mut mass_failure = self.mass_failure;
        mass_failure.look(self.state.replica_sets.len(), silent, now);
        self.mass_failure = mass_failure;
    }
}
