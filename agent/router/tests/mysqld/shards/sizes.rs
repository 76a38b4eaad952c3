//! Statements at the size and nesting limits: each succeeds or gets an error naming the limit, and the router survives.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use vt_kit::eventually;

use super::{Testbed, number};
use crate::server::{TestRouter, code};

/// A chain of common table expressions. In the FROM clause `from`, `@` stands for the previous expression's name.
fn chain(length: usize, from: &str) -> String {
    let link = |at: usize| {
        format!(
            ", c{at} AS (SELECT a.id FROM {})",
            from.replace('@', &format!("c{}", at - 1))
        )
    };
    let links: String = (1..=length).map(link).collect();
    format!("WITH c0 AS (SELECT id FROM product){links} SELECT COUNT(*) FROM c{length}")
}

async fn refused(session: &mut Conn, sql: &str, code: u16, words: &str) {
    match session.query_drop(sql).await {
        Err(Error::Server(error)) if error.code == code && error.message.contains(words) => {}
        other => panic!("{sql:.80}: {other:?}"),
    }
}

/// Without a bound, MySQL would search for the best order of these unions for years.
pub async fn large_joins_end(bed: &mut Testbed) {
    let joins =
        (1..40).map(|it| format!(" JOIN product p{it}x ON p{it}x.id = p{}x.amount", it - 1));
    let joined = format!(
        "SELECT COUNT(*) FROM product p0x{}",
        String::from_iter(joins)
    );
    bed.same(&[&joined, &format!("{joined} WHERE p0x.id < 0")])
        .await;
}

pub async fn limits_are_named(bed: &mut Testbed) {
    let nested = |depth: usize| {
        let (open, close) = ("(SELECT id FROM ".repeat(depth), ") AS t".repeat(depth));
        format!("SELECT COUNT(*) FROM {open}product{close}")
    };
    let within = |depth: usize| {
        let open = " AND id IN (SELECT amount FROM product WHERE id = 1".repeat(depth);
        format!(
            "SELECT id FROM product WHERE id = 1{open}{}",
            ")".repeat(depth)
        )
    };
    let enclosed = |depth: usize| {
        let (open, close) = ("(".repeat(depth), ")".repeat(depth));
        format!("SELECT {open}SUM(id){close} FROM product")
    };
    bed.same(&[&chain(20, "@ a"), &nested(60), &within(45), &enclosed(99)])
        .await;
    // Deeper than a server allows, so it is only planned.
    let deepest = format!("VEXPLAIN PLAN {}", chain(98, "@ a"));
    bed.spread.query_drop(deepest).await.unwrap();
    let unions = format!("TABLE product{}", " UNION TABLE product".repeat(2_000));
    let assignments = format!("SET @a = 1{}", ",@a=1".repeat(100_000));
    for (sql, words) in [
        (nested(64), "63 levels of subqueries"),
        (enclosed(101), "100 of parentheses"),
        (enclosed(100_000), "100 of parentheses"),
        (nested(127), "126 parentheses around a query"),
        (chain(2_000, "@ a"), "more than 100 levels"),
        (chain(60, "@ a JOIN @ b"), "more than 2000 uses of tables"),
        (unions, "more than 2000 uses of tables"),
        (
            format!("SELECT {}id FROM product", "- ".repeat(9_999)),
            "100 of parentheses",
        ),
        (assignments, "100,000 assignments"),
        (
            format!("SELECT 1{} FROM product", ", SUM(id)".repeat(4_097)),
            "4096 aggregates",
        ),
    ] {
        refused(&mut bed.spread, &sql, 1235, words).await;
    }

    let small = TestRouter::start(&bed.servers[0], |config| config.memory_max = 4 << 20);
    assert!(
        small
            .topology
            .publish((*bed.router.topology.load()).clone())
    );
    let mut session = Conn::new(small.options("spread")).await.unwrap();
    let list = |count| {
        format!(
            "SELECT COUNT(*) FROM product WHERE amount IN (1{})",
            ",1".repeat(count)
        )
    };
    let variable = format!("SELECT id{} FROM product", ", @long".repeat(100));
    session
        .query_drop("SET @long = REPEAT('a', 100000)")
        .await
        .unwrap();
    for sql in [list(100_000), variable] {
        refused(&mut session, &sql, 1104, "4 MiB (memory_max_mb").await;
    }
    // Each run needs more than half of the memory limit, so the second shows that the first freed it.
    let expected = number(&mut bed.spread, &list(1)).await;
    for _ in 0..2 {
        assert_eq!(number(&mut session, &list(25_000)).await, expected);
    }
}

/// The router has one thread for all sessions here.
pub async fn planning_stalls_no_other_session_and_can_be_killed(bed: &mut Testbed) {
    let router = TestRouter::start(&bed.servers[0], |config| config.threads = 1);
    assert!(
        router
            .topology
            .publish((*bed.router.topology.load()).clone())
    );
    let mut large = Conn::new(router.options("spread")).await.unwrap();
    let (id, mut other) = (large.id(), router.connect().await);
    number(&mut large, "SELECT COUNT(*) FROM product").await;
    let list = ",1".repeat(1_000_000);
    let planning = large.query_drop(format!("SELECT id FROM product WHERE id IN (1{list})"));
    let killing = async {
        eventually("the statement is being planned", async || {
            has_planner_thread()
        })
        .await
        .unwrap();
        other.query_drop(format!("KILL QUERY {id}")).await.unwrap();
    };
    assert_eq!(code(tokio::join!(planning, killing).0), 1317);
    eventually("the planner stops", async || !has_planner_thread())
        .await
        .unwrap();
    number(&mut large, "SELECT COUNT(*) FROM product").await;
}

fn has_planner_thread() -> bool {
    let mut threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
    threads.any(|it| std::fs::read(it.path().join("comm")).is_ok_and(|it| it == b"planner\n"))
}
