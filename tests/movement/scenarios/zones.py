"""Replicas compute what workflows and restores copy in the right time zone, and keep theirs for applications."""

import os
import re
import subprocess

from ..cluster import MAIN, SECOND
from ..copies import back_up
from ..expect import PATIENCE_SECONDS, Cases, contains, equal
from ..stage import Stage, scenario, vschema_of
from .moves import COPY
from .over_shards import alter_online
from .restores import now, restored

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


@scenario(250, own_cluster=(2, 2), my_cnf=(f"default_time_zone={ZONE}",))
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


@scenario(255, own_cluster=(2, 2), my_cnf=(f"default_time_zone={ZONE}",))
def checks_and_generated_columns_are_computed_in_the_zone_of_the_alter(stage: Stage) -> None:
    name, cases = stage.keyspace(), Cases()
    session = stage.application(name)
    for table in "tu":
        session.run(f"CREATE TABLE {table} (id INT PRIMARY KEY, at TIMESTAMP NULL)", f"INSERT INTO {table} VALUES (1, '2020-01-01 01:00')")
    with cases.case("another zone than the server's"):
        other = stage.application(name)
        other.run("SET time_zone = '+09:00'")
        alter_online(other, "ALTER TABLE u ADD hour INT AS (HOUR(at)) STORED")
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
