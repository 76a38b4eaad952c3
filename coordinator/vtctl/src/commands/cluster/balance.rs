//! `vtctl cluster balance`: plans the switchovers that spread primaries over cells, and runs them.

use std::collections::BTreeMap;

use serde::Serialize;
use vt_proto::wire::CellView;

use crate::{
    commands::{cell::fetch_cells, replica_set::switch_over},
    failure::{Failure, Kind},
    fetch::fetch_sets,
    global::Global,
    output::{self, table},
    views::{replica_set::ReplicaSet, tablet::cell_of},
};

/// A replica set, as far as the plan needs it.
struct Placed<'a> {
    name: &'a str,
    primary: &'a str,
    /// The tablets that could take over.
    candidates: Vec<&'a str>,
    preferred_cell: Option<&'a str>,
}

impl<'a> Placed<'a> {
    fn of(set: &'a ReplicaSet, cells: &[CellView]) -> Option<Self> {
        let is_closed = |cell: &str| {
            cells
                .iter()
                .any(|it| it.name == cell && (it.is_drained || it.is_excluded))
        };
        let able = set
            .tablets
            .iter()
            .filter(|it| it.acker && it.connected && !it.drained && it.replicates());
        Some(Self {
            name: &set.name,
            primary: set.primary.as_deref()?,
            candidates: able
                .map(|it| it.alias.as_str())
                .filter(|it| !is_closed(cell_of(it)))
                .collect(),
            preferred_cell: set.preferred_cell.as_deref().filter(|it| !is_closed(it)),
        })
    }
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Move {
    replica_set: String,
    from: String,
    to: String,
    /// `planned`, `done`, or why the switchover failed.
    result: String,
}

/// Moves no replica set twice.
fn plan(sets: &[Placed<'_>]) -> Vec<Move> {
    let (mut counts, mut moves) = (BTreeMap::<&str, usize>::new(), Vec::new());
    let mut add = |set: &Placed<'_>, to: &str| {
        moves.push(Move {
            replica_set: set.name.to_owned(),
            from: set.primary.to_owned(),
            to: to.to_owned(),
            result: "planned".to_owned(),
        });
    };
    for set in sets {
        let is_preferred = |it: &&str| Some(cell_of(it)) == set.preferred_cell;
        let mut tablets = [set.primary]
            .into_iter()
            .chain(set.candidates.iter().copied());
        let primary = tablets.find(is_preferred).unwrap_or(set.primary);
        if primary != set.primary {
            add(set, primary);
        }
        *counts.entry(cell_of(primary)).or_default() += 1;
    }
    let mut free = Vec::from_iter(sets.iter().filter(|it| it.preferred_cell.is_none()));
    loop {
        let count = |alias| counts.get(cell_of(alias)).copied().unwrap_or(0);
        let choices = free
            .iter()
            .enumerate()
            .flat_map(|(at, set)| set.candidates.iter().map(move |to| (at, *set, *to)));
        let gains = choices.filter(|(_, set, to)| count(set.primary) > count(to) + 1);
        let best =
            gains.min_by_key(|(_, set, to)| (std::cmp::Reverse(count(set.primary)), count(to)));
        let Some((at, set, to)) = best else {
            return moves;
        };
        add(set, to);
        *counts.entry(cell_of(set.primary)).or_default() -= 1;
        *counts.entry(cell_of(to)).or_default() += 1;
        free.remove(at);
    }
}

pub(super) async fn run(global: &Global, is_dry_run: bool) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let (sets, cells) = (
        fetch_sets(&mut client, "").await?,
        fetch_cells(&mut client).await?,
    );
    let placed = Vec::from_iter(sets.iter().filter_map(|it| Placed::of(it, &cells)));
    let (mut moves, mut failed) = (plan(&placed), 0);
    for set in &placed {
        let mut tablets = set.candidates.iter().chain([&set.primary]);
        if let Some(cell) = set
            .preferred_cell
            .filter(|cell| !tablets.any(|it| cell_of(it) == *cell))
        {
            output::note(&format!(
                "{} cannot move to {cell} now: it has no working acker there",
                set.name
            ));
        }
    }
    let count = moves.len();
    for (position, it) in moves.iter_mut().enumerate().filter(|_| !is_dry_run) {
        output::note(&format!(
            "{} of {count}: {} to {}",
            position + 1,
            it.replica_set,
            it.to
        ));
        let outcome = switch_over(&mut client, global, &it.replica_set, Some(it.to.clone())).await;
        failed += usize::from(outcome.is_err());
        it.result = outcome.map_or_else(|error| error.message, |_| "done".to_owned());
    }
    output::print(global.output, &moves, |moves| {
        if moves.is_empty() {
            return "no switchover would spread the primaries better".to_owned();
        }
        let row = |it: &Move| [&it.replica_set, &it.from, &it.to, &it.result].map(String::clone);
        table(
            ["REPLICA SET", "FROM", "TO", "RESULT"],
            moves.iter().map(row),
        )
    })?;
    let failure = Failure::new(
        Kind::Failed,
        format!("{failed} of {count} switchovers failed"),
    );
    anyhow::ensure!(
        failed == 0,
        failure.next("run the command again when their causes are gone")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLETS: [&str; 3] = ["a-1", "b-2", "c-3"];

    /// Each letter is a replica set whose primary is in that cell. A capital one prefers cell c.
    fn after_balance(cells: &str, open: &str) -> (String, usize) {
        let names = Vec::from_iter((0..cells.len()).map(|it| it.to_string()));
        let placed = |(name, cell): (_, char)| {
            let primary = TABLETS
                .into_iter()
                .find(|it| it.starts_with(cell.to_ascii_lowercase()))
                .unwrap();
            let others = TABLETS
                .into_iter()
                .filter(|it| *it != primary && open.contains(cell_of(it)));
            Placed {
                name,
                primary,
                candidates: others.collect(),
                preferred_cell: cell.is_uppercase().then_some("c"),
            }
        };
        let sets = Vec::from_iter(
            names
                .iter()
                .map(String::as_str)
                .zip(cells.chars())
                .map(placed),
        );
        let moves = plan(&sets);
        let cell = |set: &Placed<'_>| {
            let moved = moves.iter().find(|it| it.replica_set == set.name);
            cell_of(moved.map_or(set.primary, |it| &it.to)).to_owned()
        };
        let mut after = Vec::from_iter(sets.iter().map(cell));
        after.sort();
        (after.concat(), moves.len())
    }

    #[test]
    fn primaries_are_spread_with_the_fewest_switchovers() {
        for (before, open, after, switchovers) in [
            ("", "abc", "", 0),
            ("aaaaaabbbbbb", "abc", "aaaabbbbcccc", 4),
            ("aaaabbbbcccc", "abc", "aaaabbbbcccc", 0),
            ("aabc", "abc", "aabc", 0),
            ("aaaa", "ab", "aabb", 2),
            ("AAAc", "abc", "accc", 4),
            ("ABC", "ab", "abc", 0),
        ] {
            assert_eq!(
                after_balance(before, open),
                (after.to_owned(), switchovers),
                "{before}"
            );
        }
    }
}
