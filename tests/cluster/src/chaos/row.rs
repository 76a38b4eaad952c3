//! The type that describes one scenario of the fault matrix. `rows` lists the scenarios.

use super::{
    Set, rows,
    step::{ScenarioStep, Who},
};

/// The default limit for the cluster to become healthy after all faults are repaired.
const WHOLE_MS: u64 = 60_000;
/// A write gap up to this long counts as no outage: it is normal on a busy machine.
pub const UNNOTICED_MS: u64 = 200;
/// More epochs than any scenario creates; the limit where their number does not matter.
const EPOCHS_ANY: u64 = 99;

/// A fault scenario: its steps and its expectations. Times are in milliseconds.
#[derive(Clone, Debug)]
pub struct Row {
    /// The scenario's number, with a letter for each of several variants, as in `4b`.
    pub number: &'static str,
    pub name: &'static str,
    /// The expected outcome, in words.
    pub expected: &'static str,
    pub steps: &'static [ScenarioStep],
    /// The host whose coordinator is the leader when the scenario starts.
    pub leader: Who,
    /// One trial runs for each value, which sets the length in ms of its variable pause. If empty, one trial runs.
    pub swept: &'static [u64],
    /// The minimum and maximum number of primary changes (new epochs) that the scenario may cause.
    pub epochs: (u64, u64),
    /// The longest allowed time between two writes, from the first step until the faults are repaired.
    pub gap_ms: Option<u64>,
    pub whole_ms: u64,
    /// The scenario's weight in a soak test's random choice; 0: never chosen.
    pub weight: u32,
    /// The test cluster cannot be reused after this scenario.
    pub spoils_bed: bool,
    /// The scenario does not run on a test cluster that others have used.
    pub needs_fresh_bed: bool,
    /// A soak test runs no other scenario at the same time.
    pub alone: bool,
    /// A soak test runs this scenario at most once.
    pub once: bool,
    /// In a scenario with a sharded keyspace on two replica sets: the set that the fault does not hit.
    pub untouched: Option<Set>,
}

/// Creates a scenario. By default it allows no change of primary and no noticeable write gap.
pub const fn row(
    number: &'static str,
    name: &'static str,
    expected: &'static str,
    steps: &'static [ScenarioStep],
) -> Row {
    Row {
        number,
        name,
        expected,
        steps,
        leader: Who::First,
        swept: &[],
        epochs: (0, 0),
        gap_ms: Some(UNNOTICED_MS),
        whole_ms: WHOLE_MS,
        weight: 1,
        spoils_bed: false,
        needs_fresh_bed: false,
        alone: false,
        once: false,
        untouched: None,
    }
}

impl Row {
    /// Expects one change of primary, with a write gap of at most `gap_ms`.
    pub const fn moves(mut self, gap_ms: u64) -> Self {
        self.epochs = (1, 1);
        self.gap_ms = Some(gap_ms);
        self
    }

    pub const fn epochs(mut self, fewest: u64, most: u64) -> Self {
        self.epochs = (fewest, most);
        self
    }

    /// Allows any number of primary changes.
    pub const fn any_epochs(mut self) -> Self {
        self.epochs = (0, EPOCHS_ANY);
        self
    }

    pub const fn gap(mut self, gap_ms: u64) -> Self {
        self.gap_ms = Some(gap_ms);
        self
    }

    /// Allows any write gap, for faults that stop writes until they are repaired.
    pub const fn any_gap(mut self) -> Self {
        self.gap_ms = None;
        self
    }

    pub const fn leader(mut self, leader: Who) -> Self {
        self.leader = leader;
        self
    }

    pub const fn swept(mut self, swept: &'static [u64]) -> Self {
        self.swept = swept;
        self
    }

    pub const fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    pub const fn spoils_bed(mut self) -> Self {
        self.spoils_bed = true;
        self
    }

    pub const fn needs_fresh_bed(mut self) -> Self {
        self.needs_fresh_bed = true;
        self
    }

    pub const fn once(mut self) -> Self {
        self.once = true;
        self
    }

    pub const fn alone(mut self) -> Self {
        self.alone = true;
        self
    }

    /// Needs the sharded keyspace. Single-shard writes to `untouched` must go on without an error.
    pub const fn sharded(mut self, untouched: Set) -> Self {
        self.untouched = Some(untouched);
        self
    }

    pub fn is_sharded(&self) -> bool {
        self.untouched.is_some()
    }

    /// Whether `word` is this scenario's name or its number, with or without the letter.
    pub fn is_called(&self, word: &str) -> bool {
        let letter = |rest: &str| rest.chars().all(|it| it.is_ascii_lowercase());
        let by_number = self.number.strip_prefix(word).is_some_and(letter);
        by_number || self.name == word
    }
}

/// All runnable scenarios, in order.
pub fn all() -> Vec<&'static Row> {
    let mut all: Vec<_> = rows::ALL.iter().flat_map(|it| it.1).collect();
    let number = |row: &&Row| {
        let digits = row
            .number
            .trim_end_matches(|it: char| it.is_ascii_lowercase());
        digits.parse::<u32>().unwrap_or(u32::MAX)
    };
    all.sort_by_key(|row| (number(row), row.number));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_number_is_either_runnable_or_listed_as_excluded() {
        let all = all();
        let numbers: Vec<_> = all.iter().map(|row| row.number).collect();
        let distinct: std::collections::BTreeSet<_> = numbers.iter().collect();
        assert_eq!(distinct.len(), numbers.len(), "{numbers:?}");
        for number in 1..=rows::SCENARIOS {
            let number = number.to_string();
            let is_played = all.iter().any(|row| row.is_called(&number));
            let is_out = rows::OUT.iter().any(|(out, _)| *out == number);
            assert!(is_played != is_out, "scenario {number}");
        }
        for (number, _) in rows::KNOWN {
            assert!(numbers.contains(number), "{number} is no row");
        }
        for row in all {
            let swept = row.steps.contains(&ScenarioStep::Swept);
            assert_eq!(swept, !row.swept.is_empty(), "row {}", row.number);
            assert!(row.steps.iter().any(|step| !step.is_expectation()));
        }
    }

    /// A test cluster keeps its second replica set, which would slow down later scenarios.
    #[test]
    fn sharded_scenarios_come_last() {
        assert!(all().iter().map(|row| row.is_sharded()).is_sorted());
    }

    #[test]
    fn scenarios_are_selected_by_number_or_name() {
        let some = row("4b", "host-frozen", "", &[]);
        for (word, called) in [
            ("4", true),
            ("4b", true),
            ("4a", false),
            ("host-frozen", true),
        ] {
            assert_eq!(some.is_called(word), called, "{word}");
        }
        assert!(!row("43", "", "", &[]).is_called("4"));
    }
}
