//! Sizes mysqld's table caches for the tables that it has, while it runs.
//!
//! Each shard has its own copy of every table, and a connection uses only one of the cache's instances. Once the busy
//! tables do not fit into that, a query over all shards opens each of them again, and takes ten times as long.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use sysinfo::{MemoryRefreshKind, RefreshKind, System};
use tokio::{sync::watch, time::sleep};
use vt_proto::wire::TableCacheOverflow;

use super::{
    admin_conn::{AdminConn, AdminError},
    my_cnf::{include_sets, include_text},
};
use crate::config::Secret;

const PERIOD: Duration = Duration::from_secs(5);
/// The pause is at least this many times as long as counting the tables took, which is slow for very many.
const PAUSE_FACTOR: u32 = 200;
/// The time limit for counting the tables.
const COUNT_TIME_MAX: Duration = Duration::from_secs(20);
/// The memory of one open table with a few dozen columns, roughly.
const OPEN_TABLE_BYTES: u64 = 32 << 10;
/// The caches get at most this part of the host's memory.
const MEMORY_DIVISOR: u64 = 16;
/// Room for MySQL's own tables.
const SYSTEM_TABLES: u64 = 100;
/// Each statement that uses a table at the same time needs its own entry, so one for each table is too few.
const ENTRIES_PER_TABLE: u64 = 2;
/// Files for logs and temporary tables, which InnoDB's tables must leave to them.
const OTHER_FILES: u64 = 1_000;
/// Fewer overflows per second cost too little to be reported.
const OVERFLOWS_PER_S_MIN: u64 = 20;

const OPEN_CACHE: &str = "table_open_cache";

const STATE: &str = "SELECT (SELECT COUNT(*) FROM information_schema.tables \
     WHERE table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')), \
     @@table_open_cache, @@table_open_cache_instances, @@table_definition_cache, @@innodb_open_files, \
     @@open_files_limit, @@max_connections, (SELECT CAST(variable_value AS UNSIGNED) \
     FROM performance_schema.global_status WHERE variable_name = 'Table_open_cache_overflows')";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Caches {
    tables: u64,
    open: u64,
    instances: u64,
    definitions: u64,
    innodb_files: u64,
    files_max: u64,
    connections: u64,
    /// How often a table was closed to make room for another, since mysqld started.
    overflows: u64,
}

impl Caches {
    /// The settings that are too small, with their new values. None is ever lowered.
    fn changes(&self, memory_bytes: u64) -> Vec<(&'static str, u64)> {
        let entries_max = memory_bytes / MEMORY_DIVISOR / OPEN_TABLE_BYTES;
        // Rounded up, so that a migration does not change the settings with every table.
        let tables = (self.tables + SYSTEM_TABLES).next_multiple_of(250);
        let free_files = self
            .files_max
            .saturating_sub(2 * self.connections + OTHER_FILES);
        let open = tables * self.instances * ENTRIES_PER_TABLE;
        let wanted = [
            (OPEN_CACHE, self.open, open.min(entries_max)),
            (
                "table_definition_cache",
                self.definitions,
                tables.min(entries_max),
            ),
            (
                "innodb_open_files",
                self.innodb_files,
                tables.min(free_files),
            ),
        ];
        let too_small = wanted.into_iter().filter(|(_, now, wanted)| now < wanted);
        too_small.map(|(name, _, wanted)| (name, wanted)).collect()
    }

    /// The overflow since `before`, if it is steady and the cache had the same size all the time.
    fn overflow(&self, before: &Self, elapsed: Duration) -> Option<TableCacheOverflow> {
        let per_second = self.overflows.checked_sub(before.overflows)? / elapsed.as_secs().max(1);
        (per_second >= OVERFLOWS_PER_S_MIN && self.open == before.open).then_some(
            TableCacheOverflow {
                per_second,
                size: self.open,
                wanted: (self.tables + SYSTEM_TABLES) * self.instances * ENTRIES_PER_TABLE,
            },
        )
    }
}

/// The task that keeps the caches of one mysqld large enough.
pub struct Sizer {
    pub socket: PathBuf,
    pub password: Secret,
    /// The operator's settings for mysqld. What this file sets is left alone.
    pub include: Option<PathBuf>,
    pub overflow: watch::Sender<Option<TableCacheOverflow>>,
}

impl Sizer {
    pub async fn run(self) {
        let mut before: Option<(Caches, Instant)> = None;
        loop {
            let started = Instant::now();
            let now = try_adjust(&self.socket, &self.password, self.include.as_deref()).await;
            let both = now.as_ref().zip(before);
            let overflow = both.and_then(|(now, (before, at))| now.overflow(&before, started - at));
            self.overflow.send_replace(overflow);
            before = now.map(|it| (it, started));
            let took = now.map_or(Duration::ZERO, |_| started.elapsed());
            sleep((took * PAUSE_FACTOR).clamp(PERIOD, 12 * PERIOD)).await;
        }
    }
}

/// Makes the caches large enough now, without waiting for the [`Sizer`]. A failure is only logged.
pub async fn enlarge(socket: &Path, password: &Secret, include: Option<&Path>) {
    try_adjust(socket, password, include).await;
}

async fn try_adjust(socket: &Path, password: &Secret, include: Option<&Path>) -> Option<Caches> {
    let adjusted = adjust(socket, password, include).await;
    adjusted
        .inspect_err(|error| tracing::debug!(%error, "cannot size mysqld's table caches"))
        .ok()
}

fn memory_bytes() -> u64 {
    let wanted = RefreshKind::nothing().with_memory(MemoryRefreshKind::nothing().with_ram());
    System::new_with_specifics(wanted).map_or(0, |it| it.total_memory())
}

/// Raises the settings that are too small. Returns the state before that.
async fn adjust(
    socket: &Path,
    password: &Secret,
    include: Option<&Path>,
) -> Result<Caches, AdminError> {
    let mut conn = AdminConn::connect(socket, password.expose()).await?;
    let row = conn.row_within(STATE, COUNT_TIME_MAX).await?;
    let number = |at| {
        row.as_ref()
            .and_then(|it| it.get_opt(at)?.ok())
            .unwrap_or(0)
    };
    let caches = Caches {
        tables: number(0),
        open: number(1),
        instances: number(2),
        definitions: number(3),
        innodb_files: number(4),
        files_max: number(5),
        connections: number(6),
        overflows: number(7),
    };
    for (name, value) in caches.changes(memory_bytes()) {
        if include_sets(&include_text(include), name) {
            continue;
        }
        let sql = match name {
            "innodb_open_files" => format!("DO innodb_set_open_files_limit({value})"),
            _ => format!("SET GLOBAL {name} = {value}"),
        };
        match conn.execute(&sql).await {
            Ok(()) => tracing::info!(
                name,
                value,
                tables = caches.tables,
                "raised a setting of mysqld for its tables"
            ),
            // Before 8.0.28, MySQL cannot change `innodb_open_files` while it runs.
            Err(error) => tracing::debug!(name, %error, "cannot raise a setting of mysqld"),
        }
    }
    Ok(caches)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULTS: Caches = Caches {
        tables: 0,
        open: 2_000,
        instances: 4,
        definitions: 1_000,
        innodb_files: 2_000,
        files_max: 65_535,
        connections: 512,
        overflows: 0,
    };

    #[test]
    fn the_caches_grow_with_the_tables_as_far_as_memory_and_the_limit_of_files_allow() {
        let changes = |tables, files_max, gib: u64| {
            let caches = Caches {
                tables,
                files_max,
                ..DEFAULTS
            };
            Vec::from_iter(caches.changes(gib << 30).into_iter().map(|it| it.1))
        };
        assert_eq!(changes(100, 65_535, 64), [0; 0]);
        assert_eq!(changes(32 * 16, 65_535, 64), [6_000]);
        assert_eq!(changes(200 * 16, 65_535, 64), [28_000, 3_500, 3_500]);
        assert_eq!(changes(200 * 16, 5_000, 4), [8_192, 3_500, 2_976]);
        assert_eq!(changes(200 * 16, 1_024, 0), [0; 0]);
    }

    #[test]
    fn only_a_steady_overflow_of_a_cache_that_was_not_just_raised_is_reported() {
        let after = |overflows, open| {
            let before = Caches {
                overflows: 1_000,
                ..DEFAULTS
            };
            let now = Caches {
                overflows,
                open,
                ..DEFAULTS
            };
            now.overflow(&before, PERIOD).map(|it| it.per_second)
        };
        assert_eq!(after(1_500, 2_000), Some(100));
        assert_eq!(after(1_050, 2_000), None);
        assert_eq!(after(1_500, 6_000), None);
        // mysqld was restarted.
        assert_eq!(after(900, 2_000), None);
    }
}
