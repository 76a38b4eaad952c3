//! A query whose parts the router merges: the order of their rows, and which of them the client gets.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::Part;

/// Statements on several servers whose rows the router merges. Among equal rows, an earlier statement's come first.
///
/// With sort keys, each row has an extra last column for the router: it is ASCII, never NULL, and begins with its only
/// `|`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Merged {
    pub parts: Vec<Part>,
    /// The form of each sort key, and whether it is descending.
    pub(crate) keys: Vec<(Form, bool)>,
    /// The LIMIT that the router applies to the merged rows. It overrides `sql_select_limit`, as any LIMIT does.
    pub page: Option<Page>,
    pub(crate) found_rows: FoundRows,
    /// Set if each shard sends only this many rows, which may be too few; see [`ShortPage`].
    pub(crate) rows_per_shard: Option<u64>,
}

/// Checks a page for which each shard has sent fewer rows than the page has. The page is right unless it contains all
/// the rows that some shard was allowed to send: that shard may have more that belong in it.
#[derive(Debug)]
pub struct ShortPage {
    rows_per_shard: u64,
    /// The page's rows so far, by shard.
    rows: BTreeMap<Vec<u8>, u64>,
}

impl ShortPage {
    /// Counts a row up to the end of the page, by its sort key. Returns false if the page may now lack rows.
    pub fn add(&mut self, key: &[u8]) -> bool {
        let shard = key.rsplit(|it| *it == SHARD_MARK).next();
        let shard = shard.unwrap_or_default().to_vec();
        let rows = self.rows.entry(shard).or_default();
        *rows += 1;
        *rows < self.rows_per_shard
    }
}

/// In the sort key of a short page, the number of the row's shard comes last, after this.
pub(crate) const SHARD_MARK: u8 = b'#';

/// Follows the sorted values in the key of a row that has a zero date.
pub(crate) const ZERO_DATE_MARK: u8 = b'!';

/// The numbers of a LIMIT clause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Page {
    pub offset: u64,
    pub count: u64,
}

impl Page {
    /// The number of rows up to the end of the page: offset plus count.
    pub fn end(self) -> u64 {
        self.offset.saturating_add(self.count)
    }
}

/// Where the value of `FOUND_ROWS()` comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FoundRows {
    /// Count the rows up to the end of the page. The servers do not send the first `skipped` of them.
    Read { skipped: u64 },
    /// A separate query has counted the rows, for `SQL_CALC_FOUND_ROWS`.
    Counted(u64),
}

/// The encoding of a sort key. Keys are separated by commas, and NULL is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Exact,
    Double,
    /// Collation weights in hexadecimal, then a colon and the weight that pads shorter strings.
    Weights,
}

impl Merged {
    /// A merge without sorting: all rows of the first part, then those of the next.
    pub(crate) fn in_turn(parts: Vec<Part>) -> Self {
        Merged {
            parts,
            keys: Vec::new(),
            page: None,
            found_rows: FoundRows::Read { skipped: 0 },
            rows_per_shard: None,
        }
    }

    /// Whether the row with this sort key has a zero date. A union may have zeroed an invalid stored date, so the query
    /// must be planned again without a merge; that plan refuses such dates.
    pub fn has_zero_date(key: &[u8]) -> bool {
        key.contains(&ZERO_DATE_MARK)
    }

    /// Whether each row ends with a sort key.
    pub fn has_sort_key(&self) -> bool {
        !self.keys.is_empty() || self.rows_per_shard.is_some()
    }

    /// The check that the caller must make before it passes on any row, if there is one.
    pub fn short_page(&self) -> Option<ShortPage> {
        Some(ShortPage {
            rows_per_shard: self.rows_per_shard?,
            rows: BTreeMap::new(),
        })
    }

    /// The value of `FOUND_ROWS()`, given the merged rows up to the end of the page, its offset included.
    pub fn found_rows(&self, read: u64) -> u64 {
        match self.found_rows {
            FoundRows::Read { skipped } => skipped + read,
            FoundRows::Counted(count) => count,
        }
    }

    /// Compares two rows by their sort key columns.
    pub fn compare(&self, one: &[u8], other: &[u8]) -> Ordering {
        let [ones, others] = [one, other].map(|it| {
            std::str::from_utf8(it)
                .unwrap_or_default()
                .trim_start_matches('|')
                .split(',')
        });
        let mut orders =
            ones.zip(others)
                .zip(&self.keys)
                .map(|((one, other), (form, descends))| {
                    let order = match form {
                        _ if one.is_empty() || other.is_empty() => one.len().cmp(&other.len()),
                        Form::Exact => exact(one, other),
                        Form::Double => one
                            .parse::<f64>()
                            .ok()
                            .partial_cmp(&other.parse().ok())
                            .unwrap_or(Ordering::Equal),
                        Form::Weights => weights(one, other),
                    };
                    if *descends { order.reverse() } else { order }
                });
        orders.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
    }
}

fn exact(one: &str, other: &str) -> Ordering {
    fn size(number: &str) -> (usize, &str, &str) {
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        (whole.len(), whole, fraction.trim_end_matches('0'))
    }
    match (one.starts_with('-'), other.starts_with('-')) {
        (false, false) => size(one).cmp(&size(other)),
        (true, true) => size(other).cmp(&size(one)),
        (one, other) => other.cmp(&one),
    }
}

fn weights(one: &str, other: &str) -> Ordering {
    let length = one.len().max(other.len());
    let [one, other] = [one, other].map(|it| {
        let (weights, blank) = it.split_once(':').unwrap_or((it, ""));
        weights.bytes().chain(blank.bytes().cycle()).take(length)
    });
    one.cmp(other)
}
