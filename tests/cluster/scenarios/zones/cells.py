"""The scenarios. Coordinator n is in the nth cell."""

import itertools
import json
import os
import threading
import time
import tomllib
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from unittest import mock

import pymysql
from kit.cluster import MAIN, SECOND, Cluster
from kit.expect import contains, equal, expect, fails, until
from kit.faults import frozen, kill
from kit.network import divided
from kit.stage import Stage
from kit.surroundings import running_cluster

from cluster.scenarios import scenario

from . import CELLS

OUTCOME_UNKNOWN = 9001


def tablets_in(cluster: Cluster, cell: str) -> list[str]:
    return [it for it in cluster.routers if it.startswith(f"{cell}-")]


def primaries(cluster: Cluster) -> list[int]:
    return [it["primaries"] for it in cluster.vtctl("cell", "list")]


def prepare(stage: Stage) -> Cluster:
    cluster = stage.cluster
    for cell, member in zip(CELLS, cluster.vtctl("coordinator", "list")["members"], strict=True):
        cluster.vtctl("cell", "set", cell, f"--coordinator={member['address']}")
    cluster.heal()
    cluster.vtctl("cluster", "balance")
    cluster.heal()
    return cluster


@contextmanager
def writes(stage: Stage, title: str, cell: str, codes: tuple[int, ...] = ()) -> Iterator[None]:
    """One client for each replica set inserts rows through a router of the cell. No acknowledged row may be lost."""
    cluster, stopped = stage.cluster, threading.Event()
    keyspaces = [stage.keyspace(f"--replica-set={it}") for it in cluster.sets]
    for keyspace in keyspaces:
        stage.apply(keyspace, "CREATE TABLE ledger (id INT PRIMARY KEY)")

    def write(keyspace: str, router: str) -> tuple[dict[int, float], Counter[int]]:
        acknowledged, errors = {}, Counter[int]()
        with cluster.application(keyspace, router) as session:
            for number in itertools.takewhile(lambda _: not stopped.wait(0.02), itertools.count()):
                try:
                    session.run(f"INSERT INTO ledger VALUES ({number})")
                    acknowledged[number] = time.monotonic()
                except pymysql.MySQLError as error:
                    errors[error.args[0]] += 1
        return acknowledged, errors

    with ThreadPoolExecutor(len(keyspaces)) as pool:
        outcomes = pool.map(write, keyspaces, tablets_in(cluster, cell))
        try:
            time.sleep(2)
            yield
            time.sleep(1)
        finally:
            stopped.set()
    pauses, all_errors = [], Counter[int]()
    for keyspace, (acknowledged, errors) in zip(keyspaces, outcomes, strict=True):
        stored = stage.application(keyspace, tablets_in(cluster, cell)[0]).column("SELECT id FROM ledger")
        equal(set(acknowledged) - set(stored), set(), f"the lost writes of {keyspace}")
        pauses.append(max(later - earlier for earlier, later in itertools.pairwise(acknowledged.values())))
        all_errors += errors
    print(f"    {title}: longest pauses {', '.join(f'{it * 1000:.0f}' for it in pauses)} ms; errors {dict(all_errors)}", flush=True)
    equal(set(all_errors) - set(codes), set(), "the unexpected errors")


def router_status(cluster: Cluster, alias: str) -> int:
    config = tomllib.loads((cluster.local / "config" / f"agent-{alias}.toml").read_text())
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{config['http_listen']}/router-ready", timeout=10) as answer:
            return answer.status
    except urllib.error.HTTPError as error:
        return error.code


def selects(cluster: Cluster, aliases: list[str]) -> list[int]:
    """How many statements of `read` each server has run."""

    def count(alias: str) -> int:
        with cluster.admin(alias) as admin:
            return int(admin.value("SELECT IFNULL(SUM(count_star), 0) FROM performance_schema.events_statements_summary_by_digest WHERE digest_text LIKE '%`probe`%'"))

    return [count(it) for it in aliases]


@scenario()
def writes_resume_when_a_cell_is_lost_with_the_leading_coordinator(stage: Stage) -> None:
    cluster = prepare(stage)
    equal([(it["primaries"], it["if_lost"]) for it in cluster.vtctl("cell", "list")], [(2, [])] * 3, "the cells")
    for number, (lost, other) in enumerate(zip(CELLS, CELLS[1:] + CELLS[:1], strict=True), 1):
        prepare(stage).vtctl("coordinator", "transfer", f"--to={number}")
        agents = [cluster.pid(f"agent-{it}") for it in tablets_in(cluster, lost)]
        servers = [int((cluster.local / "data" / it / "mysqld.pid").read_text()) for it in tablets_in(cluster, lost)]
        with writes(stage, f"cell {lost} stands still", other, (OUTCOME_UNKNOWN,)), frozen([cluster.pid(f"coordinator-{number}"), *agents, *servers]):
            # Longer than routers hold a statement.
            time.sleep(12)
            equal(primaries(cluster)[number - 1], 0, "the primaries in the lost cell")


@scenario()
def nothing_fails_over_when_only_the_agents_of_most_cells_are_silent(stage: Stage) -> None:
    cluster = prepare(stage)
    before = [it["epoch"] for it in cluster.vtctl("replica-set", "list")]
    for cells in ("a", "ab"):
        with writes(stage, f"the agents of {cells} stand still", "c"), frozen([cluster.pid(f"agent-{it}") for cell in cells for it in tablets_in(cluster, cell)]):
            time.sleep(8)
        cluster.heal()
    equal([it["epoch"] for it in cluster.vtctl("replica-set", "list")], before, "the epochs")


@scenario()
def a_cell_with_the_primary_and_an_acker_is_named_before_it_is_lost(stage: Stage) -> None:
    cluster = stage.enter_context(running_cluster((1, 3), cells="a,b"))
    cluster.heal()
    equal((cluster.primary()[0], len(tablets_in(cluster, "a"))), ("a", 2), "the primary's cell, and its tablets")
    contains(cluster.findings(), "cell a cannot be lost", "could not fail over")
    agents = [cluster.pid(f"agent-{it}") for it in tablets_in(cluster, "a")]
    servers = [int((cluster.local / "data" / it / "mysqld.pid").read_text()) for it in tablets_in(cluster, "a")]
    with frozen(agents + servers):
        time.sleep(5)
        equal(cluster.primary()[0], "a", "the primary's cell")


@scenario()
def a_cell_that_loses_packets_in_spells_is_drained(stage: Stage) -> None:
    cluster = prepare(stage)
    cluster.vtctl("coordinator", "transfer", "--to=1")
    words = [[f"coordinator-{CELLS.index(cell) + 1}", *tablets_in(cluster, cell)] for cell in CELLS]
    network, stopped = stage.enter_context(divided(cluster.folder, words[0], words[1] + words[2])), threading.Event()

    def spells() -> None:
        for loss in itertools.takewhile(lambda _: not stopped.wait(3), itertools.cycle((0.3, 0.3, 0))):
            network.degrade(loss=loss)
        network.degrade()

    with ThreadPoolExecutor(1) as pool, ExitStack() as trouble:
        trouble.callback(stopped.set)
        with writes(stage, "before and during the drain", "b", (OUTCOME_UNKNOWN,)):
            pool.submit(spells)
            time.sleep(8)
            cluster.vtctl("cell", "drain", "a")
            stage.callback(cluster.vtctl, "cell", "undrain", "a")
        equal(primaries(cluster)[0], 0, "the primaries in the drained cell")
        with writes(stage, "after the drain", "b"):
            time.sleep(10)


@scenario()
def a_cell_is_drained_and_gets_its_primaries_back(stage: Stage) -> None:
    cluster = prepare(stage)
    cluster.vtctl("coordinator", "transfer", "--to=1")
    with writes(stage, "drain and balance", "b"):
        cluster.vtctl("cell", "drain", "a")
        equal(primaries(cluster)[0], 0, "the primaries in the drained cell")
        expect(cluster.leader() != "coordinator-1", "the leading coordinator is still in the drained cell")
        equal([router_status(cluster, tablets_in(cluster, it)[0]) for it in CELLS], [503, 200, 200], "the answers of /router-ready")
        contains(cluster.findings(), "cell a is drained")
        with fails("cell undrain a"):
            cluster.vtctl("cell", "drain", "b")
        cluster.vtctl("cell", "undrain", "a")
        cluster.heal()
        equal(len(cluster.vtctl("cluster", "balance")), 2, "the number of switchovers")
        equal(primaries(cluster), [2, 2, 2], "the primaries")
        cluster.heal()
        equal(cluster.vtctl("cluster", "balance"), [], "the second run")
        away = cluster.replicas()[0]
        cluster.vtctl("replica-set", "set", MAIN, f"--prefer-cell={away[0]}")
        cluster.vtctl("cluster", "balance")
        equal((cluster.primary(), primaries(cluster)), (away, [2, 2, 2]), "the primaries with a preferred cell")
        cluster.vtctl("topology", "validate", "-", stdin=json.dumps(cluster.vtctl("topology", "export")))
        cluster.vtctl("replica-set", "set", MAIN, "--no-preferred-cell")


@scenario()
def reads_spill_over_to_another_cell_and_leave_a_drained_one(stage: Stage) -> None:
    cluster, keyspace = prepare(stage), stage.keyspace()
    replicas = cluster.replicas()

    def read(count: int) -> None:
        with cluster.application(f"{keyspace}@replica", replicas[0]) as session:
            for _ in range(count):
                session.run("SELECT SLEEP(0.02) AS probe")

    read(5)
    equal(selects(cluster, replicas), [5, 0], "the reads of one client")
    with ThreadPoolExecutor(60) as pool:
        list(pool.map(read, [20] * 300))
    near, far = selects(cluster, replicas)
    print(f"    60 clients in one cell: {near} reads there, {far} in another")
    expect(near > far > near / 4, "the reads were not shared")
    bound = stage.enter_context(cluster.application(f"{keyspace}@replica", replicas[0]))
    bound.run("SET @kept = 7")
    cluster.vtctl("cell", "drain", replicas[0][0])
    stage.callback(cluster.vtctl, "cell", "undrain", replicas[0][0])
    until("the router knows of the drain", lambda: router_status(cluster, replicas[0]) == 503)
    equal(bound.value("SELECT @kept"), 7, "the variable of a session in the drained cell")
    read(5)
    equal(selects(cluster, replicas), [near, far + 5], "the reads after the drain")


@scenario()
def no_primary_moves_to_an_excluded_cell(stage: Stage) -> None:
    cluster = prepare(stage)
    stage.callback(cluster.vtctl, "cell", "include", "c")
    with writes(stage, "exclusion and two failovers", "a", (OUTCOME_UNKNOWN,)):
        shown = cluster.vtctl("cell", "exclude", "c")
        equal((shown[2]["primaries"], shown[2]["ackers"]), (0, 0), "the primaries and ackers in the excluded cell")
        contains(cluster.findings(), "cell-cannot-be-lost", "cell a cannot be lost", "cell b cannot be lost")
        with fails("too few tablets"):
            cluster.vtctl("cell", "exclude", "b")
        for _ in range(2):
            epoch = cluster.vtctl("replica-set", "show", MAIN)["epoch"]
            kill(cluster.victims("mysqld"))
            until("another primary serves", lambda epoch=epoch: (it := cluster.vtctl("replica-set", "show", MAIN))["epoch"] > epoch and it["serving"], pause=0.2)
            equal(primaries(cluster)[2], 0, "the primaries in the excluded cell")
            time.sleep(2)


@scenario()
def in_a_large_cluster_a_router_finds_the_new_primary_of_a_replica_set_that_it_has_not_used(stage: Stage) -> None:
    with mock.patch.dict(os.environ, VT_AS_LARGE="1"):
        cluster = stage.enter_context(running_cluster((2, 2), cells="a,b"))
    keyspace = Stage(cluster).keyspace()
    others = [cluster.primary(SECOND), *cluster.replicas(SECOND)]
    kill([cluster.pid(f"agent-{it}") for it in others])
    for router, loses_coordinators in zip(others, (False, True), strict=True):
        cluster.heal()
        cluster.vtctl("replica-set", "switchover", MAIN)
        with cluster.admin() as admin:
            kill([cluster.pid(f"coordinator-{it}") for it in "123" if loses_coordinators])
            with cluster.application(keyspace, router) as session:
                equal(session.value("SELECT @@server_uuid"), admin.value("SELECT @@server_uuid"), f"the server behind {router}")
