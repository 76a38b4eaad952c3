"""Somebody changes the tables, the copies or the server behind the workflow's back."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pymysql
from kit.cluster import Cluster
from kit.expect import (
    Cases,
    CommandError,
    NotPlayed,
    contains,
    equal,
    expect,
    fails,
    until,
)
from kit.stage import Stage, vschema_of
from kit.workflow import Workflow

from cluster.fixtures.holds import pause_before, start_paused, table_in_use
from cluster.fixtures.shop import KINDS, Shop, keyspace_id, shard_of
from cluster.fixtures.twins import Twins, dump
from cluster.scenarios import scenario


def copy_of(shop: Shop, workflow: Workflow, key: int) -> str:
    """The table that has the copy of a row before the first switch."""
    number = shard_of(keyspace_id(shop.books.items[key].owner)) if workflow.is_sharding else 0
    return f"`{workflow.copies[number]}`.item"


@scenario()
def somebody_writes_into_the_copy(stage: Stage) -> None:
    """An application cannot. An administrator stops the workflow, and `resume` does not make it forget."""
    shop, admin = Shop(stage), stage.admin()
    for kind in KINDS:
        workflow = shop.ready(kind)
        sql = f"UPDATE {copy_of(shop, workflow, 100)} SET n = 99 WHERE id = 100"
        with fails():
            shop.run(sql)
        equal(admin.run(sql), 1, "changed rows")
        contains(workflow.stopped(), "wrote to", "item")
        workflow.do("resume")
        with fails("wrote to"):
            workflow.do("switch")
        workflow.finish("cancel")
    shop.check()


@scenario()
def diff_names_the_one_row_that_was_damaged(stage: Stage) -> None:
    shop, admin = Shop(stage), stage.admin()
    for kind, damage in (("alter", "UPDATE {} SET n = n ^ 1"), ("shard", "UPDATE {} SET n = n ^ 1"), ("shard", "DELETE FROM {}")):
        with shop.load():
            workflow = shop.ready(kind)
            equal(admin.run("SET sql_log_bin = 0", f"{damage.format(copy_of(shop, workflow, 700))} WHERE id = 700"), 1, "damaged rows")
            with fails("table item, row id = 700 differs"):
                workflow.do("diff")
            with fails("has stopped"):
                workflow.do("switch")
            workflow.finish("cancel")
    shop.check()


@scenario()
def diff_raises_no_false_alarm_under_load(stage: Stage) -> None:
    for kind in KINDS:
        shop = Shop(stage)
        with shop.load(pause_seconds=0.005):
            workflow = shop.ready(kind)
            for command in ("switch", "complete"):
                for _ in range(3):
                    expect(workflow.do("diff")["compared"], "the comparison did not end")
                workflow.do(command)
        shop.check(kind, is_switched=True)


# `{0}` is the table that is copied, and `{0}_other` and `{0}_parts` are tables like it.
DDL = {
    "ALTER TABLE": "ALTER TABLE {0} ADD other INT FIRST",
    "TRUNCATE": "TRUNCATE {0}",
    "TRUNCATE in a versioned comment": "/* note */ /*!80000 TRUNCATE TABLE `{0}` */",
    "DROP TABLE": "DROP TABLE {0}_other, {0}",
    "a cut-over as by gh-ost": "RENAME TABLE {0} TO {0}_old, {0}_other TO {0}",
    "CREATE INDEX": "CREATE UNIQUE INDEX i ON {0} (n)",
    "EXCHANGE PARTITION": "ALTER TABLE {0}_parts EXCHANGE PARTITION p0 WITH TABLE {0}",
    "CREATE TRIGGER": "CREATE TRIGGER {0}_set BEFORE INSERT ON {0} FOR EACH ROW SET NEW.n = 7",
    "a foreign key in a new table": "CREATE TABLE {0}_child (id INT PRIMARY KEY, CONSTRAINT {0}_a FOREIGN KEY (id) REFERENCES {0} (id))",
    "a foreign key in another table": "ALTER TABLE {0}_other ADD CONSTRAINT {0}_b FOREIGN KEY (id) REFERENCES {0} (id)",
}


def tables_for_ddl(twins: Twins) -> dict[str, tuple[str, Workflow]]:
    found = {}
    for number, name in enumerate(DDL):
        table = f"t{number}"
        twins.run(
            f"CREATE TABLE {table} (id INT PRIMARY KEY, n INT)",
            f"CREATE TABLE {table}_other LIKE {table}",
            f"CREATE TABLE {table}_parts (id INT PRIMARY KEY, n INT) PARTITION BY HASH (id) PARTITIONS 1",
            f"INSERT INTO {table} VALUES (1, 1), (2, 2)",
        )
        found[name] = (table, twins.alter(table, "MODIFY n BIGINT"))
    for _, workflow in found.values():
        workflow.wait("ready")
    return found


@scenario()
def routers_refuse_ddl_on_a_table_that_is_copied(stage: Stage) -> None:
    twins, cases = Twins(stage), Cases()
    for name, (table, workflow) in tables_for_ddl(twins).items():
        with cases.case(name), fails(f"workflow {workflow.name}"):
            twins.session.run(DDL[name].format(table))
    with fails("workflow"):
        stage.apply(twins.name, DDL["ALTER TABLE"].format("t0"), "--strategy=direct")
    cases.finish()


@scenario()
def ddl_at_the_server_stops_the_workflow(stage: Stage) -> None:
    """The copy keeps its rows until the workflow is cancelled."""
    twins, cases = Twins(stage), Cases()
    for name, (table, workflow) in tables_for_ddl(twins).items():
        with cases.case(name):
            twins.admin.run(f"USE {twins.name}", DDL[name].format(table))
            with fails("has stopped"):
                workflow.do("switch", "--timeout=10")
            equal(len(dump(twins.admin, workflow.copies[0], table)), 2, "rows in the copy")
    cases.finish()


@scenario()
def objects_created_during_a_sharding_are_not_lost(stage: Stage) -> None:
    """Either the workflow refuses to go on, or the object is still there after `complete`."""
    cases = Cases()
    for sql, catalogue in (
        ("CREATE TABLE late (id INT PRIMARY KEY)", "tables WHERE table_name = 'late' AND table_schema"),
        ("CREATE VIEW late AS SELECT 1", "views WHERE table_schema"),
        ("CREATE PROCEDURE late() SELECT 1", "routines WHERE routine_schema"),
    ):
        with cases.case(sql):
            keyspace, admin = stage.keyspace(), stage.admin()
            session = stage.application(keyspace)
            session.run("CREATE TABLE t (id INT PRIMARY KEY)")
            workflow = stage.shard(keyspace, vschema_of(t=("id", "hash")))
            workflow.wait("ready")
            with fails("workflow"):
                session.run(sql)
            admin.run(f"USE {keyspace}", sql)
            with suppress(CommandError):
                workflow.do("switch", "--timeout=10")
                workflow.do("complete")
            expect(admin.value(f"SELECT COUNT(*) FROM information_schema.{catalogue} REGEXP '^{keyspace}([$]|$)'"), "it is gone")
    cases.finish()


@scenario()
def an_administrator_writes_to_the_old_tables(stage: Stage) -> None:
    """A write that blocks the switch is copied. After the switch the old name is gone, and the parked table is guarded."""
    shop, admin = Shop(stage), stage.admin()
    workflow = shop.ready("shard")
    with table_in_use(stage.cluster, shop.name, "item") as writer:
        writer.run(f"USE {shop.name}", shop.change(100, n=1))
        workflow.do("switch", "--no-wait")
        until("an attempt has failed", lambda: workflow.show()["switch_failure"])
        writer.run(shop.change(200, n=2), "COMMIT")
    workflow.wait("switched")
    with fails("1146"):
        admin.run(f"UPDATE {shop.name}.item SET n = 3")
    admin.run(f"UPDATE `{workflow.parked_old}`.item SET n = 3 WHERE id = 300")
    contains(workflow.stopped(), "wrote to")
    with fails("has stopped"):
        workflow.do("back")
    with shop.load():
        workflow.finish("complete")
    shop.check("shard", is_switched=True)


@scenario()
def a_session_writes_the_binary_log_in_another_format(stage: Stage) -> None:
    """Tools such as pt-table-checksum do. The change has to be copied, or the switch has to be refused."""
    twins, cases = Twins(stage), Cases()
    settings = ("binlog_format = STATEMENT", "binlog_row_image = MINIMAL", "binlog_row_image = NOBLOB",
                "binlog_row_value_options = PARTIAL_JSON", "binlog_transaction_compression = ON")
    for number, setting in enumerate(settings):
        table = f"t{number}"
        with cases.case(setting), stage.cluster.admin() as admin:
            twins.run(
                f"CREATE TABLE {table} (j JSON, n INT, id INT PRIMARY KEY)",
                f"INSERT INTO {table} VALUES (JSON_ARRAY(1, REPEAT('a', 99)), 0, 1), ('[1]', 0, 2)",
            )
            workflow = twins.alter(table, "MODIFY n BIGINT")
            workflow.wait("ready")
            admin.run(f"SET SESSION {setting}")
            for keyspace in (twins.name, twins.twin):
                admin.run(f"UPDATE {keyspace}.{table} SET j = JSON_SET(j, '$[0]', 2), n = 1 WHERE id = 1")
            try:
                workflow.do("switch")
                twins.alter_twin(table, "MODIFY n BIGINT")
            except CommandError as error:
                contains(error, "has stopped", "binary log")
            twins.check(table)
    cases.finish()


@scenario()
def the_binary_log_is_purged_behind_a_stopped_workflow(stage: Stage) -> None:
    """It says so and cannot switch. A new workflow succeeds."""
    shop, admin = Shop(stage), stage.admin()
    workflow = stage.alter(shop.name, "item", "MODIFY n TINYINT NOT NULL")
    workflow.wait("ready")
    shop.run(shop.change(100, n=1000))
    contains(workflow.stopped(), "row id = 100")
    shop.run(shop.change(100, n=1), shop.change(200, n=2))
    admin.run("FLUSH BINARY LOGS")
    newest = admin.column("SHOW BINARY LOGS")[-1]

    def is_purged() -> bool:
        # A file stays while a replica reads it.
        with suppress(pymysql.OperationalError):
            admin.run(f"PURGE BINARY LOGS TO '{newest}'")
        return admin.column("SHOW BINARY LOGS")[0] == newest

    equal(len(list(stage.cluster.servers())), 3, "servers that have applied the log")
    until("the logs are purged", is_purged)
    workflow.do("resume")
    with fails("the binary log no longer has"):
        workflow.do("switch")
    workflow.finish("cancel")
    shop.ready("alter").switch_and_complete()
    shop.check("alter", is_switched=True)


@contextmanager
def little_disk(cluster: Cluster, free_mib: int) -> Iterator[None]:
    def resize(size: int) -> None:
        subprocess.run(["mount", "--options-mode=ignore", "-o", f"remount,size={size}", cluster.folder], check=True)

    def reported_mib() -> list[int]:
        return [it["report"]["disk_free_bytes"] >> 20 for it in cluster.vtctl("tablet", "list")]

    usage = shutil.disk_usage(cluster.folder)
    resize(usage.used + (free_mib << 20))
    try:
        until("the tablets report little space", lambda: max(reported_mib()) < 256)
        yield
    finally:
        resize(usage.total)
    until("the tablets report enough space", lambda: min(reported_mib()) > 300)


@scenario()
def the_disk_has_too_little_space(stage: Stage) -> None:
    """No workflow starts, and a running one stops before the disk is full. Applications keep writing."""
    if not stage.cluster.has_own_mount:
        raise NotPlayed("it needs a mount namespace")
    shop, other = Shop(stage), Shop(stage)
    with shop.load() as load:
        workflow = start_paused(stage.cluster, lambda: shop.start("shard"))
        pause_before(workflow, 700)
        with little_disk(stage.cluster, 230):
            for kind in KINDS:
                with fails("free disk space"):
                    other.start(kind)
            contains(workflow.stopped(), "free disk space", "resume")
            load.goes_on()
        workflow.do("resume")
        workflow.do("pace", "fast")
        workflow.switch_and_complete()
    shop.check("shard", is_switched=True)
    other.check()
