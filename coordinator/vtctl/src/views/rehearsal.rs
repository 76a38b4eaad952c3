//! What `vtctl workflow rehearse` makes of two answers, and its report.

use std::time::Duration;

use serde::Serialize;
use vt_advisor::{Read, Statement};

use super::advice::statements;

/// A statement is slower if it takes this many times as long, and also this much longer.
const SLOWER_RATIO: u32 = 3;
const SLOWER_BY: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// `sum` is a checksum that ignores the order of the rows.
    Rows {
        count: u64,
        sum: u64,
        in_order: u64,
    },
    Error(u16, String),
}

/// From the best to the worst.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Empty,
    Equal,
    Slower(String),
    OtherOrder,
    NotCompared(String),
    Differs(String),
    Refused(String),
}

impl Verdict {
    pub fn of(old: &Answer, new: &Answer) -> Self {
        match (old, new) {
            (Answer::Error(code, text), _) => {
                Self::NotCompared(format!("it fails today: error {code}: {text}"))
            }
            (_, Answer::Error(code, text)) => Self::Refused(format!("error {code}: {text}")),
            (Answer::Rows { count: 0, .. }, _) if old == new => Self::Empty,
            _ if old == new => Self::Equal,
            (
                Answer::Rows { count, sum, .. },
                Answer::Rows {
                    count: found,
                    sum: other,
                    ..
                },
            ) => {
                if count != found {
                    Self::Differs(format!(
                        "{count} rows today, and {found} from the new shards"
                    ))
                } else if sum != other {
                    Self::Differs("other rows or values; a LIMIT, GROUP_CONCAT or loose GROUP BY may lack a complete ORDER BY".to_owned())
                } else {
                    Self::OtherOrder
                }
            }
        }
    }
}

/// Compares the shortest times of the old tables and of the new shards, which other load disturbs least.
pub fn slowdown(times: &[[Duration; 2]]) -> Option<String> {
    let [old, new] = [0, 1].map(|side| times.iter().map(|it| it[side]).min());
    let (old, new) = old
        .zip(new)
        .filter(|(old, new)| *new > *old * SLOWER_RATIO && *new > *old + SLOWER_BY)?;
    let [old, new] = [old, new].map(|it| it.as_secs_f64() * 1000.0);
    Some(format!(
        "{old:.1} ms today, and {new:.1} ms on the new shards"
    ))
}

#[derive(Debug, Default, Serialize)]
pub struct Rehearsal {
    /// The number of statements with the same rows in the same order, and of those that found no row on either side.
    pub equal: usize,
    pub empty: usize,
    pub differing: Vec<Statement>,
    pub refused: Vec<Statement>,
    pub reordered: Vec<Statement>,
    pub slower: Vec<Statement>,
    pub not_compared: Vec<Statement>,
}

impl Rehearsal {
    pub fn add(&mut self, read: &Read, verdict: Verdict) {
        let (list, advice) = match verdict {
            Verdict::Empty => return self.empty += 1,
            Verdict::Equal => return self.equal += 1,
            Verdict::Slower(why) => (&mut self.slower, why),
            Verdict::OtherOrder => (&mut self.reordered, String::new()),
            Verdict::NotCompared(why) => (&mut self.not_compared, why),
            Verdict::Differs(why) => (&mut self.differing, why),
            Verdict::Refused(why) => (&mut self.refused, why),
        };
        list.push(Statement {
            text: read.text.clone(),
            count: read.count,
            advice,
            ships_rows: false,
        });
    }

    pub fn text(&self) -> String {
        let sections = [
            ("Statements with other answers", &self.differing),
            ("Statements that would be refused", &self.refused),
            (
                "Statements with the same rows in another order; add an ORDER BY if that matters",
                &self.reordered,
            ),
            ("Statements that would be slower", &self.slower),
            ("Statements that were not compared", &self.not_compared),
        ];
        let filled = sections.into_iter().filter(|it| !it.1.is_empty());
        let mut all = Vec::from_iter(
            filled.map(|(title, all)| format!("{title}:\n  {}", statements(all).join("\n  "))),
        );
        all.push(format!(
            "statements with the same rows: {}; with no row on either side: {}",
            self.equal, self.empty
        ));
        all.join("\n\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_answers_are_judged_by_their_rows_and_then_by_their_order() {
        let rows = |count, sum, in_order| Answer::Rows {
            count,
            sum,
            in_order,
        };
        let error = Answer::Error(1235, "no".to_owned());
        assert_eq!(Verdict::of(&rows(0, 0, 0), &rows(0, 0, 0)), Verdict::Empty);
        assert_eq!(Verdict::of(&rows(2, 5, 1), &rows(2, 5, 1)), Verdict::Equal);
        assert_eq!(
            Verdict::of(&rows(2, 5, 1), &rows(2, 5, 2)),
            Verdict::OtherOrder
        );
        assert!(matches!(
            Verdict::of(&rows(2, 5, 1), &rows(2, 6, 2)),
            Verdict::Differs(_)
        ));
        assert!(matches!(
            Verdict::of(&rows(0, 0, 0), &rows(1, 6, 2)),
            Verdict::Differs(_)
        ));
        assert!(matches!(
            Verdict::of(&rows(0, 0, 0), &error),
            Verdict::Refused(_)
        ));
        assert!(matches!(
            Verdict::of(&error, &error),
            Verdict::NotCompared(_)
        ));
    }

    #[test]
    fn one_slow_run_or_a_small_difference_is_no_slowdown() {
        let is_slower = |times: &[[u64; 2]]| {
            slowdown(&Vec::from_iter(
                times.iter().map(|it| it.map(Duration::from_millis)),
            ))
            .is_some()
        };
        assert!(is_slower(&[[2, 30], [50, 20]]));
        assert!(
            !is_slower(&[[2, 300], [2, 3]]) && !is_slower(&[[1, 5]]) && !is_slower(&[[100, 200]])
        );
    }
}
