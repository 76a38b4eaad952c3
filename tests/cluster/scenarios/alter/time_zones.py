"""Replicas compute what workflows and restores copy in the right time zone, and keep theirs for applications."""

import os
import re
import subprocess

from kit.cluster import MAIN, SECOND
from kit.expect import PATIENCE_SECONDS, Cases, Failure, contains, equal, fails
from kit.stage import Stage, vschema_of

from cluster.fixtures.consumer import Consumer
from cluster.fixtures.copies import back_up, catch_up, plain_replica
from cluster.scenarios import scenario
from cluster.scenarios.moves.moves import COPY
from cluster.scenarios.restores.restores import now, restored

from .over_shards import ONLINE, alter_online, sharded

ZONE = "+05:30"
TIMES = """made TIMESTAMP NOT NULL DEFAULT '2020-02-02 02:02:02', seen TIMESTAMP(3) NULL DEFAULT '2021-01-01 00:00:00.5' COMMENT 'x',
    changed TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP, due DATETIME DEFAULT '2022-02-02 00:00:00'"""
SCHEMA = (
    f"CREATE TABLE customer (id INT PRIMARY KEY, n INT, {TIMES}, KEY (made), CHECK (due > '2000-01-01'))",
    f"CREATE TABLE sale (id INT PRIMARY KEY, customer INT, {TIMES}, FOREIGN KEY (customer) REFERENCES customer (id) ON DELETE CASCADE)",
    "CREATE TRIGGER stamp BEFORE INSERT ON customer FOR EACH ROW SET NEW.due = '2023-01-01'",
    "CREATE VIEW recent AS SELECT id, made FROM customer WHERE made > TIMESTAMP '2019-01-01 00:00:00' AND due < NOW()",
    "INSERT INTO customer (id) VALUES (1), (2)",
    "INSERT INTO sale (id, customer) VALUES (1, 1), (2, 2)",
    "ANALYZE TABLE customer UPDATE HISTOGRAM ON made, due",
)


def logged_in_other_zones(stage: Stage) -> list[str]:
    """The statements of the primaries' current binary logs that bring another zone. Then it begins new logs."""
    found = []
    for name in (MAIN, SECOND):
        with stage.cluster.admin(stage.cluster.primary(name)) as admin:
            log = os.path.join(os.path.dirname(admin.value("SELECT @@log_bin_basename")), admin.rows("SHOW BINARY LOGS")[-1][0])
            admin.run("FLUSH LOCAL BINARY LOGS")
        program = f"{os.environ['VT_MYSQL_PREFIX']}/bin/mysqlbinlog"
        text = subprocess.check_output([program, "--no-defaults", log], timeout=PATIENCE_SECONDS).decode(errors="replace")
        found += [it[1] for it in re.findall(r"SET @@session.time_zone='(.*?)'.*\n(?:SET @@.*\n|/\*!8.*\n)*(.{,100})", text) if it[0] != ZONE]
    return found


@scenario(own_cluster=(2, 2), my_cnf=(f"default_time_zone={ZONE}",))
def only_the_servers_time_zone_reaches_the_replicas(stage: Stage) -> None:
    """A replica would compute the generated columns of later transactions in any other zone that it has seen."""
    name, cases = stage.keyspace(), Cases()
    session = stage.application(name)
    session.run(*SCHEMA)
    defaults = "SELECT DEFAULT(made), DEFAULT(seen), DEFAULT(due), made, seen FROM sale WHERE customer = 1"
    wanted = session.rows(defaults)

    def check(keyspace: str, what: str) -> None:
        with cases.case(what):
            equal(logged_in_other_zones(stage), [], "the statements in other zones")
            equal(stage.application(keyspace).rows(defaults), wanted, "the defaults")

    back_up(stage.cluster, MAIN, SECOND)
    check(restored(stage, name, f"--to={now()}"), "a restore")
    for table in ("customer", "sale"):
        workflow = stage.alter(name, table, "ENGINE = InnoDB")
        workflow.wait("ready")
        session.run("UPDATE customer SET n = IFNULL(n, 0) + 1")
        workflow.do("switch")
        workflow.do("back")
        workflow.switch_and_complete()
        check(name, f"a change of {table}")
    move = stage.move(name, SECOND, COPY)
    move.wait("ready")
    move.switch_and_complete()
    check(name, "a move")
    workflow = stage.shard(name, vschema_of(customer=("id", "xxhash"), sale=("customer", "xxhash")))
    workflow.replica_sets = (SECOND,)
    workflow.wait("ready")
    workflow.switch_and_complete()
    check(name, "a sharding")
    cases.finish()


@scenario(own_cluster=(2, 2), my_cnf=(f"default_time_zone={ZONE}",))
def checks_and_generated_columns_are_computed_in_the_zone_of_the_alter(stage: Stage) -> None:
    name, cases = stage.keyspace(), Cases()
    session = stage.application(name)
    for table in "tu":
        session.run(f"CREATE TABLE {table} (id INT PRIMARY KEY, at TIMESTAMP NULL)", f"INSERT INTO {table} VALUES (1, '2020-01-01 01:00')")
    with cases.case("another zone than the server's"):
        other = stage.application(name)
        other.run("SET time_zone = '+09:00'")
        alter_online(other, "ALTER TABLE u ADD hour INT AS (HOUR(at)) STORED COMMENT 'vitrail_one_time_zone'")
        for alias, server in stage.cluster.servers(MAIN):
            equal(server.value(f"SELECT hour FROM {name}.u"), 4, f"the hour on {alias}")
        session.run("DROP TABLE u")
    stage.end_workflows()
    # In UTC, the row is of the year before.
    with cases.case("a check that the row violates"):
        workflow = stage.alter(name, "t", "ADD CHECK (at < '2020-01-01')")
        contains(workflow.wait("stopped", "ready")["error"] or "", "t_chk_1")
        workflow.finish("cancel")
    with cases.case("a check that it meets"):
        workflow = stage.alter(name, "t", "ADD CHECK (at > '2020-01-01')")
        workflow.wait("ready")
        workflow.switch_and_complete()
        move = stage.move(name, SECOND, COPY)
        move.wait("ready")
        move.switch_and_complete()
    cases.finish()


def change(stage: Stage, name: str, table: str, clauses: str) -> None:
    workflow = stage.alter(name, table, clauses)
    workflow.wait("ready")
    workflow.switch_and_complete()


@scenario(own_cluster=(2, 2), my_cnf=(f"default_time_zone={ZONE}",))
def a_string_with_an_offset_is_read_in_the_zone_of_the_alter(stage: Stage) -> None:
    name, cases = stage.keyspace(), Cases()
    session, instant, local = stage.application(name), "2020-01-01T01:00:00+02:00", "'2020-01-01 04:30'"
    for number, (clauses, value) in enumerate(
        (
            ("MODIFY at DATETIME", "at"),
            ("ADD due DATETIME AS (CAST(at AS DATETIME)) STORED COMMENT 'vitrail_one_time_zone'", "due"),
            ("ADD due DATETIME AS (at) STORED COMMENT 'vitrail_one_time_zone'", "due"),
            ("ADD KEY ((CAST(at AS DATETIME))) COMMENT 'vitrail_one_time_zone'", "CAST(at AS DATETIME)"),
            ("ADD CHECK (CAST(at AS DATETIME) > '2020-01-01')", "CAST(at AS DATETIME)"),
        )
    ):
        with cases.case(clauses):
            session.run(f"CREATE TABLE t{number} (id INT PRIMARY KEY, at VARCHAR(40))", f"INSERT INTO t{number} VALUES (1, '{instant}')")
            change(stage, name, f"t{number}", clauses)
            for alias, server in stage.cluster.servers(MAIN):
                equal(server.value(f"SELECT COUNT(*) FROM {name}.t{number} WHERE {value} = {local}"), 1, f"the rows found on {alias}")
        session.run(f"DROP TABLE t{number}")
    session.run("CREATE TABLE t (id INT PRIMARY KEY, n INT, j JSON, due DATETIME AS (CAST(j->>'$.at' AS DATETIME)), KEY (due))")
    session.run(f"INSERT INTO t (id, j) VALUES (1, JSON_OBJECT('at', '{instant}'))")

    def check(what: str) -> None:
        with cases.case(what):
            equal(session.value(f"SELECT COUNT(*) FROM t WHERE due = {local}"), 1, "the rows found by the index")

    change(stage, name, "t", "MODIFY n BIGINT")
    check("another column's change")
    move = stage.move(name, SECOND, COPY)
    move.wait("ready")
    move.switch_and_complete()
    check("a move")
    workflow = stage.shard(name, vschema_of(t=("id", "xxhash")))
    workflow.replica_sets = (SECOND,)
    workflow.wait("ready")
    workflow.switch_and_complete()
    check("a sharding")
    cases.finish()


@scenario(own_cluster=(2, 2), my_cnf=(f"default_time_zone={ZONE}",))
def a_new_index_changes_no_generated_column(stage: Stage) -> None:
    name, cases = stage.keyspace(), Cases()
    session = stage.application(name)
    waived = "COMMENT 'vitrail_one_time_zone'"
    for table, kind in (("t", f"STORED {waived}, CHECK (at > '2020-01-01')"), ("u", f"VIRTUAL, KEY (hour) {waived}")):
        session.run(f"CREATE TABLE {table} (id INT PRIMARY KEY, n INT, at TIMESTAMP NULL, hour INT AS (HOUR(at)) {kind})")
        session.run(f"INSERT INTO {table} (id, at) VALUES (1, '2020-01-01 01:00')")
    with cases.case("a stored column"):
        session.run("SET time_zone = '+09:00'", "INSERT INTO t (id, at) VALUES (2, '2020-01-01 09:00')", ONLINE)
        workflow = stage.alter(name, "t", "ADD KEY (n)")
        contains(workflow.wait("stopped", "ready")["error"] or "", "time_zone")
        workflow.finish("cancel")
    with cases.case("an index on a virtual column"), fails("LOCK=NONE"):
        session.run("ALTER TABLE u ADD KEY (n)")
    stage.end_workflows()
    with cases.case("a move whose rows meet their check only in the server's zone"):
        move = stage.move(name, SECOND, COPY)
        contains(move.wait("stopped", "ready")["error"] or "", "depend on the time zone")
    cases.finish()


@scenario()
def a_default_in_the_hour_that_repeats_does_not_shift(stage: Stage) -> None:
    cases = Cases()
    starts = {
        "a change": lambda name: stage.alter(name, "t", "ENGINE = InnoDB"),
        "a change of its parent": lambda name: stage.alter(name, "parent", "ENGINE = InnoDB"),
        "a sharding": lambda name: stage.shard(name, vschema_of(parent=("id", "xxhash"), t=("parent", "xxhash"))),
        "a move": lambda name: stage.move(name, SECOND, COPY),
    }
    for what, start in starts.items():
        name = stage.keyspace()
        stage.application(name).run(
            "SET time_zone = '+00:00'",
            "CREATE TABLE parent (id INT PRIMARY KEY)",
            "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, parent INT, at TIMESTAMP NOT NULL DEFAULT '2025-10-26 00:30:00', "
            "again TIMESTAMP NOT NULL DEFAULT '2025-10-26 01:30:00', FOREIGN KEY (parent) REFERENCES parent (id))",
        )
        with cases.case(what):
            try:
                error = start(name).wait("stopped", "ready")["error"] or ""
            except Failure as refusal:
                error = str(refusal)
            contains(error, "the hour that repeats")
        stage.end_workflows()
    cases.finish()


@scenario(own_cluster=(2, 2))
def a_replica_of_a_stream_keeps_times_in_the_hour_that_repeats(stage: Stage) -> None:
    cluster, name = stage.cluster, stage.keyspace()
    with plain_replica(cluster, name) as replica:
        replica.run(f"CREATE DATABASE IF NOT EXISTS {name}")
        stage.application(name).run(
            "SET time_zone = '+00:00'",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT, at TIMESTAMP NULL)",
            "INSERT INTO t VALUES (1, 1, '2025-10-26 00:30:00'), (2, 2, '2025-10-26 01:30:00')",
        )
        workflow = stage.alter(name, "t", "MODIFY n BIGINT")
        for command in ("switch", "back", "switch"):
            workflow.do(command)
            catch_up(cluster, replica)
            for server in (stage.admin(), replica):
                found = server.rows(f"SELECT UNIX_TIMESTAMP(at) FROM {name}.t ORDER BY id")
                equal([it[0] for it in found], [1761438600, 1761442200], f"the times after {command}")
        workflow.finish("complete")
    # These statements need the zone.
    for column in ("a TIMESTAMP NULL DEFAULT N'2020/01/01'", "b TIMESTAMP NULL DEFAULT +101", "c DATETIME DEFAULT '2020/01/01 10:00:00-05:00'"):
        consumer = Consumer(stage, name, "*")
        stage.alter(name, "t", f"ADD {column}, FORCE").switch_and_complete()
        contains(consumer.read(), "a workflow switched")
    # The replica would stay in UTC, and compute this column in it.
    stage.application(name).run("CREATE TABLE days (id INT PRIMARY KEY, made TIMESTAMP NULL, day DATE AS (DATE(made)) STORED COMMENT 'vitrail_one_time_zone')")
    consumer, workflow = Consumer(stage, name, "*"), stage.alter(name, "t", "MODIFY n DECIMAL(30)")
    for command in ("switch", "back"):
        workflow.do(command)
        contains(consumer.read(), "a workflow switched")
        consumer = Consumer(stage, name, "*")
    workflow.finish("cancel")


@scenario()
def a_small_table_keeps_times_in_the_hour_that_repeats(stage: Stage) -> None:
    instants = [1761438600, 1761442200]
    for name in (stage.keyspace(), sharded(stage, "t")[0]):
        session, in_utc = stage.application(name), stage.application(name)
        session.run("CREATE TABLE t (id INT PRIMARY KEY, n INT, at TIMESTAMP NULL)", "INSERT INTO t VALUES (5, 5, '2025-07-01')")

        def method(clauses: str, name: str = name) -> str:
            return stage.apply(name, f"ALTER TABLE t {clauses}", "--dry-run")[0]["method"]

        equal(method("MODIFY n BIGINT"), "direct", "the method without such a time")
        in_utc.run("SET time_zone = '+00:00'", "INSERT INTO t VALUES (1, 1, '2025-10-26 00:30:00'), (4, 4, '2025-10-26 01:30:00')")
        for clauses in ("FORCE", "ADD KEY (n)", "MODIFY at DATETIME", "DROP at, MODIFY n BIGINT"):
            equal(method(clauses), "direct", f"the method of {clauses}, which moves no time")
        with fails("daylight saving time"):
            stage.apply(name, "ALTER TABLE t ADD day DATE AS (DATE(at)) STORED COMMENT 'vitrail_one_time_zone'", "--strategy=online")
        stage.apply(name, "ALTER TABLE t MODIFY n BIGINT")
        equal(session.column("SELECT UNIX_TIMESTAMP(at) FROM t WHERE id < 5 ORDER BY id"), instants, "the times after `schema apply`")
