"""Reads by a lookup vindex, and those of stored programs, see whole transactions."""

import itertools
import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pymysql

from ..bank import Bank, Tellers, require_atomic_commits
from ..cluster import MAIN, SECOND
from ..expect import Cases, equal, until
from ..session import Session
from ..stage import Stage, scenario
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


@scenario(355)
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


@scenario(355)
def no_read_by_a_lookup_misses_a_row_that_changes_shards(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    outcomes: Counter[tuple[str, ...]] = Counter()
    reads = {"SELECT number FROM member WHERE number = 1": [1], "SELECT COUNT(*) FROM member WHERE team = 7": [2], "SELECT 0 FROM member WHERE number IN (1, 2)": [0, 0]}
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


@scenario(356)
def the_reads_of_stored_programs_agree_with_the_others(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    names = [stage.keyspace(f"--replica-set={it}") for it in (MAIN, SECOND)]
    for name in names:
        stage.application(name).run("CREATE TABLE t (id INT PRIMARY KEY, n INT)", "INSERT INTO t VALUES (1, 0)", "CREATE PROCEDURE p() SELECT n FROM t")
        stage.application(name).run("CREATE FUNCTION f() RETURNS INT READS SQL DATA RETURN (SELECT n FROM t)")
    reader, writer, cases = stage.application(names[0]), stage.application(names[0]), Cases()
    ways = ("SELECT {}.f()", "SELECT n FROM {}.t")
    for first, second in itertools.product(("CALL {}.p()", *ways), ways):
        with cases.case(f"{first}, then {second}"):
            reader.run("BEGIN")
            before = reader.value(first.format(names[0]))
            writer.run("BEGIN", *(f"UPDATE {it}.t SET n = n + 1" for it in names), "COMMIT")
            try:
                equal(reader.value(second.format(names[1])), before, "the second value")
            except pymysql.MySQLError as error:
                equal(error.args[0], 1213, "the error")
        reader.run("COMMIT")
    cases.finish()
    # Without a commit in between, programs on two replica sets run as they always do.
    reader.run("BEGIN", *(f"SELECT {it}.f()" for it in names), "COMMIT")
