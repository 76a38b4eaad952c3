//! Runs a short ALTER TABLE so that no other session waits behind it for more than a second.
//!
//! While DDL waits for a metadata lock, all other statements on the table wait too. So it gives up after a second,
//! pauses, and tries again, for as long as the session's own `lock_wait_timeout`.

use std::{rc::Rc, time::Duration};

use tokio::time::{Instant, sleep};
use vt_wire::error_code::UNKNOWN_ERROR;
use vt_wire::packet::HEADER_LENGTH;
use vt_wire::response::ERR_BYTE;
use vt_wire::scanner::Summary;

use super::DdlRun;
use crate::analysis::analyse;
use crate::backend::Failure;
use crate::backend::internal::server_error;
use crate::catalog::is_sharded;
use crate::definitions::{announce_ddl, may_outdate};
use crate::error::{LOCK_WAIT_TIMEOUT, RouterError};
use crate::execute::requests::unsharded_target;
use crate::execute::{Executor, Reply, ServerStatement};

const SETTING: &[u8] = b"lock_wait_timeout";
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Until when a statement is tried again.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience(Instant);

impl Patience {
    pub(super) async fn ask(
        self,
        executor: &mut Executor<'_>,
        statement: &ServerStatement,
    ) -> Result<(Summary, Vec<u8>), Failure> {
        let mut pause = FIRST_PAUSE;
        loop {
            let outcome = executor.ask(statement).await?;
            let left = self.0.saturating_duration_since(Instant::now());
            if outcome.0.error != Some(LOCK_WAIT_TIMEOUT) || left.is_zero() {
                return Ok(outcome);
            }
            let process = &executor.state.process;
            process.set_state("Waiting for table metadata lock");
            tokio::select! {
                () = sleep(pause.min(left)) => process.set_state(""),
                () = process.interrupted() => return Err(RouterError::Interrupted.into()),
            }
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

/// Runs a client's ALTER TABLE, in an unsharded or a sharded keyspace. A server's error becomes a `Failure`.
pub async fn run_yielding(
    executor: &mut Executor<'_>,
    keyspace: &str,
    sql: &[u8],
) -> Result<Reply, Failure> {
    if executor.state.is_in_transaction() {
        executor.commit_silently().await?;
    }
    let asked = executor.here("SELECT CAST(@@lock_wait_timeout AS BINARY) LIMIT 1");
    let row = executor.result_of(&asked).await?.rows.pop();
    let own = row.and_then(|mut it| it.pop()?).unwrap_or_default();
    let seconds = String::from_utf8_lossy(&own).parse().unwrap_or(0);
    let patience = Patience(Instant::now() + Duration::from_secs(seconds));
    set_timeout(executor, b"1".to_vec());
    let outcome = run(executor, keyspace, sql, patience).await;
    set_timeout(executor, own);
    match outcome? {
        Reply::Packets(answer) if answer.get(HEADER_LENGTH) == Some(&ERR_BYTE) => {
            Err(server_error(&answer, UNKNOWN_ERROR).into())
        }
        reply => Ok(reply),
    }
}

fn set_timeout(executor: &mut Executor<'_>, seconds: Vec<u8>) {
    Rc::make_mut(&mut executor.state.common.settings).insert(SETTING.to_vec(), seconds);
    // Only then does a pinned connection receive the new settings.
    executor.state.forget_places();
}

async fn run(
    executor: &mut Executor<'_>,
    keyspace: &str,
    sql: &[u8],
    patience: Patience,
) -> Result<Reply, Failure> {
    let analysis = analyse(sql, &executor.state.common.lex)?;
    let snapshot = executor.worker.topology.load();
    let has_shards = snapshot.keyspace(keyspace).is_some_and(is_sharded);
    let Some(catalog) = executor.catalog_for(&analysis).filter(|_| has_shards) else {
        let outdates = may_outdate(executor.worker, sql, &executor.state.common.lex);
        let is_elsewhere = keyspace != executor.state.database_name();
        let target = unsharded_target(executor.worker, &[keyspace.to_owned()]);
        let (target, sql) = (target.filter(|_| is_elsewhere), sql.to_vec());
        let (_, answer) = patience
            .ask(executor, &ServerStatement { target, sql })
            .await?;
        if outdates {
            announce_ddl(executor.worker, executor.shared, vec![keyspace.to_owned()]).await;
        }
        return Ok(Reply::Packets(answer));
    };
    let mut ddl = executor
        .ddl_planner()
        .define(&catalog, analysis.traits, sql)?;
    ddl.patience = Some(patience);
    Box::pin(
        DdlRun {
            executor,
            ddl: &ddl,
        }
        .run(1),
    )
    .await
}
