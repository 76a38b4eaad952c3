"""Clocks jump, a router is left without news, and applications become slow."""

import platform
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from kit.cluster import SECOND, Cluster, are_connected
from kit.expect import equal, expect, fails, until
from kit.faults import frozen, kill
from kit.stage import Stage

from cluster.fixtures.holds import start_paused, table_in_use
from cluster.fixtures.shop import KINDS, Shop
from cluster.scenarios import scenario

COORDINATORS = [f"coordinator-{it}" for it in (1, 2, 3)]
FAKETIME = f"/usr/lib/{platform.machine()}-linux-gnu/faketime/libfaketimeMT.so.1"


def set_clock(clock: Path, offset: str) -> None:
    """In one step, because the processes read the file whenever they ask for the time."""
    clock.with_suffix(".new").write_text(offset)
    clock.with_suffix(".new").replace(clock)


@contextmanager
def own_clock(cluster: Cluster, processes: list[str]) -> Iterator[Path]:
    """Restarts the processes with a wall clock that a file sets."""
    clock = cluster.folder / f"clock-{processes[0]}"
    set_clock(clock, "+0")
    kill([cluster.pid(it) for it in processes])
    variables = {"FAKETIME_TIMESTAMP_FILE": str(clock), "FAKETIME_NO_CACHE": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    cluster.heal({"LD_PRELOAD": FAKETIME, **variables})
    try:
        yield clock
    finally:
        set_clock(clock, "+0")
        kill([cluster.pid(it) for it in processes])
        cluster.heal()


@scenario()
def the_clocks_of_the_coordinators_and_the_engine_jump(stage: Stage) -> None:
    """By hours, forward before a blocked switch and back before its next attempt."""
    cluster = stage.cluster
    with own_clock(cluster, COORDINATORS) as leaders, own_clock(cluster, [f"agent-{cluster.primary()}"]) as agents:
        for kind, clocks in zip(KINDS, ((leaders, agents), (agents, leaders)), strict=True):
            shop = Shop(stage)
            with shop.load():
                workflow = shop.start(kind)
                set_clock(clocks[0], "+5h")
                until("the clocks differ", lambda: "clock-off" in cluster.findings())
                workflow.wait("ready")
                set_clock(clocks[1], "+3h")
                with table_in_use(cluster, shop.name, "item"):
                    workflow.do("switch", "--no-wait")
                    until("an attempt has failed", lambda it=workflow: it.show()["switch_failure"])
                    for clock in clocks:
                        set_clock(clock, "+0")
                workflow.wait("switched")
                for command in ("back", "switch", "diff"):
                    workflow.do(command)
                workflow.finish("complete")
            shop.check(kind, is_switched=True)


@scenario()
def a_router_never_hears_of_the_switch(stage: Stage) -> None:
    """Its statements fail, and neither write nor read the old tables. With news, the same session works."""
    cluster = stage.cluster
    shop, router = Shop(stage), cluster.replicas(SECOND)[0]
    workflow, session, leader = shop.ready("shard"), stage.application(shop.name, router), cluster.leader()
    session.run(shop.change(100, n=1))
    agent = cluster.pid(f"agent-{router}")
    # Any coordinator may serve its routing. Its other connections go to the leader.
    source = next((it for it in COORDINATORS if it != leader and are_connected(agent, cluster.pid(it))), leader)
    others = [cluster.pid(it) for it in COORDINATORS if it != source]
    with table_in_use(cluster, shop.name, "item") as blocker:
        workflow.do("switch", "--no-wait")
        with frozen([agent]) as thaw:
            # The news would otherwise wait in the router's connection.
            kill([cluster.pid(source)])
            blocker.run("ROLLBACK")
            until("it has switched", lambda: workflow.show()["switched"])
            with frozen(others):
                thaw()
                for sql in ("UPDATE item SET n = 2 WHERE id = 100", "SELECT n FROM item WHERE id = 100"):
                    with fails():
                        session.run(sql)
    cluster.heal()
    equal(session.value("SELECT n FROM item WHERE id = 100"), 1, "the value after a refused write")
    session.run(shop.change(200, n=2))
    workflow.do("diff")
    workflow.finish("complete")
    shop.check("shard", is_switched=True)


@scenario()
def the_copy_yields_to_slow_statements_and_goes_on_by_itself(stage: Stage) -> None:
    """Statements become a hundred times slower, for a reason of their own."""
    shop, is_over = Shop(stage, range(1, 20_001)), threading.Event()
    workflow = start_paused(stage.cluster, lambda: shop.start("alter"))

    def ask() -> None:
        with stage.cluster.application(shop.name) as session:
            while not is_over.wait(0.002):
                session.rows(f"SELECT SLEEP({slowness[0]})")

    slowness = [0.0]
    with ThreadPoolExecutor() as pool:
        askers = [pool.submit(ask) for _ in range(4)]
        try:
            # The engine measures for a second, and then rests to learn how quick statements are without it.
            time.sleep(2)
            slowness[0] = 0.02
            time.sleep(1.5)
            workflow.do("pace", "normal")
            workflow.wait_for_words("waits_for", "applications are slower than usual", unless="ready")
        finally:
            is_over.set()
        expect(not any(it.exception() for it in askers), "a statement has failed")
    workflow.wait("ready")
    workflow.switch_and_complete()
    shop.check("alter", is_switched=True)
