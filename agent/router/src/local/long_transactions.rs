//! Keeps an ALTER TABLE in the router while a long transaction uses its table. In MySQL, every other statement on that
//! table would wait behind the ALTER. Unlike `run_yielding`, this also suits statements that take long themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vt_interpreter::Row;
use vt_wire::error_code::sql_state;

use crate::backend::Failure;
use crate::backend::own_account::number;
use crate::definitions::Inspector;
use crate::error::{LOCK_WAIT_TIMEOUT, RouterError};
use crate::execute::Executor;

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A transaction is tolerated if it is this many times younger than the wait. So a table that is never free is altered
/// in the end, and a forgotten transaction never stops the others.
const WAIT_FACTOR: u32 = 10;

/// When each lock was first seen, as the time that the ALTER had waited by then. It never reads a clock.
#[derive(Default)]
struct Holders(BTreeMap<Row, Duration>);

impl Holders {
    /// Whether the ALTER may go ahead, if these locks are held after it has waited so long.
    fn allow(&mut self, held: BTreeSet<Row>, waited: Duration) -> bool {
        self.0.retain(|it, _| held.contains(it));
        for lock in held {
            self.0.entry(lock).or_insert(waited);
        }
        let is_young = |seen: &Duration| (waited - *seen) * WAIT_FACTOR < waited;
        self.0.values().all(is_young)
    }
}

/// Returns when the ALTER may be sent. Fails as MySQL would after the session's `lock_wait_timeout`.
pub(super) async fn wait_for(
    executor: &mut Executor<'_>,
    (keyspace, table): (&str, &str),
    sql: &[u8],
) -> Result<(), Failure> {
    let (began, mut holders) = (Instant::now(), Holders::default());
    let Ok(inspector) = Inspector::new(executor.own_account(), keyspace) else {
        return Ok(());
    };
    let tables = inspector
        .locked_with(table)
        .await
        .unwrap_or_else(|_| vec![table.to_owned()]);
    drop(inspector);
    if holders.allow(held(executor, keyspace, &tables).await, Duration::ZERO) {
        return Ok(());
    }
    // The others may be waiting for the rows of this session's transaction.
    executor.check_syntax(sql).await?;
    executor.commit_before(sql).await?;
    let asked =
        "SELECT CAST(CONNECTION_ID() AS BINARY), CAST(@@lock_wait_timeout AS BINARY) LIMIT 1";
    let asked = executor.here(asked);
    let session = executor.result_of(&asked).await?.rows.pop();
    let session = session.unwrap_or_default();
    let limit = Duration::from_secs(number(session.get(1)).unwrap_or(0));
    let process = executor.state.process.clone();
    let _shown = process.show_state("Waiting for table metadata lock");
    while began.elapsed() < limit {
        let pause = (began.elapsed() / WAIT_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        tokio::select! {
            () = sleep(pause) => {}
            () = process.interrupted() => return Err(RouterError::Interrupted.into()),
            () = executor.client.closed() => return Err(Failure::Client(std::io::ErrorKind::ConnectionReset.into())),
        }
        let mut others = held(executor, keyspace, &tables).await;
        // The session itself may have an open HANDLER.
        others.retain(|it| it.first() != session.first());
        if holders.allow(others, began.elapsed()) {
            return Ok(());
        }
    }
    let message = "Lock wait timeout exceeded; try restarting transaction".to_owned();
    Err(RouterError::of_server(LOCK_WAIT_TIMEOUT, sql_state(LOCK_WAIT_TIMEOUT), message).into())
}

/// Empty if the servers cannot be asked: the ALTER then meets the same trouble, and reports it.
async fn held(executor: &Executor<'_>, keyspace: &str, tables: &[String]) -> BTreeSet<Row> {
    match Inspector::new(executor.own_account(), keyspace) {
        Ok(inspector) => inspector.holders_of(tables).await.unwrap_or_default(),
        Err(_) => BTreeSet::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many looks, 100 ms apart, the ALTER goes ahead, if each transaction lasts for so many of them.
    fn looks(lasting: u32) -> Option<u32> {
        let mut holders = Holders::default();
        (0..1_000).find(|look| {
            let lock =
                |start: u32| vec![Some(format!("{start} {}", (look + start) / lasting).into())];
            let held = BTreeSet::from_iter((0..lasting.min(20)).map(lock));
            holders.allow(held, Duration::from_millis(100) * *look)
        })
    }

    #[test]
    fn an_alter_passes_short_transactions_at_once_long_ones_later_and_a_forgotten_one_never() {
        assert!(Holders::default().allow(BTreeSet::new(), Duration::ZERO));
        assert_eq!([1, 20, 5_000].map(looks), [Some(1), Some(191), None]);
    }
}
