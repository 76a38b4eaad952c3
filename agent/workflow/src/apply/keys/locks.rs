//! The table locks of a switch, which it takes quickly or not at all.

use std::{
    collections::BTreeSet,
    pin::pin,
    time::{Duration, Instant},
};

use tokio::time::timeout;

use super::copier::Copier;
use super::job::Counters;
use super::state::{PROGRESS, STATE};
use super::writer::saved_table;
use crate::error::{Error, INTERRUPTED, LOCK_WAIT_TIMEOUT, Result};
use crate::frame::blockers::{blocked_by, blockers_query, kill};
use crate::frame::session::Session;
use crate::frame::ties::SWITCH_WAIT_SECONDS;
use crate::plan::{
    places::Side,
    table::{Name, joined, list, quoted},
};

/// The timeout for LOCK TABLES. Other statements queue behind it, so it is below `lock_wait_timeout`'s 1 s minimum.
const LOCK_TIME_MAX: Duration = Duration::from_millis(400);
/// How much longer it may take for each table, as long as it is opening tables and waits for nobody.
const OPEN_TIME_MAX: Duration = Duration::from_millis(5);

pub struct Locks {
    statement: String,
    tables: u32,
    /// The sessions of applications that have one of the tables open: id, user, and seconds in their present state.
    pub blockers_query: String,
    /// A schema of the keyspace, if the switch moves foreign keys.
    home_of_keys: Option<String>,
}

fn exchanged(copier: &Copier, are_new: bool) -> Vec<Name> {
    let (schemas, tables) = if are_new {
        (
            copier.places.new_schemas(copier.side),
            &copier.plan.new_tables,
        )
    } else {
        (
            copier.places.old_schemas(copier.side),
            &copier.plan.old_tables,
        )
    };
    let all = schemas.iter().zip(tables);
    all.flat_map(|(schema, tables)| tables.iter().map(|it| Name::new(schema, it)))
        .collect()
}

impl Locks {
    pub async fn of(copier: &mut Copier, counters: &Counters) -> Result<Self> {
        let (is_new, moves_keys) = (copier.side == Side::New, copier.plan.ties.moves_keys());
        let (mut used, unused) = (exchanged(copier, is_new), exchanged(copier, !is_new));
        let Copier {
            session,
            places,
            plan,
            ..
        } = copier;
        if moves_keys {
            // Tables may have got keys to the children since the workflow began.
            let keys = session.settled_foreign_keys(&places.old_homes[0], SWITCH_WAIT_SECONDS);
            for table in plan.ties.altered_by_switch(&keys.await?) {
                used.extend(places.old_homes.iter().map(|it| Name::new(it, &table)));
            }
        }
        session.run("COMMIT").await?;
        let mut written = BTreeSet::from_iter(used.iter().cloned().chain(unused));
        written.extend([STATE, PROGRESS].map(|it| places.own_table(it)));
        written.extend(
            counters
                .raised
                .iter()
                .chain(counters.swapped.iter().flatten())
                .cloned(),
        );
        for (number, flow) in plan.flows.iter().enumerate() {
            written.extend(flow.saves_extra().then(|| saved_table(places, number)));
            written.extend(flow.targets.iter().filter(|_| flow.link.is_some()).cloned());
        }
        let read = Vec::from_iter(plan.related.iter().filter(|it| !written.contains(it)));
        let parents = plan.flows.iter().flat_map(|it| &it.new_keys);
        let all = written.iter().map(|it| format!("{it} WRITE"));
        let all = all.chain(read.iter().map(|it| format!("{it} READ")));
        let all =
            all.chain(parents.map(|it| format!("{} AS {} READ", it.parent, quoted(&it.alias))));
        let statement = format!("LOCK TABLES {}", joined(all, ", "));
        used.extend(read.into_iter().cloned());
        let names = Vec::from_iter(BTreeSet::from_iter(used.iter().map(|it| it.table.clone())));
        let condition = format!(
            "object_name IN ({}) AND COALESCE(processlist_state, '') NOT REGEXP 'semi-sync|handler commit|metadata lock'",
            list(&names)
        );
        let schemas = BTreeSet::from_iter(used.into_iter().map(|it| it.schema));
        Ok(Self {
            statement,
            tables: written.len() as u32,
            blockers_query: blockers_query(&Vec::from_iter(schemas), &condition),
            home_of_keys: moves_keys.then(|| places.old_homes[0].clone()),
        })
    }

    /// Locks the tables. Returns None on success, or else the reason why they could not be locked.
    pub async fn take(
        &self,
        session: &mut Session,
        helper: &mut Session,
        force: bool,
    ) -> Result<Option<String>> {
        if let Some(home) = &self.home_of_keys {
            session.lock_keys(home, SWITCH_WAIT_SECONDS).await?;
        }
        let failure = self.lock_tables(session, helper, force).await?;
        if failure.is_some() {
            self.release(session).await?;
        }
        Ok(failure)
    }

    pub async fn release(&self, session: &mut Session) -> Result<()> {
        session.run("UNLOCK TABLES").await?;
        if let Some(home) = &self.home_of_keys {
            session.unlock_keys(home).await?;
        }
        Ok(())
    }

    async fn lock_tables(
        &self,
        session: &mut Session,
        helper: &mut Session,
        force: bool,
    ) -> Result<Option<String>> {
        let id = session.connection.number;
        let mut locking = pin!(session.run(&self.statement));
        let mut outcome = timeout(LOCK_TIME_MAX, &mut locking).await;
        let is_opening = format!(
            "SELECT COUNT(*) FROM information_schema.processlist WHERE id = {id} AND COALESCE(state, '') NOT LIKE 'Waiting for%'"
        );
        let deadline = Instant::now() + OPEN_TIME_MAX * self.tables;
        while outcome.is_err() && Instant::now() < deadline && helper.number(&is_opening).await? > 0
        {
            outcome = timeout(LOCK_TIME_MAX / 4, &mut locking).await;
        }
        let mut blockers = Vec::new();
        if outcome.is_err() {
            blockers = helper.texts::<3>(&self.blockers_query).await?;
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
}
