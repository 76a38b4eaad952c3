//! Requests to move all primaries to another region, and to take a lost region back. A standby region is one whose cells
//! are excluded, so a move only changes the cells' policies: `failover/drain` or `failover/forced` does the rest.

use vt_proto::{
    audit::EventKind,
    epoch::Epoch,
    gtid::GtidSet,
    ids::{ReplicaSetName, TabletAlias},
    report::ThreadState,
    topology::{CellPolicy, Phase, ReplicaSet, TabletKind},
    wire::{LossPreview, ReplicaSetLoss},
};

use super::{backups::LeaderView, cells, command, event, list, missing, refuse};
use crate::{
    failover::{forced, placement, switchover::SWITCHOVER_LAG_MS},
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
    },
    workflow::Situation,
};

fn policies(state: &State) -> impl Iterator<Item = &CellPolicy> {
    state.cell_policies.values().map(|it| &it.value)
}

/// Returns one of the region's cells.
fn known_region<'a>(state: &'a State, region: &str) -> Result<&'a CellPolicy, Refusal> {
    let named = || policies(state).filter(|it| !it.region.is_empty());
    if let Some(policy) = named().find(|it| it.region == region) {
        return Ok(policy);
    }
    let regions = std::collections::BTreeSet::from_iter(named().map(|it| &it.region));
    let known = match regions.len() {
        0 => "no region has been named".to_owned(),
        _ => format!("the regions are: {}", list(regions.iter())),
    };
    missing(format!(
        "no cell is in region {:.40}; {known}; name that of a cell with `vtctl cell set CELL --region NAME`",
        region.escape_debug().to_string()
    ))
}

/// The checks that both kinds of move share.
fn check_target(state: &State, region: &str) -> Result<(), Refusal> {
    if known_region(state, region)?.is_lost {
        return refuse(format!(
            "a forced move has left region {region} behind: run `vtctl region rejoin {region}` first"
        ));
    }
    match state
        .tablets
        .keys()
        .find(|it| placement::region_of(state, it).is_empty())
    {
        Some(alias) => refuse(format!(
            "cell {0} is in no region: run `vtctl cell set {0} --region NAME` first",
            alias.cell()
        )),
        None => Ok(()),
    }
}

/// The tablets of a replica set that may be promoted once the region is home.
fn standbys<'a>(view: &LeaderView<'a>, set: &ReplicaSet, region: &str) -> Vec<&'a TabletAlias> {
    let is_standby = |alias: &&TabletAlias| {
        view.state
            .tablets
            .get(*alias)
            .is_some_and(|it| it.value.kind == TabletKind::Replica)
            && placement::region_of(view.state, alias) == region
            && !set.stranded.contains(alias)
    };
    view.members.of_set(&set.name).filter(is_standby).collect()
}

fn leaving<'a>(state: &'a State, region: &'a str) -> impl Iterator<Item = &'a ReplicaSet> {
    let sets = state.replica_sets.values().map(|it| &it.value);
    sets.filter(move |it| forced::depends_on(it, |it| placement::region_of(state, it) != region))
}

/// Refuses a forced move that is not needed. The times in the result are for the caller to fill in.
pub fn preview(view: &LeaderView<'_>, region: &str) -> Result<LossPreview, Refusal> {
    let (state, health, now) = (view.state, view.health, view.now);
    check_target(state, region)?;
    let mut preview = LossPreview::default();
    for set in leaving(state, region) {
        let old = forced::writer(set).into_iter().chain(&set.ackers);
        for alias in old.filter(|it| placement::region_of(state, it) != region) {
            if health.answer(alias, now).is_some() {
                return refuse(format!(
                    "{alias} answers, and may have writes that region {region} lacks: use `vtctl region switchover`, or stop its host"
                ));
            }
            if health.is_yet_to_come(alias, now) {
                return refuse(format!(
                    "{alias} may yet report to the newly elected leader: try again in a few seconds"
                ));
            }
        }
        let position = |alias| health.get(alias)?.report.gtid.as_ref();
        let standbys = standbys(view, set, region);
        if let Some(standby) = forced::still_fed((state, health, now), set, &standbys) {
            return refuse(format!(
                "{standby} still replicates from the primary of {}, so routers can write there too: start its agent and use `vtctl region switchover`, or stop its mysqld",
                set.name
            ));
        }
        let obstacle = forced::obstacle(set, &standbys, health, now);
        let mut answering = standbys;
        answering.retain(|it| obstacle.is_none() && health.answer(it, now).is_some());
        let best = answering
            .iter()
            .copied()
            .max_by_key(|it| position(it).map(|it| it.received.count()));
        let both = forced::writer(set)
            .and_then(position)
            .zip(best.and_then(position));
        preview.replica_sets.push(ReplicaSetLoss {
            replica_set: set.name.to_string(),
            standby: best.map(ToString::to_string).unwrap_or_default(),
            kept_until_unix_ms: 0,
            known_lost_gtids: both
                .map(|(old, new)| old.executed.subtract(&new.received).to_string())
                .unwrap_or_default(),
            obstacle: obstacle.unwrap_or_default(),
            lacks_ackers: best
                .is_some_and(|it| !placement::has_ackers(set.durability, &answering, it)),
        });
    }
    let workflows = state.workflows.values().map(|it| &it.value);
    preview.workflows = workflows
        .filter(|it| !it.is_finished())
        .map(|it| it.id)
        .collect();
    preview.lost_switches = lost_switches(view, &preview.replica_sets);
    Ok(preview)
}

fn lost_switches(view: &LeaderView<'_>, moving: &[ReplicaSetLoss]) -> Vec<u64> {
    let (state, health, now) = (view.state, view.health, view.now);
    let heir = |set: &ReplicaSetName| {
        let alias = match moving.iter().find(|it| it.replica_set == set.as_str()) {
            Some(loss) => loss.standby.parse().ok()?,
            None => state.replica_sets.get(set)?.value.primary.clone()?,
        };
        health.answer(&alias, now)
    };
    let workflows = state.workflows.values().map(|it| &it.value);
    let old = |set: &ReplicaSetName| {
        let writer = forced::writer(&state.replica_sets.get(set)?.value)?;
        Some(&health.get(writer)?.report)
    };
    // A switch that the old primaries lack too was lost by an earlier move.
    let lost = workflows.filter(|workflow| {
        let situation = Situation {
            state,
            health,
            now,
            workflow,
        };
        situation.lacks_switch(heir) && !situation.lacks_switch(old)
    });
    lost.map(|it| it.id).collect()
}

/// A request that changes nothing succeeds, so that a script can repeat it.
pub fn move_to(
    view: &LeaderView<'_>,
    (region, is_forced): (&str, bool),
    request_id: &str,
) -> Result<Command, Refusal> {
    let state = view.state;
    check_target(state, region)?;
    let mut lost = Vec::new();
    if is_forced {
        let sets = preview(view, region)?.replica_sets;
        if let Some(first) = sets
            .first()
            .filter(|_| sets.iter().all(|it| it.standby.is_empty()))
        {
            return refuse(format!(
                "{} cannot move to region {region}: {}",
                first.replica_set, first.obstacle
            ));
        }
        let old = leaving(state, region).flat_map(|it| {
            forced::writer(it).into_iter().chain(
                it.ackers
                    .iter()
                    .filter(|it| !placement::is_in_excluded_cell(state, it)),
            )
        });
        lost.extend(
            old.map(|it| placement::region_of(state, it))
                .filter(|it| *it != region),
        );
    } else {
        check_switchover(view, region)?;
    }
    let moved = |old: &CellPolicy| {
        let new = CellPolicy {
            is_excluded: old.region != region,
            is_lost: old.is_lost || lost.contains(&old.region.as_str()),
            ..old.clone()
        };
        (new != *old).then_some(new)
    };
    let moved = Vec::from_iter(policies(state).filter_map(moved));
    let Some(first) = moved.first() else {
        return Ok(Command::new(request_id.to_owned(), Vec::new(), Vec::new()));
    };
    let how = if is_forced {
        "by force, and the last writes may be lost"
    } else {
        check_can_finish(view, region)?;
        "by switchovers"
    };
    let (subject, message) = (
        RecordKey::Cell(first.cell.clone()),
        format!("the primaries move to region {region} {how}"),
    );
    let event = event(view.now, EventKind::RegionMoved, &subject, message);
    Ok(command(request_id, cells::changes(state, moved), event))
}

fn check_switchover(view: &LeaderView<'_>, region: &str) -> Result<(), Refusal> {
    for set in view.state.replica_sets.values().map(|it| &it.value) {
        let mut standbys = standbys(view, set, region);
        if let Some(alias) = standbys
            .iter()
            .find(|it| view.health.is_yet_to_come(it, view.now))
        {
            return refuse(format!(
                "{alias} has yet to report to the newly elected leader: try again in a few seconds"
            ));
        }
        standbys.retain(|it| view.health.answer(it, view.now).is_some());
        if !standbys
            .iter()
            .any(|it| placement::has_ackers(set.durability, &standbys, it))
        {
            return refuse(format!(
                "replica set {} has {} running, promotable tablets in region {region}, which is too few for a primary and its ackers: start or add one there first",
                set.name,
                standbys.len()
            ));
        }
    }
    Ok(())
}

/// A move that stops halfway leaves a primary whose only ackers are far away and behind, and a failover would wait for them.
fn check_can_finish(view: &LeaderView<'_>, region: &str) -> Result<(), Refusal> {
    let (state, health, now) = (view.state, view.health, view.now);
    for set in state.replica_sets.values().map(|it| &it.value) {
        let Some(primary) =
            forced::writer(set).filter(|it| placement::region_of(state, it) != region)
        else {
            continue;
        };
        let name = &set.name;
        if health.answer(primary, now).is_none() {
            return refuse(format!(
                "{primary}, the primary of {name}, does not answer: wait for the failover or, if its region is lost, use `vtctl region failover`"
            ));
        }
        let is_current = |alias: &&TabletAlias| {
            let replication = health
                .answer(alias, now)
                .and_then(|it| it.replication.as_ref());
            replication.is_some_and(|it| {
                it.io == ThreadState::On
                    && it.sql == ThreadState::On
                    && it.lag_ms <= Some(SWITCHOVER_LAG_MS)
            })
        };
        let (current, behind): (Vec<_>, Vec<_>) = standbys(view, set, region)
            .into_iter()
            .partition(is_current);
        if !current
            .iter()
            .any(|it| placement::has_ackers(set.durability, &current, it))
        {
            return refuse(format!(
                "replica set {name} cannot move yet, because these tablets lag by more than a second or do not replicate: {}; wait until they have caught up",
                list(behind.into_iter())
            ));
        }
    }
    Ok(())
}

/// Makes a lost region a standby. Its tablets stay stranded until each is released.
pub fn rejoin(view: &LeaderView<'_>, region: &str, request_id: &str) -> Result<Command, Refusal> {
    let state = view.state;
    let cell = known_region(state, region)?;
    let lost = policies(state).filter(|it| it.region == region && it.is_lost);
    let back = Vec::from_iter(lost.map(|it| CellPolicy {
        is_lost: false,
        ..it.clone()
    }));
    if back.is_empty() {
        return Ok(Command::new(request_id.to_owned(), Vec::new(), Vec::new()));
    }
    let message = format!("region {region} is a standby again");
    let event = event(
        view.now,
        EventKind::RegionRejoined,
        &RecordKey::Cell(cell.cell.clone()),
        message,
    );
    Ok(command(request_id, cells::changes(state, back), event))
}

/// The primary whose binary logs are searched for a replica set's steps of atomic commits.
#[derive(Clone)]
pub struct Source {
    pub set: String,
    pub primary: TabletAlias,
    /// The transactions that its last forced move kept.
    pub kept: Option<GtidSet>,
    pub has_stranded: bool,
}

pub fn sources(view: &LeaderView<'_>) -> Result<Vec<Source>, Refusal> {
    let mut all = Vec::new();
    for set in view.state.replica_sets.values().map(|it| &it.value) {
        let (name, has_stranded) = (&set.name, !set.stranded.is_empty());
        let kept = forced::kept(set).cloned();
        let primary = set.primary.as_ref().filter(|_| set.phase == Phase::Stable);
        match primary.filter(|it| view.health.answer(it, view.now).is_some()) {
            Some(_) if has_stranded && kept.is_none() => {
                return refuse(format!(
                    "{name} has changed its primary too often since the forced move to know what that kept"
                ));
            }
            Some(primary) => all.push(Source {
                set: name.to_string(),
                primary: primary.clone(),
                kept,
                has_stranded,
            }),
            // It has not moved, so it has lost nothing.
            None if set.forced_epoch == Epoch::ZERO => {}
            None => {
                return refuse(format!(
                    "{name} has no running primary: try again once it has one"
                ));
            }
        }
    }
    if all.iter().all(|it| !it.has_stranded) {
        let reason = "no forced move has left tablets behind; torn commits are listed only until those have rejoined";
        return refuse(reason.to_owned());
    }
    Ok(all)
}

/// What a fenced, stranded tablet must save.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saving {
    pub kept: GtidSet,
    pub epoch: Epoch,
    /// What it has beyond `kept`. Empty while its mysqld is down: only the binary logs can tell then.
    pub expected: GtidSet,
}

fn stranded_in<'a>(state: &'a State, alias: &TabletAlias) -> Result<&'a ReplicaSet, Refusal> {
    let set = state
        .tablets
        .get(alias)
        .and_then(|it| state.replica_sets.get(&it.value.replica_set));
    match set
        .map(|it| &it.value)
        .filter(|it| it.stranded.contains(alias))
    {
        Some(set) if set.phase == Phase::Stable => Ok(set),
        Some(set) => refuse(format!(
            "{} is changing its primary: try again once it has one",
            set.name
        )),
        None => missing(format!("no forced move has left {alias} behind")),
    }
}

pub fn saving(view: &LeaderView<'_>, alias: &TabletAlias) -> Result<Saving, Refusal> {
    let set = stranded_in(view.state, alias)?;
    let Some(report) = view.health.answer(alias, view.now) else {
        return refuse(format!(
            "{alias} does not answer: start its agent or, if its data is gone, run `vtctl tablet delete {alias} --accept-loss`"
        ));
    };
    if report.fenced < Some(set.forced_epoch) {
        return refuse(format!(
            "{alias} is not fenced yet: try again in a few seconds"
        ));
    }
    let all = report
        .gtid
        .as_ref()
        .map(|it| it.received.union(&it.executed));
    Ok(Saving {
        kept: set.start_gtid.clone(),
        epoch: set.forced_epoch,
        expected: all.unwrap_or_default().subtract(&set.start_gtid),
    })
}

/// The tablet stays locked out until it has confirmed that it does not acknowledge.
pub fn release(
    view: &LeaderView<'_>,
    (alias, saved): (&TabletAlias, u64),
    request_id: &str,
) -> Result<Command, Refusal> {
    let mut set = stranded_in(view.state, alias)?.clone();
    if placement::is_in_lost_cell(view.state, alias) {
        let region = placement::region_of(view.state, alias);
        return refuse(format!(
            "{alias} is in a lost region: run `vtctl region rejoin {region}`"
        ));
    }
    set.stranded.remove(alias);
    set.locked_out.insert(alias.clone());
    let key = RecordKey::ReplicaSet(set.name.clone());
    let change = Change::put(view.state.revision_of(&key), RecordValue::ReplicaSet(set));
    let message = format!(
        "{alias} replicates again; it has saved {saved} transactions that the forced move lost"
    );
    Ok(command(
        request_id,
        vec![change],
        event(view.now, EventKind::TabletReleased, &key, message),
    ))
}
