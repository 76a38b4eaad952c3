//! Something happens between two steps of a statement, which meanwhile waits for a row: another session commits, or one
//! of the statement's connections fails.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use tokio::time::timeout;
use vt_kit::eventually;
use vt_proto::row_moves::MoveCounter;
use vt_tests::cluster::local::{LocalCluster, REPLICA_SET, SECOND_SET};

use super::isolation::primary_of;
use super::sharding::create;

/// The keys 1 and 3 are in the two shards of the first replica set, and 11 and 4 in those of the second.
const TABLES: &str = "CREATE TABLE team (id INT PRIMARY KEY, n INT); \
    CREATE TABLE board (id INT PRIMARY KEY, team INT, n INT, FOREIGN KEY (team) REFERENCES team (id)); \
    CREATE TABLE card (id INT PRIMARY KEY, board INT, FOREIGN KEY (board) REFERENCES board (id) ON DELETE CASCADE); \
    CREATE TABLE guest (id INT PRIMARY KEY, team INT, FOREIGN KEY (team) REFERENCES team (id) ON DELETE SET NULL); \
    CREATE TABLE land (id INT PRIMARY KEY, n INT); \
    CREATE TABLE badge (id INT PRIMARY KEY, code INT UNIQUE, land INT, n INT, FOREIGN KEY (land) REFERENCES land (id)); \
    CREATE TABLE purse (id INT PRIMARY KEY, n INT); \
    CREATE TABLE job (id INT, n TINYINT, line INT, PRIMARY KEY (id, line)); \
    CREATE TABLE ticket (number INT AUTO_INCREMENT PRIMARY KEY, id INT); \
    CREATE VIEW total AS SELECT SUM(n) AS n FROM purse; \
    INSERT INTO team VALUES (1, 0), (3, 0); INSERT INTO purse VALUES (1, 100), (3, 100)";
const TRANSFER: &str = "UPDATE purse SET n = n + IF(id = 1, -10, 10) WHERE id IN (1, 3)";
const SUM: &str = "SELECT SUM(n) FROM team";

/// The statement that waits for team 3, what is committed meanwhile, and a query with its answer afterwards.
const RACES: [(&str, &str, &str, i64); 5] = [
    (
        "UPDATE team SET n = (SELECT n FROM purse WHERE purse.id = team.id) WHERE id IN (1, 3)",
        TRANSFER,
        SUM,
        200,
    ),
    (
        "INSERT INTO team SELECT id, n FROM purse WHERE id IN (1, 3) ON DUPLICATE KEY UPDATE n = VALUES(n)",
        TRANSFER,
        SUM,
        200,
    ),
    (
        "REPLACE INTO board VALUES (1, 3, 0)",
        "INSERT INTO board VALUES (1, 1, 0); INSERT INTO card VALUES (1, 1), (3, 1), (4, 1)",
        "SELECT COUNT(*) FROM card",
        0,
    ),
    (
        "INSERT IGNORE INTO board VALUES (11, 3, 0) ON DUPLICATE KEY UPDATE team = 77",
        "INSERT INTO board VALUES (11, 1, 0)",
        "SELECT team FROM board WHERE id = 11",
        1,
    ),
    (
        "UPDATE board STRAIGHT_JOIN team ON team.id = board.team SET board.team = 1, team.n = -1",
        "INSERT INTO team VALUES (7, 0); INSERT INTO board VALUES (2, 7, 0)",
        "SELECT (SELECT n = -1 FROM team WHERE id = 7) = (SELECT team = 1 FROM board WHERE id = 2)",
        1,
    ),
];

struct Scene {
    holder: Conn,
    /// It is at READ COMMITTED.
    waiter: Conn,
    other: Conn,
    watchers: Watchers,
    /// A direct connection to each primary.
    servers: [Conn; 2],
}

/// A connection to each primary that only looks at locks.
struct Watchers([Conn; 2]);

impl Watchers {
    /// Waits until a statement waits for a row of a table whose name is like this.
    async fn see_wait_for(&mut self, table: &str) -> Result<()> {
        let sql = "SELECT 1 FROM performance_schema.data_locks WHERE lock_status = 'WAITING' AND object_name LIKE ?";
        let waits = async || {
            let [first, second] = &mut self.0;
            let found: Option<u8> = first.exec_first(sql, (table,)).await?;
            anyhow::Ok(found.or(second.exec_first(sql, (table,)).await?))
        };
        eventually("a statement waits", waits).await.map(drop)
    }
}

async fn run(conn: &mut Conn, statements: &str) -> Result<()> {
    for sql in statements.split("; ") {
        let done = timeout(Duration::from_secs(20), conn.query_drop(sql)).await;
        done.context(sql.to_owned())?.context(sql.to_owned())?;
    }
    Ok(())
}

async fn expect(conn: &mut Conn, query: &str, expected: i64) -> Result<()> {
    let found: Option<i64> = conn.query_first(query).await?;
    ensure!(found == Some(expected), "{query}: {found:?}");
    Ok(())
}

async fn end_holder_of_jobs(server: &mut Conn) -> Result<()> {
    let holder = "SELECT processlist_id FROM performance_schema.data_locks JOIN performance_schema.threads \
                  USING (thread_id) WHERE object_name = 'job'";
    let id: u64 = eventually("jobs are locked", async || {
        anyhow::Ok(server.query_first(holder).await?)
    })
    .await?;
    run(server, &format!("KILL {id}")).await
}

pub async fn end_as_on_one_server(cluster: &LocalCluster) -> Result<()> {
    let entry =
        |name| format!(r#""{name}": {{"column_vindexes": [{{"column": "id", "name": "hash"}}]}}"#);
    let tables = [
        "team", "board", "card", "guest", "purse", "job", "badge", "ticket",
    ]
    .map(entry);
    let vschema = format!(
        r#"{{"sharded": true, "vindexes": {{"hash": {{"type": "hash"}}}}, "tables": {{"land": {{"type": "reference"}}, {}}}}}"#,
        tables.join(", ")
    );
    create(cluster, "raced", &[REPLICA_SET, SECOND_SET], &vschema).await?;
    let scene = async || Scene::open(cluster).await;
    run(&mut scene().await?.other, TABLES).await?;
    scene().await?.is_overtaken().await?;
    scene().await?.waits_for_the_reader_of_a_copy().await?;
    scene().await?.waits_for_a_new_child().await?;
    scene().await?.keeps_a_parent_that_gets_a_child().await?;
    scene().await?.upserts_a_row_that_comes_back().await?;
    for begin in ["DO 0", "BEGIN"] {
        scene().await?.loses_its_receipt(begin).await?;
        for taking in [
            "INSERT INTO ticket VALUES (?, 4)",
            "UPDATE ticket SET number = ? WHERE id = 4",
        ] {
            scene().await?.loses_its_id(begin, taking).await?;
        }
    }
    scene().await?.loses_a_connection(false).await?;
    scene().await?.loses_a_connection(true).await?;
    for begin in ["DO 0", "BEGIN"] {
        for sql in [
            "SELECT id FROM job FOR UPDATE",
            "UPDATE job SET n = n + 1",
            "DELETE FROM job",
        ] {
            scene().await?.loses_its_locks(begin, sql).await?;
        }
    }
    scene().await?.loses_a_deadlock_for_the_counters().await?;
    scene()
        .await?
        .keeps_the_locks_of_a_failed_beginning()
        .await?;
    scene().await?.reads_a_view_from_its_snapshot().await
}

impl Scene {
    async fn open(cluster: &LocalCluster) -> Result<Self> {
        let router = cluster.routers().await?.remove(0);
        let connect = async || router.connect(Some("raced")).await;
        let direct = async |set| {
            let options = cluster.admin(&primary_of(cluster, set).await?, "mysql")?;
            anyhow::Ok(Conn::new(options).await?)
        };
        let both = async || anyhow::Ok([direct(REPLICA_SET).await?, direct(SECOND_SET).await?]);
        let mut waiter = connect().await?;
        run(&mut waiter, "SET transaction_isolation = 'READ-COMMITTED'").await?;
        Ok(Scene {
            holder: connect().await?,
            other: connect().await?,
            watchers: Watchers(both().await?),
            servers: both().await?,
            waiter,
        })
    }

    async fn is_overtaken(&mut self) -> Result<()> {
        for (statement, meanwhile, query, expected) in RACES {
            let hold = "BEGIN; SELECT 1 FROM team WHERE id = 3 FOR UPDATE";
            run(&mut self.holder, hold).await?;
            let overtaking = async {
                self.watchers.see_wait_for("team").await?;
                run(&mut self.other, meanwhile).await?;
                run(&mut self.holder, "COMMIT").await
            };
            let (waited, overtaken) = tokio::join!(self.waiter.query_drop(statement), overtaking);
            overtaken.context(statement)?;
            waited.context(statement)?;
            let checked = expect(&mut self.other, query, expected).await;
            checked.context(statement)?;
        }
        Ok(())
    }

    async fn waits_for_the_reader_of_a_copy(&mut self) -> Result<()> {
        let rows = "INSERT INTO land VALUES (50, 0); INSERT INTO job VALUES (1, 1, 0)";
        run(&mut self.other, rows).await?;
        let hold = "BEGIN; SELECT 1 FROM `raced$c0_`.land WHERE id = 50 FOR SHARE";
        run(&mut self.servers[1], hold).await?;
        let changing = async {
            let seen = self.watchers.see_wait_for("land").await;
            run(&mut self.other, "UPDATE job SET n = 2").await?;
            run(&mut self.servers[1], "COMMIT").await.and(seen)
        };
        let update = "UPDATE land SET n = (SELECT MAX(n) FROM job) WHERE id = 50";
        tokio::try_join!(run(&mut self.waiter, update), changing)?;
        expect(&mut self.other, "SELECT n FROM land", 2).await?;
        run(&mut self.other, "DELETE FROM job").await
    }

    /// The child's transaction has let go of the parent, as between the two phases of a commit. All rows of its shard
    /// match, so MySQL reads the table instead of the index, where an UPDATE passes over uncommitted rows.
    async fn waits_for_a_new_child(&mut self) -> Result<()> {
        let rows = (100..400).map(|id| format!("({id}, 5)"));
        let rows = Vec::from_iter(rows).join(", ");
        let insert = format!("INSERT INTO team VALUES (5, 0); INSERT INTO guest VALUES {rows}");
        run(&mut self.other, &insert).await?;
        let child =
            "SET foreign_key_checks = 0; BEGIN; INSERT INTO `raced$c0_`.guest VALUES (4, 5)";
        run(&mut self.servers[1], child).await?;
        let committing = async {
            let seen = self.watchers.see_wait_for("guest").await;
            run(&mut self.servers[1], "COMMIT").await.and(seen)
        };
        let deleting = run(&mut self.waiter, "DELETE FROM team WHERE id = 5");
        tokio::try_join!(deleting, committing)?;
        expect(&mut self.other, "SELECT COUNT(team) FROM guest", 0).await
    }

    /// The new row would have no parent, but does not need one, because the deletion of the old row is rolled back.
    async fn upserts_a_row_that_comes_back(&mut self) -> Result<()> {
        run(&mut self.other, "INSERT INTO badge VALUES (1, 7, NULL, 0)").await?;
        for verb in ["INSERT", "INSERT IGNORE"] {
            run(&mut self.holder, "BEGIN; DELETE FROM badge WHERE id = 1").await?;
            let upsert =
                format!("{verb} INTO badge VALUES (4, 7, 99, 0) ON DUPLICATE KEY UPDATE n = n + 1");
            let restoring = async {
                self.watchers.see_wait_for("badge").await?;
                run(&mut self.holder, "ROLLBACK").await
            };
            tokio::try_join!(run(&mut self.waiter, &upsert), restoring)?;
        }
        expect(&mut self.other, "SELECT SUM(n) FROM badge", 2).await
    }

    /// The connection that confirms the search for a duplicate ends, as in a failover. The client can just retry.
    async fn loses_its_receipt(&mut self, begin: &str) -> Result<()> {
        let hold = "BEGIN; SELECT 1 FROM vitrail.commit_decisions FOR UPDATE";
        run(&mut self.servers[1], hold).await?;
        run(&mut self.waiter, begin).await?;
        let meanwhile = async {
            let sql = "SELECT id FROM performance_schema.processlist WHERE info LIKE 'INSERT INTO vitrail.commit_decisions%'";
            let server = &mut self.servers[1];
            let waiting = async || anyhow::Ok(server.query_first(sql).await?);
            let id: u64 = eventually("a receipt waits", waiting).await?;
            run(server, &format!("KILL {id}; COMMIT")).await
        };
        let insert = "INSERT INTO badge VALUES (3, 8, NULL, 0)";
        let (inserted, ended) = tokio::join!(self.waiter.query_drop(insert), meanwhile);
        ended?;
        ensure!(
            matches!(&inserted, Err(mysql_async::Error::Server(it)) if it.code == 9004),
            "{inserted:?}"
        );
        let again = format!("{insert}; COMMIT; DELETE FROM badge WHERE id = 3");
        run(&mut self.waiter, &again).await
    }

    /// An INSERT has got its id and waits for a lock. Meanwhile the statement `taking` stores that id in another shard.
    async fn loses_its_id(&mut self, begin: &str, taking: &str) -> Result<()> {
        let rows = "TRUNCATE ticket; INSERT INTO ticket (id) VALUES (4); INSERT INTO ticket (id) VALUES (1)";
        run(&mut self.other, rows).await?;
        let hold = "BEGIN; SELECT 1 FROM ticket WHERE id = 1 FOR UPDATE";
        run(&mut self.holder, hold).await?;
        let meanwhile = async {
            self.watchers.see_wait_for("ticket").await?;
            run(&mut self.other, &taking.replace('?', "3")).await?;
            run(&mut self.holder, "COMMIT").await
        };
        let insert = format!("{begin}; INSERT INTO ticket (id) VALUES (1); COMMIT");
        tokio::try_join!(run(&mut self.waiter, &insert), meanwhile)?;
        let doubled = "SELECT COUNT(*) - COUNT(DISTINCT number) FROM ticket";
        expect(&mut self.other, doubled, 0).await?;
        expect(&mut self.other, "SELECT SUM(id = 1) FROM ticket", 2).await
    }

    /// Stores a job on each replica set, and locks that of the second.
    async fn hold_a_job(&mut self) -> Result<()> {
        let rows = "DELETE FROM job; INSERT INTO job VALUES (1, 0, 1), (4, 0, 1)";
        run(&mut self.other, rows).await?;
        let hold = "BEGIN; SELECT 1 FROM job WHERE id = 4 FOR UPDATE";
        run(&mut self.holder, hold).await
    }

    /// A statement has to run again, because a row has moved. But its transaction is gone, so it must not.
    async fn loses_a_connection(&mut self, is_in_transaction: bool) -> Result<()> {
        self.hold_a_job().await?;
        // Outside a transaction, a second run would fail halfway.
        let mut moved = 127;
        if is_in_transaction {
            moved = 0;
            run(&mut self.waiter, "BEGIN; INSERT INTO job VALUES (1, 50, 2)").await?;
        }
        let meanwhile = async {
            self.watchers.see_wait_for("job").await?;
            end_holder_of_jobs(&mut self.servers[0]).await?;
            let change = format!("UPDATE job SET id = 11, n = {moved} WHERE id = 4; COMMIT");
            run(&mut self.holder, &change).await
        };
        let update = self.waiter.query_drop("UPDATE job SET n = n + 1");
        let (updated, done) = tokio::join!(update, meanwhile);
        done?;
        let committed = self.waiter.query_drop("COMMIT").await;
        ensure!(
            updated.is_err() && committed.is_err() == is_in_transaction,
            "{updated:?}, {committed:?}"
        );
        expect(&mut self.other, "SELECT SUM(n) FROM job", moved).await
    }

    /// The child arrives in a shard that the subquery has already read.
    async fn keeps_a_parent_that_gets_a_child(&mut self) -> Result<()> {
        let rows = "DELETE FROM board; INSERT INTO board VALUES (1, 1, 0), (4, 1, 0); INSERT INTO card VALUES (4, 4)";
        run(
            &mut self.holder,
            &format!("{rows}; BEGIN; SELECT * FROM card WHERE id = 4 FOR UPDATE"),
        )
        .await?;
        let meanwhile = async {
            self.watchers.see_wait_for("card").await?;
            run(&mut self.holder, "INSERT INTO card VALUES (11, 1); COMMIT").await
        };
        let delete = "DELETE FROM board WHERE NOT EXISTS (SELECT 1 FROM card FORCE INDEX (PRIMARY) WHERE card.board = board.id)";
        tokio::try_join!(run(&mut self.waiter, delete), meanwhile)?;
        expect(&mut self.other, "SELECT COUNT(*) FROM card", 2).await?;
        run(&mut self.other, "DELETE FROM board").await
    }

    /// Only its locks on gaps keep a row from moving to a shard that the statement has already searched.
    async fn loses_its_locks(&mut self, begin: &str, sql: &str) -> Result<()> {
        self.hold_a_job().await?;
        let meanwhile = async {
            self.watchers.see_wait_for("job").await?;
            end_holder_of_jobs(&mut self.servers[0]).await?;
            run(
                &mut self.holder,
                "UPDATE job SET id = 3 WHERE id = 4; COMMIT",
            )
            .await
        };
        let found = async {
            run(&mut self.other, begin).await?;
            let rows = self.other.query::<u64, _>(sql).await?;
            anyhow::Ok(rows.len() as u64 + self.other.affected_rows())
        };
        let (found, done) = tokio::join!(found, meanwhile);
        done?;
        let is_right = found
            .as_ref()
            .map_or_else(|it| it.to_string().contains("9002"), |it| *it == 2);
        ensure!(is_right, "{begin}; {sql}: {found:?}");
        run(&mut self.other, "ROLLBACK").await
    }

    /// The victim is the connection that reads the counters of moves, so no server rolls the statement back.
    async fn loses_a_deadlock_for_the_counters(&mut self) -> Result<()> {
        let [first, last] = [0, 7].map(|slot| MoveCounter::of("raced", b"job").raise(slot));
        run(&mut self.servers[0], &format!("{first}; {last}")).await?;
        self.hold_a_job().await?;
        let meanwhile = async {
            self.watchers.see_wait_for("job").await?;
            run(
                &mut self.servers[0],
                &format!("BEGIN; {last}; {last}; {last}"),
            )
            .await?;
            run(&mut self.holder, "COMMIT").await?;
            self.watchers.see_wait_for("row_moves").await?;
            run(&mut self.servers[0], &format!("{first}; ROLLBACK")).await
        };
        let update = run(&mut self.waiter, "BEGIN; UPDATE job SET n = n + 1; COMMIT");
        tokio::try_join!(update, meanwhile)?;
        expect(&mut self.other, "SELECT SUM(n) FROM job", 2).await
    }

    /// Without autocommit, a statement that fails has begun a transaction all the same.
    async fn keeps_the_locks_of_a_failed_beginning(&mut self) -> Result<()> {
        run(&mut self.waiter, "SET autocommit = 0").await?;
        for failing in [
            "INSERT INTO purse VALUES (1, 0)",
            "UPDATE purse SET n = 1e20 WHERE id = 1",
        ] {
            ensure!(self.waiter.query_drop(failing).await.is_err());
            run(&mut self.waiter, "SELECT n FROM purse WHERE id = 4").await?;
            let locking = "SELECT n FROM purse WHERE id = 1 FOR UPDATE NOWAIT";
            let locked = self.other.query_drop(locking).await;
            let is_held = locked.is_err_and(|it| it.to_string().contains("NOWAIT"));
            ensure!(is_held, "{failing}");
            run(&mut self.waiter, "ROLLBACK").await?;
            run(
                &mut self.other,
                "SELECT n FROM purse WHERE id = 1 FOR UPDATE",
            )
            .await?;
        }
        // This one begins none, but leaves a metadata lock, which must not stay on a connection in the pool.
        ensure!(
            run(&mut self.waiter, "SELECT missing FROM purse WHERE id = 1")
                .await
                .is_err()
        );
        run(
            &mut self.waiter,
            "SELECT n FROM purse WHERE id = 4; ROLLBACK",
        )
        .await?;
        run(
            &mut self.servers[0],
            "LOCK TABLES `raced$_40`.purse WRITE; UNLOCK TABLES",
        )
        .await
    }

    /// MySQL cannot merge this view into the query, and so takes no locks for it.
    async fn reads_a_view_from_its_snapshot(&mut self) -> Result<()> {
        let begin = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
        run(&mut self.holder, begin).await?;
        run(&mut self.other, "UPDATE purse SET n = n + 1").await?;
        expect(&mut self.holder, "SELECT n FROM total FOR UPDATE", 200).await?;
        run(&mut self.holder, "COMMIT").await
    }
}
