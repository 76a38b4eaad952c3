"""Starts the cluster, loads the workloads and measures them. The head of tests/bench/queries lists the settings."""

import contextlib
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from . import report, shop, tpch
from .cluster import Cluster, mysql_program
from .load import ensure_loaded
from .model import REPLICA_SETS, SHARDED, BenchError, Statement, Workload
from .session import QueryError, TimeLimitError
from .timing import Result, Runner

WORKLOADS = (shop.WORKLOAD, tpch.WORKLOAD)
# The agent's memory is measured for this statement, instead of its time.
STREAMED = "shop/memory"
SCALE_MIN = 0.01


@dataclass(frozen=True)
class Settings:
    only: re.Pattern[str]
    scale: float | None
    rounds: int
    limit_s: float
    earlier: report.Times | None
    output: Path
    folder: Path | None
    keep: bool

    @staticmethod
    def from_environment() -> "Settings":
        given = {name.removeprefix("BENCH_"): value for name, value in os.environ.items() if name.startswith("BENCH_") and value}
        try:
            settings = Settings(
                only=re.compile(given.get("ONLY", "")),
                scale=float(given["SCALE"]) if "SCALE" in given else None,
                rounds=int(given.get("ROUNDS", "7")),
                limit_s=float(given.get("LIMIT_S", "20")),
                earlier=report.Times.read(Path(given["COMPARE"])) if "COMPARE" in given else None,
                output=Path(given["OUTPUT"]),
                folder=Path(given["DIR"]).resolve() if "DIR" in given else None,
                keep=given.get("KEEP") == "1",
            )
        except (ValueError, re.error) as error:
            raise BenchError(f"a BENCH_ variable has a bad value: {error}") from error
        if settings.rounds < 0 or settings.limit_s <= 0 or (settings.scale is not None and settings.scale < SCALE_MIN):
            raise BenchError(f"BENCH_ROUNDS must be at least 0, BENCH_LIMIT_S above 0, and BENCH_SCALE at least {SCALE_MIN}")
        return settings

    def statements(self, workload: Workload, scale: float, now: datetime) -> list[Statement]:
        return [statement for statement in workload.statements(scale, now) if self.only.search(statement.name)]


@contextlib.contextmanager
def running_cluster(settings: Settings) -> Iterator[Cluster]:
    cluster = Cluster(settings.folder or Path(tempfile.mkdtemp(prefix="vt-bench-")), settings.scale)
    print(f"queries: using a cluster of two replica sets in {cluster.folder}", flush=True)
    try:
        cluster.start()
        yield cluster
    finally:
        if settings.keep:
            keyspace = shop.WORKLOAD.keyspace(SHARDED[-1])
            print(f"\nconnect: {mysql_program()} --defaults-extra-file={cluster.client_file} {keyspace}")
            print(f"stop:    vtctl --dir {cluster.local} local down")
        else:
            cluster.stop()
            if not settings.folder:
                shutil.rmtree(cluster.folder)


def measure(cluster: Cluster, workloads: list[Workload], settings: Settings) -> list[Result]:
    scale, began = cluster.state.scale, time.monotonic()
    now = datetime.fromisoformat(cluster.at_primary(REPLICA_SETS[0], "SELECT NOW()").strip())
    timed: dict[str, list[Result]] = {}
    memory = None
    for workload in workloads:
        statements = {statement.name: statement for statement in settings.statements(workload, scale, now)}
        with contextlib.closing(Runner(cluster, workload, settings.rounds, settings.limit_s)) as runner:
            # This comes first, because memory that the agent kept from other statements would hide its growth.
            if streamed := statements.pop(STREAMED, None):
                memory = runner.measure_memory(streamed)
                report.print_memory(memory)
            if statements:
                report.print_head(f"{workload.name} at scale {scale:g}, ms")
            for statement in statements.values():
                result = runner.measure(statement)
                report.print_times(result)
                timed.setdefault(workload.name, []).append(result)
        if workload.note:
            print(workload.note)
    print()
    for name, results in timed.items():
        report.print_summary(name, results)
    report.print_legend()
    results = [result for results in timed.values() for result in results]
    report.write_json(settings.output, scale, results, memory)
    if settings.earlier:
        report.print_growth(settings.earlier, report.Times.read(settings.output))
    print(f"queries: measured for {time.monotonic() - began:.0f} s; wrote {settings.output}")
    return [*results, memory] if memory else results


def main() -> int:
    settings = Settings.from_environment()
    workloads = [workload for workload in WORKLOADS if settings.statements(workload, 1, shop.LAST_DAY)]
    if not workloads:
        raise BenchError("BENCH_ONLY matches no statement")
    with running_cluster(settings) as cluster:
        for workload in workloads:
            ensure_loaded(cluster, workload)
        results = measure(cluster, workloads, settings)
    return 1 if any(result.fails for result in results) else 0


if __name__ == "__main__":
    # Stop the cluster when terminated, too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except (BenchError, QueryError, TimeLimitError, OSError) as failure:
        print(f"queries: {failure}", file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        sys.exit(130)
