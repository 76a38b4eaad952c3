"""Reads by a lookup vindex, and those of stored programs, see whole transactions."""

import itertools
import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pymysql
from kit.cluster import MAIN, SECOND
from kit.expect import Cases, contains, equal, fails, until
from kit.session import Session
from kit.stage import Stage

from cluster.fixtures.bank import Bank, Tellers, require_atomic_commits
from cluster.scenarios import scenario

from .snapshots import COMMITTED, READS

KINDS = ("consistent_lookup", "lookup")


def members(stage: Stage, kind: str) -> Bank:
    """Adds two members of one team, each of whom has an account's id and so its shard."""
    bank = Bank(stage)
    stage.application(bank.keyspace).run(
        "CREATE TABLE member (id BIGINT PRIMARY KEY, number INT NOT NULL, team INT NOT NULL, KEY (number), KEY (team))",
        "ALTER VSCHEMA ON member ADD VINDEX xxhash(id) USING xxhash",
        f"ALTER VSCHEMA ON member ADD VINDEX by_number(number) USING {kind}_unique",
        f"ALTER VSCHEMA ON member ADD VINDEX by_team(team) USING {kind}",
        f"INSERT INTO member VALUES ({bank.ids[MAIN][0]}, 1, 7), ({bank.ids[MAIN][1]}, 2, 7)",
    )
    return bank


@scenario()
def a_row_that_moves_after_its_lookup_is_found(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    cases, admin = Cases(), stage.admin()
    for kind, (mode, found) in itertools.product(KINDS, (("off", 1), ("strict", 2))):
        bank = members(stage, kind)
        reader, writer = stage.application(bank.keyspace), stage.application(bank.keyspace)
        query = "SELECT COUNT(*) FROM member JOIN accounts USING (id) WHERE team = 7"
        reader.run(f"SET vitrail_snapshot = '{mode}'", query)
        with cases.case(f"{kind} with {mode}"), ThreadPoolExecutor() as pool:
            admin.run("LOCK TABLES " + ", ".join(f"`{it}`.accounts WRITE" for it in bank.schemas(admin)))
            read = pool.submit(reader.value, query)
            until("the query waits", lambda: "metadata lock" in str(admin.rows("SHOW PROCESSLIST")))
            writer.run(f"UPDATE member SET id = {bank.ids[SECOND][0]} WHERE number = 1")
            admin.run("UNLOCK TABLES")
            equal(read.result(), found, "the members")
    cases.finish()


@scenario()
def no_read_by_a_lookup_misses_a_row_that_changes_shards(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    outcomes: Counter[tuple[str, ...]] = Counter()
    reads = {"SELECT number FROM member WHERE number = 1": [1], "SELECT COUNT(*) FROM member WHERE team = 7": [2], "SELECT 0 FROM member WHERE number IN (1, 2)": [0, 0]}
    reads |= {"SELECT LAST_INSERT_ID() FROM member WHERE number = 1": [0]}
    for kind in KINDS:
        bank = members(stage, kind)

        def move(session: Session) -> None:
            session.run(f"UPDATE IGNORE member SET id = {random.randrange(200)} WHERE number = {random.choice((1, 2))}", "COMMIT")

        with Tellers(bank, 0) as movers:
            movers.start(move)
            for role, setting in (("", "DO 0"), ("@replica", "DO 0"), ("", "SET autocommit = 0"), ("", f"{COMMITTED}, autocommit = 0")):
                with stage.cluster.application(bank.keyspace + role) as session:
                    until("the replicas have the members", lambda session=session: len(session.rows("SELECT * FROM member")) == 2)
                    session.run(setting)
                    for sql, wanted in list(reads.items()) * READS:
                        try:
                            outcomes[kind, role, setting, sql, "whole" if session.column(sql) == wanted else "torn"] += 1
                        except pymysql.MySQLError as error:
                            outcomes[kind, role, setting, sql, str(error)] += 1
                        session.run("COMMIT")
    equal({key: count for key, count in outcomes.items() if key[-1] != "whole"}, {}, "the reads that were torn or have failed")


@scenario()
def a_read_by_a_lookup_leaves_its_counts_for_the_next_statement(stage: Stage) -> None:
    cases = Cases()
    for kind in KINDS:
        bank = members(stage, kind)
        session, far = stage.application(bank.keyspace), bank.ids[SECOND][0]
        session.run(f"INSERT INTO member VALUES ({far}, 3, 8)")
        for sql, question, wanted in (
            ("SELECT SQL_CALC_FOUND_ROWS id FROM member WHERE number = 3 LIMIT 0", "FOUND_ROWS", 1),
            ("SELECT SQL_CALC_FOUND_ROWS 1 FROM member, (SELECT 1 UNION SELECT 2) AS two WHERE team = 8 LIMIT 1", "FOUND_ROWS", 2),
            (f"SELECT id FROM member WHERE id = {far} AND LAST_INSERT_ID(team) = 0", "LAST_INSERT_ID", 8),
            ("SELECT id FROM member WHERE number = 3 AND LAST_INSERT_ID(team + 1) = 0", "LAST_INSERT_ID", 9),
        ):
            with cases.case(f"{sql} by {kind}"):
                session.run(sql)
                equal(session.value(f"SELECT {question}()"), wanted, question)
        with cases.case("a value that only one replica set computes"):
            try:
                session.run(f"SELECT id FROM accounts WHERE id + 0 = {far} AND LAST_INSERT_ID(balance + 77) = 0")
                equal(session.value("SELECT LAST_INSERT_ID()"), 77, "the id")
            except pymysql.MySQLError as error:
                contains(error, "LAST_INSERT_ID(value) in a query of several")
    cases.finish()


@scenario()
def the_reads_of_stored_programs_agree_with_the_others(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    names = [stage.keyspace(f"--replica-set={it}") for it in (MAIN, SECOND)]
    for name in names:
        stage.application(name).run("CREATE TABLE t (id INT PRIMARY KEY, n INT)", "INSERT INTO t VALUES (1, 0)", "CREATE PROCEDURE p() SELECT n FROM t")
        stage.application(name).run("CREATE FUNCTION f() RETURNS INT READS SQL DATA RETURN (SELECT n FROM t)")
    reader, writer, cases = stage.application(names[0]), stage.application(names[0]), Cases()
    for first in ("CALL p()", "SELECT f()"):
        reader.run("BEGIN")
        before = reader.value(first)
        writer.run("BEGIN", *(f"UPDATE {it}.t SET n = n + 1" for it in names), "COMMIT")
        with cases.case(f"a commit after {first}"), fails("1213"):
            reader.run(f"SELECT n FROM {names[1]}.t")
        reader.run("BEGIN", first)
        equal(reader.value(f"SELECT n FROM {names[1]}.t"), before + 1, "the value without a commit in between")
        reader.run("COMMIT")
    cases.finish()


@scenario()
def the_functions_of_a_sharded_keyspace_are_part_of_its_transactions(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank, cases, admin = Bank(stage), Cases(), stage.admin()
    reader, writer, far = stage.application(bank.keyspace), stage.application(bank.keyspace), f"WHERE id = {bank.ids[SECOND][0]}"
    writer.run(
        "CREATE TABLE t (id INT PRIMARY KEY, n INT)",
        "INSERT INTO t VALUES (1, 0)",
        "CREATE FUNCTION f() RETURNS INT READS SQL DATA RETURN (SELECT n FROM t)",
        "CREATE FUNCTION counted() RETURNS INT DETERMINISTIC BEGIN UPDATE t SET n = n + 1; RETURN 0; END",
    )
    pay = f"UPDATE accounts SET balance = balance + 1 {far}"
    for first in ("SELECT f()", "SELECT f() INTO @n", "SELECT (SELECT f())"):
        with cases.case(first):
            reader.run("BEGIN", first)
            writer.run("BEGIN", "UPDATE t SET n = n + 1", pay, "COMMIT")
            with fails("1213"):
                reader.run(f"SELECT balance FROM accounts {far}")
    with cases.case("a function that writes"):
        marks = f"SELECT BIT_XOR(mark) FROM vitrail.commit_marks WHERE own = '{MAIN}'"
        before = admin.value(marks)
        writer.run("BEGIN", "SELECT counted()", pay, "COMMIT")
        equal(admin.value(marks) != before, True, "whether the commit was atomic")
    cases.finish()
