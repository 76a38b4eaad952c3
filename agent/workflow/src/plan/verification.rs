//! Tracks the verification of the last switch, and decides the next step. The tables that a switch replaces are kept
//! until a comparison that does not depend on the binary log has found them equal to those in use.

use std::{collections::BTreeSet, fmt};

use vt_proto::{
    wire::SwitchVerification as Verification,
    workflow::{Pace, Phase, Workflow},
};

use super::{flow::Flow, key::RowKey};

/// Limits the list of differing rows, so that the rest of the message still fits into a record.
const NAMES_LENGTH_MAX: usize = 600;

/// The stored result of comparing old and new tables after a workflow's switch. One is also stored before each switch,
/// so if there is none at all, the switch was made by a release that did not verify.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The switch's GTID or, for a move, the switch's number.
    pub switch: String,
    pub outcome: Verification,
    pub differences: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    None,
    /// Compare the tables in the snapshot. Nothing is copied meanwhile, so the old rows stay as at the switch.
    ReadSnapshot,
    CloseSnapshot,
    /// The snapshot is lost. The old tables must be brought up to date, and compared as they are then.
    CompareAgain,
    ReportDifferences,
}

impl Verdict {
    pub fn new(switch: &impl ToString, outcome: Verification) -> Self {
        Self {
            switch: switch.to_string(),
            outcome,
            differences: String::new(),
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '\n');
        Some(Self {
            switch: parts.next()?.to_owned(),
            outcome: Verification::from_str_name(parts.next()?)
                .unwrap_or(Verification::Interrupted),
            differences: parts.next()?.to_owned(),
        })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}\n{}\n{}",
            self.switch,
            self.outcome.as_str_name(),
            self.differences
        )
    }
}

pub fn status(
    stored: Option<&Verdict>,
    switch: &impl ToString,
    has_snapshot: bool,
) -> Verification {
    match stored {
        None => Verification::None,
        Some(verdict) if verdict.switch == switch.to_string() => verdict.outcome,
        Some(_) if has_snapshot => Verification::Running,
        Some(_) => Verification::Interrupted,
    }
}

/// The next verification step. `switched` is the side in use on this server; the workflow's record may lag behind.
pub fn duty(status: Verification, workflow: &Workflow, switched: bool) -> Duty {
    let is_recorded = workflow.switched == switched;
    let is_waived = workflow.force && workflow.phase == Phase::Cleaning;
    // A request to switch back ends this verification: it is urgent, and its own verification compares all rows.
    let switches_again = is_recorded && workflow.switch_wanted && workflow.phase != Phase::Cleaning;
    match status {
        Verification::Running if is_waived || switches_again => Duty::CloseSnapshot,
        Verification::Running => Duty::ReadSnapshot,
        _ if is_waived => Duty::None,
        Verification::Interrupted if is_recorded && !switches_again => Duty::CompareAgain,
        Verification::Failed if !(workflow.force && workflow.switch_wanted) => {
            Duty::ReportDifferences
        }
        _ => Duty::None,
    }
}

/// Turns a paused pace into the normal one: a paused verification's snapshot would keep InnoDB from purging.
pub fn unpaused(pace: Pace) -> Pace {
    match pace {
        Pace::Paused => Pace::Normal,
        other => other,
    }
}

/// Counts the rows that differ, and names the first ones.
#[derive(Debug, Default)]
pub struct Differences {
    names: Vec<String>,
    unnamed: usize,
}

impl Differences {
    pub fn add(&mut self, flow: &Flow, keys: &BTreeSet<RowKey>) {
        for key in keys {
            let used: usize = self.names.iter().map(|it| it.len() + 2).sum();
            let name = String::from_iter(flow.row(key).chars().take(NAMES_LENGTH_MAX));
            if self.names.is_empty() || used + name.len() <= NAMES_LENGTH_MAX {
                self.names.push(name);
            } else {
                self.unnamed += 1;
            }
        }
    }

    /// Builds the verdict. `kept_in` tells the operator where the old rows are.
    pub fn verdict(&self, switch: &impl ToString, kept_in: &str) -> Verdict {
        if self.names.is_empty() {
            return Verdict::new(switch, Verification::Passed);
        }
        let more = match self.unnamed {
            0 => String::new(),
            count => format!("; and {count} more"),
        };
        Verdict {
            differences: format!(
                "these rows differed at the switch: {}{more}. The rows from before it are kept in {kept_in}",
                self.names.join("; ")
            ),
            ..Verdict::new(switch, Verification::Failed)
        }
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::workflow::{Kind, Sharding};

    use super::*;
    use crate::plan::table::tests::table;

    #[test]
    fn a_stored_verification_result_applies_only_to_the_cutover_that_it_was_made_for() {
        let stored = Verdict::new(&1, Verification::Passed);
        assert_eq!(status(Some(&stored), &1, false), Verification::Passed);
        assert_eq!(status(Some(&stored), &2, true), Verification::Running);
        assert_eq!(status(Some(&stored), &2, false), Verification::Interrupted);
        assert_eq!(status(None, &2, false), Verification::None);
    }

    #[test]
    fn unverified_tables_are_dropped_only_with_the_force_option() {
        use Duty::{CloseSnapshot, CompareAgain, None, ReadSnapshot, ReportDifferences};
        let kind = Kind::ShardKeyspace(Sharding::default());
        let new = Workflow::new(1, "shop".parse().unwrap(), kind, 0);
        let all = [ReadSnapshot, CompareAgain, ReportDifferences];
        for (phase, switched, switch_wanted, force, wanted) in [
            (
                Phase::Switching,
                false,
                true,
                false,
                [ReadSnapshot, None, ReportDifferences],
            ),
            (Phase::Running, true, false, false, all),
            (Phase::Running, true, false, true, all),
            (Phase::Cleaning, true, false, false, all),
            (Phase::Cleaning, true, true, false, all),
            (
                Phase::Cleaning,
                true,
                false,
                true,
                [CloseSnapshot, None, None],
            ),
            (
                Phase::Running,
                true,
                true,
                false,
                [CloseSnapshot, None, ReportDifferences],
            ),
            (
                Phase::Running,
                true,
                true,
                true,
                [CloseSnapshot, None, None],
            ),
        ] {
            let workflow = Workflow {
                phase,
                switched,
                switch_wanted,
                force,
                ..new.clone()
            };
            let statuses = [
                Verification::Running,
                Verification::Interrupted,
                Verification::Failed,
            ];
            assert_eq!(
                statuses.map(|it| duty(it, &workflow, true)),
                wanted,
                "{workflow:?}"
            );
            assert_eq!(duty(Verification::Passed, &workflow, true), None);
        }
    }

    #[test]
    fn a_long_list_of_differing_rows_is_truncated_in_the_verification_result() {
        let flow = Flow::unchanged(&table(&["id int"], &["id"]));
        let mut differences = Differences::default();
        assert_eq!(
            differences.verdict(&"", "old").outcome,
            Verification::Passed
        );
        differences.add(&flow, &(100..1_000).map(|it| it.to_string()).collect());
        let verdict = differences.verdict(&"", "old\nschema");
        let text = &verdict.differences;
        assert!(
            text.contains("row id = 100;") && text.contains("and 874 more"),
            "{text}"
        );
        assert_eq!(Verdict::parse(&verdict.to_string()), Some(verdict));
    }
}
