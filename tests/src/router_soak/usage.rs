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

/// A server that is well answers by then.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
/// Early and late are these parts of all looks. What is before early is warming up.
const PARTS: usize = 4;
/// With fewer looks everything is warming up.
const LOOKS_MIN: usize = 24;
const SERVERS: &str = "all servers";

/// Memory that is the routers' own may grow by so much between the early and the late part.
const GROWTH_PERCENT: u64 = 10;
const GROWTH_KIB: u64 = 8 << 10;
/// Of all else there may be so much more when everybody has left than before anybody came.
const MORE_AT_REST: u64 = 8;
/// Connections that nobody uses are ended by then.
const REST_TIME_MAX: Duration = Duration::from_secs(150);
const REST_PAUSE: Duration = Duration::from_secs(5);

const RESIDENT: &str = "resident memory in KiB";
const FILES: &str = "open files";
const CONNECTIONS: &str = "connections";
const STATEMENTS: &str = "prepared statements";

/// What there is of each thing, by whose it is and what.
type Look = BTreeMap<(String, &'static str), u64>;

/// One line of the report.
#[derive(Debug, Serialize)]
pub struct UsageSample {
    pub whose: String,
    pub what: &'static str,
    /// Medians of the second and of the last quarter of all looks.
    pub early: u64,
    pub late: u64,
    pub most: u64,
    /// When everybody had left, if that was waited for.
    pub rest: Option<u64>,
}

/// All looks so far.
pub struct Usage<'a> {
    cluster: &'a LocalCluster,
    /// Name and process of each agent.
    agents: Vec<(String, i32)>,
    tablets: Vec<String>,
    /// Before anybody came.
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

    /// Notes what there is. A server that is down is looked at the next time.
    pub async fn look(&mut self) -> anyhow::Result<()> {
        self.seen.extend(self.count().await?);
        Ok(())
    }

    /// Nothing while a server does not answer. An agent that is gone is an error.
    async fn count(&self) -> anyhow::Result<Option<Look>> {
        let mut look = Look::new();
        for (name, pid) in &self.agents {
            let files = fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64;
            look.insert((name.clone(), RESIDENT), resident_kib(*pid)?);
            look.insert((name.clone(), FILES), files);
        }
        // Of all servers together: connections go where the primary goes.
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

    /// Prepared statements and connections.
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

    /// What there was, and what was wrong with it: memory that grows, and what is left when everybody has left. Short soaks say neither.
    pub async fn end(self) -> anyhow::Result<(Vec<UsageSample>, Vec<String>)> {
        let is_long = self.seen.len() >= LOOKS_MIN;
        let rest = match is_long {
            true => Some(self.rest().await?),
            false => None,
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

    /// What there is when nothing but memory is more than before, or at the end of the time for that.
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

/// The medians of the second and of the last part.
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
    fn early_is_after_warming_up() {
        assert_eq!(early_and_late(&[9, 9, 1, 2, 5, 5, 7, 8]), (2, 8));
        assert_eq!(early_and_late(&[1, 2]), (0, 0));
    }
}
