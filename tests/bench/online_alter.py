"""Copies one table in three ways under the same paced writer, on a primary with two replicas, and measures switches."""

import contextlib
import json
import os
import random
import subprocess
import sys
import threading
import time
import tomllib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import place as places
import pymysql

ROW_BYTES = 250
BATCH_ROWS = 100_000
WRITES_PER_SECOND = 100
SWITCHES, SHARDED_SWITCHES = 50, 10
CHILDREN, TABLES, SHARDS = 10, 9, 16
CASCADED_ROWS = 1_000_000
SECONDS_MAX = 3_600
# The copy at the normal pace is watched for so long, and the writer alone for as long.
WATCHED_SECONDS = 30
POLL_SECONDS = 0.25
PARTS = ("peers", "fast", "normal", "memory", "workers", "switches", "children", "shards")


def connect(path: places.Path, database: str) -> pymysql.Connection:
    return pymysql.connect(host=places.HOST, port=path.port, user=path.user, password=path.password, database=database, autocommit=True, read_timeout=SECONDS_MAX)


def value(session: pymysql.Connection, sql: str) -> Any:
    with session.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


def p99(values: list[float]) -> float:
    return sorted(values)[len(values) * 99 // 100]


def timed(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


class Bench:
    def __init__(self, place: places.Place, mib: int) -> None:
        self.folder, self.keyspace, self.workflow = place.folder / "cluster", places.KEYSPACE, ""
        self.direct, self.router = places.cluster(place, size=("--tablets", os.environ.get("BENCH_TABLETS", "3")))
        self.session = connect(self.router, self.keyspace)
        self.rows = (mib << 20) // ROW_BYTES
        password = tomllib.loads((self.folder / "config/credentials.toml").read_text())["admin"]["password"]
        tablets = sorted(self.vtctl("tablet", "list"), key=lambda it: it["role"] != "primary")
        sockets = [str(self.folder / "data" / it["alias"] / "mysqld.sock") for it in tablets]
        self.servers = [pymysql.connect(unix_socket=it, user="vt_admin", password=password, autocommit=True) for it in sockets]
        for server in self.servers:
            # The defaults of a local cluster are for small tables. With them, the disk would decide every figure.
            server.query(f"SET GLOBAL innodb_buffer_pool_size = {max(mib, 256) << 21}, GLOBAL innodb_redo_log_capacity = {1 << 30}")
        self.fill("t", "id BIGINT PRIMARY KEY, n INT NOT NULL, text CHAR(220) NOT NULL, KEY (n), KEY (text(8))", "i, 0, LEFT(REPEAT(SHA2(i, 256), 4), 220)", self.rows)

    def vtctl(self, *arguments: str) -> Any:
        return json.loads(places.vtctl(self.folder, "-o", "json", *arguments))

    def run(self, *statements: str) -> None:
        for sql in statements:
            self.session.query(sql)

    def await_replicas(self) -> None:
        executed = value(self.servers[0], "SELECT @@GLOBAL.gtid_executed")
        for server in self.servers[1:]:
            if value(server, f"SELECT WAIT_FOR_EXECUTED_GTID_SET('{executed}', {SECONDS_MAX})"):
                raise RuntimeError("a replica does not catch up")

    def settle(self) -> None:
        self.await_replicas()
        time.sleep(3)

    def fill(self, table: str, columns: str, values: str, rows: int) -> None:
        self.run(f"CREATE TABLE {table} ({columns}) CHARSET ascii", f"SET cte_max_recursion_depth = {BATCH_ROWS}")
        for first in range(0, rows, BATCH_ROWS):
            numbers = f"WITH RECURSIVE r (i) AS (SELECT {first} UNION ALL SELECT i + 1 FROM r WHERE i < {min(first + BATCH_ROWS, rows) - 1})"
            self.run(f"INSERT INTO {table} {numbers} SELECT {values} FROM r")
        self.run(f"ANALYZE TABLE {table}")

    @contextlib.contextmanager
    def watched(self) -> Iterator[list[float]]:
        """The milliseconds of a writer's statements. One that gets a lock wait timeout counts with its time."""
        stop, times = threading.Event(), list[float]()

        def write(session: pymysql.Connection) -> None:
            while not stop.wait(1 / WRITES_PER_SECOND):
                began = time.monotonic()
                try:
                    session.query(f"UPDATE t SET n = n + 1 WHERE id = {random.randrange(self.rows)}")
                except pymysql.OperationalError as error:
                    if error.args[0] != pymysql.constants.ER.LOCK_WAIT_TIMEOUT:
                        raise
                times.append((time.monotonic() - began) * 1000)

        with connect(self.router, self.keyspace) as session, ThreadPoolExecutor() as pool:
            writing = pool.submit(write, session)
            try:
                yield times
            finally:
                stop.set()
        writing.result()

    def measure(self, name: str, work: Callable[[], object]) -> None:
        with self.watched() as times:
            seconds = timed(work)
            catch_up = timed(self.await_replicas)
        print(f"{name:<32}{seconds:9.1f}{seconds + catch_up:15.1f}{p99(times):14.1f}{max(times):12.0f}", flush=True)

    def insert_select(self) -> None:
        # Without locks on the rows that it reads, like the engine.
        self.run("SET TRANSACTION ISOLATION LEVEL READ COMMITTED", "INSERT INTO copy SELECT * FROM t")

    def percona(self) -> None:
        options = self.folder / "percona.cnf"
        options.touch(mode=0o600)
        options.write_text(f"[client]\nuser={self.direct.user}\npassword={self.direct.password}\n")
        table = f"F={options},h={places.HOST},P={self.direct.port},D={places.KEYSPACE},t=t"
        flags = ["--execute", "--quiet", "--no-version-check", "--recursion-method=none", "--alter=MODIFY n INT UNSIGNED NOT NULL"]
        subprocess.run(["pt-online-schema-change", *flags, table], check=True, timeout=SECONDS_MAX, stdin=subprocess.DEVNULL)

    def wait(self, *states: str, seconds: float = SECONDS_MAX) -> dict[str, Any]:
        deadline = time.monotonic() + seconds
        while (shown := self.vtctl("workflow", "show", self.workflow))["state"] not in states and time.monotonic() < deadline:
            if shown["error"]:
                raise RuntimeError(f"the workflow is not {states}: {shown}")
            time.sleep(POLL_SECONDS)
        return shown

    def start(self, pace: str, table: str = "t") -> None:
        self.workflow = f"{self.keyspace}.{table}"
        self.vtctl("schema", "apply", "--keyspace", self.keyspace, "--postpone", "--no-wait", "--sql", f"ALTER TABLE {table} MODIFY n BIGINT NOT NULL")
        self.vtctl("workflow", "pace", self.workflow, pace)

    def copy(self, pace: str) -> None:
        self.start(pace)
        self.wait("comparing", "ready")

    def cancel(self) -> None:
        if self.workflow:
            self.vtctl("workflow", "cancel", self.workflow, "--force")
        self.workflow = ""
        self.settle()

    def make_ready(self) -> None:
        if not self.workflow:
            self.start("fast")
        self.vtctl("workflow", "pace", self.workflow, "fast")
        self.wait("ready")
        self.settle()

    def peers(self) -> None:
        self.run("CREATE TABLE copy LIKE t")
        self.measure("INSERT ... SELECT", self.insert_select)
        self.run("DROP TABLE copy")
        self.settle()
        self.measure("pt-online-schema-change", self.percona)

    def fast(self) -> None:
        self.measure("Vitrail, pace fast", lambda: self.copy("fast"))
        self.wait("ready")
        # The first comparison ends with ANALYZE TABLE, and has begun before the replicas had the copy.
        self.measure("its comparison", lambda: self.vtctl("workflow", "diff", self.workflow, f"--timeout={SECONDS_MAX}"))

    def normal(self) -> None:
        def idle() -> None:
            deadline = time.monotonic() + WATCHED_SECONDS
            while time.monotonic() < deadline:
                self.vtctl("workflow", "list")
                time.sleep(POLL_SECONDS)

        self.cancel()
        self.measure("no copy", idle)
        self.start("normal")
        self.measure("Vitrail, pace normal", lambda: self.wait("comparing", "ready", seconds=WATCHED_SECONDS))
        shown = self.wait(seconds=0)
        print(f"copied at pace normal in {WATCHED_SECONDS} s: {(shown['rows_done'] if shown['state'] == 'copying' else self.rows) * ROW_BYTES >> 20} MiB", flush=True)

    def time_switches(self, what: str, count: int, commands: tuple[str, ...]) -> None:
        """Counts only the `commands`."""
        pauses = []
        self.vtctl("workflow", "pace", self.workflow, "normal")
        for command in ["switch", "back"] * (count // len(commands)):
            with self.watched() as times:
                self.vtctl("workflow", command, self.workflow, f"--timeout={SECONDS_MAX}")
                time.sleep(0.2)
            pauses += [max(times)] * (command in commands)
        print(f"longest write in each of {count} {what}: median {sorted(pauses)[count // 2]:.0f} ms, p99 {p99(pauses):.0f} ms", flush=True)

    def switches(self) -> None:
        self.use_small_table("single")
        self.make_ready()
        self.time_switches("switches of one table", SWITCHES, ("switch", "back"))

    def print_memory(self, what: str) -> None:
        self.vtctl("workflow", "diff", self.workflow, f"--timeout={SECONDS_MAX}")
        children = [pid for it in Path(f"/proc/{self.router.pids[0]}/task").glob("*/children") for pid in it.read_text().split()]
        (engine,) = (it for it in children if b"\0workflow\0" in Path(f"/proc/{it}/cmdline").read_bytes())
        peak = next(it for it in Path(f"/proc/{engine}/status").read_text().splitlines() if it.startswith("VmHWM"))
        print(f"the workflow's memory after {what}: {int(peak.split()[1]) >> 10} MiB", flush=True)

    def memory(self) -> None:
        self.make_ready()
        self.run("UPDATE t SET n = n + 1")
        self.print_memory("a transaction that changes every row")
        self.cancel()
        self.fill("owner", "id INT PRIMARY KEY", "i", 1)
        self.fill("owned", "id INT PRIMARY KEY, n INT NOT NULL, owner INT, FOREIGN KEY (owner) REFERENCES owner (id) ON DELETE CASCADE", "i, 0, 0", CASCADED_ROWS)
        self.start("fast", "owned")
        self.wait("ready")
        self.run("DELETE FROM owner")
        self.print_memory(f"a cascade over {CASCADED_ROWS} rows")
        self.cancel()

    def use_small_table(self, keyspace: str) -> None:
        """The pause of a switch does not depend on the number of rows, but each switch is followed by a comparison."""
        self.cancel()
        self.vtctl("keyspace", "create", keyspace, "--replica-set", "main")
        self.keyspace, self.rows, self.session = keyspace, 1000, connect(self.router, keyspace)
        self.fill("t", "id BIGINT PRIMARY KEY, n INT NOT NULL", "i, 0", self.rows)

    def children(self) -> None:
        self.use_small_table("family")
        for number in range(CHILDREN):
            self.fill(f"child{number}", "id INT PRIMARY KEY, t BIGINT, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE", "i, i", self.rows)
        self.make_ready()
        self.time_switches(f"switches of a parent with {CHILDREN} children", SWITCHES, ("switch", "back"))

    def shards(self) -> None:
        self.use_small_table("sharded")
        tables = ["t", *(f"other{it}" for it in range(1, TABLES))]
        for table in tables[1:]:
            self.fill(table, "id BIGINT PRIMARY KEY", "i", self.rows)
        by_id = {"column_vindexes": [{"column": "id", "name": "hash"}]}
        vschema = self.folder / "vschema.json"
        vschema.write_text(json.dumps({"sharded": True, "vindexes": {"hash": {"type": "hash"}}, "tables": dict.fromkeys(tables, by_id)}))
        self.workflow = self.keyspace
        self.vtctl("keyspace", "shard", self.keyspace, f"--shards={SHARDS}", f"--vschema={vschema}", f"--timeout={SECONDS_MAX}")
        self.make_ready()
        self.time_switches(f"times `back` of {TABLES} tables in {SHARDS} shards", SHARDED_SWITCHES, ("back",))

    def workers(self) -> None:
        """The replicas skip the copy, so that the primary has both cores. There the normal pace has one worker, and without
        applications it never rests."""

        def skip(tables: str) -> None:
            for replica in self.servers[1:]:
                for sql in ("STOP REPLICA SQL_THREAD", f"CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ({tables})", "START REPLICA"):
                    replica.query(sql)

        self.cancel()
        skip("'vitrail$w%new%.%'")
        seconds = []
        for pace in ("normal", "fast"):
            seconds.append(timed(lambda pace=pace: self.copy(pace)))
            self.cancel()
        skip("")
        print(f"a copy that replicas skip: {seconds[0]:.1f} s with one worker, {seconds[1]:.1f} s with two", flush=True)


def main(mib: int) -> None:
    places.VTCTL_SECONDS_MAX = SECONDS_MAX
    chosen = os.environ.get("BENCH_PARTS", "").split() or PARTS
    if unknown := set(chosen).difference(PARTS):
        sys.exit(f"BENCH_PARTS has {min(unknown)}, but the parts are: {' '.join(PARTS)}")
    print(f"{'table of ' + str(mib) + ' MiB':<32}{'seconds':>9}{'with replicas':>15}{'write p99 ms':>14}{'longest ms':>12}", flush=True)
    with places.Place() as place:
        bench = Bench(place, mib)
        for part in (it for it in PARTS if it in chosen):
            bench.settle()
            getattr(bench, part)()


if __name__ == "__main__":
    main(int(sys.argv[1]))
