//! Decides when a keyspace's stream may pass the switch of a schema change that alters columns. Pure.
//!
//! Replica sets switch one by one. A client must get all rows with the old columns, then the ALTER TABLE, and then the
//! rows with the new ones. So the log of each replica set waits at its switch until the others have reached theirs.

use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;

use crate::error::RouterError;
use crate::stream::fold::Gtid;

/// How far the other logs are read for their switches. One that has not switched by then may never do so.
const WAIT_US_MAX: u64 = 600_000_000;
/// The replica sets normally switch within this time of each other.
const USUAL_WAIT_US: u64 = 3_000_000;
const IF_TAKEN_BACK: &str = "If it was taken back, begin with a new snapshot";

/// A workflow's id, and its ALTER TABLE in one direction.
pub type Change = (u64, String);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnSwitch {
    pub change: Change,
    /// The client gets the ALTER TABLE in place of this replica set's switch.
    pub has_first_shard: bool,
}

/// Where the log of one replica set is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Place<'a> {
    /// The switch at which it waits, and its commit time.
    pub waits_at: Option<(&'a ColumnSwitch, u64)>,
    /// The last switch that the client has of it.
    pub passed: Option<&'a Change>,
    /// The commit time of its next transaction, if that is known.
    pub next_us: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The log at this position passes its switch now.
    Pass(usize),
    /// The switch of the log at this position has no counterpart in another.
    GiveUp(usize),
}

/// None: the logs that do not wait are read further.
pub fn decide(places: &[Place<'_>]) -> Option<Verdict> {
    let waiting = places.iter().enumerate();
    let mut waiting = Vec::from_iter(waiting.filter_map(|(at, it)| Some((at, it.waits_at?))));
    waiting.sort_by_key(|(_, (switch, time_us))| (!switch.has_first_shard, *time_us));
    for (at, (switch, _)) in &waiting {
        let is_there = |it: &Place<'_>| {
            let waits_for = it.waits_at.map(|it| &it.0.change);
            [waits_for, it.passed].contains(&Some(&switch.change))
        };
        if places.iter().all(is_there) {
            return Some(Verdict::Pass(*at));
        }
    }
    let (at, (_, time_us)) = waiting.iter().min_by_key(|(_, (_, time_us))| *time_us)?;
    let is_beyond = |it: &Place<'_>| {
        it.waits_at.is_some() || it.next_us.is_some_and(|it| it > time_us + WAIT_US_MAX)
    };
    places.iter().all(is_beyond).then_some(Verdict::GiveUp(*at))
}

/// Whether the other replica sets should have switched by now. Until then the missing rows are no more than a lag.
pub fn is_overdue(switch_us: u64, now_us: u64) -> bool {
    now_us.saturating_sub(switch_us) > USUAL_WAIT_US
}

/// The error for a client that stops at the end of the logs. It must not skip the switch, which may yet be matched.
pub fn unmatched(set: &ReplicaSetName, transaction: &Gtid) -> RouterError {
    RouterError::Stream(format!(
        "the rows of {set} are held back from transaction {} on, which switched a table's columns there but not on another \
         replica set. Connect again when `vtctl workflow list` shows it switched. {IF_TAKEN_BACK}",
        text_of(transaction)
    ))
}

pub fn given_up(set: &ReplicaSetName, transaction: &Gtid) -> RouterError {
    RouterError::Stream(format!(
        "a workflow switched tables to other schemas or definitions in transaction {}, on {set} but not on another replica \
         set. You have no later row of {set}. See `vtctl workflow list --all`. {IF_TAKEN_BACK}",
        text_of(transaction)
    ))
}

fn text_of((source, number): &Gtid) -> GtidSet {
    let mut gtid = GtidSet::new();
    gtid.add(source.clone(), *number, *number);
    gtid
}

#[cfg(test)]
mod tests {
    use super::*;

    fn switch(statement: &str, has_first_shard: bool) -> ColumnSwitch {
        ColumnSwitch {
            change: (7, statement.to_owned()),
            has_first_shard,
        }
    }

    fn waiting(switch: &ColumnSwitch, time_us: u64) -> Place<'_> {
        Place {
            waits_at: Some((switch, time_us)),
            ..Place::default()
        }
    }

    fn reading(next_us: u64, passed: Option<&Change>) -> Place<'_> {
        Place {
            next_us: Some(next_us),
            passed,
            waits_at: None,
        }
    }

    #[test]
    fn the_alter_comes_when_every_replica_set_has_reached_its_switch() {
        let (first, other) = (switch("ADD a", true), switch("ADD a", false));
        assert_eq!(decide(&[reading(1, None), reading(2, None)]), None);
        assert_eq!(decide(&[waiting(&other, 1), reading(2, None)]), None);
        assert_eq!(decide(&[reading(2, None), waiting(&first, 1)]), None);
        let both = [waiting(&other, 1), waiting(&first, 2)];
        assert_eq!(decide(&both), Some(Verdict::Pass(1)));
        // This is also what a client finds that connects again just after the ALTER TABLE.
        let rest = [waiting(&other, 1), reading(3, Some(&first.change))];
        assert_eq!(decide(&rest), Some(Verdict::Pass(0)));
        assert_eq!(decide(&[waiting(&first, 1)]), Some(Verdict::Pass(0)));
    }

    #[test]
    fn the_stream_ends_if_another_replica_set_does_not_switch_in_the_same_way() {
        let (add, drop) = (switch("ADD a", true), switch("DROP a", false));
        let late = reading(WAIT_US_MAX + 2, Some(&drop.change));
        assert_eq!(decide(&[late, waiting(&add, 1)]), Some(Verdict::GiveUp(1)));
        let crossed = [waiting(&drop, 1), waiting(&add, 2)];
        assert_eq!(decide(&crossed), Some(Verdict::GiveUp(0)));
    }
}
