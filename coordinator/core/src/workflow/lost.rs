//! Finds the switches that a forced move to a standby region loses. The records then send queries to a copy whose last
//! changes, or even whose first rows, had not reached the standbys.

use vt_proto::{
    backups::DAY_MS,
    epoch::Epoch,
    gtid::GtidSet,
    ids::ReplicaSetName,
    report::Report,
    workflow::{Phase, UNVERIFIED},
};

use super::situation::{Decision, Situation, sets};

impl<'a> Situation<'a> {
    /// Whether the last switch is missing if each replica set goes on from the tablet that `heir` returns the report of.
    pub fn lacks_switch(&self, heir: impl Fn(&ReplicaSetName) -> Option<&'a Report>) -> bool {
        let Some(switch) = self
            .workflow
            .switches
            .last()
            .filter(|_| self.relies_on_switch())
        else {
            return false;
        };
        let parse = |text: &str| text.parse::<GtidSet>().unwrap_or_default();
        let mut missing = parse(&switch.gtid).union(&parse(&switch.opened_at));
        for set in sets(self.state, self.workflow) {
            let Some((report, gtid)) = heir(&set).and_then(|it| Some((it, it.gtid.as_ref()?)))
            else {
                return false;
            };
            // A primary has all that it has written, even if its last report is older than the switch.
            let own = report.server_uuid.as_ref().map(|it| missing.of_server(it));
            missing = missing.subtract(&gtid.received.union(&gtid.executed));
            missing = missing.subtract(&own.unwrap_or_default());
        }
        !missing.is_empty()
    }

    /// While a workflow that switches by RENAME TABLE runs, its record follows the primaries. A finished one counts for a
    /// day, and until a later one has changed where its keyspace is.
    fn relies_on_switch(&self) -> bool {
        let own = self.workflow;
        if !own.is_finished() {
            return own.as_move().is_some();
        }
        let mut all = self.state.workflows.values().map(|it| &it.value);
        self.age_ms() < DAY_MS
            && !all.any(|it| it.id > own.id && it.as_move().is_some() && it.involves(&own.keyspace))
    }

    /// Whether a forced move has lost the last switch. For a finished workflow that matters only until the old region's
    /// tablets are replaced, and unless an operator has completed it by force.
    pub fn has_lost_switch(&self) -> bool {
        let is_running = !self.workflow.is_finished();
        let was_forced = |name: ReplicaSetName| {
            let set = self.state.replica_sets.get(&name);
            set.is_some_and(|it| {
                it.value.forced_epoch > Epoch::ZERO && (is_running || !it.value.stranded.is_empty())
            })
        };
        (is_running || self.age_ms() < DAY_MS && !self.workflow.force)
            && sets(self.state, self.workflow).into_iter().any(was_forced)
            && self.lacks_switch(|set| self.open_primary(set))
    }

    /// Stops the workflow as after a failed verification, so that only a forced request drops the old copy.
    pub(super) fn stop_for_lost_switch(&self) -> Option<Decision> {
        let workflow = self.workflow;
        let is_known = workflow.is_unverified() || workflow.force;
        (workflow.phase == Phase::Running && !is_known && self.has_lost_switch()).then(|| {
            self.stopped(format!(
                "{UNVERIFIED}: a forced move to a standby region has lost its last transactions, so compare the old copy with the new one"
            ))
        })
    }
}
