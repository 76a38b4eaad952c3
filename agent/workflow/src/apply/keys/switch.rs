//! The switch: locks all tables, copies the last changes, and exchanges originals and copies with one RENAME TABLE.
//!
//! That statement is the workflow's commit point. It is atomic and replicated, so after any crash or failover exactly one
//! side is in use, and that side has every acknowledged write. `plan/ties/switch.rs` has the statements around it that
//! move foreign keys and triggers.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_backup::{Server, switches::run_needed};
use vt_planner::sharding::COUNTER_TABLE;
use vt_proto::workflow::Mark;
use vt_sql::base_table::NOT_A_VIEW;

use super::attempts;
use super::copier::Copier;
use super::job::{CopyKind, Counters, Job};
use super::locks::Locks;
use super::statistics::carry_histograms;
use crate::error::{Error, Result};
use crate::frame::blockers::{kill, named};
use crate::frame::session::Session;
use crate::frame::verifier::Verifier;
use crate::plan::{places::Side, resume::Attempt, table::Name};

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
        job: &Job,
        attempt: &Attempt,
    ) -> Result<SwitchOutcome> {
        let (mark, force) = (kind.mark(job, self.side, &self.plan)?, job.workflow.force);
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
            let objects = helper.other_objects(used, &self.plan.ties).await?;
            if !objects.is_empty() {
                return Ok(SwitchOutcome::Failed(objects.join("; ")));
            }
        }
        if !self.catch_up().await? {
            return Ok(SwitchOutcome::Failed(
                "the copy is too far behind".to_owned(),
            ));
        }
        carry_histograms(&mut self.session, self.places.id, &self.plan.flows).await?;
        let counters = kind
            .counters(&mut self.session, &self.places, self.side)
            .await?;
        let locks = Locks::of(self, &counters).await?;
        self.let_transactions_end(&mut helper, &locks).await?;
        if let Some(failure) = self.end_old_snapshots(&mut helper, force).await? {
            return Ok(SwitchOutcome::Failed(failure));
        }
        let locked_at = Instant::now();
        if let Some(failure) = locks.take(&mut self.session, &mut helper, force).await? {
            return Ok(SwitchOutcome::Failed(failure));
        }
        let is_current = self.catch_up().await?;
        let failure = match self.end_old_snapshots(&mut helper, force).await? {
            None if is_current => {
                self.exchange(&mark, &counters, attempt, &mut verifier)
                    .await?
            }
            None => Some("the last changes took too long to copy".to_owned()),
            failure => failure,
        };
        locks.release(&mut self.session).await?;
        if let Some(failure) = failure {
            return Ok(SwitchOutcome::Failed(failure));
        }
        let locked = locked_at.elapsed();
        self.changes.switch = None;
        self.record_switch(self.side != Side::New).await?;
        Ok(SwitchOutcome::Switched(locked, verifier))
    }

    /// Exchanges the locked tables, with their foreign keys and triggers. Returns why it has not, if it has not.
    async fn exchange(
        &mut self,
        mark: &Mark,
        counters: &Counters,
        attempt: &Attempt,
        verifier: &mut Verifier,
    ) -> Result<Option<String>> {
        // Saves the position, or a restart after the switch would read old rows with the new table definition.
        self.state.position = self.changes.position();
        self.state.write(&mut self.session, &self.places).await?;
        attempts::store(&mut self.session, &self.places, attempt).await?;
        self.carry_counters(counters.raised.as_ref()).await?;
        verifier.snapshot.open_long_snapshot().await?;
        let (places, ties, session) = (&self.places, &self.plan.ties, &mut self.session);
        let tables = [&self.plan.old_tables[..], &self.plan.new_tables];
        let mut rename = places.switch(self.side, tables, |it| ties.name_in_switch(places.id, it));
        if let Some([one, other]) = &counters.swapped {
            let between = places.own_table(COUNTER_TABLE);
            rename += &format!(", {one} TO {between}, {other} TO {one}, {between} TO {other}");
        }
        let mut statements = ties.before_exchange(places, self.side);
        statements.push(format!("{}{rename}", mark.comment(places.id)).into_bytes());
        for (done, statement) in statements.chunks(1).enumerate() {
            match session.run_ddl(statement).await {
                // After any other error the next session finds out what has happened, and repairs it.
                Err(error @ Error::Server { .. })
                    if self.state.has_ties && !error.is_temporary() =>
                {
                    if done > 0 {
                        run_needed(&mut session.connection, &ties.finish(places, self.side))
                            .await?;
                    }
                    return Ok(Some(error.to_string()));
                }
                outcome => outcome?,
            }
        }
        let after = if self.side == Side::New {
            Side::Old
        } else {
            Side::New
        };
        session.run_ddl(&ties.finish(places, after)).await?;
        Ok(None)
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

    async fn let_transactions_end(&self, helper: &mut Session, locks: &Locks) -> Result<()> {
        let began = Instant::now();
        loop {
            let open = if self.places.is_sharding() {
                helper.texts(&locks.blockers_query).await?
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

    /// Raises AUTO_INCREMENT in the copies, so that the ids of deleted rows are not given again. Commits.
    async fn carry_counters(&mut self, counters: Option<&Name>) -> Result<()> {
        let mut raises = Vec::new();
        for flow in &self.plan.flows {
            if flow.sets_next_id || !flow.copied().iter().any(|(_, target)| target.is_numbered) {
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
