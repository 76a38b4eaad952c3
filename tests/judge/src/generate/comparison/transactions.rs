//! Transactions of several statements and many rows. The other generated writes have few rows and a transaction each, and are
//! compared before their commit, so they cannot show what a router loses between two statements or at the commit.

use anyhow::Result;
use mysql_async::{Conn, OptsBuilder};

use super::{KEYSPACE, SeedComparison, Side};
use crate::generate::dice::Dice;
use crate::report::Report;

/// Each statement of a transaction gets its own range of ids and phone numbers, so that none fails on a duplicate.
const RANGE: usize = 1_000;

fn statement(dice: &mut Dice, index: usize) -> String {
    // Use enough values that each of four shards gets a long IN list.
    let numbers = 0..dice.between(40, 70);
    let list = Vec::from_iter(numbers.clone().map(|it| it.to_string())).join(", ");
    let filter = format!("{} IN ({list})", dice.word(&["id", "phone", "calls"]));
    let hint = dice.word(&["", "", "/*+ SET_VAR(sort_buffer_size = 300000) */"]);
    match if index == 0 { 0 } else { dice.below(6) } {
        0 => {
            let rows = numbers
                .map(|it| it + index * RANGE)
                .map(|id| format!("({id}, {}, 0)", id + 7));
            format!(
                "INSERT {hint} INTO subscriber VALUES {}",
                Vec::from_iter(rows).join(", ")
            )
        }
        1 => format!(
            "SELECT {hint} * FROM subscriber WHERE {filter} {}",
            dice.word(&["", "FOR UPDATE"])
        ),
        2 => format!(
            "UPDATE subscriber SET phone = id + {} WHERE {filter}",
            index * RANGE * RANGE
        ),
        3 => format!("DELETE {hint} FROM subscriber WHERE {filter} AND id % 3 = 0"),
        _ => format!("UPDATE {hint} subscriber SET calls = calls + 1 WHERE {filter}"),
    }
}

impl SeedComparison {
    /// Runs one generated transaction. With a real router it opens a new session, because the router treats a SET_VAR
    /// hint differently once the session has used that variable.
    pub async fn transaction(&mut self, dice: &mut Dice, report: &mut Report) -> Result<()> {
        let Side::Router(old) = &self.side else {
            return self.compare_transaction(dice, report).await;
        };
        let new =
            Conn::new(OptsBuilder::from_opts(old.opts().clone()).db_name(Some(KEYSPACE))).await?;
        let old = std::mem::replace(&mut self.side, Side::Router(new));
        let done = self.compare_transaction(dice, report).await;
        self.side = old;
        done
    }

    /// Runs a transaction sharded and unsharded. The rows must match, and each must have its lookup table entry.
    async fn compare_transaction(&mut self, dice: &mut Dice, report: &mut Report) -> Result<()> {
        let (begin, end) = *dice.pick(&[
            ("BEGIN", "COMMIT"),
            ("BEGIN", "ROLLBACK"),
            ("SET autocommit = 0", "SET autocommit = 1"),
            ("DO 0", "DO 0"),
        ]);
        let all = Vec::from_iter((0..dice.between(3, 6)).map(|it| statement(dice, it)));
        let mut pairs = Vec::new();
        self.control(begin).await?;
        for sql in &all {
            pairs.push(self.both(sql).await?);
        }
        self.control(end).await?;
        pairs.push(self.both("SELECT * FROM subscriber").await?);
        let (phones, _) = self.both("SELECT phone FROM subscriber").await?;
        pairs.push((
            phones,
            self.side.run("SELECT phone FROM by_phone", &[]).await?,
        ));
        pairs.push(self.both("DELETE FROM subscriber").await?);
        if let Some((expected, found)) = pairs
            .iter()
            .find(|it| it.0.code().is_some() || !it.0.is_like(&it.1))
        {
            self.tell(
                &format!("{begin};\n{};\n{end}", all.join(";\n")),
                &expected.beside(found),
                report,
            );
        }
        Ok(())
    }
}
