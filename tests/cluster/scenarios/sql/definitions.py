"""Once DDL has its answer, no router uses the definitions from before it."""

import time
from collections.abc import Callable
from functools import partial
from itertools import count

import pymysql
from kit.cluster import MAIN, SECOND, USER
from kit.expect import Cases, contains, equal, until
from kit.session import HOST, Session
from kit.stage import Stage
from pymysql.constants import CLIENT

from cluster.fixtures.copies import cut_off_router
from cluster.scenarios import scenario
from cluster.scenarios.alter.alters import connect, run_prepared

RUNS_OF_COLUMNS = "SELECT COALESCE(SUM(count_star), 0) FROM performance_schema.events_statements_summary_by_digest WHERE digest_text LIKE '%information_schema%`columns`%'"


def two_keyspaces(stage: Stage) -> tuple[str, str]:
    sharded = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
    plain = stage.keyspace()
    for name in (sharded, plain):
        stage.application(name).run("CREATE TABLE t (id INT PRIMARY KEY)", "INSERT INTO t VALUES (1), (2), (3), (4)")
    return sharded, plain


def ways_to_run(stage: Stage, name: str) -> dict[str, Callable[[str], object]]:
    session = connect(stage, name, client_flag=CLIENT.MULTI_STATEMENTS)
    return {
        "text": session.run,
        "several statements": lambda sql: session.run(f"DO 1; {sql}", "DO 2"),
        "PREPARE": lambda sql: session.run(f"SET @s = '{sql}'", "PREPARE s FROM @s", "EXECUTE s"),
        "the binary protocol": lambda sql: run_prepared(session, sql),
        "a transaction": lambda sql: session.run("BEGIN", "UPDATE t SET id = id", sql),
        "vtctl": lambda sql: stage.apply(name, sql),
    }


@scenario()
def every_router_has_the_new_columns_when_ddl_has_its_answer(stage: Stage) -> None:
    cluster, cases, numbers = stage.cluster, Cases(), count()
    sharded, plain = two_keyspaces(stage)
    owner = stage.application(plain)
    owner.run("CREATE VIEW v AS SELECT id FROM t")
    query = f"SELECT * FROM t JOIN {plain}.t AS p USING (id) JOIN {plain}.v USING (id) ORDER BY id"
    with cut_off_router(cluster, plain) as port:
        readers = [stage.application(sharded, max(cluster.routers))]
        readers.append(stage.enter_context(Session(host=HOST, port=port, database=sharded, user=USER, password=cluster.password)))

        def check(way: str, change: Callable[[str], object], sql: str) -> None:
            with cases.case(f"{sql} by {way}"):
                before = [len(it.rows(query)[0]) for it in readers * 2]
                change(sql)
                equal([len(it.rows(query)[0]) - 1 for it in readers * 2], before, "the earlier numbers of columns")

        for name in (sharded, plain):
            for way, change in ways_to_run(stage, name).items():
                check(way, change, f"ALTER TABLE t ADD c{next(numbers)} INT")
        check("text", owner.run, "CREATE OR REPLACE VIEW v AS SELECT id, 1 AS one FROM t")
        owner.run("CREATE PROCEDURE p() ALTER TABLE t ADD late INT")
        check("a procedure", owner.run, "CALL p()")
    cases.finish()


@scenario()
def a_session_on_replicas_has_the_columns_that_its_replicas_have(stage: Stage) -> None:
    cluster, cases = stage.cluster, Cases()
    sharded, plain = two_keyspaces(stage)
    replicas = [stage.admin(it) for it in cluster.replicas()]
    writer, query = stage.application(plain), f"SELECT * FROM t JOIN {plain}.t AS p USING (id) ORDER BY id"

    def have(column: str) -> bool:
        return all(column in it.column(f"SHOW COLUMNS FROM {plain}.t") for it in replicas)

    with cut_off_router(cluster, plain) as port:
        reader = stage.application(f"{sharded}@replica", max(cluster.routers))
        cut_off = stage.enter_context(Session(host=HOST, port=port, database=f"{sharded}@replica", user=USER, password=cluster.password))
        for name in (MAIN, SECOND):
            list(cluster.servers(name))
        for width, begin in ((1, "DO 1"), (2, "BEGIN")):
            with cases.case(begin):
                for replica in replicas:
                    stage.callback(replica.run, "UNLOCK INSTANCE")
                    replica.run("LOCK INSTANCE FOR BACKUP")
                cut_off.rows(query)
                writer.run(f"ALTER TABLE t ADD c{width} INT")
                reader.run(begin)
                equal([len(reader.rows(query)[0]) for _ in range(3)], [width] * 3, "the columns while the replicas lag")
                reader.run("COMMIT")
                for replica in replicas:
                    replica.run("UNLOCK INSTANCE")
                until("the replicas have the column", partial(have, f"c{width}"))
                equal([len(it.rows(query)[0]) for it in (reader, cut_off)], [width + 1] * 2, "the columns afterwards")
    cases.finish()


@scenario()
def definitions_are_read_again_only_after_ddl(stage: Stage) -> None:
    sharded, _ = two_keyspaces(stage)
    session, admins = stage.application(sharded), [stage.admin(stage.cluster.primary(it)) for it in (MAIN, SECOND)]

    def is_quiet_for_six_seconds() -> bool:
        before, end = [it.value(RUNS_OF_COLUMNS) for it in admins], time.monotonic() + 6
        while time.monotonic() < end:
            session.rows("SELECT * FROM t ORDER BY id")
            time.sleep(0.05)
        return [it.value(RUNS_OF_COLUMNS) for it in admins] == before

    equal(is_quiet_for_six_seconds(), False, "whether the first query has done without the columns")
    until("the router reads no columns", is_quiet_for_six_seconds)
    for admin in admins:
        for schema in admin.column(f"SHOW DATABASES LIKE '{sharded}$%'"):
            admin.run(f"ALTER TABLE `{schema}`.t ADD direct INT")
    until("the router has the column", lambda: len(session.rows("SELECT * FROM t ORDER BY id")[0]) == 2)


@scenario()
def a_temporary_table_is_not_read_with_the_columns_of_the_table_that_it_hides(stage: Stage) -> None:
    sharded, _ = two_keyspaces(stage)
    session = stage.application(far := stage.keyspace(f"--replica-set={SECOND}"))
    session.run("CREATE TABLE k (id INT PRIMARY KEY)", "CREATE TEMPORARY TABLE k (id INT, z INT)", "INSERT INTO k VALUES (1, 77)", f"USE {sharded}")
    try:
        equal(session.rows(f"SELECT * FROM t JOIN {far}.k USING (id)"), [(1, 77)], "the rows")
    except pymysql.MySQLError as error:
        contains(error, "a temporary table of an unsharded keyspace")
