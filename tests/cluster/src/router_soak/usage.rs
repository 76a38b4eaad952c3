//! Samples the resource use of routers and servers during the soak test, and checks whether it grows.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use anyhow::Context;
use mysql_async::{Conn, prelude::Queryable};
use serde::Serialize;
use tokio::time::timeout;

use crate::cluster::local::LocalCluster;

/// A healthy server answers within this time.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
/// The samples are split into this many periods. The first is warm-up; the second is compared with the last.
const PARTS: usize = 4;
/// With fewer samples, the whole run counts as warm-up and growth is not checked.
const LOOKS_MIN: usize = 24;
const SERVERS: &str = "all servers";

/// How much the routers' own memory may grow between the early and the late samples.
const GROWTH_PERCENT: u64 = 10;
const GROWTH_KIB: u64 = 8 << 10;
/// How far open files, connections and other counts may stay above their initial values once clients are gone.
const MORE_AT_REST: u64 = 8;
/// Idle connections are closed within this time.
const REST_TIME_MAX: Duration = Duration::from_secs(150);
const REST_PAUSE: Duration = Duration::from_secs(5);

const RESIDENT: &str = "resident memory in KiB";
const FILES: &str = "open files";
const CONNECTIONS: &str = "connections";
const STATEMENTS: &str = "prepared statements";

/// One sample: the amount of each resource, by owner and resource name.
type Look = BTreeMap<(String, &'static str), u64>;

/// One line of the report.
#[derive(Debug, Serialize)]
pub struct UsageSample {
    pub whose: String,
    pub what: &'static str,
    /// `early` and `late` are the medians of the second and the last quarter of the samples.
    pub early: u64,
    pub late: u64,
    pub most: u64,
    /// The value after all clients have disconnected, if the test waited for that.
    pub rest: Option<u64>,
}

/// The samples of resource use so far.
pub struct Usage<'a> {
    cluster: &'a LocalCluster,
    /// The name and pid of each agent.
    agents: Vec<(String, i32)>,
    tablets: Vec<String>,
    /// The sample taken before any client connected.
    before: Look,
    seen: Vec<Look>,
}

impl<'a> Usage<'a> {
    pub async fn of(cluster: &'a LocalCluster) -> anyhow::Result<Self> {
        let overview = cluster.overview().await?;
        let agents = overview.agents().map(|agent| {
            let pid = agent.pid.with_context(|| format!("{} runs", agent.name))?;
            Ok((agent.name.clone(), pid))
        });
        let mut usage = Self {
            cluster,
            agents: agents.collect::<anyhow::Result<_>>()?,
            tablets: overview
                .agents()
                .filter_map(|agent| agent.tablet.clone())
                .collect(),
            before: Look::new(),
            seen: Vec::new(),
        };
        usage.before = usage.count().await?.context("a server does not answer")?;
        Ok(usage)
    }

    /// Takes a sample, unless a server is down.
    pub async fn look(&mut self) -> anyhow::Result<()> {
        self.seen.extend(self.count().await?);
        Ok(())
    }

    /// Measures resource use. `None` while a server does not answer; an error if an agent has exited.
    async fn count(&self) -> anyhow::Result<Option<Look>> {
        let mut look = Look::new();
        for (name, pid) in &self.agents {
            let files = fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64;
            look.insert((name.clone(), RESIDENT), resident_kib(*pid)?);
            look.insert((name.clone(), FILES), files);
        }
        // Sum over all servers, because connections move with the primary.
        let (mut all_statements, mut all_connections) = (0, 0);
        for tablet in &self.tablets {
            let Ok(Ok((statements, connections))) =
                timeout(ANSWER_TIME_MAX, self.of_server(tablet)).await
            else {
                return Ok(None);
            };
            all_statements += statements;
            all_connections += connections;
        }
        look.insert((SERVERS.to_owned(), STATEMENTS), all_statements);
        look.insert((SERVERS.to_owned(), CONNECTIONS), all_connections);
        Ok(Some(look))
    }

    /// A server's numbers of prepared statements and connections.
    async fn of_server(&self, tablet: &str) -> anyhow::Result<(u64, u64)> {
        let mut session = Conn::new(self.cluster.admin(tablet, "vitrail")?).await?;
        let query = "SELECT VARIABLE_VALUE FROM performance_schema.global_status \
                     WHERE VARIABLE_NAME IN ('Threads_connected', 'Prepared_stmt_count') ORDER BY VARIABLE_NAME";
        let values: Vec<u64> = session.query(query).await?;
        session.disconnect().await?;
        match values[..] {
            [statements, connections] => Ok((statements, connections)),
            _ => anyhow::bail!("{tablet} does not say what it has: {values:?}"),
        }
    }

    /// Returns the report and the failures: memory growth, and resources left after clients are gone. Short soaks check
    /// neither.
    pub async fn end(self) -> anyhow::Result<(Vec<UsageSample>, Vec<String>)> {
        let is_long = self.seen.len() >= LOOKS_MIN;
        let rest = if is_long {
            Some(self.rest().await?)
        } else {
            None
        };
        let mut wrong = Vec::new();
        let mut lines = Vec::new();
        for (key, before) in &self.before {
            let (whose, what) = key;
            let values: Vec<u64> = self.seen.iter().map(|look| look[key]).collect();
            let (early, late) = early_and_late(&values);
            let rest = rest.as_ref().map(|rest| rest[key]);
            if *what == RESIDENT {
                if is_long && late > early + early * GROWTH_PERCENT / 100 + GROWTH_KIB {
                    wrong.push(format!(
                        "{what} of {whose} grows: {early} early, {late} late"
                    ));
                }
            } else if rest.is_some_and(|rest| rest > before + MORE_AT_REST) {
                wrong.push(format!(
                    "{what} of {whose}: {before} before, {rest:?} when all had left"
                ));
            }
            lines.push(UsageSample {
                whose: whose.clone(),
                what,
                early,
                late,
                most: values.iter().copied().max().unwrap_or_default(),
                rest,
            });
        }
        Ok((lines, wrong))
    }

    /// Samples until all counts except memory are back near their initial values, or the timeout expires.
    async fn rest(&self) -> anyhow::Result<Look> {
        let deadline = Instant::now() + REST_TIME_MAX;
        loop {
            let look = self.count().await?.context("a server does not answer")?;
            let is_more = |(key, before): (&(String, &str), &u64)| {
                key.1 != RESIDENT && look[key] > before + MORE_AT_REST
            };
            if Instant::now() >= deadline || !self.before.iter().any(is_more) {
                return Ok(look);
            }
            tokio::time::sleep(REST_PAUSE).await;
        }
    }
}

/// The medians of the second and of the last quarter of the samples.
fn early_and_late(values: &[u64]) -> (u64, u64) {
    let part = values.len() / PARTS;
    let median = |values: &[u64]| {
        let mut values = values.to_vec();
        values.sort_unstable();
        values.get(values.len() / 2).copied().unwrap_or_default()
    };
    (
        median(&values[part..part * 2]),
        median(&values[values.len() - part..]),
    )
}

fn resident_kib(pid: i32) -> anyhow::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let words = line.and_then(|line| line.split_whitespace().next());
    let kib = words.context("find VmRSS")?;
    kib.parse().context("read VmRSS")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_early_median_skips_the_warm_up_samples() {
        assert_eq!(early_and_late(&[9, 9, 1, 2, 5, 5, 7, 8]), (2, 8));
        assert_eq!(early_and_late(&[1, 2]), (0, 0));
    }
}
