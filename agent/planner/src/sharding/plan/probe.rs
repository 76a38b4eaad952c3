//! Small queries that run before a statement: for the join keys of a table, and for a server's estimate of its rows.

use super::{Fetch, Part, encoding};
use crate::sharding::catalog::column::Column;

/// A query for a table's join keys on each replica set. Each row has a shard number, a sort key, the key columns,
/// and perhaps further columns that the statement needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub fetches: Vec<Fetch>,
    columns: Vec<Column>,
    further: Vec<Column>,
}

impl Probe {
    /// The number of fields before the columns in a probe's row: the shard number and the sort key.
    pub(crate) const LEAD: usize = 2;

    /// The further columns of only this many rows are kept, in case the estimate was far too low.
    const WHOLE_ROWS_MAX: usize = 1_000;

    pub(crate) fn new(table: &[u8], [columns, further]: [&[&Column]; 2], parts: Vec<Part>) -> Self {
        let lead = Column::of_type("", "varbinary", "varbinary(1)");
        let all = [&[&lead; Self::LEAD][..], columns, further].concat();
        Probe {
            fetches: parts
                .into_iter()
                .map(|part| Fetch {
                    is_probe: true,
                    ..Fetch::new(table, &all, part)
                })
                .collect(),
            columns: columns.iter().copied().cloned().collect(),
            further: further.iter().copied().cloned().collect(),
        }
    }

    /// The row with this index, with its keys as literals, and its further columns for a `Shipment`. `None`: a key has
    /// no exact literal.
    pub fn literals(&self, row: &[Option<Vec<u8>>], index: usize) -> Option<Vec<Vec<u8>>> {
        let (lead, fields) = row.split_at_checked(Self::LEAD)?;
        let (keys, further) = fields.split_at_checked(self.columns.len())?;
        let keys = self.columns.iter().zip(keys).map(|(column, field)| {
            let field = encoding::field(column, field.as_deref());
            Some(
                column
                    .form
                    .read(field.as_deref())
                    .ok()?
                    .key_literal()
                    .into_bytes(),
            )
        });
        let mut all: Vec<_> = lead.iter().cloned().chain(keys).collect::<Option<_>>()?;
        if index < Self::WHOLE_ROWS_MAX {
            let further = self.further.iter().zip(further);
            all.extend(further.map_while(|(column, field)| {
                Some(encoding::field(column, field.as_deref())?.into_owned())
            }));
        }
        Some(all)
    }
}

/// An EXPLAIN of a union with one SELECT for each table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explain {
    pub part: Part,
    /// Whether each SELECT has a WHERE.
    pub(crate) have_conditions: Vec<bool>,
}

impl Explain {
    /// What the estimates of this EXPLAIN say about one with other values in its conditions. `None` if a condition
    /// matches many rows: another value may match few, and reading the whole table would then be a costly mistake.
    pub fn for_other_values(&self, estimates: &[Estimate]) -> Option<Vec<Estimate>> {
        /// The most rows in one shard that count as few.
        const FEW_ROWS: u64 = 32;
        let general = estimates.iter().map(|it| {
            let has_conditions = *self.have_conditions.get(it.select.checked_sub(1)?)?;
            (!has_conditions || it.examined <= FEW_ROWS).then_some(Estimate {
                is_guess: has_conditions,
                ..*it
            })
        });
        general.collect()
    }
}

/// The estimate in one row of `EXPLAIN FORMAT=TRADITIONAL`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Estimate {
    /// The number of the SELECT within the statement, from 1.
    pub select: usize,
    pub examined: u64,
    /// The estimated number of examined rows that pass the conditions.
    pub matching: u64,
    /// No index narrows the search, so `examined` is the size of the table.
    pub is_scan: bool,
    /// The estimate is for other values, so it may be far too low.
    pub is_guess: bool,
}

impl Estimate {
    pub fn of_row(row: &[Option<Vec<u8>>]) -> Option<Self> {
        let text = |at: usize| {
            // With a wide `character_set_results`, such as UTF-16, there are zero bytes between the digits.
            let digits = row.get(at)?.iter().flatten().filter(|it| **it != 0);
            Some(digits.map(|it| char::from(*it)).collect::<String>())
        };
        let number = |at: usize| text(at)?.parse::<f64>().ok();
        // EXPLAIN has no row estimate if MySQL finds the conditions impossible.
        let examined = number(9).unwrap_or(0.0);
        Some(Estimate {
            select: number(0)? as usize,
            examined: examined as u64,
            is_scan: matches!(&text(4)?[..], "ALL" | "index"),
            is_guess: false,
            matching: (examined * number(10).unwrap_or(100.0) / 100.0).ceil() as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zero_date_is_passed_as_a_number() {
        let day = Column::of_type("day", "date", "date");
        let probe = Probe::new(b"t", [&[&day], &[]], Vec::new());
        let key = |field: &str| {
            let row = [Some(Vec::new()), Some(Vec::new()), Some(field.into())];
            String::from_utf8(probe.literals(&row, 0).unwrap().remove(Probe::LEAD)).unwrap()
        };
        assert_eq!(key("v0000-00-00"), "0");
        assert_eq!(key("v2020-01-02"), "DATE'2020-01-02'");
    }

    #[test]
    fn estimates_hold_for_other_values_only_if_each_condition_matches_few_rows() {
        let explain = Explain {
            part: Part::new(0, String::new(), ""),
            have_conditions: vec![false, true],
        };
        let guesses = |rows: [u64; 2]| {
            let estimates = [1, 2].map(|select| Estimate {
                select,
                examined: rows[select - 1],
                matching: 1,
                is_scan: false,
                is_guess: false,
            });
            let general = explain.for_other_values(&estimates)?;
            Some(Vec::from_iter(general.iter().map(|it| it.is_guess)))
        };
        assert_eq!(guesses([9_000, 3]), Some(vec![false, true]));
        assert_eq!(guesses([3, 9_000]), None);
    }

    #[test]
    fn explain_row_estimates_are_parsed_in_any_character_set() {
        let estimate = |id: &str, rows: Option<&str>, filtered: Option<&str>| {
            let mut row = vec![None; 12];
            (row[0], row[9], row[10]) = (
                Some(id.into()),
                rows.map(Vec::from),
                filtered.map(Vec::from),
            );
            Estimate::of_row(&row).map(|it| (it.select, it.examined, it.matching))
        };
        assert_eq!(
            estimate("2", Some("300"), Some("10.00")),
            Some((2, 300, 30))
        );
        assert_eq!(
            estimate("\x001", Some("\x001\x002"), None),
            Some((1, 12, 12))
        );
        assert_eq!(estimate("3", None, None), Some((3, 0, 0)));
        assert_eq!(estimate("", None, None), None);
    }
}
