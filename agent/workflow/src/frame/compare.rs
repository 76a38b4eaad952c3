//! Finds the rows in which a table and its copy differ, one range of keys at a time. It reads no binary log: the caller
//! provides snapshots, and knows which differences they may have.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use super::session::{Session, number, text};
use crate::error::Result;
use crate::plan::{
    flow::Flow,
    hashes::SOURCE_HASH,
    key::{Key, RowKey},
    places::Places,
    table::{Name, joined},
    throttle::next_chunk_rows,
};

const FIRST_ROWS: u64 = 16;

/// The position of a comparison that goes through all flows, range by range.
#[derive(Default)]
pub struct Cursor {
    pub flow: usize,
    pub rows: u64,
    last_key: Option<RowKey>,
    range_rows: Option<u64>,
}

pub struct Range {
    pub from: Option<RowKey>,
    pub to: Option<RowKey>,
    began: Instant,
}

impl Cursor {
    /// Finds the next range of keys to compare. A table without a key is a single range.
    pub async fn range(&self, session: &mut Session, flow: &Flow) -> Result<Range> {
        let (from, began) = (self.last_key.clone(), Instant::now());
        let rows = self.range_rows.unwrap_or(FIRST_ROWS);
        let to = session.range_end(flow, from.as_deref(), rows).await?;
        Ok(Range { from, to, began })
    }

    pub fn advance(&mut self, range: &Range, rows: u64, rows_min: u64) {
        self.pass(range);
        self.count(range, rows, rows_min);
    }

    /// Moves behind a range, which need not have been compared yet.
    pub fn pass(&mut self, range: &Range) {
        self.flow += usize::from(range.to.is_none());
        self.range_rows.take_if(|_| range.to.is_none());
        self.last_key.clone_from(&range.to);
    }

    /// Counts the rows of a range that has been compared, and adapts the size of the table's next ranges.
    pub fn count(&mut self, range: &Range, rows: u64, rows_min: u64) {
        let asked = self.range_rows.unwrap_or(FIRST_ROWS);
        self.rows += rows;
        let last_key = self.last_key.as_ref();
        self.range_rows = last_key.map(|_| next_chunk_rows(asked, range.began.elapsed(), rows_min));
    }

    /// Moves past link tables, which may have rows that their sources have lost.
    pub fn skip_links(&mut self, flows: &[Flow]) {
        self.flow = self
            .flow
            .max(flows.iter().filter(|it| it.link.is_some()).count());
    }
}

impl Session {
    /// Describes how to compare `source` with `target`. Both have the definition of `local`, a table of this server.
    pub async fn identical_copy(
        &mut self,
        local: &Name,
        [source, target]: [Name; 2],
    ) -> Result<Flow> {
        let mut flow = Flow::unchanged(&self.table(local).await?);
        if !self.has_ranges(local, &flow.target_key).await? {
            (flow.source_key, flow.target_key) = Default::default();
        }
        (flow.sources, flow.targets) = (vec![source], vec![target]);
        Ok(flow)
    }
}

impl Range {
    pub fn condition(&self, key: &Key) -> String {
        key.is_within(self.from.as_deref(), self.to.as_deref())
    }

    /// The query that selects `items` in this range from all `tables`. Each row is in exactly one of them.
    pub fn query(&self, items: &str, tables: &[Name], key: &Key) -> String {
        let (hint, condition) = (key.hint(), self.condition(key));
        let each = tables
            .iter()
            .map(|it| format!("SELECT {items} FROM {it} {hint} WHERE {condition}"));
        joined(each, " UNION ALL ")
    }
}

/// Row hashes by key. A key can have several rows, because some keys are unique only within a shard.
type Hashes = BTreeMap<RowKey, Vec<String>>;

/// One side of a comparison.
struct Part<'a> {
    tables: &'a [Name],
    key: &'a Key,
    hash: &'a str,
}

impl<'a> Part<'a> {
    fn both(flow: &'a Flow, [source, target]: &'a [String; 2]) -> [Self; 2] {
        [
            (&flow.sources, &flow.source_key, source),
            (&flow.targets, &flow.target_key, target),
        ]
        .map(|(tables, key, hash)| Self { tables, key, hash })
    }

    /// The row count and the sum of row hashes. With XOR, two equal rows of a table without a key would cancel out.
    async fn sum(&self, session: &mut Session, range: &Range) -> Result<(u64, u64)> {
        let items = format!("COUNT(*), SUM({}) % 18446744073709551616", self.hash);
        let sums = session
            .texts(&range.query(&items, self.tables, self.key))
            .await?;
        Ok(sums.iter().fold((0, 0), |all, [count, hash]| {
            (all.0 + number(count), all.1.wrapping_add(number(hash)))
        }))
    }

    async fn hashes(&self, session: &mut Session, range: &Range) -> Result<Hashes> {
        let (items, mut hashes) = (
            format!("{}, {}", self.key.select(), self.hash),
            Hashes::new(),
        );
        for row in session
            .rows(&range.query(&items, self.tables, self.key))
            .await?
        {
            let key = self.key.of_result(&row).unwrap_or_default();
            hashes.entry(key).or_default().push(text(row.last()));
        }
        hashes.values_mut().for_each(|it| it.sort());
        Ok(hashes)
    }
}

/// The result of comparing one range of keys in snapshots of the source and the target.
pub struct Reading {
    pub rows: u64,
    /// The keys of the rows that differ. For a table without a key, an empty string marks a difference.
    pub different: BTreeSet<RowKey>,
    /// The hashes of the converted columns, in the source and in the target.
    converted: Option<[Hashes; 2]>,
}

impl Reading {
    /// `remote` reads the flow's sources if they are on another server.
    pub async fn take(
        session: &mut Session,
        remote: Option<&mut Session>,
        flow: &Flow,
        range: &Range,
    ) -> Result<Self> {
        let joined = match remote {
            None => Self::by_join(session, flow, range).await?,
            Some(_) => None,
        };
        let (rows, mut different) = match joined {
            Some(found) => found,
            None => Self::by_hashes(session, remote, flow, range).await?,
        };
        different.extend(session.unreachable_rows(flow, range).await?);
        let converted = converted_hashes(session, flow, range).await?;
        Ok(Self {
            rows,
            different,
            converted,
        })
    }

    /// The source's row count and the keys that differ. None: a join cannot tell, or the target has further rows.
    async fn by_join(
        session: &mut Session,
        flow: &Flow,
        range: &Range,
    ) -> Result<Option<(u64, BTreeSet<RowKey>)>> {
        let Some([counts, keys]) = flow.joined_comparison(|it| range.condition(it)) else {
            return Ok(None);
        };
        let counts = session.texts::<3>(&counts).await?.pop();
        let [rows, copied, equal] = counts.unwrap_or_default().map(|it| number(&it));
        let in_target = range.query("COUNT(*)", &flow.targets, &flow.target_key);
        if session.number(&in_target).await? != copied {
            return Ok(None);
        }
        let different = if equal < rows {
            session.rows(&keys).await?
        } else {
            Vec::new()
        };
        let different = different
            .iter()
            .filter_map(|it| flow.source_key.of_result(it));
        Ok(Some((rows, different.collect())))
    }

    async fn by_hashes(
        session: &mut Session,
        mut remote: Option<&mut Session>,
        flow: &Flow,
        range: &Range,
    ) -> Result<(u64, BTreeSet<RowKey>)> {
        let hashes = flow.row_hashes();
        let [source, targets] = Part::both(flow, &hashes);
        let tables_per_copy = flow.sharding.as_ref().map_or(1, |_| flow.targets.len());
        let copies = flow.targets.chunks(tables_per_copy);
        let copies = Vec::from_iter(copies.map(|tables| Part { tables, ..targets }));
        // Both queries run to their end even if one fails, so that their sessions stay usable.
        let (sum, copy_sums) = match remote.as_deref_mut() {
            Some(remote) => tokio::join!(source.sum(remote, range), sums(&copies, session, range)),
            None => (
                Ok(source.sum(session, range).await?),
                sums(&copies, session, range).await,
            ),
        };
        let (sum, copy_sums) = (sum?, copy_sums?);
        let mut different = BTreeSet::new();
        for (target, copy_sum) in copies.iter().zip(copy_sums) {
            if copy_sum == sum {
                continue;
            } else if source.key.columns.is_empty() {
                different.insert(RowKey::new());
                continue;
            }
            let one = source
                .hashes(remote.as_deref_mut().unwrap_or(session), range)
                .await?;
            let other = target.hashes(session, range).await?;
            let keys = one.keys().chain(other.keys());
            different.extend(keys.filter(|it| one.get(*it) != other.get(*it)).cloned());
        }
        Ok((sum.0, different))
    }

    /// Adds the rows whose converted columns are wrong. `session` must be outside the snapshot, where INSERT ... SELECT
    /// would lock the rows.
    ///
    /// `opposite` is the reverse flow, if it has ever run. A conversion may round, so a row is correct if converting
    /// either side gives the other.
    pub async fn check_conversions(
        &mut self,
        session: &mut Session,
        places: &Places,
        (flow, opposite): (&Flow, Option<&Flow>),
        range: &Range,
    ) -> Result<()> {
        let Some([source, target]) = &self.converted else {
            return Ok(());
        };
        let mut wrong = misconverted(session, places, flow, range, [source, target]).await?;
        if let Some(mut opposite) = opposite.filter(|_| !wrong.is_empty()).cloned() {
            // The range's bounds are literals in the time zone of `flow`, so `opposite` must use that zone too.
            opposite.needs_local_time = flow.needs_local_time;
            let also = misconverted(session, places, &opposite, range, [target, source]).await?;
            wrong.retain(|it| also.contains(it));
        }
        self.different.extend(wrong);
        Ok(())
    }
}

async fn sums(parts: &[Part<'_>], session: &mut Session, range: &Range) -> Result<Vec<(u64, u64)>> {
    let mut sums = Vec::new();
    for part in parts {
        sums.push(part.sum(session, range).await?);
    }
    Ok(sums)
}

async fn converted_hashes(
    session: &mut Session,
    flow: &Flow,
    range: &Range,
) -> Result<Option<[Hashes; 2]>> {
    let Some(hashes) = flow.converted_hashes() else {
        return Ok(None);
    };
    let [source, target] = Part::both(flow, &hashes);
    Ok(Some([
        source.hashes(session, range).await?,
        target.hashes(session, range).await?,
    ]))
}

/// Converts the source's current values again, and returns the keys whose target values differ. Rows that changed since
/// the snapshot cannot be checked; tables that a switch has replaced have no such rows.
async fn misconverted(
    session: &mut Session,
    places: &Places,
    flow: &Flow,
    range: &Range,
    [source, target]: [&Hashes; 2],
) -> Result<BTreeSet<RowKey>> {
    let Some([_, hash]) = flow.converted_hashes() else {
        return Ok(BTreeSet::new());
    };
    let (scratch, key) = (places.own_table("converted"), &flow.target_key);
    session.adapt_to(flow).await?;
    for sql in flow.convert(&scratch, &range.condition(&flow.source_key)) {
        session.run(&sql).await?;
    }
    let rows = session
        .rows(&format!(
            "SELECT {SOURCE_HASH}, {hash}, {} FROM {scratch}",
            key.select()
        ))
        .await?;
    session
        .run(&format!("DROP TEMPORARY TABLE {scratch}"))
        .await?;
    session.run("COMMIT").await?;
    let wrong = rows.iter().filter_map(|row| {
        let key = key.of_result(&row[2..])?;
        let is_unchanged = source.get(&key)?.contains(&text(row.first()));
        (is_unchanged && !target.get(&key)?.contains(&text(row.get(1)))).then_some(key)
    });
    Ok(wrong.collect())
}
