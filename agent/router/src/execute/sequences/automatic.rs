//! The counters of AUTO_INCREMENT columns that have no explicit sequence: one row each, in a table in the keyspace's
//! last shard. Clients do not see that table, because the first shard answers their metadata queries.
//!
//! A counter can always be rebuilt from MySQL's own counters in the shards, which are above every id stored there.

use std::collections::BTreeMap;
use std::time::Duration;

use vt_planner::sharding::{Catalog, NEUTRAL_SCHEMA, Part, Sequence, Shard};
use vt_sql::{splice::qualified, value::hex};
use vt_wire::scanner::Summary;

use super::Sequences;
use crate::backend::Failure;
use crate::backend::own_account::{OwnAccount, if_table_exists, number};
use crate::catalog::is_open;
use crate::catalog::sequences::{TIME_TO_STORE, lease_of_many};
use crate::error::RouterError;

pub const COUNTER_TABLE: &[u8] = vt_planner::sharding::COUNTER_TABLE.as_bytes();
/// What the UPDATE in [`CounterRow::raise`] returns while a router has ids reserved. Otherwise it returns the counter plus this.
const IS_LEASED: u64 = 1;

pub struct CounterRow<'a> {
    account: OwnAccount<'a>,
    sequence: Sequence,
    shards: Vec<Shard>,
}

impl Sequences<'_, '_> {
    pub(super) fn counter_row(&self, sequence: &Sequence) -> Result<CounterRow<'_>, RouterError> {
        let (snapshot, name) = (self.worker.topology.load(), Some(&*sequence.keyspace));
        let catalog = self.worker.catalog.for_statement(&snapshot, name, &[]);
        let keyspace = catalog
            .keyspace(None)
            .ok_or_else(|| RouterError::UnknownDatabase(sequence.keyspace.clone()))?;
        Ok(CounterRow {
            account: self.executor.own_account(),
            sequence: sequence.clone(),
            shards: keyspace.shards.to_vec(),
        })
    }
}

impl CounterRow<'_> {
    /// Reserves `count` ids for the time `lease`, and returns the first.
    pub async fn take(&self, count: u64, lease: Duration) -> Result<u64, Failure> {
        let until = format!(
            "UTC_TIMESTAMP(6) + INTERVAL {} MICROSECOND",
            lease.as_micros()
        );
        let change = format!(
            "next_id = LAST_INSERT_ID(next_id) + {count}, leased_until = IF(leased_until > {until}, leased_until, {until})"
        );
        self.update(&change).await
    }

    /// Raises the counter to at least `next`, and returns its earlier value. `None` if a router may still use lower
    /// reserved ids.
    pub async fn raise(&self, next: u64) -> Result<Option<u64>, Failure> {
        let before = format!("LEAST(next_id, ~0 - {IS_LEASED}) + {IS_LEASED}");
        let change = format!(
            "next_id = GREATEST(next_id, {next}) + 0 * LAST_INSERT_ID(IF(leased_until > UTC_TIMESTAMP(6), {IS_LEASED}, {before}))"
        );
        let told = self.update(&change).await?;
        Ok((told != IS_LEASED).then(|| told - IS_LEASED))
    }

    /// The counter, and how long the ids below it may yet be stored without a search.
    pub async fn next_and_wait(&self) -> Result<(u64, Duration), Failure> {
        let left = format!(
            "GREATEST(TIMESTAMPDIFF(MICROSECOND, UTC_TIMESTAMP(6), leased_until) + {}, 0)",
            TIME_TO_STORE.as_micros()
        );
        let (verb, rest) = (
            format!("SELECT next_id, {left} FROM"),
            format!("WHERE name = {}", self.name()),
        );
        let part = self.part(&verb, &rest)?;
        let rows = if_table_exists(
            self.account
                .table_rows(&self.sequence.keyspace, &part)
                .await,
        )?;
        let row = rows.into_iter().flatten().next().unwrap_or_default();
        let [next, left] = [0, 1].map(|it| number(row.get(it)).unwrap_or(0));
        // A new primary's clock may be behind that of the old one.
        Ok((
            next,
            Duration::from_micros(left).min(lease_of_many(u64::MAX) + TIME_TO_STORE),
        ))
    }

    /// Raises the counter, if it exists, to the largest AUTO_INCREMENT counter of the shards.
    pub async fn follow_rows(&self, needs_all_sets: bool) -> Result<(), Failure> {
        let next = self.next_in_shards(needs_all_sets).await?;
        let rest = format!(
            "SET next_id = {next} WHERE name = {} AND next_id < {next}",
            self.name()
        );
        if_table_exists(self.run("UPDATE", &rest).await).map(drop)
    }

    /// Deletes the counter, and returns whether it existed.
    pub async fn delete(&self) -> Result<bool, Failure> {
        let deleted = self
            .run("DELETE FROM", &format!("WHERE name = {}", self.name()))
            .await;
        Ok(if_table_exists(deleted)?.is_some_and(|it| it.affected_rows > 0))
    }

    /// The largest of the shards' own counters. Unless all are needed, replica sets without a primary are left out.
    pub async fn next_in_shards(&self, needs_all_sets: bool) -> Result<u64, Failure> {
        let worker = self.account.worker;
        let mut schemas: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        for shard in &self.shards {
            if needs_all_sets || is_open(&worker.topology.load(), &worker.catalog.target(shard)?) {
                schemas
                    .entry(shard.set)
                    .or_default()
                    .push(format!("0x{}", hex(shard.schema.as_bytes())));
            }
        }
        let mut next = 1;
        for (set, schemas) in schemas {
            let sql = format!(
                "SELECT auto_increment FROM information_schema.tables WHERE table_schema IN ({}) AND table_name = {}",
                schemas.join(", "),
                self.name()
            );
            let rows = self
                .account
                .catalog_rows(&Part::new(set, NEUTRAL_SCHEMA.to_owned(), sql))
                .await?;
            next = rows
                .iter()
                .filter_map(|it| number(it.first()))
                .fold(next, u64::max);
        }
        Ok(next)
    }

    /// Updates the row, creating it if necessary. Returns the value that `change` gave LAST_INSERT_ID(), never 0.
    async fn update(&self, change: &str) -> Result<u64, Failure> {
        let rest = format!("SET {change} WHERE name = {}", self.name());
        loop {
            match if_table_exists(self.run("UPDATE", &rest).await)? {
                Some(done) if done.last_insert_id != 0 => return Ok(done.last_insert_id),
                Some(_) => {}
                None => drop(
                    self.run(
                        "CREATE TABLE IF NOT EXISTS",
                        vt_planner::sharding::COUNTER_COLUMNS,
                    )
                    .await?,
                ),
            }
            let next = self.next_in_shards(true).await?;
            let row = format!(
                "(name, next_id) VALUES ({}, {next}) ON DUPLICATE KEY UPDATE next_id = GREATEST(next_id, {next})",
                self.name()
            );
            self.run("INSERT INTO", &row).await?;
        }
    }

    async fn run(&self, verb: &str, rest: &str) -> Result<Summary, Failure> {
        let (keyspace, part) = (&self.sequence.keyspace, self.part(verb, rest)?);
        self.account.change_table(keyspace, &part).await
    }

    fn part(&self, verb: &str, rest: &str) -> Result<Part, RouterError> {
        let last = self.shards.last().ok_or(RouterError::NoKeyspace)?;
        let sql = [
            verb.as_bytes(),
            &qualified(&last.schema, COUNTER_TABLE),
            rest.as_bytes(),
        ]
        .join(&b' ');
        Ok(Part::new(last.set, NEUTRAL_SCHEMA.to_owned(), sql))
    }

    fn name(&self) -> String {
        format!("0x{}", hex(&self.sequence.table))
    }
}
