//! Requests to drain or exclude a cell, and to prefer one for a primary. `failover/placement` decides what follows.

use vt_proto::{
    audit::EventKind,
    ids::{CellName, ReplicaSetName, TabletAlias},
    topology::{CellPolicy, PreferredCell},
};

use super::{command, event, list, missing, refuse, the_set};
use crate::{
    event::Now,
    failover::placement,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        records::coordinator::COORDINATORS_MAX,
        refusal::Refusal,
        set_members::SetMembers,
        state::State,
    },
};

/// The longest name in the DNS, and a port.
const ADDRESS_BYTES_MAX: usize = 260;
const REGION_BYTES_MAX: usize = 32;

/// `None` leaves a part of the policy as it is.
#[derive(Clone, Debug, Default)]
pub struct Request {
    pub is_drained: Option<bool>,
    pub is_excluded: Option<bool>,
    pub coordinators: Option<Vec<String>>,
    pub region: Option<String>,
}

fn known_cell(state: &State, cell: &CellName) -> Result<(), Refusal> {
    if state.cells.contains_key(cell) {
        return Ok(());
    }
    let cells = list(state.cells.keys());
    missing(format!("there is no cell {cell}; the cells are: {cells}"))
}

/// A request that changes nothing succeeds, so that a script can repeat it.
pub fn change(
    state: &State,
    members: &SetMembers,
    (cell, request): (&CellName, &Request),
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    known_cell(state, cell)?;
    let default = CellPolicy::new(cell.clone());
    let old = state
        .cell_policies
        .get(cell)
        .map_or(&default, |it| &it.value);
    let new = CellPolicy {
        cell: cell.clone(),
        is_drained: request.is_drained.unwrap_or(old.is_drained),
        is_excluded: request.is_excluded.unwrap_or(old.is_excluded),
        coordinators: request
            .coordinators
            .as_ref()
            .unwrap_or(&old.coordinators)
            .clone(),
        region: request.region.as_ref().unwrap_or(&old.region).clone(),
        is_lost: old.is_lost,
    };
    if new == *old {
        return Ok(Command::new(request_id.to_owned(), Vec::new(), Vec::new()));
    }
    check_region(old, &new)?;
    if new.is_drained && !old.is_drained {
        check_drain(state, cell)?;
    }
    if new.is_excluded && !old.is_excluded {
        check_exclusion(state, members, cell)?;
    }
    if request.coordinators.is_some() {
        check_coordinators(state, &new)?;
    }
    let message = format!(
        "cell {cell} is {}drained and {}excluded; region: {}; coordinators named for it: {}",
        if new.is_drained { "" } else { "not " },
        if new.is_excluded { "" } else { "not " },
        if new.region.is_empty() {
            "-"
        } else {
            &new.region
        },
        vt_proto::text::or_dash(
            (!new.coordinators.is_empty()).then(|| new.coordinators.join(", "))
        ),
    );
    let subject = RecordKey::Cell(cell.clone());
    let event = event(now, EventKind::CellChanged, &subject, message);
    Ok(command(request_id, changes(state, [new]), event))
}

pub(super) fn changes(
    state: &State,
    policies: impl IntoIterator<Item = CellPolicy>,
) -> Vec<Change> {
    let change = |new: CellPolicy| {
        let key = RecordKey::CellPolicy(new.cell.clone());
        if new == CellPolicy::new(new.cell.clone()) {
            Change::delete(state.revision_of(&key), key)
        } else {
            Change::put(state.revision_of(&key), RecordValue::CellPolicy(new))
        }
    };
    let mut changes = Vec::from_iter(policies.into_iter().map(change));
    // Two requests for different cells were each checked without the other. Both write the first cell's record, so that
    // the second gets a conflict and is checked again.
    let first = state.cells.values().next();
    changes.extend(first.map(|it| Change::put(it.revision, RecordValue::Cell(it.value.clone()))));
    changes
}

fn check_region(old: &CellPolicy, new: &CellPolicy) -> Result<(), Refusal> {
    let is_allowed = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || "-_".contains(it);
    if new.region.len() > REGION_BYTES_MAX || !new.region.chars().all(is_allowed) {
        return refuse(format!(
            "the name of a region has up to {REGION_BYTES_MAX} characters a-z, 0-9, - and _"
        ));
    }
    if old.is_lost && (!new.is_excluded || new.region != old.region) {
        let CellPolicy { cell, region, .. } = old;
        return refuse(format!(
            "a forced move has left cell {cell} behind: run `vtctl region rejoin {region}` first"
        ));
    }
    Ok(())
}

fn check_drain(state: &State, cell: &CellName) -> Result<(), Refusal> {
    let mut policies = state.cell_policies.values().map(|it| &it.value);
    if let Some(CellPolicy { cell: other, .. }) = policies.find(|it| it.is_drained) {
        return refuse(format!(
            "cell {other} is drained already: run `vtctl cell undrain {other}` first"
        ));
    }
    let is_elsewhere =
        |it: &TabletAlias| it.cell() != cell && !placement::is_in_excluded_cell(state, it);
    if !state.tablets.keys().any(is_elsewhere) {
        return refuse(format!(
            "no other cell could take over from {cell}: add tablets in another one first"
        ));
    }
    Ok(())
}

fn check_exclusion(state: &State, members: &SetMembers, cell: &CellName) -> Result<(), Refusal> {
    for (name, set) in &state.replica_sets {
        let (inside, left): (Vec<_>, Vec<_>) =
            placement::eligible(state, members, name).partition(|it| it.cell() == cell);
        let can_open = |it: &&TabletAlias| placement::has_ackers(set.value.durability, &left, it);
        if !inside.is_empty() && !left.iter().any(can_open) {
            return refuse(format!(
                "without cell {cell}, replica set {name} would have too few tablets for a primary and its ackers: add a tablet in another cell first"
            ));
        }
    }
    Ok(())
}

fn check_coordinators(state: &State, policy: &CellPolicy) -> Result<(), Refusal> {
    if policy.coordinators.len() > COORDINATORS_MAX {
        return refuse(format!(
            "a cell has at most {COORDINATORS_MAX} coordinators"
        ));
    }
    let members = || state.coordinators.values().map(|it| &it.value.address);
    for named in &policy.coordinators {
        let is_meant = |address: &&String| placement::names_coordinator(named, address);
        if named.len() > ADDRESS_BYTES_MAX || members().find(is_meant).is_none() {
            let (named, known) = (named.escape_debug().to_string(), list(members()));
            return missing(format!(
                "no coordinator is at {named:.100}; they are at: {known}"
            ));
        }
        let others = state.cell_policies.values().map(|it| &it.value);
        let mut others = others.filter(|it| it.cell != policy.cell);
        let has_it = |other: &&CellPolicy| {
            let is_listed = |address: &String| {
                other
                    .coordinators
                    .iter()
                    .any(|it| placement::names_coordinator(it, address))
            };
            members().filter(is_meant).any(is_listed)
        };
        if let Some(CellPolicy { cell: other, .. }) = others.find(has_it) {
            return refuse(format!(
                "the coordinator at {named} is in cell {other}: remove it there with `vtctl cell set {other}` first"
            ));
        }
    }
    Ok(())
}

/// With `None`, the replica set prefers no cell.
pub fn prefer(
    state: &State,
    members: &SetMembers,
    (set, cell): (&ReplicaSetName, Option<&CellName>),
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    the_set(state, Some(set))?;
    if state.preferred_cells.get(set).map(|it| &it.value.cell) == cell {
        return Ok(Command::new(request_id.to_owned(), Vec::new(), Vec::new()));
    }
    let key = RecordKey::PreferredCell(set.clone());
    let revision = state.revision_of(&key);
    let (change, message) = match cell {
        None => (
            Change::delete(revision, key),
            "no cell is preferred for the primary".to_owned(),
        ),
        Some(cell) => {
            known_cell(state, cell)?;
            if !placement::eligible(state, members, set).any(|it| it.cell() == cell) {
                return refuse(format!(
                    "no tablet of {set} in cell {cell} may become primary: add one there, or include the cell if it is excluded"
                ));
            }
            let (set, message) = (
                set.clone(),
                format!("cell {cell} is preferred for the primary"),
            );
            let preferred = PreferredCell {
                set,
                cell: cell.clone(),
            };
            (
                Change::put(revision, RecordValue::PreferredCell(preferred)),
                message,
            )
        }
    };
    let subject = RecordKey::ReplicaSet(set.clone());
    Ok(command(
        request_id,
        vec![change],
        event(now, EventKind::CellPreferred, &subject, message),
    ))
}
