//! Runs the statements of `known.sql`. The generator meets their kinds too seldom for a short run.

use anyhow::Result;

use super::{SeedComparison, refusal};
use crate::generate::{Wish, tables};
use crate::nondeterminism::Judgement;
use crate::report::Report;
use crate::server::Server;

const STATEMENTS: &str = include_str!("known.sql");

impl SeedComparison {
    pub async fn run_known(server: &Server, wish: &Wish, report: &mut Report) -> Result<()> {
        let tables = tables::fixed_tables();
        let mut comparison = Self::open(server, &tables, 4, wish.router.clone()).await?;
        let lines = STATEMENTS.lines();
        for line in lines.filter(|it| !it.is_empty() && !it.starts_with("--")) {
            if line.starts_with("SET ") {
                comparison.set_session(line).await?;
                continue;
            }
            // A write can run only once.
            for sets in if line.contains("SELECT") && !line.contains(" INTO ") {
                1..=2
            } else {
                2..=2
            } {
                comparison.spread(sets, format!("known.sql, {sets} sets"));
                comparison.compare_known(line, report).await?;
            }
        }
        Ok(())
    }

    async fn compare_known(&mut self, line: &str, report: &mut Report) -> Result<()> {
        let (sql, remark) = line.split_once(" -- ").unwrap_or((line, ""));
        self.control("BEGIN").await?;
        let (expected, found) = self.both(sql).await?;
        let sent = self.side.sent();
        let is_same = expected.difference(&found).is_none();
        if is_same && expected.code().is_none() {
            self.compare_warnings((sql, &expected), report).await?;
        }
        let is_right = match remark {
            "refused" => refusal(sql, &expected, &found).is_some(),
            "varies" => matches!(
                self.judge(sql, &expected, &found).await?,
                Judgement::Right | Judgement::Fault
            ),
            code => is_same && expected.code() == code.parse().ok(),
        };
        if !is_right {
            self.tell(line, &(expected.beside(&found) + &sent), report);
        }
        self.control("COMMIT").await
    }
}
