//! Notes the keys of the tables for streams that lag, after each DDL. `vt_proto::key_history` explains why.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_proto::atomic_commit::SCHEMA;
use vt_proto::key_history::{CLOCK, KEY_HISTORY, Key};

use super::Recovery;
use super::ddl_watch::ddl_count;
use crate::mysqld::admin_conn::{AdminConn, AdminError};

const PERIOD: Duration = Duration::from_secs(1);
/// The pause is at least this many times as long as reading the keys took, which is slow for very many tables.
const PAUSE_FACTOR: u32 = 30;
/// The keys are also read this often, because the end of DDL in a stored program or a prepared statement is not counted.
const PERIOD_WITHOUT_DDL: Duration = Duration::from_mins(5);
const TIME_MAX: Duration = Duration::from_mins(2);
const KEPT: Duration = Duration::from_hours(24 * 90);
const KEYS_PER_STATEMENT: usize = 200;

/// When the keys were last known to be as the table has them.
#[derive(Clone, Copy)]
struct Look {
    time_us: u64,
    ddl_count: u64,
    read: Instant,
}

pub(super) async fn keep(recovery: &Recovery) {
    let mut last = None;
    loop {
        let started = Instant::now();
        last = if recovery.is_on_duty() && *recovery.is_ready.borrow() {
            look(recovery, last)
                .await
                .inspect_err(|error| tracing::debug!(%error, "cannot note the keys of the tables"))
                .ok()
        } else {
            None
        };
        sleep(
            PERIOD
                .max(started.elapsed() * PAUSE_FACTOR)
                .min(PERIOD_WITHOUT_DDL),
        )
        .await;
    }
}

async fn look(
    recovery: &Recovery,
    last: Option<(AdminConn, Look)>,
) -> Result<(AdminConn, Look), AdminError> {
    let (mut conn, last) = match last {
        Some((conn, last)) => (conn, Some(last)),
        None => (recovery.connect().await?, None),
    };
    let time = conn.rows::<u64>(&format!("SELECT {CLOCK}")).await?.pop();
    let (time_us, ddl_count) = (time.unwrap_or_default(), ddl_count(&mut conn).await?);
    let read = match last {
        Some(last) if last.ddl_count == ddl_count && last.read.elapsed() < PERIOD_WITHOUT_DDL => {
            last.read
        }
        _ => {
            // DDL is counted a moment after its commit.
            let seen_us = last.map_or(0, |it| it.time_us.saturating_sub(100_000));
            note_changes(&mut conn, seen_us).await?;
            Instant::now()
        }
    };
    Ok((
        conn,
        Look {
            time_us,
            ddl_count,
            read,
        },
    ))
}

async fn note_changes(conn: &mut AdminConn, seen_us: u64) -> Result<(), AdminError> {
    let sql = Key::query(Key::MAY_BE_NEEDED);
    let rows = conn.rows_within::<mysql_async::Row>(&sql, TIME_MAX).await?;
    let fields = |row: mysql_async::Row| {
        Vec::from_iter((0..row.len()).map(|at| {
            row.get_opt::<String, _>(at)
                .and_then(Result::ok)
                .unwrap_or_default()
        }))
    };
    let present = BTreeSet::from_iter(
        Key::of_rows(rows.into_iter().map(fields))
            .into_iter()
            .filter(Key::is_needed),
    );
    let table = format!("{SCHEMA}.{KEY_HISTORY}");
    let sql = format!("SELECT definition FROM {table} WHERE gone_us IS NULL");
    let noted = conn.rows_within::<String>(&sql, TIME_MAX).await?;
    let noted = BTreeSet::from_iter(noted.iter().filter_map(|it| Key::parse(it)));

    for keys in Vec::from_iter(present.difference(&noted)).chunks(KEYS_PER_STATEMENT) {
        conn.execute_within(&Key::note(keys.iter().copied()), TIME_MAX)
            .await?;
    }
    for keys in Vec::from_iter(noted.difference(&present)).chunks(KEYS_PER_STATEMENT) {
        let digests = Vec::from_iter(keys.iter().map(|it| it.digest())).join(", ");
        for sql in [
            format!(
                "UPDATE {table} SET seen_us = GREATEST(seen_us, {seen_us}), gone_us = {CLOCK} WHERE digest IN ({digests})"
            ),
            format!(
                "DELETE FROM {table} WHERE gone_us + {} < {CLOCK}",
                KEPT.as_micros()
            ),
        ] {
            conn.execute_within(&sql, TIME_MAX).await?;
        }
    }
    Ok(())
}
