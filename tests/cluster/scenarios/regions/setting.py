"""What the scenarios share. The name of a cell begins with that of its region."""

import itertools
import json
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

import pymysql
from kit.cluster import MAIN, SECOND, Cluster
from kit.expect import equal, expect, until
from kit.network import Network, divided
from kit.session import HOST, Session
from kit.stage import Stage, vschema_of

from cluster.fixtures.consumer import Consumer

from . import CELLS

# Sharding keys of the first replica set and of the second.
SIDES = (1, 4)
ROUND_TRIP_MS = 80
FAR_ROUND_TRIP_MS = 250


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


def divide(stage: Stage, in_the_west: str = "34") -> Network:
    """Delays the packets between the regions until the scenario ends. The coordinators with these ids are in the west."""
    east, west = ([f"coordinator-{it}" for it in "1234" if (it in in_the_west) == is_west] for is_west in (False, True))
    network = stage.enter_context(divided(stage.cluster.folder, ["east1", "east2", *east], ["west1", "west2", *west]))
    network.degrade(ROUND_TRIP_MS)
    return network


def prepare(stage: Stage, is_divided: bool = True) -> Cluster:
    cluster = stage.cluster
    cluster.vtctl("local", "up")
    cluster.vtctl("coordinator", "transfer", "--to=1")
    until("all tablets report to it", lambda: all(it["report"] for it in cluster.vtctl("tablet", "list")), pause=0.2)
    if is_divided:
        divide(stage)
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
        cluster.vtctl("vschema", "apply", f"--keyspace={self.keyspace}", "-", stdin=json.dumps(vschema_of(ledger=("side", "hash"), orders=("side", "hash"))))
        self.stage.apply(self.keyspace, "CREATE TABLE ledger (side INT, id INT, PRIMARY KEY (side, id))")
        self.stage.apply(self.keyspace, "CREATE TABLE orders (id INT AUTO_INCREMENT PRIMARY KEY, side INT, a INT, b INT)")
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
            until("a transfer has succeeded or failed", lambda: self.acknowledged or self.errors)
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


def stream_of(stage: Stage, keyspace: str) -> Consumer:
    """Begins at the present end of the keyspace's log."""
    consumer = Consumer(stage, f"{keyspace}@keyspace", "*")

    def position() -> list[str]:
        with suppress(pymysql.MySQLError), Session(host=HOST, port=min(stage.cluster.routers.values()), user=consumer.user, password=stage.cluster.password) as session:
            return [session.rows("SHOW MASTER STATUS" if stage.cluster.version < (8, 2) else "SHOW BINARY LOG STATUS")[0][4]]
        return []

    consumer.position = until("the consumer can log in", position)
    return consumer
