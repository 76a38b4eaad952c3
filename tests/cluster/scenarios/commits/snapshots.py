"""Reads over several replica sets see whole transactions."""

import itertools
import os
import random
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

import pymysql
from kit.cluster import MAIN, SECOND
from kit.expect import Cases, contains, equal, expect, fails, until
from kit.session import Session
from kit.stage import Stage

from cluster.fixtures.bank import Bank, Tellers, require_atomic_commits, transfer
from cluster.scenarios import scenario

TOTAL = "SELECT SUM(balance) FROM accounts"
JOINED = "SELECT COALESCE(SUM(b.balance), 0) FROM accounts a JOIN accounts b ON b.id = 199 - a.id"
COMMITTED = "SET transaction_isolation = 'READ-COMMITTED'"
READS = int(os.environ.get("SCENARIO_READS", "25"))


def ways_to_read(bank: Bank) -> dict[str, tuple[str, tuple[str, ...], Callable[[Session], object]]]:
    """Each with the end of its database's name, the statements that prepare its session, and the read of the total."""
    halves = [f"{TOTAL} WHERE id IN ({', '.join(map(str, it))})" for it in bank.ids.values()]

    def within(*before: str, queries: list[str]) -> Callable[[Session], object]:
        def read(session: Session) -> object:
            session.run("DO 0", *before)
            total = sum(session.value(it) for it in random.sample(queries, len(queries)))
            session.run("COMMIT")
            return total

        return read

    def locked(session: Session) -> object:
        session.run("LOCK TABLES accounts READ LOCAL")
        total = session.value(TOTAL)
        session.run("UNLOCK TABLES")
        return total

    write = "INSERT INTO visits VALUES (1) ON DUPLICATE KEY UPDATE id = id"
    ways = {}
    for name, setting, read in (
        ("a sum", (), lambda it: it.value(TOTAL)),
        ("a listing", (), lambda it: sum(it.column("SELECT balance FROM accounts"))),
        ("a join", (), lambda it: it.value(JOINED)),
        ("a transaction", (), within("BEGIN", queries=halves)),
        ("without autocommit", ("SET autocommit = 0",), within(queries=halves)),
        ("a consistent snapshot", (), within("START TRANSACTION WITH CONSISTENT SNAPSHOT", queries=halves)),
        ("a sum at READ COMMITTED", (COMMITTED,), lambda it: it.value(TOTAL)),
        ("a transaction at READ COMMITTED", (COMMITTED,), within("BEGIN", queries=[JOINED])),
        ("READ COMMITTED without autocommit", (COMMITTED, "SET autocommit = 0"), within(queries=[TOTAL])),
    ):
        ways |= {name + role: (role, setting, read) for role in ("", "@replica")}
    return ways | {
        "a sum@split": ("@split", (), lambda it: it.value(TOTAL)),
        "into a variable": ("", (), within(f"{TOTAL} INTO @total", queries=["SELECT @total"])),
        "into a variable at READ COMMITTED": ("", (COMMITTED,), within(f"{TOTAL} INTO @total", queries=["SELECT @total"])),
        "into a variable in a transaction": ("", (COMMITTED,), within("BEGIN", f"{TOTAL} INTO @total", queries=["SELECT @total"])),
        "after a write": ("", (), within("BEGIN", write, queries=halves)),
        "under LOCK TABLES": ("", (), locked),
        "beside a locked table": ("", (), within("BEGIN", write, queries=[f"{TOTAL} JOIN visits ON visits.id = 1 FOR SHARE OF visits"])),
        "after a savepoint": ("", (), within("BEGIN", "SAVEPOINT s", queries=halves)),
        "after a write at READ COMMITTED": ("", (COMMITTED,), within("BEGIN", write, queries=[TOTAL])),
    }


@scenario()
def no_way_to_read_sees_a_part_of_a_transfer(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage)
    stage.application(bank.keyspace).run("CREATE TABLE visits (id INT PRIMARY KEY)")
    outcomes: Counter[tuple[str, object]] = Counter()
    with Tellers(bank, 3) as tellers:
        tellers.go_on()
        careless = stage.application(bank.keyspace)
        careless.run("SET vitrail_snapshot = 'off'")
        until("a read without the check is torn", lambda: careless.value(TOTAL) != 0, pause=0)
        for name, (role, setting, read) in ways_to_read(bank).items():
            with stage.cluster.application(bank.keyspace + role) as session:
                session.run("DO 0", *setting)
                for _ in range(READS):
                    try:
                        outcomes[name, "torn" if read(session) else "whole"] += 1
                    except pymysql.MySQLError as error:
                        outcomes[name, error.args] += 1
    tellers.check()
    equal({key: count for key, count in outcomes.items() if key[1] != "whole"}, {}, "the reads that were torn or have failed")


@scenario()
def a_trusted_transaction_fails_once_if_it_reads_a_further_replica_set_too_late(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage)
    one, other = bank.ids[MAIN][0], bank.ids[SECOND][0]
    reader, writer, second = stage.application(bank.keyspace), stage.application(bank.keyspace), stage.admin(stage.cluster.primary(SECOND))
    first = ("BEGIN", f"SELECT balance FROM accounts WHERE id = {one}")

    def total_after_a_transfer(number: int) -> int:
        reader.run(*first)
        writer.run("BEGIN", *transfer(number, one, other), "COMMIT")
        return reader.value(TOTAL)

    equal(total_after_a_transfer(1), 0, "the total")
    for _ in range(110):
        reader.run("COMMIT", *first)
    reader.run("COMMIT", *first)
    equal(second.rows("SELECT trx_id FROM information_schema.innodb_trx WHERE trx_rows_modified = 0"), [], "the transactions on the other replica set")
    reader.run("COMMIT")
    with fails("1213", "further replica set"):
        total_after_a_transfer(2)
    equal(total_after_a_transfer(3), 0, "the total after the trust has ended")


@scenario()
def a_part_that_is_lost_for_good_stops_only_one_reader_and_marks_are_folded(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage)
    admins = [stage.admin(stage.cluster.primary(it)) for it in (MAIN, SECOND)]
    with stage.cluster.admin() as gone:
        gone.run(f"INSERT INTO vitrail.commit_marks VALUES ('{MAIN}', '{SECOND}', CONNECTION_ID(), 12345, NULL)")
        gone.run(f"INSERT INTO vitrail.commit_marks VALUES ('{MAIN}', x'{1:032x}', 0, 0, 'old')")
        number = gone.value("SELECT CONNECTION_ID()")

    def sums() -> set[int]:
        return {it.value(f"SELECT BIT_XOR(mark) FROM vitrail.commit_marks WHERE own = '{own}'") for it, own in zip(admins, (MAIN, SECOND), strict=True)}

    before = sums()
    until("the row is folded", lambda: not admins[0].rows(f"SELECT 1 FROM vitrail.commit_marks WHERE connection = {number} OR note = 'old'"), pause=0.5)
    expect(sums() == before and len(before) == 2, f"the sums were {before}, and are {sums()}")
    equal(stage.application(bank.keyspace).value(TOTAL), 0, "the total")
    equal(len(sums()), 1, "the number of different sums after a read")
    until("there is a finding", lambda: stage.cluster.run_vtctl("doctor").stdout.count(f"only one of {MAIN} and {SECOND}") == 1)
    contains(stage.cluster.run_vtctl("doctor").stdout, "commit-torn")
    # A day passes.
    admins[0].run("UPDATE vitrail.commit_marks SET connection = connection - 90000 WHERE connection > 1 << 62")
    until("the finding has ended", lambda: "commit-torn" not in stage.cluster.run_vtctl("doctor").stdout, pause=0.5)


@scenario()
def a_snapshot_that_no_statement_has_needed_may_be_lost(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage)
    session, second = stage.application(bank.keyspace), stage.admin(stage.cluster.primary(SECOND))
    one, other = bank.ids[MAIN][0], bank.ids[SECOND][0]
    session.run("BEGIN", f"SELECT balance FROM accounts WHERE id = {one} FOR UPDATE", f"SELECT id FROM accounts WHERE id = {one}", "SAVEPOINT s")
    session.run(*transfer(1, one, other), "ROLLBACK TO s", *transfer(2, one, other), "COMMIT")
    session.run("BEGIN", f"SELECT id, balance FROM accounts WHERE id = {one}")
    opened = "SELECT trx_mysql_thread_id FROM information_schema.innodb_trx WHERE trx_rows_modified = 0"
    second.run(f"KILL {until('the other replica set has a snapshot', lambda: second.column(opened), pause=0.2)[0]}")
    session.run(f"SELECT id FROM accounts WHERE id = {one}", *transfer(3, one, other), "COMMIT")
    equal(bank.check(), {2, 3}, "the transfers")


@scenario()
def a_write_that_is_lost_before_the_first_read_fails_its_transaction(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank, cases = Bank(stage), Cases()
    admins = {it: stage.admin(stage.cluster.primary(it)) for it in bank.ids}
    holders = f"SELECT processlist_id FROM performance_schema.data_locks JOIN performance_schema.threads USING (thread_id) WHERE object_schema LIKE '{bank.keyspace}$%'"
    for written, read in itertools.product(((MAIN,), (SECOND,), (MAIN, SECOND), (SECOND, MAIN)), bank.ids):
        for lost in written:
            with cases.case(f"writes to {written}, {lost} lost, a read of {read}"), stage.cluster.application(bank.keyspace) as session:
                session.run("BEGIN", *(f"UPDATE accounts SET balance = balance + 1 WHERE id = {bank.ids[it][0]}" for it in written))
                admins[lost].run(f"KILL {admins[lost].value(holders)}")
                with suppress(pymysql.MySQLError):
                    session.run(f"SELECT balance FROM accounts WHERE id = {bank.ids[read][1]}")
                with fails("9002"):
                    session.run("COMMIT")
    cases.finish()
    equal(stage.application(bank.keyspace).rows("SELECT * FROM accounts WHERE balance <> 0"), [], "the changed accounts")


@scenario()
def a_read_over_replica_sets_leaves_the_session_as_on_one_server(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank, office = Bank(stage), stage.keyspace(f"--replica-set={SECOND}")
    (one, another, *_), other = bank.ids[MAIN], bank.ids[SECOND][0]
    writer, count = stage.application(bank.keyspace), "SELECT COUNT(*) FROM entries"
    session = stage.application(bank.keyspace)
    session.run("SET autocommit = 0", "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ ONLY")
    for number in range(1, 4):
        equal(session.value(count), 2 * number - 2, "the entries at READ COMMITTED")
        writer.run("BEGIN", *transfer(number, one, other), "COMMIT")
    with fails("1792"):
        session.run(f"DELETE FROM entries WHERE account = {one}")

    session = stage.application(bank.keyspace)
    session.run("BEGIN", f"SELECT 1 FROM accounts a JOIN entries e ON e.account = a.id WHERE a.id = {one} FOR UPDATE OF a", "DO 0")
    writer.run("BEGIN", *transfer(4, another, other), "COMMIT")
    equal(session.value(count), 6, "the entries in the snapshot of a locking read")
    session.run("COMMIT")

    with Tellers(bank, 2) as tellers:
        tellers.go_on(5)
        for number in range(20):
            session.run(f"SELECT SUM(balance) AS a{number} INTO @total FROM accounts")
            equal(session.value("SELECT @total"), 0, "the total of a statement that is new to the router")

    stage.application(office).run("CREATE TABLE log (id INT PRIMARY KEY)", "INSERT INTO log VALUES (1)")
    for sql in (f"SELECT COUNT(*) INTO @n FROM {office}.log", f"SET @n = (SELECT COUNT(*) FROM {office}.log)"):
        session = stage.application(bank.keyspace)
        session.run(sql)
        equal(session.value("SELECT @n"), 1, sql)
