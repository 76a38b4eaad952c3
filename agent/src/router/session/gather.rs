//! What the router itself asks servers for a statement, and statements that are carried out as several.

use vt_planner::sharding::{Entries, Part, Refusal, StepKind};
use vt_wire::error_code::LOCK_DEADLOCK;
use vt_wire::response::{OK_BYTE, OkPacket};
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Summary;

use super::analysis::analyse;
use super::diagnostics::Diagnostics;
use super::legs::{refused, request};
use super::sharded::Sharded;
use super::{End, Session};
use crate::router::error::RouterError;
use crate::router::executor::sink::Goal;
use crate::router::executor::{Failure, Request, Savepoint, Target};
use crate::router::metrics::QueryKind;
use crate::router::state::Broken;

/// To this a statement goes back that fails in one of its shards.
const SAVEPOINT: &str = "`vitrail statement`";
/// A transaction of the router's own that was lost with its primary begins anew so often.
const ATTEMPTS: usize = 2;
const MATCHED: &str = "Rows matched: ";

/// A text as one server takes it.
#[derive(Debug, Clone)]
pub(super) struct Text {
    /// None: wherever the session is.
    pub target: Option<Target>,
    pub sql: Vec<u8>,
}

/// A statement that consists of several.
#[derive(Debug)]
pub(super) struct Several {
    pub steps: Vec<Step>,
    /// What the client is told as the first number that was made for its rows.
    pub insert_id: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Step {
    pub what: What,
    /// The rows that it changes are those that the client's statement changes.
    pub counts: bool,
    /// Each of them counts as two.
    pub twice: bool,
}

#[derive(Debug)]
pub(super) enum What {
    Text(Text),
    /// A statement as a client might send it: it is planned when those before it have run.
    Statement(Vec<u8>),
    /// The same on the legs of lookups.
    Lookup(Vec<u8>),
    Leave(Entries),
    TakeOver(Entries),
}

/// What the parts of a write have done so far.
#[derive(Default)]
pub(super) struct Sum {
    affected_rows: u64,
    last_insert_id: u64,
    /// Rows that an UPDATE matched and changed: drivers read them from the answer's text.
    updated: Option<(u64, u64)>,
    diagnostics: Diagnostics,
}

impl Session {
    /// The text of a part, with the rows that were fetched for it.
    pub(super) fn text(&self, part: &Part, rows: &[Vec<u8>]) -> Result<Text, RouterError> {
        Ok(Text {
            target: Some(self.worker.shards.home(part.set, &part.schema)?),
            sql: part.sql(rows),
        })
    }

    /// A step of a plan, ready to be carried out.
    pub(super) fn step(
        &self,
        step: &vt_planner::sharding::Step,
        rows: &[Vec<u8>],
    ) -> Result<Step, RouterError> {
        Ok(Step {
            what: match &step.what {
                StepKind::Part(part) => What::Text(self.text(part, rows)?),
                StepKind::Statement(sql) => What::Statement(sql.clone()),
                StepKind::Lookup(sql) => What::Lookup(sql.clone()),
                StepKind::Leave(entries) => What::Leave(entries.clone()),
                StepKind::TakeOver(entries) => What::TakeOver(entries.clone()),
            },
            counts: step.counts,
            twice: step.twice,
        })
    }

    pub(super) fn request_for(&self, text: &Text) -> Result<Request, RouterError> {
        // A server ends the connection for such a packet, which would look like the loss of a primary.
        let limit = self.shared.packet_length_max;
        if text.sql.len() >= limit {
            return Err(RouterError::ShardStatementTooLong(limit));
        }
        let mut request = request(&text.sql, &self.state)?;
        request.target.clone_from(&text.target);
        request.names.clone_from(&self.legs.names);
        request.origins.clone_from(&self.legs.origins);
        Ok(request)
    }

    /// A text of the router's own for an unsharded keyspace, which may lie at another replica set than the open transaction.
    pub(super) fn unsharded(&self, named: &[String], sql: &[u8]) -> Text {
        let snapshot = self.worker.topology.load();
        let shard = named
            .iter()
            .find_map(|it| snapshot.keyspace(it)?.shards.first());
        let target = shard.map(|it| Target {
            replica_set: it.replica_set.clone().into(),
            schema: it.schema.as_str().into(),
        });
        Text {
            target,
            sql: sql.to_vec(),
        }
    }

    /// Carries a text out and keeps the answer.
    pub(super) async fn ask(&mut self, text: &Text) -> Result<(Summary, Vec<u8>), Failure> {
        let mut request = self.request_for(text)?;
        let mut answer = Vec::new();
        let kind = match request.is_read_only {
            true => QueryKind::read,
            false => QueryKind::write,
        };
        let goal = Goal::Kept(&mut answer);
        let summary = self.run(&mut request, kind, goal).await?;
        Ok((summary, answer))
    }

    /// The rows that answer a text of the router's own.
    pub(super) async fn result_of(&mut self, text: &Text) -> Result<TextResult, Failure> {
        self.check_interrupt()?;
        let (summary, answer) = self.ask(text).await?;
        if let Some(code) = summary.error {
            return Err(refused(&answer, code).into());
        }
        let capabilities = self.state.shared_capabilities();
        Ok(TextResult::parse(&answer, capabilities).map_err(RouterError::from)?)
    }

    /// Carries a statement out that consists of several, in one transaction, and answers with their sum.
    pub(super) async fn carry_out_each(
        &mut self,
        several: Several,
        sequence: u8,
    ) -> Result<(), End> {
        // What was read for the statement was read in its transaction.
        let may_repeat = !self.legs.has_own;
        let mut attempt = 1;
        loop {
            let first = several.steps.first().and_then(|step| match &step.what {
                What::Text(text) => text.target.as_ref(),
                _ => None,
            });
            let done = match self.begin_own(first).await {
                Ok(true) => self.each_alone(&several.steps).await,
                Ok(false) => self.each_within(&several.steps).await,
                Err(failure) => Err(failure),
            };
            let is_lost = matches!(
                &done,
                Err(Failure::Answer(RouterError::TransactionLost { .. }))
            );
            let was_own = self.end_own(done.is_err()).await;
            if was_own && is_lost && may_repeat && attempt < ATTEMPTS {
                attempt += 1;
                continue;
            }
            if was_own && done.is_ok() {
                self.tidy_lookups().await;
            }
            // What the connection counts now is the end of the transaction, and no answer to ROW_COUNT().
            self.state.answered += 1;
            return match done {
                Ok(mut sum) => {
                    if let Some(first) = several.insert_id {
                        sum.last_insert_id = first;
                        self.state.insert_id.change(first);
                    }
                    self.reply_sum(sum, sequence).await
                }
                Err(failure) => self.answer_failure(failure, sequence).await,
            };
        }
    }

    /// Begins a transaction for one statement, unless the client has one open. Returns whether there is one of the router's own.
    pub(super) async fn begin_own(&mut self, first: Option<&Target>) -> Result<bool, Failure> {
        if !self.legs.has_own && !self.state.is_in_transaction() {
            // Without autocommit it is the client's, which this statement would begin.
            self.begin_at(first).await?;
            self.legs.has_own = self.state.is_autocommit();
        }
        Ok(self.legs.has_own)
    }

    /// Begins a transaction where its first part will run, unless the session is bound to a connection.
    pub(super) async fn begin_at(&mut self, first: Option<&Target>) -> Result<(), Failure> {
        let first = first.filter(|_| !self.state.is_bound()).cloned();
        self.control_there(
            "START TRANSACTION",
            first.or_else(|| self.state.lease_target()),
        )
        .await
    }

    /// The statement is over, and the client knows of no transaction that it would have to end. Returns whether there was one.
    pub(super) async fn end_own(&mut self, has_failed: bool) -> bool {
        if !std::mem::take(&mut self.legs.has_own) {
            return false;
        }
        if has_failed && self.state.is_in_transaction() {
            self.stop_interrupts();
            // Should that fail as well, the connection is gone, and with it the transaction.
            let _ = self.control("ROLLBACK").await;
        }
        if has_failed {
            self.release_legs();
        }
        self.state.broken = None;
        true
    }

    pub(super) async fn control(&mut self, sql: &str) -> Result<(), Failure> {
        self.control_there(sql, self.state.lease_target()).await
    }

    async fn control_there(&mut self, sql: &str, target: Option<Target>) -> Result<(), Failure> {
        let text = Text {
            target,
            sql: sql.as_bytes().to_vec(),
        };
        let (summary, answer) = self.ask(&text).await?;
        match summary.error {
            Some(code) => Err(refused(&answer, code).into()),
            None => Ok(()),
        }
    }

    /// In a transaction of their own, which the caller rolls back if they fail.
    pub(super) async fn each_alone(&mut self, steps: &[Step]) -> Result<Sum, Failure> {
        let mut sum = Sum::default();
        self.each_in_turn(steps, 1, &mut sum).await?;
        self.stop_interrupts();
        self.commit_all().await?;
        Ok(sum)
    }

    /// In the transaction that is open, of which only this statement is undone should it fail.
    async fn each_within(&mut self, steps: &[Step]) -> Result<Sum, Failure> {
        let mut sum = Sum::default();
        if let []
        | [
            Step {
                what: What::Text(_),
                ..
            },
        ] = steps
        {
            // A server undoes a single statement itself.
            return self.each_in_turn(steps, 1, &mut sum).await.map(|()| sum);
        }
        // It replaces that of the statement before, so none is ever released.
        self.mark("SAVEPOINT", Savepoint::Mark).await?;
        let writer = self.legs.writer.clone();
        let Err(failure) = self.each_in_turn(steps, 1, &mut sum).await else {
            return Ok(sum);
        };
        self.stop_interrupts();
        if matches!(&failure, Failure::Answer(error) if error.code() == LOCK_DEADLOCK)
            || !self.state.is_in_transaction()
        {
            return Err(failure);
        }
        if self.mark("ROLLBACK TO", Savepoint::RollBack).await.is_err() {
            // Half a statement must never be committed.
            let replica_set = self.first_name();
            self.release_all();
            self.state.end_transaction(Broken::Replaced { replica_set });
        }
        self.legs.writer = writer;
        Err(failure)
    }

    /// Sets the savepoint or goes back to it wherever the transaction is open.
    async fn mark(&mut self, words: &str, what: Savepoint) -> Result<(), Failure> {
        let sql = format!("{words} {SAVEPOINT}");
        self.control(&sql).await?;
        Ok(self.mark_legs(sql.as_bytes(), what).await?)
    }

    /// Each row that they change counts `weight` times.
    async fn each_in_turn(
        &mut self,
        steps: &[Step],
        weight: u64,
        sum: &mut Sum,
    ) -> Result<(), Failure> {
        for step in steps {
            self.check_interrupt()?;
            let weight = weight * u64::from(step.counts) * (1 + u64::from(step.twice));
            match &step.what {
                What::Text(text) => self.carry_out_part(text, weight, sum).await?,
                What::Statement(sql) => Box::pin(self.carry_out_inner(sql, weight, sum)).await?,
                What::Lookup(sql) => {
                    let work = async |it: &mut Self| it.carry_out_inner(sql, weight, sum).await;
                    Box::pin(self.ahead(work)).await?;
                }
                What::Leave(entries) => {
                    let leftovers = self.legs.leftovers.get_or_insert_default();
                    leftovers.add(entries).map_err(RouterError::OverShards)?;
                }
                What::TakeOver(entries) => {
                    let checked = self.legs.leftovers.as_ref().map(|it| it.check(entries));
                    checked.transpose().map_err(RouterError::OverShards)?;
                }
            }
        }
        Ok(())
    }

    async fn carry_out_part(
        &mut self,
        text: &Text,
        weight: u64,
        sum: &mut Sum,
    ) -> Result<(), Failure> {
        let (summary, answer) = self.ask(text).await?;
        if let Some(code) = summary.error {
            return Err(refused(&answer, code).into());
        }
        if summary.warnings > 0 {
            let show = Text {
                target: text.target.clone(),
                sql: b"SHOW WARNINGS".to_vec(),
            };
            sum.diagnostics
                .warn(summary.warnings, self.result_of(&show).await?.rows);
        }
        sum.affected_rows += summary.affected_rows * weight;
        if weight > 0 && sum.last_insert_id == 0 {
            sum.last_insert_id = summary.last_insert_id;
        }
        if weight == 1
            && let Some((matched, changed)) = updated(&answer)
        {
            let before = sum.updated.unwrap_or_default();
            sum.updated = Some((before.0 + matched, before.1 + changed));
        }
        Ok(())
    }

    /// Plans a statement of the router's own and carries it out, within the transaction of the client's.
    async fn carry_out_inner(
        &mut self,
        sql: &[u8],
        weight: u64,
        sum: &mut Sum,
    ) -> Result<(), Failure> {
        match self.plan_own(sql).await? {
            Sharded::One(text) => self.carry_out_part(&text, weight, sum).await,
            Sharded::Each(several) => self.each_in_turn(&several.steps, weight, sum).await,
            _ => Err(RouterError::OverShards(Refusal::Confused).into()),
        }
    }

    /// Plans a statement that the router has written as a client would.
    pub(super) async fn plan_own(&mut self, sql: &[u8]) -> Result<Sharded, Failure> {
        let analysis = analyse(sql, &self.state.lex)?;
        let planned = match self.seen_shards(&analysis) {
            Some(mut seen) => self.plan_shards(&mut seen, &analysis, sql).await?,
            None => Sharded::Anywhere,
        };
        Ok(match planned {
            Sharded::Anywhere => Sharded::One(self.unsharded(&analysis.schemas, sql)),
            Sharded::Named(named) => Sharded::One(named.text),
            planned => planned,
        })
    }

    async fn reply_sum(&mut self, mut sum: Sum, sequence: u8) -> Result<(), End> {
        let warnings = sum.diagnostics.warnings;
        let info = sum.updated.map(|(matched, changed)| {
            format!("{MATCHED}{matched}  Changed: {changed}  Warnings: {warnings}")
        });
        let mut payload = Vec::new();
        let ok = OkPacket {
            affected_rows: sum.affected_rows,
            last_insert_id: sum.last_insert_id,
            warnings,
            status: self.state.status,
            info: info.as_deref().unwrap_or_default().as_bytes(),
            ..OkPacket::default()
        };
        ok.put(&mut payload, OK_BYTE, self.state.capabilities);
        sum.diagnostics.affected_rows = Some(sum.affected_rows);
        self.keep_diagnostics(sum.diagnostics);
        self.send(&payload, sequence).await
    }
}

/// The numbers in `Rows matched: 2  Changed: 1`.
fn updated(answer: &[u8]) -> Option<(u64, u64)> {
    let text = String::from_utf8_lossy(answer);
    let mut words = text.split_once(MATCHED)?.1.split_whitespace();
    Some((words.next()?.parse().ok()?, words.nth(1)?.parse().ok()?))
}
