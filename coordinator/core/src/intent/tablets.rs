//! Requests to delete a tablet. If it may be the only one with some acknowledged writes, the operator must accept their
//! loss.

use vt_proto::{
    audit::EventKind,
    gtid::GtidSet,
    ids::TabletAlias,
    report::{GtidPosition, Report},
    topology::{Phase, ReplicaSet},
};

use super::{event, missing, refuse};
use crate::{
    backup,
    event::Now,
    failover::{invariants, restored},
    health::Health,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::{State, Versioned},
    },
};

/// Deletes a tablet that no longer answers. `accept_loss` lets a failover that needs its answer continue without it.
pub fn delete_tablet(
    state: &State,
    health: &Health,
    alias: &TabletAlias,
    accept_loss: bool,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let Some(tablet) = state.tablets.get(alias) else {
        return missing(format!("there is no tablet {alias}"));
    };
    if health.answer(alias, now).is_some() {
        return refuse(format!(
            "the agent of {alias} is running and would register the tablet again: stop it first, with `systemctl disable --now vt-agent` on its host"
        ));
    }
    let set = &tablet.value.replica_set;
    let mut command = Command::new(request_id.to_owned(), Vec::new(), Vec::new());
    let mut message = format!("{alias} was deleted");
    if let Some(record) = state.replica_sets.get(set) {
        let mut record = record.clone();
        if let Some(loss) = loss(state, health, &record, alias, now)? {
            if !accept_loss {
                return refuse(format!(
                    "{loss}: bring it back; if it is permanently lost and its host is off or wiped, run `vtctl tablet delete {alias} --accept-loss`"
                ));
            }
            message = format!("{alias} was deleted with --accept-loss: {loss}");
            let fork = backup::loss_accepted(state, &record.value);
            command.changes.extend(fork);
            if needs_record_of_loss(state, &record.value, alias) {
                record.value.lossy_epoch = record.value.epoch_of_next_primary();
            }
        }
        command
            .changes
            .push(without(state, health, &record, alias)?);
    }
    let key = RecordKey::Tablet(alias.clone());
    command.changes.push(Change::delete(tablet.revision, key));
    if let Some(drain) = state.drains.get(alias) {
        let key = RecordKey::Drain(alias.clone());
        command.changes.push(Change::delete(drain.revision, key));
    }
    let subject = RecordKey::ReplicaSet(set.clone());
    let event = event(now, EventKind::TabletDeleted, &subject, message);
    command.events.push(event);
    Ok(command)
}

/// Sequences may go back, so routers must check them. A backup policy or a forced move tells them that already, and a
/// cluster without a vschema has none.
fn needs_record_of_loss(state: &State, set: &ReplicaSet, alias: &TabletAlias) -> bool {
    !state.vschema_tables.is_empty()
        && !state.backup_policies.contains_key(&set.name)
        && !set.stranded.contains(alias)
}

/// Removes the tablet from its replica set. A set left with no tablet or shard was misconfigured, and is deleted.
fn without(
    state: &State,
    health: &Health,
    record: &Versioned<ReplicaSet>,
    alias: &TabletAlias,
) -> Result<Change, Refusal> {
    let set = &record.value.name;
    let is_of_set = |other: &TabletAlias| state.tablets[other].value.replica_set == *set;
    let has_others = state.tablets.keys().any(|it| it != alias && is_of_set(it));
    let has_shards = state.shards.values().any(|it| it.value.replica_set == *set);
    if !has_others && !has_shards {
        let key = RecordKey::ReplicaSet(set.clone());
        return Ok(Change::delete(record.revision, key));
    }
    let mut left = record.value.clone();
    // An acker is deleted only if the operator has accepted the loss.
    left.given_up += u32::from(left.ackers.remove(alias));
    left.locked_out.remove(alias);
    left.stranded.remove(alias);
    left.leaving.take_if(|leaving| leaving.acker == *alias);
    let is_former = matches!(&left.phase, Phase::Revoking { previous, .. } if previous == alias);
    if is_former {
        let Some(others) = restored::without_former(&left, health) else {
            return refuse(format!(
                "{alias} is the last tablet that may have the data of {set}: wait for another tablet that has it"
            ));
        };
        left = others;
    }
    match invariants::broken(state, &left) {
        Some(broken) => refuse(format!("{set} would be left with {broken}")),
        None => Ok(Change::put(record.revision, RecordValue::ReplicaSet(left))),
    }
}

/// Describes the writes that deleting a tablet may lose. Refuses a tablet, such as the primary, that must stay.
fn loss(
    state: &State,
    health: &Health,
    record: &Versioned<ReplicaSet>,
    alias: &TabletAlias,
    now: Now,
) -> Result<Option<String>, Refusal> {
    let set = &record.value;
    let answers = |alias: &TabletAlias| health.answer(alias, now).is_some();
    // After a topology restore the former primary is not known for certain, so it is treated like any other tablet.
    let is_guess = restored::is_unknown(set) || restored::is_restored(set, alias);
    match (&set.phase, &set.primary) {
        (_, Some(primary)) if primary == alias => {
            return refuse(format!(
                "{alias} is the primary of {}: wait until another tablet is primary",
                set.name
            ));
        }
        (Phase::Revoking { previous, .. }, _) if previous == alias && !is_guess => {
            return refuse(format!(
                "{alias} was the primary of {}, and no new primary is chosen yet: `vtctl replica-set show {}` says which tablets are missing",
                set.name, set.name
            ));
        }
        _ if set.stranded.contains(alias) => {
            return Ok(Some("a forced move has left the tablet behind, so it may have acknowledged writes that no other has".to_owned()));
        }
        _ if !set.ackers.contains(alias) && !restored::is_unknown(set) => return Ok(None),
        (Phase::Revoking { .. }, _) => {}
        (Phase::Stable, Some(primary)) if !answers(primary) => {}
        _ => {
            return refuse(format!(
                "{alias} is an acker of {}: wait; it is removed from the ackers automatically once enough other replicas have its transactions",
                set.name
            ));
        }
    }
    let has = |alias: &TabletAlias| health.get(alias).and_then(|it| everything(&it.report));
    let others = state.tablets.iter().filter(|(other, tablet)| {
        *other != alias && tablet.value.replica_set == set.name && answers(other)
    });
    let others = others
        .filter_map(|(other, _)| has(other))
        .fold(GtidSet::new(), |all, some| all.union(&some));
    let alone = has(alias).map(|own| own.subtract(&others));
    let known = match alone {
        None => "its GTID position is unknown".to_owned(),
        Some(alone) if alone.is_empty() => {
            "at its last report, other tablets had all its transactions".to_owned()
        }
        Some(alone) => format!("at its last report, it alone had {alone}"),
    };
    Ok(Some(format!(
        "the tablet may have acknowledged writes that no reachable tablet has ({known})"
    )))
}

fn everything(report: &Report) -> Option<GtidSet> {
    let GtidPosition { executed, received } = report.gtid.as_ref()?;
    Some(executed.union(received))
}
