//! Queries that name tables of a sharded keyspace: planned by the shards where their rows lie.

use std::time::Instant;

use vt_planner::sharding::{
    Answer, Column, Fetch, Keys, Merged, Part, Plan, Question, Refusal, Route, Step as PlannedStep,
    StepKind, merged, route,
};
use vt_planner::{Kind, Statement, Traits};
use vt_wire::Reader;
use vt_wire::error_code::TOO_BIG_SELECT;

use super::analysis::Analysis;
use super::catalogue::{Defined, Named};
use super::gather::{Several, Text};
use super::together::fill;
use super::{End, Session};
use crate::router::digests::{DigestId, Outcome};
use crate::router::error::RouterError;
use crate::router::executor::sink::KEPT_LENGTH_MAX;
use crate::router::executor::{Failure, Target};
use crate::router::literal::field;
use crate::router::shards::Seen;
use crate::router::socket::{give_back, lend_buffer};
use crate::router::state::{Database, Sight};
use crate::router::users::Needs;

/// Questions that one statement may have: most of them are for the columns of its tables.
pub(super) const QUESTIONS_MAX: usize = 256;

const UNKNOWN_COLUMN: u16 = 1054;

/// How the client asked.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asked {
    pub sequence: u8,
    pub digest: Option<DigestId>,
    /// By a prepared statement.
    pub is_binary: bool,
}

/// What is to be done with a text in a sharded keyspace.
pub(super) enum Sharded {
    /// It reads no tables: any server of the keyspace answers.
    Anywhere,
    One(Text),
    /// The rows of all are the answer: in any order, or in this one.
    Rows(Vec<Text>, Option<Box<Merged>>),
    Each(Several),
    /// It asks about the keyspace, and not for what is in it.
    Named(Named),
    /// It defines something, in each shard.
    Defined(Defined),
}

/// Whether it is planned by its tables; what else there is, any shard answers or none.
pub(super) fn is_query(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Select | Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete
    )
}

/// What means the same at each server, and changes no table.
fn is_of_session(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Empty
            | Kind::Begin(_)
            | Kind::Commit(_)
            | Kind::Rollback(_)
            | Kind::Savepoint { .. }
            | Kind::RollbackToSavepoint { .. }
            | Kind::ReleaseSavepoint { .. }
            | Kind::Set(_)
            | Kind::SetTransaction { .. }
            | Kind::Show(_)
            | Kind::Do
            | Kind::GetDiagnostics
    )
}

impl Session {
    /// A row that is put into one shard by name may lie where its keyspace never looks for it.
    pub(super) fn check_shard(&self, kind: &Kind) -> Result<(), RouterError> {
        let is_there = matches!(self.state.database, Some(Database::Shard { .. }));
        let inserts = matches!(kind, Kind::Insert | Kind::Replace | Kind::LoadData { .. });
        match is_there && inserts {
            true => Err(RouterError::OverShards(Refusal::Construct(
                "INSERT into one shard by its name, where the keyspace might not find the row; \
                 select the keyspace without the shard"
                    .to_owned(),
            ))),
            false => Ok(()),
        }
    }

    /// The keyspaces that a text means, if one of them is sharded.
    pub(super) fn seen_shards(&self, analysis: &Analysis) -> Option<Seen> {
        self.seen_named(&analysis.schemas, analysis.is_planned)
    }

    pub(super) fn seen_named(&self, named: &[String], is_planned: bool) -> Option<Seen> {
        // Nearly every statement: the session stays where it was, and that is one schema.
        if named.is_empty()
            && !is_planned
            && let Some(place) = &self.state.place
            && !place.is_sharded
            && self.worker.topology.is_current(&place.snapshot)
        {
            return None;
        }
        let own = match &self.state.database {
            Some(Database::Keyspace { name, .. }) => Some(name.as_str()),
            _ => None,
        };
        let snapshot = self.worker.topology.load();
        let is_sharded = |name: &str| {
            snapshot
                .keyspace(name)
                .is_some_and(crate::router::shards::is_sharded)
        };
        if !is_planned && !own.is_some_and(is_sharded) && !named.iter().any(|name| is_sharded(name))
        {
            return None;
        }
        Some(self.worker.shards.seen(&snapshot, own, named))
    }

    /// The text for one shard by a cached plan, in a buffer that is to be given back.
    pub(super) fn cached_text(&self, seen: &Seen, sql: &[u8]) -> Option<(Target, Vec<u8>)> {
        let mut text = lend_buffer();
        let read_so = (&self.state.lex, self.state.modes());
        let Some(target) = self.worker.shards.known_text(seen, sql, read_so, &mut text) else {
            give_back(text);
            return None;
        };
        self.worker.metrics.plans_reused.inc();
        Some((target, text))
    }

    /// Where a statement without tables goes.
    pub(super) fn anywhere(&self, seen: &Seen, analysis: &Analysis) -> Option<Target> {
        match analysis.traits.intersects(Traits::ASKS_BACK) {
            true => self.legs.aimed.clone(),
            false => self.state.lease_target().or_else(|| {
                let shard =
                    seen.any_shard(self.state.database_name(), &self.worker.topology.load())?;
                self.worker.shards.target(shard).ok()
            }),
        }
    }

    /// Plans a text. What consists of several is carried out and answered here; what one server answers is returned.
    pub(super) async fn place_over_shards(
        &mut self,
        mut seen: Seen,
        sql: &[u8],
        analysis: &Analysis,
        asked: Asked,
    ) -> Result<Option<Text>, End> {
        let Asked {
            sequence,
            digest,
            is_binary,
        } = asked;
        let started = Instant::now();
        self.legs.names = seen.names();
        let planned = self.plan_described(&mut seen, analysis, sql).await;
        let mut ids = Vec::new();
        let mut request = |session: &mut Self, text: &Text| {
            let request = session.request_in(text, is_binary)?;
            ids.extend(request.execution());
            Ok::<_, RouterError>(request)
        };
        let answered = match planned {
            Ok(Sharded::Anywhere) => {
                return Ok(Some(Text {
                    sql: sql.to_vec(),
                    target: self.anywhere(&seen, analysis),
                }));
            }
            // `SELECT next value FROM t` is plain SQL, too, for a table that is no sequence.
            Err(Failure::Answer(error))
                if error.code() == UNKNOWN_COLUMN
                    && analysis.traits.contains(Traits::NEXT_VALUES) =>
            {
                return Ok(Some(self.unsharded(&analysis.schemas, sql)));
            }
            Ok(Sharded::One(text)) => return Ok(Some(text)),
            Ok(Sharded::Rows(texts, order)) => {
                match texts.iter().map(|it| request(self, it)).collect() {
                    Ok(requests) => self.answer_rows(requests, order.as_deref(), sequence).await,
                    Err(error) => self.reply_error(&error, sequence).await,
                }
            }
            Ok(Sharded::Named(named)) => match request(self, &named.text) {
                Ok(request) => self.answer_named(request, &named.names, sequence).await,
                Err(error) => self.reply_error(&error, sequence).await,
            },
            Ok(Sharded::Each(several)) => self.carry_out_each(several, sequence).await,
            Ok(Sharded::Defined(defined)) => self.carry_out_definition(&defined, sequence).await,
            Err(failure) => {
                self.end_own(true).await;
                self.answer_failure(failure, sequence).await
            }
        };
        ids.into_iter().for_each(|id| self.close_statement(id));
        if let Some(digest) = digest {
            self.count_whole(digest, started);
        }
        answered.map(|()| None)
    }

    /// Counts a statement that ran as several under the client's text.
    fn count_whole(&self, digest: DigestId, started: Instant) {
        let kept = self.diagnostics.as_deref();
        let outcome = Outcome {
            elapsed: started.elapsed(),
            is_error: kept.is_some_and(|it| it.is_error),
            rows: kept.and_then(|it| it.found_rows).unwrap_or(0),
            affected_rows: kept.and_then(|it| it.affected_rows).unwrap_or(0),
        };
        self.worker.digests.record(digest, outcome);
        self.log_if_wanted(digest, outcome);
    }

    /// Plans a text. It asks servers for what is not known yet, and for rows that the text needs elsewhere.
    pub(super) async fn plan_shards(
        &mut self,
        seen: &mut Seen,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Sharded, Failure> {
        let statement = &analysis.first;
        let refuse = |what: &str| {
            let refusal = Refusal::Construct(what.to_owned());
            Err(RouterError::OverShards(refusal).into())
        };
        if analysis.traits.contains(Traits::STORED_FUNCTION) {
            return refuse("stored functions, which would read one shard alone");
        }
        if matches!(statement.kind, Kind::Ddl | Kind::Maintenance) && statement.rest.is_none() {
            return Ok(Sharded::Defined(self.define(seen, analysis.traits, sql)?));
        }
        if statement.rest.is_none()
            && let Some(status) = self.table_status(seen, analysis, sql)?
        {
            return Ok(Sharded::Defined(status));
        }
        if statement.rest.is_none()
            && let Some(named) = self.ask_about(seen, analysis, sql)?
        {
            return self.plan_named(seen, statement, named).await;
        }
        // SET and DO may read tables, too.
        let is_plain = match statement.kind {
            Kind::Set(_) => analysis.sight == Sight::Nothing,
            Kind::Do => analysis.needs == Needs::NONE,
            _ => true,
        };
        if is_of_session(&statement.kind) && is_plain && statement.rest.is_none() {
            return Ok(Sharded::Anywhere);
        }
        if statement.kind == Kind::LockTables {
            return refuse(
                "LOCK TABLES; use a transaction, or load a dump with: vtctl keyspace import NAME FILE",
            );
        }
        if !is_query(&statement.kind) {
            return refuse("this statement; it would concern one shard alone");
        }
        if statement.rest.is_some() {
            return refuse("several statements in one text");
        }
        self.plan_rows(seen, statement, sql).await
    }

    /// Plans what reads or changes rows.
    async fn plan_rows(
        &mut self,
        seen: &mut Seen,
        statement: &Statement,
        sql: &[u8],
    ) -> Result<Sharded, Failure> {
        let writes = statement.kind != Kind::Select;
        self.begin_limits(sql)?;
        self.worker.metrics.plans_made.inc();
        self.limit_plan(seen);
        let plan = self.plan_query(seen, sql, writes).await?;
        let rows = match self.read_for_others(seen, &plan.fetches).await {
            Err(Failure::Answer(error))
                if error.code() == TOO_BIG_SELECT && statement.is_read_only() =>
            {
                let order = merged(sql, &self.state.lex, self.state.modes(), seen).ok_or(error)?;
                let texts = order.parts.iter().map(|part| self.text(part, &[]));
                return Ok(Sharded::Rows(
                    texts.collect::<Result<_, _>>()?,
                    Some(Box::new(order)),
                ));
            }
            rows => rows?,
        };
        let all = |parts: Vec<Part>| {
            let steps = parts.into_iter().map(|part| PlannedStep {
                what: StepKind::Part(part),
                counts: true,
                twice: false,
            });
            steps.collect()
        };
        // The client is to hear of what the router has made, and of the end of the router's transaction.
        let is_whole = writes && self.legs.has_own || plan.insert_id.is_some();
        let steps: Vec<PlannedStep> = match plan.route {
            Route::Anywhere | Route::Ask(_) => return Ok(Sharded::Anywhere),
            Route::One(part) if !is_whole => {
                if plan.fetches.is_empty() {
                    let read_so = (&self.state.lex, self.state.modes());
                    self.worker.shards.keep(seen, sql, read_so, &part);
                }
                return Ok(Sharded::One(self.text(&part, &rows)?));
            }
            Route::One(part) => all(vec![part]),
            Route::Appended(parts) => {
                let texts = parts.iter().map(|part| self.text(part, &rows));
                return Ok(Sharded::Rows(texts.collect::<Result<_, _>>()?, None));
            }
            Route::Each(parts) => all(parts),
            Route::Steps(steps) => steps,
        };
        let steps = steps.iter().map(|step| self.step(step, &rows));
        Ok(Sharded::Each(Several {
            steps: steps.collect::<Result<_, _>>()?,
            insert_id: plan.insert_id,
        }))
    }

    /// A query may read tables of the keyspace besides.
    async fn plan_named(
        &mut self,
        seen: &mut Seen,
        statement: &Statement,
        mut named: Named,
    ) -> Result<Sharded, Failure> {
        if is_query(&statement.kind) {
            let writes = statement.kind != Kind::Select;
            self.limit_plan(seen);
            let plan = self.plan_query(seen, &named.text.sql, writes).await?;
            let rows = self.read_for_others(seen, &plan.fetches).await?;
            match plan.route {
                Route::Anywhere => {}
                Route::One(part) => named.text = self.text(&part, &rows)?,
                _ => {
                    let what = "a write that reads information_schema and concerns several shards";
                    let refusal = Refusal::Construct(what.to_owned());
                    return Err(RouterError::OverShards(refusal).into());
                }
            }
        }
        Ok(Sharded::Named(named))
    }

    /// Plans until everything is known that the plan needs.
    pub(super) async fn plan_query(
        &mut self,
        seen: &mut Seen,
        sql: &[u8],
        writes: bool,
    ) -> Result<Plan, Failure> {
        self.worker
            .shards
            .add_sources(seen, &self.worker.topology.load());
        let mut answers = Vec::new();
        for _ in 0..QUESTIONS_MAX {
            let (options, modes) = (self.state.lex, self.state.modes());
            let plan = route(sql, &options, modes, seen, &answers);
            let plan = plan.map_err(RouterError::OverShards)?;
            let Route::Ask(question) = &plan.route else {
                return Ok(plan);
            };
            match question {
                Question::Columns { keyspace, table } => {
                    self.learn_columns(seen, keyspace, table).await?;
                }
                Question::Keys { keyspace, table } => {
                    self.learn_keys(seen, keyspace, table).await?;
                }
                Question::Numbers {
                    keyspace,
                    sequence,
                    count,
                } => {
                    let home = Box::pin(self.sequence_home(seen, keyspace, sequence)).await?;
                    let first = Box::pin(self.numbers(&home, sequence, *count)).await?;
                    answers.push(Answer::Numbers(first));
                }
                Question::Rows(query) => {
                    if writes {
                        self.begin_own(None).await?;
                    }
                    let rows = Box::pin(self.literal_rows(query)).await?;
                    answers.push(Answer::Rows(rows));
                }
            }
        }
        let refusal = Refusal::Construct("a statement that asks for so much".to_owned());
        Err(RouterError::OverShards(refusal).into())
    }

    /// The rows of a query as a client might send it, as literals.
    async fn literal_rows(&mut self, query: &[u8]) -> Result<Vec<Vec<Vec<u8>>>, Failure> {
        let texts = match self.plan_own(query).await? {
            Sharded::One(text) => vec![text],
            Sharded::Rows(texts, None) => texts,
            Sharded::Rows(..) => {
                return Err(RouterError::OverShards(Refusal::TooManyAnswers).into());
            }
            _ => return Err(RouterError::OverShards(Refusal::Confused).into()),
        };
        let mut all = Vec::new();
        for text in texts {
            all.extend(self.literals(&text).await?);
        }
        Ok(all)
    }

    async fn literals(&mut self, text: &Text) -> Result<Vec<Vec<Vec<u8>>>, Failure> {
        let result = self.result_of(text).await?;
        let charset = self.state.charset();
        let row = |row: &Vec<Option<Vec<u8>>>| {
            let fields = result.columns.iter().zip(row);
            let fields = fields.map(|(column, value)| field(column, value.as_deref(), &charset));
            fields.collect::<Result<Vec<_>, _>>()
        };
        let rows: Result<_, _> = result.rows.iter().map(row).collect();
        Ok(rows.map_err(RouterError::OverShards)?)
    }

    /// Asks a server for the columns of a table.
    pub(super) async fn learn_columns(
        &mut self,
        seen: &mut Seen,
        keyspace: &str,
        table: &[u8],
    ) -> Result<(), Failure> {
        let unknown = || RouterError::UnknownDatabase(keyspace.to_owned());
        let shard = seen
            .any_shard(keyspace, &self.worker.topology.load())
            .ok_or_else(unknown)?;
        let sql = Column::query(&shard.schema, table);
        let text = Text {
            target: Some(self.worker.shards.target(shard)?),
            sql: sql.into_bytes(),
        };
        let result = self.result_of(&text).await?;
        let columns = result.rows.into_iter().filter_map(Column::of_row).collect();
        self.worker
            .shards
            .learn_columns(seen, keyspace, table, columns);
        Ok(())
    }

    /// Asks a server what tells the rows of a table apart.
    async fn learn_keys(
        &mut self,
        seen: &mut Seen,
        keyspace: &str,
        table: &[u8],
    ) -> Result<(), Failure> {
        let unknown = || RouterError::UnknownDatabase(keyspace.to_owned());
        let shard = seen
            .any_shard(keyspace, &self.worker.topology.load())
            .ok_or_else(unknown)?;
        let text = Text {
            target: Some(self.worker.shards.target(shard)?),
            sql: Keys::query(&shard.schema, table).into_bytes(),
        };
        let rows = self.result_of(&text).await?.rows;
        let as_text = |value: Option<Vec<u8>>| {
            String::from_utf8_lossy(&value.unwrap_or_default()).into_owned()
        };
        let pair = |row: Vec<Option<Vec<u8>>>| {
            let mut row = row.into_iter().map(as_text);
            Some((row.next()?, row.next()?))
        };
        let keys = Keys::of_rows(rows.into_iter().filter_map(pair));
        self.worker.shards.learn_keys(seen, keyspace, table, keys);
        Ok(())
    }

    /// Reads what servers have for another, at all of them at once.
    async fn read_for_others(
        &mut self,
        seen: &Seen,
        fetches: &[Fetch],
    ) -> Result<Vec<Vec<Vec<u8>>>, Failure> {
        if fetches.is_empty() {
            return Ok(Vec::new());
        }
        let requests = fetches
            .iter()
            .map(|it| self.request_for(&self.text(&it.part, &[])?));
        let requests = requests.collect::<Result<_, _>>()?;
        let read = self.read_together(requests, async |mut streams, client| {
            let mut all = vec![(Vec::new(), 0); fetches.len()];
            while !streams.is_over() {
                fill(&mut streams, client).await?;
                for ((stream, fetch), (rows, length)) in
                    streams.all.iter_mut().zip(fetches).zip(&mut all)
                {
                    for row in stream.rows.drain(..) {
                        *length += row.len();
                        // NULL: a server found the row longer than its max_allowed_packet.
                        let text = Reader::new(&row)
                            .lenenc_bytes()
                            .ok()
                            .filter(|_| *length <= KEPT_LENGTH_MAX);
                        rows.push(
                            text.ok_or(RouterError::AnswerTooLong(KEPT_LENGTH_MAX))?
                                .to_vec(),
                        );
                    }
                    fetch
                        .check_against(rows.len(), seen.rows_shipped_max)
                        .map_err(RouterError::OverShards)?;
                }
            }
            Ok(all.into_iter().map(|(rows, _)| rows).collect())
        });
        Ok(Box::pin(read).await?.0)
    }
}
