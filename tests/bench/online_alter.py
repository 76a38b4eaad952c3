"""Copies one table in three ways under the same paced writer, on a primary with two replicas."""

import contextlib
import json
import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import place as places
import pymysql

ROW_BYTES = 250
BATCH_ROWS = 100_000
WRITES_PER_SECOND = 100
SWITCHES = 50
CHILDREN = 10
SECONDS_MAX = 3_600
WORKFLOW = f"{places.KEYSPACE}.t"


def connect(path: places.Path, database: str | None = places.KEYSPACE) -> pymysql.Connection:
    return pymysql.connect(
        host=places.HOST, port=path.port, user=path.user, password=path.password, database=database, autocommit=True, read_timeout=SECONDS_MAX
    )


def p99(values: list[float]) -> float:
    return sorted(values)[len(values) * 99 // 100]


class Bench:
    def __init__(self, place: places.Place, mib: int) -> None:
        self.folder = place.folder / "cluster"
        self.direct, self.router = places.cluster(place)
        self.session = connect(self.router)
        self.rows = (mib << 20) // ROW_BYTES

    def vtctl(self, *arguments: str) -> Any:
        return json.loads(places.vtctl(self.folder, "-o", "json", *arguments))

    def run(self, sql: str) -> None:
        self.session.query(sql)

    def lag_ms(self) -> int:
        tablets = self.vtctl("replica-set", "show", "main")["tablets"]
        return max((it["report"]["replication"] or {}).get("lag_ms") or 0 for it in tablets)

    def settle(self) -> None:
        time.sleep(2)
        deadline = time.monotonic() + SECONDS_MAX
        while self.lag_ms() > 100 and time.monotonic() < deadline:
            time.sleep(1)

    def fill(self) -> None:
        self.run("CREATE TABLE t (id BIGINT PRIMARY KEY, n INT NOT NULL, text CHAR(220) NOT NULL, KEY (n), KEY (text(8))) CHARSET ascii")
        self.run(f"SET cte_max_recursion_depth = {BATCH_ROWS}")
        for first in range(0, self.rows, BATCH_ROWS):
            last = min(first + BATCH_ROWS, self.rows) - 1
            numbers = f"WITH RECURSIVE r (i) AS (SELECT {first} UNION ALL SELECT i + 1 FROM r WHERE i < {last})"
            self.run(f"INSERT INTO t {numbers} SELECT i, 0, LEFT(REPEAT(SHA2(i, 256), 4), 220) FROM r")

    @contextlib.contextmanager
    def watched(self) -> Iterator[tuple[list[float], list[int]]]:
        """The milliseconds of a writer's statements, and the replicas' lag once a second. An error of the writer ends the benchmark."""
        stop, times, lags = threading.Event(), list[float](), [0]

        def write() -> None:
            with connect(self.router) as session:
                while not stop.wait(1 / WRITES_PER_SECOND):
                    began = time.monotonic()
                    session.query(f"UPDATE t SET n = n + 1 WHERE id = {random.randrange(self.rows)}")
                    times.append((time.monotonic() - began) * 1000)

        def watch() -> None:
            while not stop.wait(1):
                lags.append(self.lag_ms())

        with ThreadPoolExecutor() as pool:
            tasks = [pool.submit(write), pool.submit(watch)]
            try:
                yield times, lags
            finally:
                stop.set()
        for task in tasks:
            task.result()

    def measure(self, name: str, work: Callable[[], object]) -> None:
        self.settle()
        with self.watched() as (times, lags):
            began = time.monotonic()
            work()
            seconds = time.monotonic() - began
        began = time.monotonic()
        self.settle()
        print(f"{name:<32}{seconds:9.1f}{p99(times):14.1f}{max(times):12.0f}{max(lags) / 1000:9.1f}{time.monotonic() - began - 2:12.0f}", flush=True)

    def insert_select(self) -> None:
        # Without locks on the rows that it reads, like the engine.
        self.run("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        self.run("INSERT INTO copy SELECT * FROM t")

    def percona(self) -> None:
        options = self.folder / "percona.cnf"
        options.touch(mode=0o600)
        options.write_text(f"[client]\nuser={self.direct.user}\npassword={self.direct.password}\n")
        table = f"F={options},h={places.HOST},P={self.direct.port},D={places.KEYSPACE},t=t"
        flags = ["--execute", "--quiet", "--no-version-check", "--recursion-method=none", "--alter=MODIFY n INT UNSIGNED NOT NULL"]
        subprocess.run(["pt-online-schema-change", *flags, table], check=True, timeout=SECONDS_MAX, stdin=subprocess.DEVNULL)

    def wait(self, *states: str) -> None:
        deadline = time.monotonic() + SECONDS_MAX
        while (shown := self.vtctl("workflow", "show", WORKFLOW))["state"] not in states:
            if shown["error"] or time.monotonic() > deadline:
                raise RuntimeError(f"the workflow is not {states}: {shown}")
            time.sleep(0.5)

    def copy(self, pace: str) -> None:
        self.vtctl("schema", "apply", "--keyspace", places.KEYSPACE, "--postpone", "--no-wait", "--sql", "ALTER TABLE t MODIFY n BIGINT NOT NULL")
        self.vtctl("workflow", "pace", WORKFLOW, pace)
        self.wait("comparing", "ready")

    def add_children(self) -> None:
        self.vtctl("workflow", "cancel", WORKFLOW)
        for number in range(CHILDREN):
            self.run(f"CREATE TABLE child{number} (id INT PRIMARY KEY, t BIGINT, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE)")
        self.copy("fast")
        self.wait("ready")

    def switches(self, what: str) -> None:
        pauses = []
        for number in range(SWITCHES):
            with self.watched() as (times, _):
                self.vtctl("workflow", "back" if number % 2 else "switch", WORKFLOW)
                time.sleep(0.2)
            pauses.append(max(times))
        print(f"longest write of each of {SWITCHES} switches {what}: median {sorted(pauses)[SWITCHES // 2]:.0f} ms, p99 {p99(pauses):.0f} ms", flush=True)

    def memory(self) -> None:
        self.run("UPDATE t SET n = n + 1")
        self.vtctl("workflow", "diff", WORKFLOW, "--timeout", f"{SECONDS_MAX}")
        children = [pid for it in Path(f"/proc/{self.router.pids[0]}/task").glob("*/children") for pid in it.read_text().split()]
        (engine,) = (it for it in children if b"\0workflow\0" in Path(f"/proc/{it}/cmdline").read_bytes())
        peak = next(it for it in Path(f"/proc/{engine}/status").read_text().splitlines() if it.startswith("VmHWM"))
        print(f"the engine's peak memory, after a transaction that changed every row: {int(peak.split()[1]) >> 10} MiB")


def main(mib: int) -> None:
    places.VTCTL_SECONDS_MAX = SECONDS_MAX
    with places.Place() as place:
        bench = Bench(place, mib)
        bench.fill()
        print(f"{bench.rows} rows, {mib} MiB")
        print(f"{'':<32}{'seconds':>9}{'write p99 ms':>14}{'longest ms':>12}{'lag s':>9}{'catch-up s':>12}", flush=True)
        bench.measure("no copy", lambda: time.sleep(20))
        bench.run("CREATE TABLE copy LIKE t")
        bench.measure("INSERT ... SELECT", bench.insert_select)
        bench.run("DROP TABLE copy")
        bench.measure("pt-online-schema-change", bench.percona)
        bench.measure("Vitrail, pace fast", lambda: bench.copy("fast"))
        bench.measure("its comparison", lambda: bench.wait("ready"))
        bench.vtctl("workflow", "cancel", WORKFLOW)
        bench.measure("Vitrail, pace normal", lambda: bench.copy("normal"))
        bench.measure("its comparison", lambda: bench.wait("ready"))
        bench.switches("of one table")
        bench.memory()
        bench.add_children()
        bench.switches(f"of a parent with {CHILDREN} children")


if __name__ == "__main__":
    main(int(sys.argv[1]))
