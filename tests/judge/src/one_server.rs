//! The router's interpreter on a single mysqld, which has the shards of all replica sets. Writes need a transaction
//! around them.

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use vt_interpreter::{
    Changes, Lookups, Row, Rows, Servers, plan_orphan_deletion, prepare, prepare_again, run_steps,
};
use vt_planner::sharding::{
    Catalog, Column, Details, Fetch, KeyLimits, Keys, Leftovers, Merged, MovingRows, Part, Plan,
    Refusal, Route, Sequence, Shard,
};
use vt_sql::{LexOptions, Traits, classify, syntax::Modes};

use crate::scatter_templates;
use crate::statement_result::{StatementResult, run};
use crate::warnings::{self, Warnings};
use crate::world::World;

/// The first value of every sequence. Sequences restart for each statement.
pub const FIRST_NUMBER: u64 = 1000;
/// Planner limits on key lists, used in turn, so that small tables also test large-table plans and exceeded limits.
const KEY_LIMITS: [KeyLimits; 5] = [
    limits(1_000, true),
    limits(6, true),
    limits(1_000, true),
    limits(20, true),
    limits(1_000, false),
];

const fn limits(keys_max: usize, ignores_costs: bool) -> KeyLimits {
    KeyLimits {
        keys_max,
        ignores_costs,
    }
}

pub struct OneServer {
    pub world: World,
    pub conn: Conn,
    schema: String,
    numbers: u64,
    /// The SQL sent for the last statement, each with the index of its replica set.
    sent: Vec<(usize, Vec<u8>)>,
    /// The schemas that the SQL in `sent` names.
    pub reached: BTreeSet<String>,
    /// Whether the planner itself refused the last statement.
    pub has_refused: bool,
    /// The names of the planner's optimizations for large tables that the last statement used.
    pub paths: BTreeSet<&'static str>,
    leftovers: Leftovers,
    /// The router's result for `FOUND_ROWS()`, or `None` if the server would answer it.
    pub found_rows: Option<u64>,
    /// The warnings that the client gets for the last statement.
    pub warnings: Warnings,
}

/// Why a statement ends early.
pub enum End {
    Failed(StatementResult),
    Refused(Refusal),
    Broken(anyhow::Error),
}

impl From<anyhow::Error> for End {
    fn from(error: anyhow::Error) -> Self {
        End::Broken(error)
    }
}

impl From<Refusal> for End {
    fn from(refusal: Refusal) -> Self {
        End::Refused(refusal)
    }
}

impl OneServer {
    pub fn new(world: World, conn: Conn) -> Self {
        OneServer {
            world: World {
                has_server: true,
                ..world
            },
            conn,
            schema: String::new(),
            numbers: FIRST_NUMBER,
            sent: Vec::new(),
            reached: BTreeSet::new(),
            has_refused: false,
            paths: BTreeSet::new(),
            leftovers: Leftovers::default(),
            found_rows: None,
            warnings: Warnings::new(),
        }
    }

    /// Runs a statement, and returns the result as a client would see it. An error rolls the transaction back.
    pub async fn run(&mut self, sql: &[u8]) -> Result<StatementResult> {
        self.sent.clear();
        self.reached.clear();
        self.paths.clear();
        self.numbers = FIRST_NUMBER;
        self.leftovers = Leftovers::default();
        let mut done = self.statement(sql).await;
        if done.is_ok() {
            done = self.delete_orphans().await.and(done);
        }
        self.has_refused = matches!(done, Err(End::Refused(_)));
        let mut syntax_error = None;
        if let Err(End::Refused(Refusal::Syntax(_))) = done {
            let said = run(&mut self.conn, &[b"EXPLAIN ", sql].concat()).await?;
            syntax_error = Some(said).filter(|it| it.code() == Some(1064));
        }
        let failed = match done {
            Ok(outcome) => return Ok(outcome),
            Err(End::Broken(error)) => return Err(error),
            Err(End::Failed(outcome)) => outcome,
            Err(End::Refused(Refusal::Syntax(_))) if let Some(error) = &syntax_error => {
                self.has_refused = false;
                error.clone()
            }
            Err(End::Refused(refusal)) => StatementResult::Failed {
                code: refusal.code(),
                message: refusal.to_string(),
            },
        };
        self.conn.query_drop("ROLLBACK").await?;
        Ok(failed)
    }

    /// The SQL sent for the last statement, one line per query.
    pub fn sent(&self) -> String {
        self.sent
            .iter()
            .map(|(set, sql)| format!("set {set}: {}\n", String::from_utf8_lossy(sql)))
            .collect()
    }

    async fn delete_orphans(&mut self) -> Result<(), End> {
        let reached = self.reached.clone();
        for entries in std::mem::take(&mut self.leftovers).into_entries() {
            let route = plan_orphan_deletion(self, &mut (), &entries).await?;
            run_steps(self, &route.into_steps()?, None).await?;
        }
        self.reached = reached;
        Ok(())
    }

    async fn statement(&mut self, sql: &[u8]) -> Result<StatementResult, End> {
        // The test tables are small, so lower the row counts above which the planner runs preliminary queries.
        self.world.rows_worth_a_probe = [Some(0), Some(1), Some(3), None][sql.len() % 4];
        self.world.key_limits = KEY_LIMITS[sql.len() % KEY_LIMITS.len()];
        self.world.may_shorten_pages = true;
        self.world.plain_reads = Some(vt_planner::sharding::PlainReads::OfPrimaries);
        self.plan_and_run(sql).await
    }

    async fn plan_and_run(&mut self, sql: &[u8]) -> Result<StatementResult, End> {
        self.found_rows = None;
        let mut plan = prepare(self, &mut (), sql, false).await?;
        match scatter_templates::check(&self.world, sql, &plan) {
            Ok(true) => drop(self.paths.insert("plans for other values")),
            Ok(false) => {}
            Err(message) => return Err(End::Failed(StatementResult::Failed { code: 0, message })),
        }
        while let Some((part, expected)) = plan.uncertain()? {
            self.paths.insert("first rows that may be too few");
            self.warnings.clear();
            let outcome = self.answer(Some(part), &part.text.bytes).await?;
            match &outcome {
                StatementResult::Rows { rows, .. } if (rows.len() as u64) < expected => {
                    self.paths.insert("first rows, and more of them");
                    plan =
                        prepare_again(self, &mut (), sql, plan.answers, rows.len() as u64).await?;
                }
                _ => {
                    self.found_rows = matches!(plan.route, Route::Merged(_))
                        .then(|| plan.route.found_rows(expected));
                    return Ok(outcome);
                }
            }
        }
        self.warnings.clear();
        match plan.route {
            Route::Anywhere => self.answer(None, sql).await,
            Route::One(part) => self.answer(Some(&part), &part.text.bytes).await,
            Route::Appended(parts) => {
                let all = self.append(&parts).await?;
                self.found_rows = Some(all.clone().into_rows().len() as u64);
                Ok(all)
            }
            Route::Merged(order) => {
                self.paths.insert("merged streams");
                if let Some(result) = self.merge(&order).await? {
                    return Ok(result);
                }
                self.paths.insert("short pages, and whole ones");
                self.world.may_shorten_pages = false;
                Box::pin(self.plan_and_run(sql)).await
            }
            route => {
                let changes = run_steps(self, &route.into_steps()?, None).await?;
                self.warnings = warnings::of_rows(&changes.conditions);
                Ok(StatementResult::Changed(changes.affected_rows))
            }
        }
    }

    async fn append(&mut self, parts: &[Part]) -> Result<StatementResult, End> {
        let mut all = StatementResult::Changed(0);
        for part in parts {
            match (&mut all, self.answer(Some(part), &part.text.bytes).await?) {
                (StatementResult::Rows { rows, .. }, next) => rows.extend(next.into_rows()),
                (_, next) => all = next,
            }
        }
        Ok(all)
    }

    /// Merges sorted results with the same comparison that a router uses on arriving packets. `None` if a short page is
    /// incomplete.
    async fn merge(&mut self, order: &Merged) -> Result<Option<StatementResult>, End> {
        let (mut columns, mut rows) = (Vec::new(), Vec::new());
        for part in &order.parts {
            let StatementResult::Rows {
                columns: own,
                rows: next,
            } = self.answer(Some(part), &part.text.bytes).await?
            else {
                return Err(anyhow!("a merged query has no columns").into());
            };
            let is_in_order = |one: &Row, other: &Row| order.compare(key(one), key(other)).is_le();
            if !next.is_sorted_by(is_in_order) {
                let message = format!("set {} sorts its rows against their keys", part.set);
                return Err(End::Failed(StatementResult::Failed { code: 0, message }));
            }
            if columns.is_empty() {
                columns = own;
            }
            rows.extend(next);
        }
        let (offset, end) = order.page.map_or((0, u64::MAX), |it| (it.offset, it.end()));
        if order.has_sort_key() {
            columns.pop();
            rows.sort_by(|one, other| order.compare(key(one), key(other)));
            if let Some(mut page) = order.short_page() {
                self.paths.insert("short pages");
                if !rows.iter().take(end as usize).all(|it| page.add(key(it))) {
                    return Ok(None);
                }
            }
            rows.iter_mut().for_each(|it| drop(it.pop()));
        }
        rows.truncate(end as usize);
        self.found_rows = Some(order.found_rows(rows.len() as u64));
        rows.drain(..rows.len().min(offset as usize));
        Ok(Some(StatementResult::Rows { columns, rows }))
    }

    /// Like `send`, for SQL whose result and warnings go to the client.
    async fn answer(&mut self, part: Option<&Part>, sql: &[u8]) -> Result<StatementResult, End> {
        let result = self.send(part, sql).await?;
        self.warnings.extend(warnings::read(&mut self.conn).await?);
        Ok(result)
    }

    /// Sends SQL to the server. Fails if it names a shard that is not on the replica set of its `part`.
    async fn send(&mut self, part: Option<&Part>, sql: &[u8]) -> Result<StatementResult, End> {
        let first = &self.world.places[0].shards[0];
        let (set, schema) = part.map_or((first.set, &first.schema), |it| (it.set, &it.schema));
        self.sent.push((set, sql.to_vec()));
        // A stored function would make the router pin the session to its connection for good, so treat it as a failure.
        if classify(sql, &LexOptions::default())
            .traits
            .contains(Traits::STORED_FUNCTION)
            && part.is_some()
        {
            let message = "a planned statement seems to call a stored function".to_owned();
            return Err(End::Failed(StatementResult::Failed { code: 0, message }));
        }
        for shard in self.world.named(sql) {
            if shard.set != set {
                let message = format!("set {set} is asked for {}", shard.schema);
                return Err(End::Failed(StatementResult::Failed { code: 0, message }));
            }
            self.reached.insert(shard.schema.clone());
        }
        if self.schema != *schema {
            run(&mut self.conn, format!("USE `{schema}`").as_bytes()).await?;
            self.schema.clone_from(schema);
        }
        match run(&mut self.conn, sql).await? {
            failed @ StatementResult::Failed { .. } => Err(End::Failed(failed)),
            outcome => Ok(outcome),
        }
    }
}

fn key(row: &Row) -> &[u8] {
    row.last().and_then(Option::as_deref).unwrap_or_default()
}

impl Servers for OneServer {
    type Scope = ();
    type Error = End;

    fn error_code(error: &End) -> Option<u16> {
        match error {
            End::Failed(outcome) => outcome.code(),
            End::Refused(refusal) => Some(refusal.code()),
            End::Broken(_) => None,
        }
    }

    fn error_text(error: &End) -> Option<String> {
        match error {
            End::Refused(refusal) => Some(refusal.to_string()),
            End::Failed(_) | End::Broken(_) => None,
        }
    }

    fn dialect(&self) -> (LexOptions, Modes) {
        Default::default()
    }

    fn catalog<'a>(&'a self, (): &'a ()) -> &'a dyn Catalog {
        &self.world
    }

    fn any_shard(&self, (): &(), keyspace: &str) -> Result<Shard, End> {
        let place = self.world.place(keyspace);
        let place = place.context("the planner asks about an unknown keyspace")?;
        Ok(place.shards[0].clone())
    }

    async fn query_catalog(&mut self, _: &Shard, sql: String) -> Result<Vec<Row>, End> {
        match run(&mut self.conn, sql.as_bytes()).await? {
            failed @ StatementResult::Failed { .. } => Err(End::Failed(failed)),
            outcome => Ok(outcome.into_rows()),
        }
    }

    async fn query_as_router(&mut self, part: &Part) -> Result<Vec<Row>, End> {
        Ok(self.send(Some(part), &part.text.bytes).await?.into_rows())
    }

    async fn query_as_keyspace(&mut self, _: &str, part: &Part) -> Result<Vec<Row>, End> {
        self.query_as_router(part).await
    }

    fn add_columns(&mut self, (): &mut (), (keyspace, table): (&str, &[u8]), all: Vec<Column>) {
        self.world.learn(keyspace, table.to_vec(), all);
    }

    fn add_keys(&mut self, (): &mut (), (keyspace, table): (&str, &[u8]), keys: Keys) {
        self.world.learn_keys(keyspace, table.to_vec(), keys);
    }

    fn add_details(&mut self, (): &mut (), (keyspace, table): (&str, &[u8]), details: Details) {
        self.world.learn_details(keyspace, table.to_vec(), details);
    }

    /// Always fails: the sequence restarts above all ids for each statement, as on the unsharded side, so it never
    /// needs raising.
    async fn raise_sequence(&mut self, (): &mut (), _: &Sequence, _: u64) -> Result<(), End> {
        Err(anyhow!("the planner raises a sequence that is past all ids").into())
    }

    async fn raise_to_rows(&mut self, _: &Sequence, _: (&str, &[u8])) -> Result<(), End> {
        Ok(())
    }

    async fn next_numbers(&mut self, _: &Sequence, count: u64) -> Result<u64, End> {
        self.numbers += count;
        Ok(self.numbers - count)
    }

    async fn prepare_inner(&mut self, sql: &[u8]) -> Result<Plan, End> {
        let outer = std::mem::replace(&mut self.world.is_inner_query, true);
        let plan = prepare(self, &mut (), sql, false).await;
        self.world.is_inner_query = outer;
        plan
    }

    async fn query(&mut self, part: Option<&Part>, sql: Vec<u8>) -> Result<Rows, End> {
        let StatementResult::Rows { columns, rows } = self.send(part, &sql).await? else {
            return Err(anyhow!("a query has no columns").into());
        };
        let columns = columns.iter().map(|it| it.result).collect();
        let warnings = self.conn.get_warnings();
        Ok(Rows {
            columns,
            rows,
            warnings,
        })
    }

    async fn write(&mut self, part: Option<&Part>, sql: Vec<u8>) -> Result<Changes, End> {
        let mut changes = Changes::default();
        if let StatementResult::Changed(rows) = self.send(part, &sql).await? {
            changes.affected_rows = rows;
        }
        if self.conn.get_warnings() > 0 {
            changes.conditions = run(&mut self.conn, b"SHOW WARNINGS").await?.into_rows();
        }
        Ok(changes)
    }

    async fn or_nothing(
        &mut self,
        depth: u8,
        write: impl AsyncFnOnce(&mut Self) -> Result<Changes, End>,
    ) -> Result<Changes, End> {
        run(&mut self.conn, format!("SAVEPOINT row{depth}").as_bytes()).await?;
        let done = write(self).await;
        if done.is_err() {
            run(&mut self.conn, format!("ROLLBACK TO row{depth}").as_bytes()).await?;
        }
        done
    }

    async fn fetch(
        &mut self,
        fetches: &[Fetch],
        _: &[Part],
        mut take: impl FnMut(usize, &Row) -> Result<(), Refusal>,
    ) -> Result<(), End> {
        for (index, fetch) in fetches.iter().enumerate() {
            self.paths.insert(if fetch.is_probe {
                "join keys"
            } else {
                "rows of another replica set"
            });
            let outcome = self.send(Some(&fetch.part), &fetch.part.sql(&[])).await?;
            for row in outcome.into_rows() {
                take(index, &row)?;
            }
        }
        Ok(())
    }

    /// Does nothing, because the test has already begun a transaction.
    async fn begin(&mut self, _: Option<&Part>) -> Result<(), End> {
        Ok(())
    }

    async fn begin_snapshot(&mut self, _: Option<&Part>) -> Result<(), End> {
        Ok(())
    }

    fn is_autocommit(&self) -> bool {
        false
    }

    /// Ignores the requested mode: there is one connection, so lookup vindex queries share the client's transaction.
    fn set_lookups(&mut self, _: Lookups) -> Lookups {
        Lookups::Outside
    }

    async fn confirm_primaries(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }

    fn rely_on_locks(&mut self) {}

    async fn watch_moves(&mut self, _: &MovingRows) -> Result<(), Self::Error> {
        Ok(())
    }

    fn note_moves(&mut self, _: &MovingRows) {}

    fn leftovers(&mut self) -> &mut Leftovers {
        &mut self.leftovers
    }

    fn check_interrupt(&self) -> Result<(), End> {
        Ok(())
    }
}
