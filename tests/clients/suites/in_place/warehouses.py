"""TPC-C under load: shard, back and shard again, with a primary killed during the copy and during a switch."""

import contextlib
import multiprocessing
import os
import random
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

import mysql.connector
import tpcc
from cluster.fixtures.holds import inside_switch
from kit.cluster import Cluster
from kit.expect import contains, equal, expect, until
from kit.faults import kill
from kit.workflow import Workflow

from .advice import create_keyspace, suggest

KEYSPACE = "tpcc"
TERMINALS = 4
KEY_PAGE = Path(__file__).parents[4] / "docs" / "operations" / "add-a-primary-key.md"
# About 210,000 rows.
tpcc.WAREHOUSES, tpcc.DISTRICTS, tpcc.CUSTOMERS, tpcc.ITEMS = 20, 10, 150, 7_500
tpcc.REMOTE_LINES = 0.01
WANTED = {
    "warehouse": "by w_id", "district": "by d_w_id", "customer": "by c_w_id", "orders": "by o_w_id", "new_order": "by no_w_id",
    "order_line": "by ol_w_id", "stock": "by s_w_id", "item": "reference",
}
# A deadlock or a switch, and what a failover gives. TPC-C's terminals go on after these.
PASSING_ERRORS = {1205, 1213, 2006, 2013, 2055, *range(9001, 9020)}


def terminal(number: int, stop: Event, commits: Any, pause: float) -> tuple[list[tuple[int, int, int]], Counter[str]]:
    """Returns the acknowledged orders, and how often each kind of transaction and each error occurred."""
    dice = tpcc.dice = random.Random(number)
    # Half of the terminals prepare their statements.
    tpcc.PREPARED = number % 2 == 1
    tpcc.connect()
    orders, counts = [], Counter[str]()
    while not stop.is_set():
        kind = dice.choice(tpcc.KINDS)
        place = dice.randint(1, tpcc.WAREHOUSES), dice.randint(1, tpcc.DISTRICTS)
        try:
            result = kind(*place, dice.randint(1, tpcc.CUSTOMERS))
        except mysql.connector.Error as error:
            if error.errno not in PASSING_ERRORS:
                raise RuntimeError(f"{kind.__name__}: {error}") from None
            counts.update([f"failed {kind.__name__}", f"error {error.errno}", *["late join"] * ("further replica set" in str(error))])
            try:
                tpcc.connection.rollback()
            except mysql.connector.Error:
                tpcc.connect()
            continue
        counts[kind.__name__] += 1
        commits[number] += 1
        if kind is tpcc.new_order and result != "no such item":
            orders.append((*place, result[0]))
        time.sleep(pause)
    return orders, counts


class Load:
    def __init__(self, pool: ProcessPoolExecutor, stop: Event, commits: Any, pause: float) -> None:
        self.commits = commits
        self.terminals = [pool.submit(terminal, it, stop, commits, pause) for it in range(TERMINALS)]

    def goes_on(self) -> None:
        """Waits until every terminal has made more transactions."""
        before = list(self.commits)

        def have_all() -> bool:
            for ended in filter(lambda it: it.done(), self.terminals):
                ended.result()
            return all(now >= then + 20 for now, then in zip(self.commits, before, strict=True))

        until("every terminal has committed", have_all)


@contextlib.contextmanager
def running_load(pause: float = 0.02) -> Iterator[Load]:
    context = multiprocessing.get_context("spawn")
    with context.Manager() as manager, ProcessPoolExecutor(TERMINALS, context) as pool:
        stop = manager.Event()
        try:
            yield Load(pool, stop, manager.list([0] * TERMINALS), pause)
        finally:
            stop.set()


def check_conditions(cluster: Cluster, when: str, keyspace: str = KEYSPACE) -> None:
    with cluster.application(keyspace) as session:
        for number, sql in tpcc.CONDITIONS.items():
            equal(session.rows(sql), [], f"rows that contradict condition {number} {when}")
    print(f"all {len(tpcc.CONDITIONS)} conditions hold {when}", flush=True)


def kill_primary_during_copy(workflow: Workflow, victims: list[int]) -> None:
    until("the copy has begun", lambda: (shown := workflow.show())["state"] == "copying" and shown["rows_done"] > 10_000, pause=0)
    kill(victims)
    print("killed the primary during the copy", flush=True)


def wait_until_ready(workflow: Workflow) -> None:
    """For as long as it makes progress."""
    while (shown := workflow.show())["state"] != "ready":
        progress = shown["state"], shown["rows_done"]
        until(f"it gets further than {shown}", lambda old=progress: ((now := workflow.show())["state"], now["rows_done"]) != old, pause=1)


def shard(cluster: Cluster, load: Load, vschema: str) -> Workflow:
    victims = cluster.victims("mysqld")
    cluster.vtctl("keyspace", "shard", KEYSPACE, "--vschema", vschema, "--shards", "16", "--no-wait")
    workflow = Workflow(cluster, KEYSPACE)
    kill_primary_during_copy(workflow, victims)
    cluster.heal()
    cluster.vtctl("workflow", "pace", KEYSPACE, "fast")
    wait_until_ready(workflow)
    for command in ("switch", "back"):
        workflow.do(command)
        load.goes_on()
        print(f"{command}: the tables were locked for {workflow.show()['locked_ms']} ms", flush=True)
        check_conditions(cluster, f"after {command}")
    victims = cluster.victims("mysqld")
    with inside_switch(workflow, "RENAME TABLE"):
        kill(victims)
    print("killed the primary at the switch's RENAME TABLE", flush=True)
    cluster.heal()
    until("the workflow has switched", lambda: workflow.show()["switched"])
    load.goes_on()
    return workflow


def add_key_to_history(cluster: Cluster) -> None:
    """With the statement of the manual. A plain ALTER TABLE would number the rows differently on each replica."""
    statement = KEY_PAGE.read_text().split("--sql '")[1].split("'")[0]
    cluster.vtctl("schema", "apply", "--keyspace", KEYSPACE, "--sql", statement)
    cluster.vtctl("workflow", "complete", f"{KEYSPACE}.history")


def fill() -> int:
    """Returns the rows of `history`."""
    tpcc.connect()
    list(tpcc.schema())
    loaded = dict(tpcc.load())["history"][0][0]
    # Condition 10 searches by these columns.
    tpcc.ask("CREATE INDEX by_customer ON history (h_c_w_id, h_c_d_id, h_c_id)")
    tpcc.connection.close()
    return loaded


def play(cluster: Cluster) -> None:
    create_keyspace(cluster, KEYSPACE)
    loaded = fill()
    with running_load() as load:
        load.goes_on()
        best, vschema = suggest(cluster, KEYSPACE)
        expect(best["tables"].pop("history") in ("by h_w_id", "by h_c_w_id"), "history is not sharded by a warehouse")
        equal(best["tables"], WANTED, "the suggested keys")
        contains(best["report"]["obstacles"], "history has no primary key")
        add_key_to_history(cluster)
        workflow = shard(cluster, load, str(vschema))
        workflow.do("diff")
        workflow.finish("complete")
        load.goes_on()
    results = [it.result() for it in load.terminals]
    counts = sum((it[1] for it in results), Counter[str]())
    print(f"transactions: {dict(sorted(counts.items()))}", flush=True)
    check_conditions(cluster, "at the end")
    with cluster.application(KEYSPACE) as session:
        stored = set(session.rows("SELECT o_w_id, o_d_id, o_id FROM orders"))
        equal([order for orders, _ in results for order in orders if order not in stored], [], "lost orders")
        unknown = session.value("SELECT COUNT(*) FROM history") - loaded - counts["payment"]
        expect(0 <= unknown <= counts["failed payment"], f"history has {unknown} more rows than acknowledged payments")
    del os.environ["VT_PASSWORD"]
