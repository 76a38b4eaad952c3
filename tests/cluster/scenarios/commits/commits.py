"""Atomic commits across replica sets, deadlocks between them, and snapshots of both, without faults."""

import os
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from kit.cluster import MAIN, SECOND, USER, Cluster
from kit.expect import Cases, equal, expect, fails, until
from kit.session import HOST, Session
from kit.stage import Stage
from pymysql.constants import CLIENT

from cluster.fixtures.bank import (
    SETS,
    TRANSFERS,
    Bank,
    Tellers,
    require_atomic_commits,
    transfer,
)
from cluster.scenarios import scenario


def prepares(cluster: Cluster) -> int:
    total = 0
    for name in SETS:
        with cluster.admin(cluster.primary(name)) as admin:
            total += int(admin.rows("SHOW GLOBAL STATUS LIKE 'Com_xa_prepare'")[0][1])
    return total


@scenario()
def every_way_to_commit_on_two_replica_sets_is_atomic(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank, cases = Bank(stage), Cases()
    here, there = bank.ids[MAIN][0], bank.ids[SECOND][0]
    touch = f"UPDATE accounts SET balance = balance WHERE id = {there}"
    # What comes before a transfer and behind it, and whether it is committed.
    for before, behind, commits in [
        (["BEGIN"], ["COMMIT"], True),
        (["BEGIN"], ["ROLLBACK"], False),
        (["BEGIN"], ["BEGIN", "ROLLBACK"], True),
        (["BEGIN"], ["COMMIT AND CHAIN", *transfer(next(TRANSFERS), there, here), "ROLLBACK"], True),
        (["BEGIN"], ["ALTER TABLE accounts COMMENT 'changed'", "ROLLBACK"], True),
        (["BEGIN"], ["SET autocommit = 1", "ROLLBACK"], False),
        (["BEGIN"], ["SAVEPOINT s", *transfer(next(TRANSFERS), there, here), "ROLLBACK TO s", "COMMIT"], True),
        (["BEGIN", f"SELECT 1 FROM accounts WHERE id = {here}", "SAVEPOINT s", touch, "ROLLBACK TO s"], ["COMMIT"], True),
        (["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "BEGIN"], ["COMMIT"], True),
        (["START TRANSACTION WITH CONSISTENT SNAPSHOT"], ["COMMIT"], True),
        (["SET sql_mode = 'ANSI', sql_select_limit = 0, completion_type = 'CHAIN'", "BEGIN"], ["COMMIT"], True),
        (["SET autocommit = 0"], ["COMMIT"], True),
        (["SET autocommit = 0", "SELECT * FROM accounts"], ["COMMIT"], True),
        (["SET autocommit = 0", "SET @own = 1"], ["COMMIT"], True),
        (["SET autocommit = 0"], ["SET autocommit = 0", "ROLLBACK"], False),
        (["SET autocommit = 0"], ["SET autocommit = ON", "ROLLBACK"], True),
        (["SET @old = 1", "SET autocommit = 0"], ["SET autocommit = @old", "ROLLBACK"], True),
    ]:
        for ends in ((here, there), (there, here)):
            with cases.case(f"{before} ... {behind} {ends}"), stage.cluster.application(bank.keyspace) as session:
                number, count = next(TRANSFERS), prepares(stage.cluster)
                session.run(*before, *transfer(number, *ends), *behind)
                equal((number in bank.check(), prepares(stage.cluster) - count), (commits, int(commits)), "committed, and prepared")
    for sql in ("SET autocommit = 1, sql_mode = 'bad'", "SET autocommit = 1, autocommit = 0"):
        with cases.case(sql), stage.cluster.application(bank.keyspace) as session:
            number = next(TRANSFERS)
            session.run("SET autocommit = 0", *transfer(number, here, there))
            with fails("1235", "send COMMIT"):
                session.run(sql)
            equal(number in bank.check(), False, "committed by the refused statement")
            session.run("COMMIT")
            equal(number in bank.check(), True, "committed afterwards")
    cases.finish()
    bank.check_servers()


@scenario()
def only_two_writers_pay_for_two_phases(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    cluster, bank = stage.cluster, Bank(stage)
    session, here, there = stage.application(bank.keyspace), bank.ids[MAIN], bank.ids[SECOND]
    lock = "SELECT * FROM accounts WHERE id = {} FOR UPDATE"
    count, inside = prepares(cluster), [next(TRANSFERS), next(TRANSFERS)]
    session.run("BEGIN", *transfer(inside[0], *here[:2]), lock.format(there[0]), "SELECT * FROM accounts", "COMMIT")
    session.run("BEGIN", lock.format(here[0]), *transfer(inside[1], *there[:2]), "COMMIT")
    equal((bank.check(), prepares(cluster) - count), (set(inside), 0), "transfers within one replica set, and their prepares")
    session.run(f"UPDATE accounts SET balance = balance WHERE id IN ({here[0]}, {there[0]})")
    equal(prepares(cluster) - count, 1, "the prepares of one statement with autocommit")
    for of_keyspace, of_session, shown in [("multi", "default", "MULTI"), ("multi", "twopc", "TWOPC"), ("twopc", "multi", "MULTI"), ("default", "default", "TWOPC")]:
        cluster.vtctl("keyspace", "set", bank.keyspace, f"--transaction-mode={of_keyspace}")
        count = prepares(cluster)
        session.run(f"SET transaction_mode = '{of_session}'", "BEGIN", *transfer(next(TRANSFERS), here[0], there[0]), "COMMIT")
        equal((session.value("SELECT @@transaction_mode"), prepares(cluster) - count), (shown, int(shown == "TWOPC")), "the mode, and its prepares")
    reader = stage.application(f"{bank.keyspace}@primary")
    for _ in range(30):
        number = next(TRANSFERS)
        reader.run(f"USE `{bank.keyspace}`", "BEGIN", *transfer(number, here[0], there[0]), "COMMIT", f"USE `{bank.keyspace}@replica`")
        equal(reader.value(f"SELECT COUNT(*) FROM entries WHERE account = {there[0]} AND transfer = {number}"), 1, "its own write on a replica")


@scenario()
def an_unsharded_keyspace_commits_together_with_shards_elsewhere(stage: Stage) -> None:
    cluster, bank, other = stage.cluster, Bank(stage), stage.keyspace("--replica-set", MAIN)
    port, account = min(cluster.routers.values()), bank.ids[SECOND][0]
    session = stage.enter_context(Session(host=HOST, port=port, user=USER, password=cluster.password, client_flag=CLIENT.MULTI_STATEMENTS))
    session.run(f"USE {other}", "CREATE TABLE t (i INT PRIMARY KEY)", "SET transaction_mode = 'twopc'")
    count, balance = prepares(cluster), f"SELECT balance FROM {bank.keyspace}.accounts WHERE id = {account}"
    session.run("BEGIN", "INSERT INTO t VALUES (1)", f"UPDATE {bank.keyspace}.accounts SET balance = 5 WHERE id = {account}")
    if cluster.version < (8, 4):
        with fails("1235", "MySQL 8.4"):
            session.run("COMMIT")
        equal((session.column("SELECT i FROM t"), session.value(balance)), ([], 0), "the rows of a refused commit")
        return
    session.run("INSERT INTO t VALUES (2); COMMIT; INSERT INTO t VALUES (3)", "ROLLBACK")
    equal((session.column("SELECT i FROM t"), session.value(balance), prepares(cluster) - count), ([1, 2, 3], 5, 1), "the rows, and the prepares")
    with fails("1142", "internal"):
        session.run("INSERT INTO vitrail.commit_decisions (id, participants) VALUES ('0', 'main')")
    with fails("1398", "reserved"):
        session.run("XA ROLLBACK 'a', 'b', 5657682")


@scenario()
def statements_that_xa_refuses_still_work(stage: Stage) -> None:
    bank, other = Bank(stage), stage.keyspace("--replica-set", MAIN)
    session, account = stage.application(bank.keyspace), bank.ids[SECOND][0]
    session.run("SET autocommit = 0", "SET @bound = 1", "ALTER TABLE accounts ADD note INT", "TRUNCATE entries", "ANALYZE TABLE accounts")
    session.run("SELECT note FROM accounts", "CREATE INDEX by_note ON accounts (note)", "COMMIT")
    session.run("CREATE TEMPORARY TABLE scratch (i INT)", "INSERT INTO scratch VALUES (1)", "UPDATE accounts SET note = 1", "COMMIT")
    equal(session.value("SELECT COUNT(*) FROM accounts JOIN scratch ON note = i"), 200, "the rows")
    session.run("COMMIT")
    session, add = stage.application(other), f"UPDATE {bank.keyspace}.accounts SET balance = balance + 1 WHERE id = {account}"
    session.run("CREATE TABLE t (i INT PRIMARY KEY)", "BEGIN", "INSERT INTO t VALUES (1)", add, "UNLOCK TABLES", "ROLLBACK")
    session.run("SET autocommit = 0", "SET transaction_mode = 'multi'", "LOCK TABLES t WRITE", "INSERT INTO t VALUES (2)", add, "COMMIT", "UNLOCK TABLES")
    equal((session.column("SELECT i FROM t"), session.value(f"SELECT SUM(balance) FROM {bank.keyspace}.accounts")), ([2], 1), "the rows")


def wait_for_lock(cluster: Cluster, replica_set: str, waiting: int = 1) -> None:
    with cluster.admin(cluster.primary(replica_set)) as admin:
        query = "SELECT COUNT(DISTINCT requesting_engine_transaction_id) FROM performance_schema.data_lock_waits"
        until("a statement waits for a lock", lambda: admin.value(query) >= waiting)


@scenario()
def a_deadlock_between_replica_sets_ends_its_youngest_transaction(stage: Stage) -> None:
    cluster, bank, pool = stage.cluster, Bank(stage), stage.enter_context(ThreadPoolExecutor())
    routers = sorted(cluster.routers)
    old, middle, young = (stage.application(bank.keyspace, routers[it]) for it in (0, len(routers) // 2, -1))
    (a, a2, *_), (b, b2, *_) = bank.ids.values()
    add = "UPDATE accounts SET balance = balance + 1 WHERE id {}".format
    seconds = []

    def is_victim(session: Session, sql: str) -> None:
        began = time.monotonic()
        with fails("1213"):
            session.run(sql)
        seconds.append(round(time.monotonic() - began, 2))
        session.run("COMMIT")

    for closing in (add(f"= {a}"), f"SELECT * FROM accounts WHERE id IN ({a}, {b}) FOR UPDATE", add(f"IN ({a}, {b})")):
        old.run("BEGIN", add(f"= {a}"), "DO SLEEP(0.1)")
        young.run("BEGIN", add(f"= {b}"))
        waiting = pool.submit(old.run, add(f"= {b}"))
        wait_for_lock(cluster, SECOND)
        is_victim(young, closing)
        waiting.result()
        old.run("ROLLBACK")
    # The youngest of three uses only one replica set. Before the cycle closes, a long wait is no deadlock.
    old.run("BEGIN", add(f"= {b}"))
    middle.run("BEGIN", add(f"= {a}"), "DO SLEEP(0.1)")
    young.run("BEGIN", add(f"= {a2}"))
    first, second = pool.submit(middle.run, add(f"= {b}")), pool.submit(old.run, add(f"= {a2}"))
    time.sleep(2)
    expect(not first.done() and not second.done(), "a wait without a cycle was ended")
    is_victim(young, add(f"= {a}"))
    second.result()
    old.run("ROLLBACK")
    first.result()
    middle.run("ROLLBACK")
    # MySQL itself ends a deadlock within a replica set, here in a branch. Its victim has changed fewer rows.
    old.run("BEGIN", add(f"= {a}"), add(f"= {b}"), *[add(f"= {it}") for it in bank.ids[SECOND][2:30]])
    young.run("BEGIN", add(f"= {a2}"), add(f"= {b2}"))
    waiting = pool.submit(old.run, add(f"= {b2}"))
    wait_for_lock(cluster, SECOND)
    is_victim(young, add(f"= {b}"))
    waiting.result()
    old.run("ROLLBACK")
    for _ in range(10):
        young.run("BEGIN", add(f"= {a2}"), add(f"= {b2}"), "ROLLBACK")
    equal(old.value("SELECT COUNT(*) FROM accounts WHERE balance <> 0"), 0, "the rows that the victims have left")
    print(f"    the deadlocks ended after {seconds} s", flush=True)


@scenario()
def a_consistent_snapshot_sees_no_half_of_a_commit(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage, 2000)
    with Tellers(bank, 6) as tellers:
        tellers.start(tellers.audit)
        until("there are many snapshots and commits", lambda: min(len(tellers.snapshots), len(tellers.committed)) >= 100)
        dump = [f"{os.environ['VT_MYSQL_PREFIX']}/bin/mysqldump", "--no-defaults", f"--host={HOST}", f"--port={min(stage.cluster.routers.values())}"]
        dump += [f"--user={USER}", "--single-transaction", "--set-gtid-purged=OFF", "--no-tablespaces", "--column-statistics=0", bank.keyspace, "accounts"]
        for _ in range(15):
            text = subprocess.run(dump, env={"MYSQL_PWD": stage.cluster.password}, capture_output=True, text=True, check=False, timeout=60)
            balances = [int(it) for it in re.findall(r"\(\d+,(-?\d+)\)", text.stdout)]
            equal((text.returncode, len(balances), sum(balances)), (0, 2000, 0), f"the exit code, rows and sum of a dump ({text.stderr})")
    tellers.check()
    equal(set(tellers.errors) - {1213}, set(), "errors")

    def decisions(name: str) -> int:
        with stage.cluster.admin(stage.cluster.primary(name)) as admin:
            return admin.value("SELECT COUNT(*) FROM vitrail.commit_decisions")

    until("the decisions are deleted", lambda: not any(map(decisions, SETS)), pause=0.5)
