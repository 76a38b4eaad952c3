//! Finds the smallest move of shards that evens the load of the replica sets. It does no I/O.

use std::collections::BTreeSet;

use serde::Serialize;
use vt_proto::text::bytes_text;

use crate::views::shard::Shard;

/// A written row counts as this many read rows, because it also costs the replicas, the binary log and the disk.
const WRITE_WEIGHT: u64 = 10;
/// Below this total load, in rows read per second, the advice balances sizes instead.
const LOAD_MIN: u64 = 100;
/// A move must lower its replica set's load by a tenth or more. Moves within a twentieth of the best one are tied.
const GAIN_DIVISOR: u64 = 10;
const TOLERANCE_DIVISOR: u64 = 20;

#[derive(Debug, PartialEq, Serialize)]
pub struct Advice {
    pub keyspace: String,
    pub ranges: Vec<String>,
    pub from: String,
    pub to: String,
    pub bytes: u64,
    /// What the advice balances: "load", or "size" in an idle cluster.
    pub by: &'static str,
    /// The busier replica set's share of the whole cluster, before and after the move.
    pub percent_before: u64,
    pub percent_after: u64,
}

impl Advice {
    pub fn text(&self) -> String {
        let Self {
            keyspace,
            from,
            to,
            by,
            percent_before,
            percent_after,
            ..
        } = self;
        let shards = Vec::from_iter(self.ranges.iter().map(|it| format!("{keyspace}/{it}")));
        format!(
            "{from} has {percent_before} % of the {by}. After this move of {}, neither it nor {to} has more than {percent_after} %:\n  vtctl shard move {} --to {to}",
            bytes_text(self.bytes),
            shards.join(" ")
        )
    }
}

fn load(shard: &Shard) -> u64 {
    shard.rows_read_per_s.unwrap_or(0) + WRITE_WEIGHT * shard.rows_written_per_s.unwrap_or(0)
}

fn size(shard: &Shard) -> u64 {
    shard.bytes.unwrap_or(0)
}

/// Candidate moves, each with one more shard than the last and a lower peak load. Most weight per byte goes first.
fn growing_moves(
    mut shards: Vec<&Shard>,
    weight: fn(&Shard) -> u64,
    peak: impl Fn(&[&Shard]) -> u64,
) -> Vec<Vec<&Shard>> {
    shards.sort_by_key(|it| {
        std::cmp::Reverse((u128::from(weight(it)) << 32) / u128::from(size(it).max(1)))
    });
    let (mut moves, mut chosen) = (Vec::new(), Vec::new());
    for shard in shards {
        let more = [&chosen[..], &[shard]].concat();
        if peak(&more) < peak(&chosen) {
            chosen = more;
            moves.push(chosen.clone());
        }
    }
    moves
}

/// Suggests a move from the busiest replica set to the least busy one. With `only`, it moves shards of that keyspace.
pub fn advise(shards: &[Shard], sets: &[String], only: Option<&str>) -> Option<Advice> {
    let (by, weight): (_, fn(&Shard) -> u64) = if shards.iter().map(load).sum::<u64>() >= LOAD_MIN {
        ("load", load)
    } else {
        ("size", size)
    };
    let movable = || {
        shards
            .iter()
            .filter(|it| only.is_none_or(|name| it.keyspace == name))
    };
    let of_set = |set: &&String| {
        shards
            .iter()
            .filter(|it| it.replica_set == **set)
            .map(weight)
            .sum::<u64>()
    };
    let from = movable().map(|it| &it.replica_set).max_by_key(of_set)?;
    let to = sets.iter().min_by_key(of_set)?;
    let (high, low) = (of_set(&from), of_set(&to));
    let peak = |moved: &[&Shard]| {
        let sum = moved.iter().map(|it| weight(it)).sum::<u64>();
        (high - sum).max(low + sum)
    };
    let mut candidates = Vec::new();
    for keyspace in BTreeSet::from_iter(movable().map(|it| &it.keyspace)) {
        let own = movable().filter(|it| it.keyspace == *keyspace && it.replica_set == *from);
        candidates.extend(growing_moves(own.rev().collect(), weight, peak));
    }
    let best = candidates
        .iter()
        .map(|it| peak(it))
        .min()
        .filter(|best| *best <= high - high / GAIN_DIVISOR)?;
    let bytes = |moved: &[&Shard]| moved.iter().map(|it| size(it)).sum::<u64>();
    let good = candidates
        .iter()
        .filter(|it| peak(it) <= best + best / TOLERANCE_DIVISOR);
    let moved = good.min_by_key(|it| bytes(it))?;
    let percent = |part: u64| {
        (u128::from(part) * 100 / u128::from(shards.iter().map(weight).sum::<u64>().max(1))) as u64
    };
    Some(Advice {
        keyspace: moved[0].keyspace.clone(),
        ranges: Vec::from_iter(
            shards
                .iter()
                .filter(|it| moved.contains(it))
                .map(|it| it.range.clone()),
        ),
        from: from.clone(),
        to: to.clone(),
        bytes: bytes(moved),
        by,
        percent_before: percent(high),
        percent_after: percent(peak(moved)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The advice for shards that are all on replica set `a`, each given as (bytes, reads per second).
    fn advice(shards: &[(u64, u64)], sets: &[&str]) -> Option<(String, &'static str, u64)> {
        let shard = |(number, (bytes, reads)): (usize, &(u64, u64))| Shard {
            keyspace: "shop".to_owned(),
            range: number.to_string(),
            replica_set: "a".to_owned(),
            rows: Some(0),
            bytes: Some(*bytes),
            rows_read_per_s: Some(*reads),
            rows_written_per_s: Some(0),
        };
        let shards = Vec::from_iter(shards.iter().enumerate().map(shard));
        let sets = Vec::from_iter(sets.iter().map(|it| (*it).to_owned()));
        advise(&shards, &sets, None).map(|it| (it.ranges.concat(), it.by, it.percent_after))
    }

    #[test]
    fn the_smallest_shard_move_that_balances_the_load_is_suggested() {
        let two = ["a", "b"];
        assert_eq!(
            advice(&[(10, 100); 4], &two),
            Some(("23".to_owned(), "load", 50))
        );
        let one_is_hot = [(10, 100), (10, 300), (10, 100), (10, 100)];
        assert_eq!(
            advice(&one_is_hot, &two),
            Some(("1".to_owned(), "load", 50))
        );
        assert_eq!(
            advice(&[(90, 100), (10, 100)], &two),
            Some(("1".to_owned(), "load", 50))
        );
        assert_eq!(
            advice(&[(10, 0), (10, 1)], &two),
            Some(("1".to_owned(), "size", 50))
        );
    }

    #[test]
    fn a_shard_move_that_barely_improves_the_balance_is_not_suggested() {
        assert_eq!(advice(&[(10, 100); 4], &["a"]), None);
        assert_eq!(advice(&[(10, 1000)], &["a", "b"]), None);
        assert_eq!(advice(&[(10, 1000), (10, 20)], &["a", "b"]), None);
        assert_eq!(advice(&[], &["a", "b"]), None);
    }
}
