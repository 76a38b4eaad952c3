"""The scenarios. The name of a cell begins with that of its region."""

import itertools
import json
import os
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

import pymysql
from movement.cluster import MAIN, SECOND, Cluster, frozen, kill
from movement.expect import contains, equal, expect, fails, until
from movement.stage import Stage, scenario, vschema_of

CELLS = ("east1", "east2", "west1", "west2")
# Sharding keys of the first replica set and of the second.
SIDES = (1, 4)


def tablets(cluster: Cluster, region: str, replica_set: str | None = None) -> list[str]:
    return [it["alias"] for it in cluster.vtctl("tablet", "list") if it["alias"].startswith(region) and replica_set in (None, it["replica_set"])]


def agents(cluster: Cluster, region: str) -> list[int]:
    return [cluster.pid(f"agent-{it}") for it in tablets(cluster, region)]


def servers(cluster: Cluster, region: str, replica_set: str | None = None) -> list[int]:
    return [int((cluster.local / "data" / it / "mysqld.pid").read_text()) for it in tablets(cluster, region, replica_set)]


def wait_until_whole(cluster: Cluster, home: str) -> None:
    def is_whole(name: str) -> bool:
        shown = cluster.vtctl("replica-set", "show", name)
        replications = [(it["report"] or {}).get("replication") for it in shown["tablets"] if it["alias"] != shown["primary"]]
        replicate = all(it and (it["io"], it["sql"]) == ("on", "on") for it in replications) and not any(it["report"]["blocked"] for it in shown["tablets"])
        return replicate and shown["serving"] and {shown["primary"], *shown["ackers"]} == set(tablets(cluster, home, name))

    until(f"all tablets replicate, and the primaries and ackers are in the {home}", lambda: all(map(is_whole, cluster.sets)), pause=0.3)


def prepare(stage: Stage) -> Cluster:
    cluster = stage.cluster
    cluster.vtctl("local", "up")
    for cell in CELLS:
        cluster.vtctl("cell", "set", cell, f"--region={cell[:-1]}")
    cluster.vtctl("region", "switchover", "--to=east")
    wait_until_whole(cluster, "east")
    return cluster


@dataclass
class Ledger:
    """Each transfer is an atomic commit that inserts its number on both replica sets."""

    stage: Stage
    # When each was acknowledged.
    acknowledged: dict[int, float] = field(default_factory=dict)
    errors: Counter[str] = field(default_factory=Counter)
    numbers: Iterator[int] = field(default_factory=itertools.count)
    began: float = field(default_factory=time.time)

    def __post_init__(self) -> None:
        cluster = self.stage.cluster
        self.keyspace = self.stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
        cluster.vtctl("vschema", "apply", f"--keyspace={self.keyspace}", "-", stdin=json.dumps(vschema_of(ledger=("side", "hash"))))
        self.stage.apply(self.keyspace, "CREATE TABLE ledger (side INT, id INT, PRIMARY KEY (side, id))")
        self.tables = []
        for name in (MAIN, SECOND):
            with cluster.admin(cluster.primary(name)) as admin:
                [schema] = [it for it in admin.column("SHOW DATABASES") if self.keyspace in it]
            self.tables.append(f"`{schema}`.ledger")

    @contextmanager
    def transfers(self, router: str) -> Iterator[None]:
        stopped = threading.Event()

        def write() -> None:
            with self.stage.cluster.application(self.keyspace, router) as session:
                while not stopped.wait(0.02):
                    number = next(self.numbers)
                    # The first replica set decides, so each does in turn.
                    inserts = [f"INSERT INTO ledger VALUES ({it}, {number})" for it in SIDES[:: 1 if number % 2 else -1]]
                    try:
                        session.run("BEGIN", *inserts, "COMMIT")
                        self.acknowledged[number] = time.time()
                    except pymysql.MySQLError as error:
                        self.errors[str(error)[:200]] += 1
                        session.run("ROLLBACK")

        thread = threading.Thread(target=write)
        thread.start()
        try:
            time.sleep(2)
            expect(self.acknowledged, f"no transfer has succeeded: {self.errors}")
            yield
            time.sleep(1)
        finally:
            stopped.set()
            thread.join()

    def stored(self, router: str) -> list[set[int]]:
        return [set(self.stage.application(self.keyspace, router).column(f"SELECT id FROM ledger WHERE side = {it}")) for it in SIDES]

    def check_all_servers(self, expected: list[set[int]]) -> None:
        for name, table, numbers in zip((MAIN, SECOND), self.tables, expected, strict=True):
            for alias, admin in self.stage.cluster.servers(name):
                equal(set(admin.column(f"SELECT id FROM {table}")), numbers, f"the rows on {alias}")


def server_uuids(cluster: Cluster) -> list[str]:
    """A clone gives a server a new one."""
    return [(cluster.local / "data" / it / "mysql" / "auto.cnf").read_text() for it in sorted(cluster.routers)]


@scenario(10, 17)
def no_standby_is_promoted_while_the_home_region_is_away(stage: Stage) -> None:
    cluster, ledger = prepare(stage), Ledger(stage)
    before = [it["epoch"] for it in cluster.vtctl("replica-set", "list")]
    with fails("use `vtctl region switchover`"):
        cluster.vtctl("region", "failover", "--to=west", "--accept-loss")
    with frozen(agents(cluster, "east")):
        time.sleep(3)
        with fails("still replicates"):
            cluster.vtctl("region", "failover", "--to=west", "--accept-loss")
    with frozen(agents(cluster, "east") + servers(cluster, "east")):
        time.sleep(43)
        equal([it["epoch"] for it in cluster.vtctl("replica-set", "list")], before, "the epochs")
    wait_until_whole(cluster, "east")
    with ledger.transfers(tablets(cluster, "west")[0]):
        equal(dict(ledger.errors), {}, "the errors once the region is back")


@scenario(12)
def a_planned_move_and_the_way_back_lose_nothing(stage: Stage) -> None:
    cluster, ledger = prepare(stage), Ledger(stage)
    before, router = server_uuids(cluster), tablets(cluster, "west")[0]
    with ledger.transfers(router):
        for region in ("west", "east"):
            began = time.monotonic()
            cluster.vtctl("region", "switchover", f"--to={region}")
            print(f"    to the {region} in {time.monotonic() - began:.1f} s", flush=True)
            wait_until_whole(cluster, region)
    pause = max(later - earlier for earlier, later in itertools.pairwise(ledger.acknowledged.values()))
    print(f"    {len(ledger.acknowledged)} transfers; longest pause {pause * 1000:.0f} ms; errors {dict(ledger.errors)}")
    ledger.check_all_servers([set(ledger.acknowledged)] * 2)
    equal(server_uuids(cluster), before, "the servers' UUIDs")


@scenario(8)
def a_tablet_is_cloned_although_its_applier_waits_inside_a_transaction(stage: Stage) -> None:
    cluster, keyspace = prepare(stage), stage.keyspace()
    stage.apply(keyspace, "CREATE TABLE wide (id INT AUTO_INCREMENT PRIMARY KEY, filler MEDIUMBLOB)")
    standby = tablets(cluster, "west", MAIN)[0]
    wait_until_whole(cluster, "east")
    with frozen([cluster.pid(f"agent-{standby}")]), cluster.admin(standby) as admin:
        admin.run("STOP REPLICA IO_THREAD", "SET GLOBAL read_only = OFF", "CREATE DATABASE errant", "SET GLOBAL super_read_only = ON")
        stage.application(keyspace).run("INSERT INTO wide (filler) VALUES " + ",".join(["(REPEAT('x', 100000))"] * 1000))
        [before] = admin.column("SELECT @@server_uuid")
        admin.run("START REPLICA IO_THREAD")
        queueing = "SELECT 1 FROM performance_schema.replication_connection_status WHERE queueing_transaction <> ''"
        until("the transaction arrives", lambda: admin.rows(queueing), pause=0)
        time.sleep(0.02)
        admin.run("STOP REPLICA IO_THREAD")
        expect(admin.rows(queueing), "the whole transaction has arrived, so nothing was tested")
        until("the applier has begun it", lambda: admin.rows("SELECT 1 FROM information_schema.innodb_trx WHERE trx_rows_modified > 0"), pause=0.2)

    def is_cloned() -> bool:
        [report] = [it["report"] or {} for it in cluster.vtctl("tablet", "list") if it["alias"] == standby]
        return report.get("server_uuid") not in (None, "", before)

    until("the standby is cloned", is_cloned, pause=1)
    wait_until_whole(cluster, "east")


def let_standbys_fall_behind(cluster: Cluster, ledger: Ledger) -> None:
    """Those of one replica set by two seconds more. They stay down until their agents are thawed."""
    with ledger.transfers(tablets(cluster, "east")[0]):
        for name in (SECOND, MAIN):
            kill(servers(cluster, "west", name))
            # The lost transactions are then in several files.
            with cluster.admin(cluster.primary(name)) as admin:
                time.sleep(2)
                admin.run("FLUSH LOCAL BINARY LOGS")


def move_by_force(cluster: Cluster, ledger: Ledger) -> list[set[int]]:
    """Checks the report against the rows, and returns those."""

    def standbys_run() -> bool:
        return all((it["report"] or {}).get("mysqld") == "running" for it in cluster.vtctl("tablet", "list") if it["alias"].startswith("west"))

    until("the standbys run", standbys_run, pause=0.3)
    until("the old region counts as silent", lambda: cluster.run_vtctl("region", "failover", "--to=west").returncode == 0, pause=0.3)
    began = time.monotonic()
    report = cluster.vtctl("region", "failover", "--to=west", "--accept-loss")["replica_sets"]
    print(f"    the forced move took {time.monotonic() - began:.1f} s", flush=True)
    for name in cluster.sets:
        with cluster.admin(cluster.primary(name)) as admin:
            until("the prepared branches have ended", lambda: not admin.rows("XA RECOVER"), pause=0.3)
    stored = ledger.stored(tablets(cluster, "west")[0])
    # A branch is rolled back if its decision is lost, so the earlier time holds for atomic commits.
    bound = min(it["kept_until_unix_ms"] for it in report) / 1000
    lost = set(ledger.acknowledged) - (stored[0] & stored[1])
    expect(lost and bound > 0 and all(ledger.acknowledged[it] >= bound for it in lost), f"the report {report} does not fit the lost transfers")
    # The list may begin with those of the previous scenario's move.
    torn = [it for it in cluster.vtctl("region", "torn")["commits"] if it["committed_unix_ms"] / 1000 >= ledger.began]
    found = [sum(it["lost_on"] == [name] for it in torn) for name in (SECOND, MAIN)]
    equal(found, [len(stored[0] - stored[1]), len(stored[1] - stored[0])], "the numbers of torn transfers")
    expect(torn, "no transfer is torn, so the list was not tested")
    print(f"    {len(lost)} of {len(ledger.acknowledged)} transfers are lost, {len(torn)} of them in part", flush=True)
    return stored


def take_back(cluster: Cluster, ledger: Ledger, old_primary: str, stored: list[set[int]]) -> None:
    def files() -> list[dict]:
        kept = [it for it in cluster.vtctl("lost", "list")["kept"] if it["tablet"] == old_primary]
        return [it for it in kept if it["directory"].endswith("forced-move") and datetime.fromisoformat(it["cut_at"]).timestamp() >= ledger.began]

    [saved] = until("the old primary has saved its writes", files, pause=0.5)
    contains(cluster.findings(), "stranded", "vtctl region rejoin east")
    # It is read-only or, if a commit was waiting, killed.
    with fails(), cluster.admin(old_primary) as admin:
        admin.run(f"INSERT INTO {ledger.tables[0]} VALUES (1, 1000003)")
    lost = set(ledger.acknowledged) - stored[0]
    shown = json.dumps(cluster.vtctl("lost", "show", old_primary, Path(saved["directory"]).name, "--transactions=100000", "--rows=100000"))
    # A branch that was prepared in time, and then rolled back, is in the standby's own binary log.
    missing = [it for it in lost if f'"id": {it}' not in shown and f'"id": "{it}"' not in shown]
    expect(len(missing) <= 1 < len(lost), f"the rows {missing} of {len(lost)} are not saved")
    with fails("region rejoin"):
        cluster.vtctl("region", "switchover", "--to=east")
    until("all tablets are released", lambda: cluster.run_vtctl("region", "rejoin", "east").returncode == 0, pause=1)
    wait_until_whole(cluster, "west")
    ledger.check_all_servers(stored)


@scenario(13, 14)
def a_forced_move_reports_its_loss_and_the_old_region_saves_it(stage: Stage) -> None:
    cluster, ledger = prepare(stage), Ledger(stage)
    old_primary = cluster.primary()
    with ExitStack() as east_agents, ExitStack() as east_servers:
        with frozen(agents(cluster, "west")):
            let_standbys_fall_behind(cluster, ledger)
            east_agents.enter_context(frozen(agents(cluster, "east")))
            east_servers.enter_context(frozen(servers(cluster, "east")))
        stored = move_by_force(cluster, ledger)
        east_servers.close()
        with cluster.admin(old_primary) as admin:
            admin.run(f"INSERT INTO {ledger.tables[0]} VALUES (1, 1000001), (1, 1000002)")
        ledger.acknowledged.update(dict.fromkeys((1000001, 1000002), time.time()))
    take_back(cluster, ledger, old_primary, stored)


@scenario(16)
def the_only_surviving_coordinator_is_behind_and_moves_by_force(stage: Stage) -> None:
    """It leaves a group of one, so it comes last."""
    cluster, ledger = prepare(stage), Ledger(stage)
    program = [str(Path(os.environ["VT_BIN_DIR"]) / "vt-coordinator"), "--config", str(cluster.local / "config" / "coordinator-3.toml")]
    stage.cleans_up = False
    kill([cluster.pid("coordinator-3")])
    for _ in range(3):
        cluster.vtctl("replica-set", "switchover", MAIN)
        wait_until_whole(cluster, "east")
    old_primary, processes = cluster.primary(), agents(cluster, "east") + servers(cluster, "east")
    with ExitStack() as east:
        with frozen(agents(cluster, "west")):
            let_standbys_fall_behind(cluster, ledger)
            east.enter_context(frozen(processes))
            kill([cluster.pid("coordinator-1"), cluster.pid("coordinator-2")])
        subprocess.run([*program, "recover", "--yes"], check=True, capture_output=True, timeout=60)
        with (cluster.local / "log" / "coordinator-3.log").open("a") as log:
            survivor = subprocess.Popen(program, stdout=log, stderr=log)
        try:
            stored = move_by_force(cluster, ledger)
            east.close()
            take_back(cluster, ledger, old_primary, stored)
        finally:
            survivor.kill()
            survivor.wait()
