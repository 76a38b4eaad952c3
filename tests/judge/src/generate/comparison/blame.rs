//! Decides whether a difference is the shards' fault or MySQL's, and looks for a shorter statement that shows it.

use anyhow::Result;
use mysql_async::Value;
use mysql_async::prelude::Queryable;

use super::SeedComparison;
use crate::generate::differences::with_zeroed_dates;
use crate::nondeterminism::{Judgement, has_order};
use crate::shrink::smaller;
use crate::statement_result::{Difference, StatementResult, run_with};
use crate::warnings::{self, Warnings};

/// The maximum number of attempts to shrink a statement that gave a wrong result.
const TRIES: usize = 150;
const UNTRANSFORMED: &str = "SET optimizer_switch = 'semijoin=off,materialization=off'";
/// Without this mode, a temporary table keeps a date with a zero part, also to count distinct values.
const KEEPS_DATES: &str =
    "SET sql_mode = REPLACE(REPLACE(@@sql_mode, 'TRADITIONAL', ''), 'NO_ZERO_IN_DATE', '')";

impl SeedComparison {
    pub(super) async fn judge(
        &mut self,
        sql: &str,
        expected: &StatementResult,
        found: &StatementResult,
    ) -> Result<Judgement> {
        match expected.difference(found) {
            None => Ok(Judgement::Right),
            Some(Difference::Order) if !has_order(sql.as_bytes()) => Ok(Judgement::Right),
            Some(Difference::Columns) => self.reordered.judge_names(sql.as_bytes(), found).await,
            _ => Ok(
                match self
                    .reordered
                    .judge(sql.as_bytes(), expected, found)
                    .await?
                {
                    Judgement::Wrong
                        if (expected.is_like(&with_zeroed_dates(found))
                            || sql.contains("COUNT(DISTINCT"))
                            && self.is_answer_with(KEEPS_DATES, sql, found).await? =>
                    {
                        Judgement::Fault
                    }
                    Judgement::Wrong if self.is_answer_with(UNTRANSFORMED, sql, found).await? => {
                        Judgement::Fault
                    }
                    other => other,
                },
            ),
        }
    }

    /// Whether the one server returns the sharded result after this SET statement. The shards keep their settings,
    /// because users get the result that they have returned already.
    async fn is_answer_with(
        &mut self,
        setting: &str,
        sql: &str,
        found: &StatementResult,
    ) -> Result<bool> {
        self.whole.query_drop(setting).await?;
        let again = run_with(&mut self.whole, sql.as_bytes(), &[]).await?;
        let restore = format!("{}, optimizer_switch = DEFAULT", self.session);
        self.whole.query_drop(restore).await?;
        Ok(again.difference(found).is_none() || again.is_like(found) && !has_order(sql.as_bytes()))
    }

    /// Runs a write again without the optimizer's transformations of subqueries, on the one server alone.
    pub(super) async fn change_agrees_untransformed(
        &mut self,
        (sql, values): (&str, &[Value]),
        table: &str,
        found: &StatementResult,
    ) -> Result<bool> {
        self.whole
            .query_drop(format!("ROLLBACK; BEGIN; {UNTRANSFORMED}"))
            .await?;
        let again = run_with(&mut self.whole, sql.as_bytes(), values).await?;
        self.whole
            .query_drop("SET optimizer_switch = DEFAULT")
            .await?;
        let (whole, parts) = self.both(&format!("SELECT * FROM {table}")).await?;
        Ok(again.is_like(found) && whole.is_like(&parts))
    }

    /// Repeats a write that has changed nothing without those transformations, and compares the warnings again.
    pub(super) async fn warns_alike_untransformed(
        &mut self,
        sql: &str,
        found: &Warnings,
    ) -> Result<bool> {
        self.whole.query_drop(UNTRANSFORMED).await?;
        let again = run_with(&mut self.whole, sql.as_bytes(), &[]).await?;
        let expected = warnings::read(&mut self.whole).await?;
        self.whole
            .query_drop("SET optimizer_switch = DEFAULT")
            .await?;
        Ok(matches!(again, StatementResult::Changed(0))
            && warnings::differences(sql, &expected, found).is_empty())
    }

    /// Tries to find a shorter statement that also gives a wrong result, with the same error codes.
    pub(super) async fn shrink(
        &mut self,
        sql: &str,
        codes: (Option<u16>, Option<u16>),
    ) -> Result<String> {
        let mut small = sql.to_owned();
        let mut texts = smaller(sql.as_bytes()).into_iter();
        for _ in 0..TRIES {
            let Some(text) = texts.next() else { break };
            let text = String::from_utf8_lossy(&text).into_owned();
            let (expected, found) = self.both(&text).await?;
            if (expected.code(), found.code()) == codes
                && self.judge(&text, &expected, &found).await? == Judgement::Wrong
            {
                texts = smaller(text.as_bytes()).into_iter();
                small = text;
            }
        }
        Ok(small)
    }
}
