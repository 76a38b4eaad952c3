"""Rows and unique values move while a table is copied, and transactions are unusual."""

import os
import random
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pymysql
from kit.cluster import MAIN
from kit.expect import contains, equal, expect, fails
from kit.faults import kill
from kit.session import Session
from kit.stage import Stage, vschema_of
from kit.workflow import shard_schemas

from cluster.fixtures.holds import pause_before, start_paused
from cluster.fixtures.shop import KINDS, LARGE, Shop, keyspace_id, shard_of
from cluster.fixtures.twins import Twins
from cluster.fixtures.writers import DEADLOCK
from cluster.scenarios import scenario

ENGINE_MIB_MAX = 128


@scenario()
def rows_and_unique_values_cross_the_end_of_the_copied_part(stage: Stage) -> None:
    """With the copy paused half way, rows change their key and their shard, and pairs of rows swap a unique value."""
    for kind in KINDS:
        shop = Shop(stage, LARGE)
        workflow = start_paused(stage.cluster, lambda shop=shop, kind=kind: shop.start(kind))
        last, items = pause_before(workflow, 1100), shop.books.items
        statements = [shop.change(1101, id=-1), shop.change(2, id=5002), shop.change(1103, id=-3), shop.change(-3, id=1103)]
        statements += [shop.change(last, id=5000), shop.change(last + 1, id=last)]
        for key in (4, 1104):
            owner = next(it for it in range(99) if shard_of(keyspace_id(it)) != shard_of(keyspace_id(items[key].owner)))
            statements.append(shop.change(key, owner=owner))
        for one, other in ((5, 6), (7, 1107), (1108, 1109)):
            steps = [shop.change(one, token=-1), shop.change(other, token=one), shop.change(one, token=other)]
            statements += ["BEGIN", *steps, "COMMIT"]
        shop.run(*statements)
        with shop.load():
            workflow.do("pace", "fast")
            workflow.switch_and_complete()
        shop.check(kind, is_switched=True)


@scenario()
def a_unique_value_wanders_from_row_to_row(stage: Stage) -> None:
    """Copies of two rows from different moments collide in the unique key. That must not stop the workflow."""
    for kind in KINDS:
        shop, dice = Shop(stage, LARGE), random.Random(10)
        session, holder, moves = stage.application(shop.name), 1, 0
        workflow = start_paused(stage.cluster, lambda shop=shop, kind=kind: shop.start(kind))
        with ThreadPoolExecutor() as pool:
            workflow.do("pace", "fast")
            ready = pool.submit(workflow.wait, "ready")
            while not ready.done() or moves < 300:
                taker = dice.choice([it for it in (1, 2, 300, 600, 900, 1199, 1200) if it != holder])
                moves += 1
                session.run("BEGIN", shop.change(holder, token=-moves), shop.change(taker, token=1), "COMMIT")
                holder = taker
            ready.result()
        workflow.switch_and_complete()
        shop.check(kind, is_switched=True)


@scenario()
def a_unique_value_wanders_while_a_large_transaction_is_copied(stage: Stage) -> None:
    """Its rows take many statements, and nearly every pass over them meets a collision. The copy must still catch up."""
    for kind in KINDS:
        shop, is_over = Shop(stage, range(1, 20_001)), threading.Event()
        workflow, wanderers = shop.ready(kind), [1, *range(1000, 20_001, 1000)]

        def wander(shop: Shop = shop, is_over: threading.Event = is_over, rows: list[int] = wanderers) -> None:
            dice, holder = random.Random(10), 1
            with stage.cluster.application(shop.name) as session:
                while not is_over.wait(0.005):
                    taker = dice.choice([it for it in rows if it != holder])
                    steps = [shop.change(holder, token=-holder), shop.change(taker, token=1)]
                    while not commits(session, steps):
                        pass
                    holder = taker

        def change_all(shop: Shop = shop, rows: list[int] = wanderers) -> None:
            shop.run(f"UPDATE item SET n = n + 1 WHERE id NOT IN {tuple(rows)}")
            for key in set(range(1, 20_001)) - set(rows):
                shop.change(key, n=shop.books.items[key].n + 1)

        with ThreadPoolExecutor() as pool:
            wandering = pool.submit(wander)
            try:
                change_all()
                workflow.do("switch")
                if kind == "alter":
                    shop.run("UPDATE item SET fresh = id")
                workflow.do("back")
                change_all()
                workflow.do("switch")
            finally:
                is_over.set()
            wandering.result()
        if kind == "alter":
            equal(stage.application(shop.name).value("SELECT COUNT(*) FROM item WHERE fresh <> id"), 0, "rows that lost the new column")
        workflow.do("diff")
        workflow.finish("complete")
        shop.check(kind, is_switched=True)


def commits(session: Session, statements: list[str]) -> bool:
    """False if a switch or a deadlock has rolled the transaction back."""
    try:
        session.run("BEGIN", *statements, "COMMIT")
    except pymysql.MySQLError as error:
        if error.args[0] != DEADLOCK:
            raise
        return False
    return True


@scenario()
def a_new_unique_key_meets_duplicates(stage: Stage) -> None:
    """The workflow stops and names the row, during the first copy and later. No row is dropped to make room."""
    twins = Twins(stage)
    twins.run(
        "CREATE TABLE person (id INT PRIMARY KEY, mail VARCHAR(20))",
        f"INSERT INTO person VALUES {', '.join(f'''({it}, 'm{it}')''' for it in range(500))}",
        "UPDATE person SET mail = 'M3' WHERE id = 400",
    )
    workflow = twins.alter("person", "ADD UNIQUE KEY (mail)")
    contains(workflow.stopped(), "row id = 400", "Duplicate entry 'M3'")
    with fails("has stopped"):
        workflow.do("switch")
    twins.check("person")
    twins.run("UPDATE person SET mail = NULL WHERE id = 3")
    workflow.do("resume")
    workflow.wait("ready")
    twins.run("INSERT INTO person VALUES (600, 'm7')")
    with fails("has stopped", "row id = 600"):
        workflow.do("switch")
    twins.run("UPDATE person SET mail = 'other' WHERE id = 7")
    workflow.do("resume")
    workflow.switch_and_complete()
    twins.alter_twin("person", "ADD UNIQUE KEY (mail)")
    twins.check("person")


@scenario()
def foreign_keys_hold_through_a_sharding(stage: Stage) -> None:
    twins = Twins(stage)
    twins.run(
        "CREATE TABLE parent (id INT PRIMARY KEY)",
        "CREATE TABLE child (parent INT, id INT, PRIMARY KEY (parent, id), "
        "CONSTRAINT owned FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE)",
        f"INSERT INTO parent VALUES {', '.join(f'({it})' for it in range(50))}",
        f"INSERT INTO child VALUES {', '.join(f'({it % 50}, {it})' for it in range(200))}",
    )
    vschema = vschema_of(parent=("id", "hash"), child=("parent", "hash"))
    twins.run("ALTER TABLE child DROP FOREIGN KEY owned", "ALTER TABLE child ADD CONSTRAINT owned FOREIGN KEY (parent) REFERENCES parent (id)")
    workflow = stage.shard(twins.name, vschema)
    workflow.wait("ready")
    for first in (0, 20):
        twins.run(f"DELETE FROM child WHERE parent < {first + 10}", f"DELETE FROM parent WHERE id < {first + 10}")
        workflow.do("switch")
        twins.run(f"DELETE FROM child WHERE parent < {first + 20}", f"DELETE FROM parent WHERE id < {first + 20}")
        for table in ("parent", "child"):
            twins.check_shards(table)
        workflow.do("back")
        for table in ("parent", "child"):
            twins.check(table)
    workflow.switch_and_complete()
    with fails("1452"):
        twins.session.run("INSERT INTO child VALUES (1, 1)")
    # Over shards, DDL does not report how many rows it has copied.
    for session in (twins.session, twins.twin_session):
        session.run("ALTER TABLE child DROP FOREIGN KEY owned")
        session.run("ALTER TABLE child ADD CONSTRAINT owned FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE")
    twins.run("DELETE FROM parent WHERE id < 45")
    twins.check_shards("child")


@scenario()
def a_huge_transaction_and_a_huge_row_fit_into_bounded_memory(stage: Stage) -> None:
    """The transaction has long keys, so that they do not fit into the engine's memory. The row has 60 MiB."""
    twins = Twins(stage)
    rows = int(os.environ.get("SCENARIO_TRANSACTION_MIB", "40")) * 1024
    twins.run("CREATE TABLE big (k VARBINARY(500) PRIMARY KEY, n INT, body LONGBLOB)", "CREATE TABLE digit (d INT PRIMARY KEY)")
    twins.run(f"INSERT INTO digit VALUES {', '.join(f'({it})' for it in range(1024))}")
    workflow = twins.alter("big", "MODIFY n BIGINT")
    workflow.wait("ready")
    (engine,) = stage.cluster.victims("engine")
    # On a busy machine, replicas can take so long over such a transaction that the primary seems cut off from them.
    stage.cluster.vtctl("hold", MAIN, "--for=1h", "--reason=a huge transaction")
    stage.callback(stage.cluster.vtctl, "hold", MAIN, "--end")
    twins.run(
        "BEGIN",
        "INSERT INTO big SELECT RPAD(CONCAT(a.d, '-', b.d), 500, '.'), b.d, REPEAT('b', 500) "
        f"FROM digit a, digit b WHERE a.d < {rows // 1024}",
        "UPDATE big SET k = CONCAT('x', LEFT(k, 499)) WHERE n = 1",
        "DELETE FROM big WHERE n = 2",
        "COMMIT",
        f"INSERT INTO big VALUES ('huge', 0, REPEAT('h', {60 << 20}))",
    )
    workflow.do("switch")
    peak_mib = int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{engine}/status").read_text())[0]) // 1024
    workflow.finish("complete")
    twins.twin_session.run("ALTER TABLE big MODIFY n BIGINT")
    twins.check("big", is_digested=True)
    twins.run("DROP TABLE big")
    expect(peak_mib <= ENGINE_MIB_MAX, f"the engine took {peak_mib} MiB of memory")


@scenario()
def xa_transactions_stay_prepared_across_a_failover(stage: Stage) -> None:
    """Their rows are in the binary log long before they count. One commits and one rolls back. No switch may pass them."""
    cluster, shops = stage.cluster, {kind: Shop(stage) for kind in KINDS}
    workflows = {kind: shop.ready(kind) for kind, shop in shops.items()}
    for kind, shop in shops.items():
        for xid, sql in ((f"'{kind}-yes'", shop.change(100, n=5, owner=3)), (f"'{kind}-no'", "DELETE FROM item WHERE id = 200")):
            shop.run(f"XA START {xid}", sql, f"XA END {xid}", f"XA PREPARE {xid}")
        # The engine saves a later position with this change.
        shop.run(shop.change(300, n=1))
        workflows[kind].do("diff")
    kill(cluster.victims("mysqld"))
    cluster.heal()
    try:
        for workflow in workflows.values():
            workflow.wait("ready")
            workflow.do("switch", "--no-wait")
        for workflow in workflows.values():
            workflow.wait_for_words("switch_failure", "XA", unless="switched")
    finally:
        for kind, shop in shops.items():
            shop.run(f"XA COMMIT '{kind}-yes'", f"XA ROLLBACK '{kind}-no'")
    for kind, shop in shops.items():
        workflows[kind].wait("switched")
        workflows[kind].finish("complete")
        shop.check(kind, is_switched=True)


@scenario()
def all_writers_commit_with_xa(stage: Stage) -> None:
    shop = Shop(stage)
    with shop.load(uses_xa=True, pause_seconds=0.005) as load:
        workflow = shop.ready("alter")
        load.goes_on(50)
        workflow.do("diff")
    workflow.switch_and_complete()
    shop.check("alter", is_switched=True)


@scenario()
def generated_ids_are_never_given_twice(stage: Stage) -> None:
    """Not even the ids of rows that were deleted before a switch, in either direction."""
    for kind in KINDS:
        shop = Shop(stage)
        sessions = [stage.application(shop.name, it) for it in sorted(stage.cluster.routers)[:2]]
        workflow = shop.start(kind) if kind == "shard" else stage.alter(shop.name, "ledger", "MODIFY owner BIGINT NOT NULL")
        workflow.wait("ready")
        given = []
        for command in ("switch", "back", "switch", "back", "switch", "complete"):
            for session in sessions:
                given += [session.insert(f"INSERT INTO ledger (owner, serial) VALUES ({it}, 0)") for it in range(5)]
            if command == "switch":
                highest = max(given) + 5000
                given.append(sessions[0].insert(f"INSERT INTO ledger VALUES ({highest}, 1, 0)"))
            sessions[0].run("DELETE FROM ledger")
            workflow.do(command)
            fresh = [it.insert("INSERT INTO ledger (owner, serial) VALUES (1, 0)") for it in sessions]
            expect(min(fresh) > max(given) or command == "complete", f"after {command} of {kind}, ids {fresh} follow {max(given)}")
            given += fresh
        equal(len(set(given)), len(given), "different ids")


@scenario()
def a_row_without_a_shard_stops_the_copy(stage: Stage) -> None:
    twins = Twins(stage)
    twins.run("CREATE TABLE t (id INT PRIMARY KEY, owner INT)", "INSERT INTO t VALUES (1, 1), (2, 2), (3, -3)")
    workflow = stage.shard(twins.name, vschema_of(t=("owner", "hash")))
    workflow.wait("ready")
    twins.run("UPDATE t SET owner = NULL WHERE id = 2")
    with fails("row id = 2", "NULL"):
        workflow.do("switch")
    twins.run("UPDATE t SET owner = 4 WHERE id = 2")
    workflow.do("resume")
    workflow.switch_and_complete()
    twins.check_shards("t")
    for number, schema in enumerate(shard_schemas(twins.name)):
        for owner in twins.admin.column(f"SELECT owner FROM `{schema}`.t"):
            equal(number, shard_of(keyspace_id(owner)), f"the shard of owner {owner}")
