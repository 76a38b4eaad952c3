//! Queries that name tables of a sharded keyspace: planned by the shards where their rows lie.

use std::time::Instant;

use vt_planner::sharding::{Merged, Part, Refusal, Route, Step as PlannedStep, StepKind, merged};
use vt_planner::{Kind, Statement, Traits};
use vt_wire::error_code::TOO_BIG_SELECT;

use super::analysis::Analysis;
use super::catalogue::{Defined, Named};
use super::gather::{Several, Text};
use super::locks::concerns_lock;
use super::{End, Session};
use crate::router::digests::{DigestId, Outcome};
use crate::router::error::RouterError;
use crate::router::executor::route::shards;
use crate::router::executor::{Failure, Target};
use crate::router::shards::Seen;
use crate::router::socket::{give_back, lend_buffer};
use crate::router::state::{Database, Sight};
use crate::router::users::Needs;

const UNKNOWN_COLUMN: u16 = 1054;
const SYNTAX_ERROR: u16 = 1064;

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
pub(super) fn is_of_session(kind: &Kind) -> bool {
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
        let snapshot = self.worker.topology.load();
        let own = match &self.state.database {
            Some(Database::Keyspace { name, .. }) => Some(name.as_str()),
            Some(Database::Shard {
                keyspace, range, ..
            }) => {
                let chosen = shards(&snapshot, keyspace, range).unwrap_or_default();
                // One shard takes any other text as it comes.
                if chosen.len() > 1
                    || !chosen.is_empty() && named.contains(keyspace) && !range.is_full()
                {
                    let mut seen = self.worker.shards.seen(&snapshot, Some(keyspace), named);
                    seen.chosen = Some(chosen);
                    return Some(seen);
                }
                None
            }
            _ => None,
        };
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
            // Without a target it goes to the first shard, where all sessions have their locks.
            false if seen.chosen.is_some() || concerns_lock(analysis.traits) => None,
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
            Err(Failure::Answer(error @ RouterError::OverShards(Refusal::Syntax(_)))) => {
                self.refuse_text(error, analysis, sql, sequence).await
            }
            Ok(Sharded::One(text)) => return Ok(Some(text)),
            Ok(Sharded::Rows(texts, order)) => {
                // A query that is split has no LIMIT, and each server applies `sql_select_limit` to its own rows alone.
                let is_split = texts.len() > 1 && seen.chosen.is_none();
                let rows_max = if is_split {
                    self.state.select_limit()
                } else {
                    u64::MAX
                };
                match texts.iter().map(|it| request(self, it)).collect() {
                    Ok(requests) => {
                        self.answer_rows(requests, order.as_deref(), rows_max, sequence)
                            .await
                    }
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

    /// Answers with the error. Where the router cannot read a query and a server cannot either, the mistake is the client's and no gap of
    /// the router: it hears the server's own words.
    pub(super) async fn refuse_text(
        &mut self,
        mut error: RouterError,
        analysis: &Analysis,
        sql: &[u8],
        sequence: u8,
    ) -> Result<(), End> {
        let is_unread = matches!(error, RouterError::OverShards(Refusal::Syntax(_)));
        if is_unread && is_query(&analysis.first.kind) && analysis.first.rest.is_none() {
            let text = Text {
                target: self.state.lease_target(),
                sql: [b"EXPLAIN ", sql].concat(),
            };
            if let Err(Failure::Answer(said)) = self.result_of(&text).await
                && said.code() == SYNTAX_ERROR
            {
                error = said;
            }
        }
        self.reply_error(&error, sequence).await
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
        if seen.chosen.is_some() {
            return Ok(self.plan_chosen(seen, analysis, sql)?);
        }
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
        if statement.is_read_only() {
            self.leave_out(seen);
        }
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
            // The answer needs a warning of the router's.
            Route::One(part) if !seen.left_out.is_empty() => {
                return Ok(Sharded::Rows(vec![self.text(&part, &rows)?], None));
            }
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
}
