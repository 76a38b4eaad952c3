"""Every switch is verified. A write with `sql_log_bin = 0` stands for a change that the log reader drops."""

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from kit.cluster import MAIN, SECOND
from kit.expect import CommandError, contains, equal, expect, fails, until
from kit.faults import frozen, kill
from kit.stage import Stage, vschema_of
from kit.workflow import Move, Workflow, shard_schemas

from cluster.fixtures.shop import LARGE, Shop, keyspace_id, shard_of
from cluster.scenarios import scenario
from cluster.scenarios.moves.splits import start


def unlogged(stage: Stage, *statements: str) -> None:
    with stage.cluster.admin() as admin:
        for sql in statements:
            expect(admin.run("SET sql_log_bin = 0", sql), f"{sql} has changed no row")


def ready(shop: Shop, kind: str) -> Workflow:
    stage = shop.stage
    match kind:
        case "copy" | "clone":
            workflow: Workflow = stage.move(shop.name, SECOND, f"--method={kind}")
        case "tables":
            workflow = start(stage, "tables", "move", "item", f"--from={shop.name}", f"--to={stage.keyspace('--replica-set', SECOND)}")
        case _:
            workflow = shop.start(kind)
    workflow.wait("ready")
    return workflow


def failed_switch(workflow: Workflow, command: str = "switch") -> str:
    workflow.do(command, "--no-wait")
    error = workflow.stopped()
    contains(error, "failed verification")
    return error


@contextmanager
def held_after_switch(stage: Stage, workflow: Workflow) -> Iterator[None]:
    """Switches, and keeps the verification from beginning to read its snapshot."""
    is_move = isinstance(workflow, Move)
    with stage.cluster.admin(stage.cluster.primary(SECOND if is_move else MAIN)) as admin:
        admin.run(f"DO GET_LOCK('{workflow.control}#0', 9)" if is_move else f"LOCK TABLES `{workflow.control}`.verdict WRITE")
        workflow.do("switch", "--no-wait")
        workflow.wait("switched")
        yield


def lose_changes(stage: Stage, kind: str) -> None:
    shop = Shop(stage, LARGE)
    workflow, item = ready(shop, kind), f"{shop.name}.item"
    unlogged(stage, f"UPDATE {item} SET n = 5 WHERE id = 700", f"DELETE FROM {item} WHERE id = 1", f"INSERT INTO {item} VALUES (5000, 1, 5000, 6)")
    error = failed_switch(workflow)
    equal(re.findall(r"row id = (\d+)", error), ["1", "700", "5000"], f"the rows in: {error}")
    until("it is a finding", lambda: "switch-unverified" in stage.cluster.findings(), pause=0.2)
    for command in ("complete", "back"):
        with fails("row id = 700", "--force"):
            workflow.do(command)
    shop.run("UPDATE item SET n = 9 WHERE id = 700")
    workflow.do("resume")
    equal(workflow.stopped(), error, "the error after `resume`")
    old = next(iter(re.findall(r"old copy (\S+)\)", error)), f"`{workflow.parked_old}`.item")
    equal(stage.admin().column(f"SELECT n FROM {old} WHERE id IN (1, 700, 5000) ORDER BY id"), [5, 6], "the old rows")
    equal(workflow.do("complete", "--force")["state"], "completed", kind)


@scenario()
def an_alter_and_a_move_name_lost_changes_and_keep_the_old_rows(stage: Stage) -> None:
    for kind in ("alter", "copy"):
        lose_changes(stage, kind)


@scenario(own_cluster=(2, 2))
def the_other_workflows_name_lost_changes_and_keep_the_old_rows(stage: Stage) -> None:
    for kind in ("clone", "tables", "shard"):
        lose_changes(stage, kind)
    shop = Shop(stage)
    stage.shard(shop.name, vschema_of(item=("id", "hash"))).switch_and_complete()
    split = start(stage, "shard", "split", f"{shop.name}/-40")
    split.wait("ready")
    unlogged(stage, f"UPDATE `{shop.name}$_40`.item SET n = 5 WHERE id = 1")
    contains(failed_switch(split), "row id = 1.")
    split.do("complete", "--force")


@scenario()
def converted_columns_are_verified_in_both_directions(stage: Stage) -> None:
    name = stage.keyspace()
    session = stage.application(name)
    session.run("CREATE TABLE t (id INT PRIMARY KEY, price DECIMAL(9, 4), code INT)", "INSERT INTO t VALUES (1, 1.2345, 1), (2, 2.3456, 2)")
    workflow = stage.alter(name, "t", "MODIFY price DECIMAL(9, 2), MODIFY code VARCHAR(9) FIRST")
    workflow.do("switch")
    workflow.wait_for_verification("passed")
    # The way back does not give rows 1 and 2, and the way there does not give this one.
    session.run("INSERT INTO t VALUES ('007', 3, 3.5)")
    for command in ("back", "switch"):
        workflow.do(command)
        workflow.wait_for_verification("passed")
        workflow.do("diff")
    unlogged(stage, f"UPDATE {name}.t SET price = 7 WHERE id = 2")
    contains(failed_switch(workflow, "back"), "switch: table t, row id = 2.")
    with fails("--force"):
        workflow.do("cancel")
    workflow.do("cancel", "--force")


@scenario()
def a_column_that_is_generated_on_one_side_may_keep_its_values(stage: Stage) -> None:
    name = stage.keyspace()
    session = stage.application(name)
    session.run("CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT AS (id * 2) STORED)", "INSERT INTO t (id, a) VALUES (1, 77), (2, 77)")
    workflow = stage.alter(name, "t", "MODIFY a INT AS (id * 3) STORED, MODIFY b INT")
    workflow.do("switch")
    session.run("UPDATE t SET b = 5 WHERE id = 2")
    for command in ("back", "switch"):
        workflow.do(command)
        workflow.wait_for_verification("passed")


@scenario()
def lookups_generated_columns_and_tables_without_a_key_are_verified(stage: Stage) -> None:
    shop = Shop(stage)
    workflow = shop.ready("shard")
    unlogged(stage, f"DELETE FROM `{shard_schemas(shop.name)[shard_of(keyspace_id(700))]}`.item_tokens WHERE token = 700")
    contains(failed_switch(workflow), "switch: table item, row id = 700.")
    workflow.do("complete", "--force")
    name = stage.keyspace()
    stage.application(name).run("CREATE TABLE bag (n INT)", "INSERT INTO bag VALUES (1), (1)")
    stage.application(name).run("CREATE TABLE t (id INT PRIMARY KEY, part DOUBLE AS (id / 2) STORED)", "INSERT INTO t (id) VALUES (7)")
    move = stage.move(name, SECOND, "--method=copy")
    move.wait("ready")
    unlogged(stage, f"UPDATE {name}.bag SET n = 2")
    admin = stage.admin()
    admin.run("SET sql_log_bin = 0", f"ALTER TABLE {name}.t MODIFY part DOUBLE AS (id / 3) STORED")
    contains(failed_switch(move), "table bag", "has no key", "row id = 7")
    move.do("complete", "--force")


@scenario()
def the_tables_are_compared_as_they_were_at_the_switch(stage: Stage) -> None:
    for kind in ("alter", "copy"):
        shop = Shop(stage)
        workflow = ready(shop, kind)
        unlogged(stage, f"UPDATE {shop.name}.item SET n = 5 WHERE id = 700")
        with held_after_switch(stage, workflow):
            shop.run("UPDATE item SET n = 5 WHERE id IN (100, 700)")
            if kind == "alter":
                # Unlike vtctl, this does not wait for the verification.
                shop.run(f"ALTER VITESS_MIGRATION '00000000_0000_0000_0000_{workflow.id:012x}' CLEANUP")
            else:
                with suppress(CommandError):
                    workflow.do("complete", "--timeout=1s")
            equal(workflow.show()["state"], "completing", kind)
        equal(re.findall(r"row id = (\d+)", workflow.stopped()), ["700"], "the rows that differ")
        workflow.do("complete", "--force")


@scenario()
def an_interrupted_verification_is_made_up_for_before_the_old_tables_go(stage: Stage) -> None:
    for kind, is_damaged in [("alter", False), ("alter", True), ("copy", False), ("copy", True)]:
        shop = Shop(stage)
        workflow = ready(shop, kind)
        if is_damaged:
            unlogged(stage, f"UPDATE {shop.name}.item SET n = 5 WHERE id = 700")
        with held_after_switch(stage, workflow):
            shop.run(shop.change(100, n=1))
            kill(stage.cluster.victims("engine", MAIN if kind == "alter" else SECOND))
        if is_damaged:
            with fails("failed verification", "item"):
                workflow.do("complete")
            workflow.do("complete", "--force")
        else:
            workflow.wait_for_verification("rechecked" if kind == "alter" else "interrupted")
            workflow.finish("complete")
        shop.check_places()


@scenario()
def ddl_before_the_verification_keeps_the_old_table(stage: Stage) -> None:
    shop = Shop(stage)
    workflow = shop.ready("alter")
    with held_after_switch(stage, workflow):
        shop.run("TRUNCATE item")
    contains(workflow.stopped(), "can no longer be compared")
    equal(stage.admin().value(f"SELECT COUNT(*) FROM `{workflow.parked_old}`.item"), len(shop.books.items), "old rows")
    workflow.do("complete", "--force")


@scenario()
def a_write_that_slips_into_the_old_copy_of_a_move_is_reported(stage: Stage) -> None:
    shop, primary = Shop(stage), stage.cluster.primary()
    move, admin = ready(shop, "copy"), stage.admin()
    is_opening = "SELECT COUNT(*) FROM performance_schema.processlist WHERE state LIKE '%commit%' AND info LIKE '/*%READ ONLY = 0'"
    with held_after_switch(stage, move):
        # Leaves time to stop the move between making the old copy writable and renaming it.
        admin.run("SET GLOBAL binlog_group_commit_sync_delay = 500000")
    try:
        until("the old copy is being parked", lambda: admin.value(is_opening), pause=0.01)
        with frozen(stage.cluster.engines(primary)):
            admin.run(f"UPDATE {shop.name}.item SET n = 5 WHERE id = 700")
    finally:
        admin.run("SET GLOBAL binlog_group_commit_sync_delay = 0")
    contains(move.stopped(), "has written to the old copy", "item")
    equal(admin.value(f"SELECT n FROM {shop.name}.item WHERE id = 700"), 5, "the old row")
    move.do("complete", "--force")


@scenario()
def switches_under_load_pass_their_verification(stage: Stage) -> None:
    for kind in ("alter", "shard", "copy"):
        shop = Shop(stage, LARGE)
        with shop.load() as load:
            workflow = ready(shop, kind)
            for command in ("switch", "back") * 2:
                workflow.do(command)
                workflow.wait_for_verification("passed")
                load.goes_on()
            workflow.finish("cancel")
        shop.check()
