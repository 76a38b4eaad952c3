//! Gives the interpreter access to the cluster's servers, through a session's connections, rights and transaction.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use vt_interpreter::{Changes, KeptAnswer, Lookups, Planner, Row, Rows, Servers};
use vt_planner::sharding::{
    Answers, Catalog, Column, Details, Fetch, Keys, Leftovers, MovingRows, NEUTRAL_SCHEMA, Part,
    Plan, Refusal, ResultColumn, Sequence, SequenceKind, Shard,
};
use vt_proto::row_moves::MoveCounter;
use vt_sql::{LexOptions, syntax::Modes};
use vt_wire::Capabilities;
use vt_wire::result_set::{TextResult, parse_row};
use vt_wire::scanner::Summary;

use super::confirm::{needs_primary, refuse_temporary};
use super::hints::{with_hint, without_size_limit};
use super::moves::Watcher;
use super::planner_thread::PlannerRun;
use super::requests::unsharded_target;
use super::sequences::Sequences;
use super::snapshot::{spread_snapshot, stand_ins};
use super::undo::Undo;
use super::vexplain::{STEPS_MAX, SentStatement};
use super::{Executor, ServerStatement};
use crate::analysis::analyse;
use crate::backend::Worker;
use crate::backend::own_account::OwnAccount;
use crate::backend::sink::Goal;
use crate::backend::streams::{Feed, Streams};
use crate::backend::{Failure, Request, Target};
use crate::catalog::StatementCatalog;
use crate::elsewhere::Elsewhere;
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;
use crate::rights::tables::rights_on_any_spelling;
use crate::state::State;
use crate::transaction::parallel::fill;

/// A short lock timeout: a session's extra connection could wait for an ALTER that waits for the same session.
const SHORT_LOCK_WAIT: &[u8] = b"SET_VAR(lock_wait_timeout = 1)";

/// The target for a statement that names no keyspace, if the session's own connection is bound to another replica
/// set than that of its database. Without a target, the statement would be refused there.
fn target_away_from_home(worker: &Worker, state: &State) -> Option<Target> {
    let held = state.lease_target().filter(|_| state.is_bound())?;
    let home = unsharded_target(worker, &[state.database_name().to_owned()])?;
    if home.replica_set == held.replica_set {
        return None;
    }
    // Only in an unsharded database can such a statement have tables.
    let is_sharded = worker.catalog_for(state, &[], false).is_some();
    Some(if is_sharded { held } else { home })
}

impl Servers for Executor<'_> {
    type Scope = StatementCatalog;
    type Error = Failure;

    fn error_code(failure: &Failure) -> Option<u16> {
        match failure {
            Failure::Answer(error) => Some(error.code()),
            Failure::AnswerAfterPart(..) | Failure::Client(_) => None,
        }
    }

    fn error_text(failure: &Failure) -> Option<String> {
        match failure {
            Failure::Answer(error) => Some(error.to_string()),
            Failure::AnswerAfterPart(..) | Failure::Client(_) => None,
        }
    }

    fn dialect(&self) -> (LexOptions, Modes) {
        (self.state.common.lex, self.state.modes())
    }

    fn catalog<'a>(&'a self, catalog: &'a StatementCatalog) -> &'a dyn Catalog {
        catalog
    }

    async fn run_planner(
        &mut self,
        catalog: &mut StatementCatalog,
        planner: Planner,
        sql: &[u8],
        answers: &mut Answers,
    ) -> Result<Plan, Failure> {
        PlannerRun { executor: self }
            .plan_once(catalog, planner, sql, answers)
            .await
    }

    fn any_shard(&self, catalog: &StatementCatalog, keyspace: &str) -> Result<Shard, Failure> {
        let shard = catalog.any_shard(keyspace, &self.worker.topology.load());
        Ok(shard
            .ok_or_else(|| RouterError::UnknownDatabase(keyspace.to_owned()))?
            .clone())
    }

    async fn query_catalog(&mut self, shard: &Shard, sql: String) -> Result<Vec<Row>, Failure> {
        // MySQL would hide other tables from a user with table grants, but plans may depend on them.
        // In the client's transaction, the query would open its snapshot too early.
        let is_clients = self.state.is_in_transaction() || !self.state.is_autocommit();
        let user = self.state.known_user();
        if is_clients || user.is_some_and(|it| it.has_table_grants()) || needs_primary(self, shard)
        {
            let part = Part::new(shard.set, NEUTRAL_SCHEMA.to_owned(), sql);
            if self.worker.catalog.follows_replicas(self.state.role()) {
                return self.own_account().rows_beside(self.state, &part).await;
            }
            return self.query_as_router(&part).await;
        }
        let statement = ServerStatement {
            target: Some(self.worker.catalog.target(shard)?),
            sql: sql.into_bytes(),
        };
        Ok(self.result_of(&statement).await?.rows)
    }

    async fn query_as_router(&mut self, part: &Part) -> Result<Vec<Row>, Failure> {
        self.own_account().catalog_rows(part).await
    }

    async fn query_as_keyspace(
        &mut self,
        keyspace: &str,
        part: &Part,
    ) -> Result<Vec<Row>, Failure> {
        self.own_account().table_rows(keyspace, part).await
    }

    async fn resolve_table(
        &mut self,
        catalog: &mut StatementCatalog,
        (keyspace, table): (&str, &[u8]),
    ) -> Result<(), Failure> {
        if catalog
            .vschema(keyspace)
            .is_some_and(|it| it.is_in_doubt(table))
        {
            Box::pin(self.name_case(catalog, keyspace)).await?;
        }
        Ok(())
    }

    fn expired_tables(
        &self,
        catalog: &StatementCatalog,
        (keyspace, table): (&str, &[u8]),
    ) -> Vec<Vec<u8>> {
        if catalog.is_private || hides_columns(self.state) {
            return Vec::new();
        }
        self.worker
            .catalog
            .expired_tables((keyspace, table), self.state.role())
    }

    fn add_columns(
        &mut self,
        catalog: &mut StatementCatalog,
        (keyspace, table): (&str, &[u8]),
        all: Vec<Column>,
    ) {
        // Do not cache a column list that depends on the session: a user without rights, for one, sees no columns.
        catalog.is_private |= all.is_empty() || hides_columns(self.state);
        self.worker
            .catalog
            .learn_columns(catalog, keyspace, table, all);
    }

    fn add_keys(
        &mut self,
        catalog: &mut StatementCatalog,
        (keyspace, table): (&str, &[u8]),
        keys: Keys,
    ) {
        self.worker
            .catalog
            .learn_keys(catalog, keyspace, table, keys);
    }

    fn add_details(
        &mut self,
        catalog: &mut StatementCatalog,
        (keyspace, table): (&str, &[u8]),
        details: Details,
    ) {
        self.worker
            .catalog
            .learn_details(catalog, keyspace, table, details);
    }

    fn kept_answer(&self, catalog: &StatementCatalog, key: &[u8]) -> Option<KeptAnswer> {
        catalog.kept()?.answer(key, self.state)
    }

    fn keep_answer(&mut self, catalog: &StatementCatalog, key: Vec<u8>, answer: KeptAnswer) {
        if let Some(kept) = catalog.kept() {
            kept.add_answer(key, self.state, answer);
        }
    }

    async fn next_numbers(&mut self, sequence: &Sequence, count: u64) -> Result<u64, Failure> {
        Box::pin(Sequences::new(self).numbers(sequence, count)).await
    }

    fn is_late_with_ids(&self) -> bool {
        self.context.ids_due.is_none_or(|it| Instant::now() > it)
    }

    async fn await_generated(
        &mut self,
        sequence: &Sequence,
        ids: RangeInclusive<u64>,
    ) -> Result<(), Failure> {
        Box::pin(Sequences::new(self).await_generated(sequence, ids)).await
    }

    async fn raise_sequence(
        &mut self,
        catalog: &mut StatementCatalog,
        sequence: &Sequence,
        id: u64,
    ) -> Result<(), Failure> {
        // Check rights first: a multi-table UPDATE that only the server refuses must not use up the table's ids.
        if let (Some(user), SequenceKind::Automatic) = (&catalog.table_user, sequence.kind) {
            let table = String::from_utf8_lossy(&sequence.table);
            let held = rights_on_any_spelling(user, &sequence.keyspace, &table);
            if !(held.write || held.ddl || held.admin) {
                return Err(Failure::Answer(RouterError::RightMissing {
                    user: user.name.to_string(),
                    lacking: "write".to_owned(),
                    place: format!("{}.{table}", sequence.keyspace),
                }));
            }
        }
        Box::pin(Sequences::new(self).raise_above(sequence, id)).await?;
        catalog.raised.push((sequence.clone(), id));
        Ok(())
    }

    async fn raise_to_rows(
        &mut self,
        sequence: &Sequence,
        table: (&str, &[u8]),
    ) -> Result<(), Failure> {
        Box::pin(Sequences::new(self).raise_above_rows(sequence, table)).await
    }

    async fn prepare_inner(&mut self, sql: &[u8]) -> Result<Plan, Failure> {
        Box::pin(self.plan_inner(sql)).await
    }

    async fn query(&mut self, part: Option<&Part>, sql: Vec<u8>) -> Result<Rows, Failure> {
        let started = Instant::now();
        self.state.check_interrupt()?;
        let statement = self.statement_at(part, without_size_limit(self.state, sql))?;
        let (summary, answer) = self.require(&statement).await?;
        let capabilities = self.state.shared_capabilities();
        let result = TextResult::parse(&answer, capabilities).map_err(RouterError::from)?;
        self.note_query(part, statement.sql, result.rows.len() as u64, started);
        let columns = result.columns.iter().map(|it| ResultColumn {
            kind: it.kind,
            is_binary: it.is_binary,
            has_members: it.has_members,
            is_unsigned: it.is_unsigned,
            length: it.length,
            decimals: it.decimals,
        });
        Ok(Rows {
            columns: columns.collect(),
            rows: result.rows,
            warnings: summary.warnings,
        })
    }

    async fn stream(
        &mut self,
        part: Option<&Part>,
        sql: Vec<u8>,
        width: usize,
        mut take: impl FnMut(&Row),
    ) -> Result<u16, Failure> {
        let started = Instant::now();
        self.state.check_interrupt()?;
        let statement = self.statement_at(part, without_size_limit(self.state, sql))?;
        let request = self.request_for(&statement)?;
        let mut streams = Streams::default();
        let feed = streams.add(self.state.shared_capabilities());
        // This future owns the streams, so if it fails, the rest of the response is discarded and does not block.
        let reading = async move {
            while !streams.is_over() {
                streams.fill().await?;
                for row in streams.all[0].rows.drain(..) {
                    take(&parse_row(&row, width).map_err(RouterError::from)?);
                }
            }
            Ok::<(), RouterError>(())
        };
        let (summary, read) = tokio::join!(Box::pin(self.run_into(request, feed)), reading);
        let summary = summary?;
        read?;
        self.note_query(part, statement.sql, summary.rows, started);
        Ok(summary.warnings)
    }

    async fn describe(
        &mut self,
        part: Option<&Part>,
        sql: Vec<u8>,
    ) -> Result<Vec<ResultColumn>, Failure> {
        if self.state.has_setting(b"resultset_metadata", b"NONE") {
            let what = "a statement that copies computed values between shards, with resultset_metadata = NONE; set it to FULL";
            return Err(Refusal::Construct(what.to_owned()).into());
        }
        Ok(self.query(part, sql).await?.columns)
    }

    async fn write(&mut self, part: Option<&Part>, sql: Vec<u8>) -> Result<Changes, Failure> {
        let statement = self.statement_at(part, sql)?;
        let answer = self.require(&statement).await?;
        self.changes_of(statement, answer).await
    }

    async fn write_some(&mut self, parts: &[&Part]) -> Result<Vec<Changes>, Failure> {
        self.write_batch(parts).await
    }

    async fn fetch(
        &mut self,
        fetches: &[Fetch],
        then: &[Part],
        mut take: impl FnMut(usize, &Row) -> Result<(), Refusal>,
    ) -> Result<(), Failure> {
        if self.state.pins.has_temporary_table {
            Box::pin(refuse_temporary(self, fetches)).await?;
        }
        if let Some(first) = fetches.first() {
            Box::pin(spread_snapshot(self, &first.part)).await?;
        }
        let request =
            |it: &Fetch| self.request_for(&self.statement_at(Some(&it.part), it.part.sql(&[]))?);
        let mut requests = fetches.iter().map(request).collect::<Result<Vec<_>, _>>()?;
        requests.extend(stand_ins(self, fetches, then)?);
        let (started, mut counts) = (Instant::now(), vec![(0, Duration::ZERO); requests.len()]);
        let read = self.read_in_parallel(requests, async |mut streams, client| {
            while !streams.is_over() {
                fill(&mut streams, client).await?;
                for (index, stream) in streams.all.iter_mut().enumerate() {
                    if stream.is_whole && counts[index].1.is_zero() {
                        counts[index].1 = started.elapsed();
                    }
                    for row in stream.rows.drain(..) {
                        counts[index].0 += 1;
                        let row = parse_row(&row, fetches[index].width());
                        take(index, &row.map_err(RouterError::from)?)?;
                    }
                }
            }
            Ok(())
        });
        let read = Box::pin(read).await;
        for (fetch, (rows, elapsed)) in fetches.iter().zip(counts) {
            self.context.rows_shipped += rows;
            self.note_step(
                if fetch.is_probe { "keys" } else { "fetch" },
                &fetch.part,
                rows,
                elapsed,
            );
        }
        read.map(drop)
    }

    /// Refuses to transfer dates under a wide connection character set: MySQL 8.0 would store them as 0000-00-00.
    async fn check_receiver(&mut self, part: &Part, fetches: &[Fetch]) -> Result<(), Failure> {
        if !self.state.has_wide_charset() {
            return Ok(());
        }
        let Some(column) = fetches.iter().find_map(Fetch::date_column) else {
            return Ok(());
        };
        let sql = b"SELECT 1 FROM DUAL WHERE @@version LIKE _ascii'8.0.%' LIMIT 1".to_vec();
        if self.query(Some(part), sql).await?.rows.is_empty() {
            return Ok(());
        }
        let what = format!(
            "dates of column {column} from another replica set, on MySQL 8.0 with a character_set_connection of ucs2, utf16 or utf32; \
             use utf8mb4"
        );
        Err(Refusal::Construct(what).into())
    }

    async fn begin(&mut self, first: Option<&Part>) -> Result<(), Failure> {
        let first = first.map(|it| self.target_of(it)).transpose()?;
        self.begin_implicit(first.as_ref()).await.map(drop)
    }

    async fn begin_snapshot(&mut self, first: Option<&Part>) -> Result<(), Failure> {
        Box::pin(self.open_snapshot(first)).await
    }

    async fn or_nothing(
        &mut self,
        depth: u8,
        write: impl AsyncFnOnce(&mut Self) -> Result<Changes, Failure>,
    ) -> Result<Changes, Failure> {
        Undo { executor: self }.row(depth, write).await
    }

    fn counts_matched_rows(&self) -> bool {
        self.state.has_capability(Capabilities::FOUND_ROWS)
    }

    fn is_autocommit(&self) -> bool {
        self.state.is_autocommit()
    }

    fn set_lookups(&mut self, lookups: Lookups) -> Lookups {
        let before = self.transaction.set_lookups(lookups);
        if before == Lookups::Uncommitted {
            self.transaction.release_uncommitted(self.worker);
        }
        before
    }

    async fn confirm_primaries(&mut self) -> Result<(), Failure> {
        Ok(Box::pin(self.transaction.confirm_primaries(self.worker, self.state)).await?)
    }

    fn hears_of_vschemas(&self) -> bool {
        self.shared
            .elsewhere
            .as_ref()
            .is_none_or(Elsewhere::is_connected)
    }

    fn rely_on_locks(&mut self) {
        self.state.relies_on_locks = true;
    }

    async fn watch_moves(&mut self, rows: &MovingRows) -> Result<(), Failure> {
        Box::pin(Watcher { executor: self }.watch(rows)).await
    }

    fn note_moves(&mut self, rows: &MovingRows) {
        let counter = MoveCounter::of(&rows.keyspace, &rows.table);
        let sets = rows.shards.iter();
        for set in sets.filter_map(|it| self.worker.catalog.set(it.set)) {
            self.transaction.moves.note(set, counter);
        }
    }

    fn leftovers(&mut self) -> &mut Leftovers {
        self.transaction.leftovers()
    }

    fn check_interrupt(&self) -> Result<(), Failure> {
        Ok(self.state.check_interrupt()?)
    }
}

impl Executor<'_> {
    pub fn own_account(&self) -> OwnAccount<'_> {
        OwnAccount::of(self.worker, self.state)
    }

    /// What a write has done, with its warnings.
    pub(super) async fn changes_of(
        &mut self,
        mut statement: ServerStatement,
        (summary, answer): (Summary, Vec<u8>),
    ) -> Result<Changes, Failure> {
        let mut changes = changes_without_warnings(&summary, &answer);
        if summary.warnings > 0 {
            statement.sql = b"SHOW WARNINGS".to_vec();
            changes.conditions = self.result_of(&statement).await?.rows;
        }
        Ok(changes)
    }

    pub(super) fn statement_at(
        &self,
        part: Option<&Part>,
        sql: Vec<u8>,
    ) -> Result<ServerStatement, RouterError> {
        let target = match part {
            Some(part) => Some(self.target_of(part)?),
            None => {
                let named =
                    unsharded_target(self.worker, &analyse(&sql, &self.state.common.lex)?.schemas);
                // Prefer the session's own connection, because the query may read its variables.
                let own = || self.state.lease_target().filter(|_| self.state.pins.state);
                named
                    .or_else(own)
                    .or_else(|| target_away_from_home(self.worker, self.state))
            }
        };
        let sql = if self.transaction.reads_uncommitted() {
            with_hint(sql, SHORT_LOCK_WAIT)
        } else {
            sql
        };
        Ok(ServerStatement { target, sql })
    }

    /// Runs a query and sends its rows to `feed`. An error from the server becomes a `Failure`.
    async fn run_into(&mut self, mut request: Request, mut feed: Feed) -> Result<Summary, Failure> {
        let kind = if request.is_read_only {
            QueryKind::read
        } else {
            QueryKind::write
        };
        let result = self.run(&mut request, kind, Goal::Stream(&mut feed)).await;
        match (result, feed.error.take()) {
            // No packets of this response went to the client, so the error can be its whole answer.
            (Err(Failure::AnswerAfterPart(error, _)), _) | (Ok(_), Some(error)) => {
                Err(Failure::Answer(error))
            }
            (result, _) => result,
        }
    }

    /// Records one of the planner's queries for VEXPLAIN QUERIES.
    fn note_query(&mut self, part: Option<&Part>, sql: Vec<u8>, rows: u64, started: Instant) {
        let Some(part) = part.filter(|_| self.context.steps.is_some()) else {
            return;
        };
        let kind = if sql.starts_with(b"EXPLAIN") {
            "estimate"
        } else {
            "query"
        };
        let sent = Part::new(part.set, part.schema.clone(), sql);
        self.note_step(kind, &sent, rows, started.elapsed());
    }

    /// Records a statement sent to a server, for the output of VEXPLAIN QUERIES. Otherwise does nothing.
    pub(super) fn note_step(
        &mut self,
        kind: &'static str,
        part: &Part,
        rows: u64,
        elapsed: Duration,
    ) {
        let steps = self.context.steps.as_ref();
        if steps.is_none_or(|it| it.0.len() >= STEPS_MAX) {
            return;
        }
        let Ok(statement) = self.statement_of(part.clone()) else {
            return;
        };
        let text = String::from_utf8_lossy(&statement.sql);
        let schemas = self.context.names.iter().flat_map(|it| &it.all);
        let shards = schemas
            .filter(|it| text.contains(&format!("`{it}`.")))
            .count();
        let step = SentStatement {
            kind,
            statement,
            shards,
            rows,
            elapsed,
        };
        self.context.steps.get_or_insert_default().0.push(step);
    }
}

/// Whether the session hides generated invisible primary keys, which no query can override.
fn hides_columns(state: &State) -> bool {
    let name = b"show_gipk_in_create_table_and_information_schema";
    state.has_setting(name, b"OFF")
}

/// What a write has done. Its warnings are only counted.
pub(super) fn changes_without_warnings(summary: &Summary, answer: &[u8]) -> Changes {
    Changes {
        affected_rows: summary.affected_rows,
        last_insert_id: summary.last_insert_id,
        first_number: None,
        updated: matched_and_changed(answer),
        warnings: summary.warnings,
        conditions: Vec::new(),
    }
}

/// Parses the numbers in `Rows matched: 2  Changed: 1`.
fn matched_and_changed(answer: &[u8]) -> Option<(u64, u64)> {
    let text = String::from_utf8_lossy(answer);
    let mut words = text.split_once("Rows matched: ")?.1.split_whitespace();
    Some((words.next()?.parse().ok()?, words.nth(1)?.parse().ok()?))
}
