//! Leaves chosen threads of a mysqld almost without CPU time, as an overloaded host does at random. They get the idle
//! scheduling policy, and share one CPU with a busy session of the same mysqld. A busy process would not do, because
//! the kernel may divide a CPU between groups of processes first.

use anyhow::{Context, ensure};
use mysql_async::{Conn, prelude::Queryable};

use crate::testbed::shell::run;

/// Conditions on `performance_schema.threads`.
pub const DUMP_THREADS: &str = "processlist_command LIKE 'Binlog Dump%'";
pub const IO_THREAD: &str = "name = 'thread/sql/replica_io'";
const OWN_THREAD: &str = "processlist_id = CONNECTION_ID()";

/// Starved threads. They are scheduled normally again when this is dropped.
pub struct StarvedThreads {
    session: Conn,
    /// The operating system's ids of the starved threads and of the session's thread.
    ids: Vec<u64>,
    /// The CPUs that the test may use, such as `0-3`.
    cpus: String,
}

impl StarvedThreads {
    pub async fn prepare(mut session: Conn, condition: &str) -> anyhow::Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status")?;
        let mut lines = status.lines();
        let cpus = lines.find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let cpus = cpus.context("no list of CPUs in /proc")?.trim().to_owned();
        let cpu = cpus.split([',', '-']).next().unwrap_or("0").to_owned();
        let starved = thread_ids(&mut session, condition).await?;
        let ids = [starved.clone(), thread_ids(&mut session, OWN_THREAD).await?].concat();
        let threads = Self { session, ids, cpus };
        for id in &threads.ids {
            run(&format!("taskset --pid --cpu-list {cpu} {id}"))?;
        }
        for id in starved {
            run(&format!("chrt --idle --pid 0 {id}"))?;
        }
        Ok(threads)
    }

    /// Keeps the threads' CPU busy for this long.
    pub async fn starve(mut self, ms: u64) {
        let busy = format!("SELECT /*+ MAX_EXECUTION_TIME({ms}) */ BENCHMARK(1e12, RAND())");
        // The time limit ends the statement, with or without an error.
        drop(self.session.query_drop(busy).await);
    }
}

impl Drop for StarvedThreads {
    fn drop(&mut self) {
        // A thread may have ended meanwhile.
        for id in &self.ids {
            drop(run(&format!("chrt --other --pid 0 {id}")));
            drop(run(&format!("taskset --pid --cpu-list {} {id}", self.cpus)));
        }
    }
}

async fn thread_ids(session: &mut Conn, condition: &str) -> anyhow::Result<Vec<u64>> {
    let query = format!("SELECT thread_os_id FROM performance_schema.threads WHERE {condition}");
    let ids: Vec<u64> = session.query(query).await?;
    ensure!(!ids.is_empty(), "mysqld has no thread where {condition}");
    Ok(ids)
}
