//! The switch: locks all tables, copies the last changes, and exchanges originals and copies with one RENAME TABLE.
//!
//! That statement is the workflow's commit point. It is atomic and replicated, so after any crash or failover exactly one
//! side is in use, and that side has every acknowledged write.

use std::{
    collections::BTreeSet,
    pin::pin,
    time::{Duration, Instant},
};

use tokio::time::{sleep, timeout};
use vt_backup::Server;
use vt_planner::sharding::COUNTER_TABLE;
use vt_sql::base_table::NOT_A_VIEW;

use super::copier::Copier;
use super::job::{CopyKind, Counters};
use super::state::{PROGRESS, STATE};
use super::writer::saved_table;
use crate::error::{Error, INTERRUPTED, LOCK_WAIT_TIMEOUT, Result};
use crate::frame::blockers::{blocked_by, blockers_query, kill, named};
use crate::frame::session::Session;
use crate::frame::verifier::Verifier;
use crate::plan::{
    places::Side,
    table::{Name, joined, list},
};

/// The timeout for LOCK TABLES. Other statements queue behind it, so it is below `lock_wait_timeout`'s 1 s minimum.
const LOCK_TIME_MAX: Duration = Duration::from_millis(400);
/// The time limit for copying the last changes, before the lock and again under it.
const CATCH_UP_TIME_MAX: Duration = Duration::from_millis(400);
/// How long open transactions get to end while routers hold new statements. The lock could deadlock with them.
const GRACE: Duration = Duration::from_millis(300);
const GRACE_POLL: Duration = Duration::from_millis(5);

pub enum SwitchOutcome {
    /// The switch succeeded. Has the time for which the tables were locked, and a snapshot taken under the lock.
    Switched(Duration, Box<Verifier>),
    /// The switch failed for this reason, and nothing has changed.
    Failed(String),
}

impl Copier {
    /// Attempts the switch. After `Switched` the copier must be discarded, because the direction has changed.
    pub async fn switch(
        &mut self,
        server: &Server,
        kind: &impl CopyKind,
        force: bool,
    ) -> Result<SwitchOutcome> {
        let mark = kind.mark(&self.places, self.side)?;
        let (mut helper, mut verifier) =
            tokio::try_join!(Session::open(server), Verifier::connect(server))?;
        verifier.is_return = !self.state.switch_gtid.is_empty();
        if self.places.is_sharding() {
            // Do not switch if views or stored programs have appeared: they would stay in the old schemas, and the
            // binary log reader notices only DDL on tables.
            let used = match self.side {
                Side::New => &self.places.new_homes,
                _ => &self.places.old_homes,
            };
            let objects = helper.stored_objects(used).await?;
            if !objects.is_empty() {
                return Ok(SwitchOutcome::Failed(objects.join("; ")));
            }
        }
        if !self.catch_up().await? {
            return Ok(SwitchOutcome::Failed(
                "the copy is too far behind".to_owned(),
            ));
        }
        self.let_transactions_end(&mut helper).await?;
        if let Some(failure) = self.end_old_snapshots(&mut helper, force).await? {
            return Ok(SwitchOutcome::Failed(failure));
        }
        let counters = kind.counters(&mut self.session, &self.places, self.side);
        let Counters { raised, swapped } = counters.await?;
        let sql = self.lock_statement(raised.iter().chain(swapped.iter().flatten()));
        let locked_at = Instant::now();
        if let Some(failure) = self.lock(&mut helper, &sql, force).await? {
            return Ok(SwitchOutcome::Failed(failure));
        }
        let is_current = self.catch_up().await?;
        if let Some(failure) = self.end_old_snapshots(&mut helper, force).await? {
            self.session.run("UNLOCK TABLES").await?;
            return Ok(SwitchOutcome::Failed(failure));
        }
        if is_current {
            // Saves the position, or a restart after the switch would read old rows with the new table definition.
            self.state.position = self.changes.position();
            self.state.write(&mut self.session, &self.places).await?;
            self.carry_counters(raised.as_ref()).await?;
            verifier.snapshot.open_long_snapshot().await?;
            let mut rename =
                self.places
                    .switch(self.side, &self.plan.old_tables, &self.plan.new_tables);
            if let Some([one, other]) = &swapped {
                let between = self.places.own_table(COUNTER_TABLE);
                rename += &format!(", {one} TO {between}, {other} TO {one}, {between} TO {other}");
            }
            self.session
                .run(&format!("{}{rename}", mark.comment(self.places.id)))
                .await?;
        }
        self.session.run("UNLOCK TABLES").await?;
        if !is_current {
            return Ok(SwitchOutcome::Failed(
                "the last changes took too long to copy".to_owned(),
            ));
        }
        let locked = locked_at.elapsed();
        self.changes.switch = None;
        self.record_switch(self.side != Side::New).await?;
        Ok(SwitchOutcome::Switched(locked, verifier))
    }

    async fn catch_up(&mut self) -> Result<bool> {
        let began = Instant::now();
        while !self.step(false).await? {
            if began.elapsed() > CATCH_UP_TIME_MAX {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn let_transactions_end(&self, helper: &mut Session) -> Result<()> {
        let began = Instant::now();
        loop {
            let open = if self.places.is_sharding() {
                helper.texts(&self.blockers_query()).await?
            } else {
                self.snapshots(helper, Duration::ZERO).await?
            };
            if open.is_empty() || began.elapsed() >= GRACE {
                return Ok(());
            }
            sleep(GRACE_POLL).await;
        }
    }

    /// Describes the transactions whose snapshots miss changes in the copy, or kills them if `force` is set. The list
    /// is exact only while the tables are locked.
    async fn end_old_snapshots(&self, helper: &mut Session, force: bool) -> Result<Option<String>> {
        let open = self.old_snapshots(helper).await?;
        if force {
            kill(helper, &open).await;
        }
        Ok((!force && !open.is_empty()).then(|| {
            format!("a transaction that began before the copy was complete would see only part of it: {}", named(&open))
        }))
    }

    fn tables(&self, are_new: bool) -> Vec<Name> {
        let (schemas, tables) = if are_new {
            (self.places.new_schemas(self.side), &self.plan.new_tables)
        } else {
            (self.places.old_schemas(self.side), &self.plan.old_tables)
        };
        let all = schemas
            .iter()
            .zip(tables)
            .flat_map(|(schema, tables)| tables.iter().map(|it| Name::new(schema, it)));
        all.collect()
    }

    fn lock_statement<'a>(&self, counters: impl Iterator<Item = &'a Name>) -> String {
        let own = [STATE, PROGRESS].map(|it| self.places.own_table(it));
        let flows = self
            .plan
            .flows
            .iter()
            .enumerate()
            .filter(|(_, it)| !it.extra().is_empty());
        let saved = flows.map(|(number, _)| saved_table(&self.places, number));
        let all = [self.tables(false), self.tables(true)]
            .into_iter()
            .flatten();
        let all = all.chain(own).chain(saved).chain(counters.cloned());
        format!("LOCK TABLES {} WRITE", joined(all, " WRITE, "))
    }

    /// Locks the tables. Returns None on success, or else the reason why they could not be locked.
    async fn lock(
        &mut self,
        helper: &mut Session,
        sql: &str,
        force: bool,
    ) -> Result<Option<String>> {
        let (id, query) = (self.session.connection.number, self.blockers_query());
        let mut locking = pin!(self.session.run(sql));
        let mut outcome = timeout(LOCK_TIME_MAX, &mut locking).await;
        let mut blockers = Vec::new();
        if outcome.is_err() {
            blockers = helper.texts::<3>(&query).await?;
        }
        if force && !blockers.is_empty() {
            kill(helper, &blockers).await;
            outcome = timeout(LOCK_TIME_MAX, &mut locking).await;
        }
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(_) => {
                helper.run(&format!("KILL QUERY {id}")).await?;
                locking.await
            }
        };
        match outcome {
            Err(Error::Server {
                code: INTERRUPTED | LOCK_WAIT_TIMEOUT,
                ..
            }) => Ok(Some(blocked_by(&blockers))),
            other => other.map(|_| None),
        }
    }

    /// The sessions of applications that have one of the tables open: id, user, and seconds in their present state.
    fn blockers_query(&self) -> String {
        let tables = self.tables(self.side == Side::New);
        let names = Vec::from_iter(BTreeSet::from_iter(
            tables.iter().map(|it| it.table.clone()),
        ));
        let condition = format!(
            "object_name IN ({}) AND COALESCE(processlist_state, '') NOT REGEXP 'semi-sync|handler commit|metadata lock'",
            list(&names)
        );
        let schemas = BTreeSet::from_iter(tables.into_iter().map(|it| it.schema));
        blockers_query(&Vec::from_iter(schemas), &condition)
    }

    /// Raises AUTO_INCREMENT in the copies, so that the ids of deleted rows are not given again. Commits.
    async fn carry_counters(&mut self, counters: Option<&Name>) -> Result<()> {
        let mut raises = Vec::new();
        for flow in &self.plan.flows {
            if !flow.copied().iter().any(|(_, target)| target.is_numbered) {
                continue;
            }
            let next = self.session.next_id(&flow.sources).await?;
            if let Some(counters) = counters {
                let name = vt_sql::value::string("binary", flow.table.as_bytes());
                self.session.run(&format!("UPDATE {counters} {NOT_A_VIEW} SET next_id = {next} WHERE name = {name} AND next_id < {next}")).await?;
            }
            if next > self.session.next_id(&flow.targets).await? {
                raises.push(format!(
                    "ALTER TABLE {} AUTO_INCREMENT = {next}",
                    flow.targets[0]
                ));
            }
        }
        self.session.run("COMMIT").await?;
        for sql in raises {
            self.session.ddl(self.places.id, &sql).await?;
        }
        Ok(())
    }
}
