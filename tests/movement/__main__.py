"""Starts the cluster, plays the chosen scenarios, and prints their results."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
import traceback
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pymysql

from . import (
    commit_times,
    key_times,
    move_times,
    read_times,
    real_schemas,
    scenarios,
    sharded_schemas,
    stops,
    whole_reads,
)
from .cluster import Cluster
from .expect import Failure, NotPlayed
from .stage import SCENARIOS, Scenario, Stage

FAILED = "FAILED"


@contextmanager
def running_cluster(
    wants_own_mount: bool, shape: tuple[int, int] = (2, 3), running: Path | None = None, my_cnf: tuple[str, ...] = (), cells: str = "zone1"
) -> Iterator[Cluster]:
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="vt-movement-"))
        mount = ["mount", "-t", "tmpfs", "-o", "mode=700", "tmpfs", folder]
        is_mounted = wants_own_mount and subprocess.run(mount, check=False).returncode == 0
        if is_mounted:
            stack.callback(subprocess.run, ["umount", "--lazy", folder], check=False)
        cluster = Cluster(Path(folder), is_mounted)
        if running:
            cluster.attach(running)
        else:
            stack.callback(cluster.remove)
            cluster.start(*shape, my_cnf, cells)
        yield cluster


def line(scenario: Scenario) -> str:
    return f"{', '.join(map(str, scenario.numbers)):<16}{scenario.title:<65} "


def play(scenario: Scenario, cluster: Cluster) -> str:
    began, result, detail = time.monotonic(), "passed", ""
    try:
        with Stage(cluster) as stage:
            scenario.play(stage)
    except NotPlayed as reason:
        result, detail = "not played", str(reason)
    except Exception as error:  # noqa: BLE001 - the other scenarios are played whatever has gone wrong in this one
        frames = [it for it in traceback.extract_tb(error.__traceback__) if Path(it.filename).parent.name == "scenarios"]
        places = ", ".join(f"{Path(it.filename).name}:{it.lineno}" for it in frames)
        is_of_product = frames and isinstance(error, Failure | pymysql.MySQLError)
        result, detail = FAILED, f"at {places}\n{error}" if is_of_product else traceback.format_exc()
    print(f"{line(scenario)}{result:<11}{time.monotonic() - began:5.0f} s", flush=True)
    if detail:
        print(textwrap.indent(detail, "    "), flush=True)
    return result


def keep_logs(cluster: Cluster, name: str) -> None:
    folder = Path(os.environ["MOVEMENT_LOGS"]) / name
    shutil.copytree(cluster.local / "log", folder, dirs_exist_ok=True)
    for log in cluster.local.glob("data/*/mysqld.log"):
        shutil.copy(log, folder / f"mysqld-{log.parent.name}.log")
    print(f"the logs are in {folder}")


def play_on_one_cluster(name: str, arguments: argparse.Namespace, shape: tuple[int, int], cells: str = "zone1") -> int:
    """For the suites that register scenarios of their own. Returns the exit code."""
    if unknown := set(arguments.numbers).difference(*(it.numbers for it in SCENARIOS)):
        print(f"{name}: there is no scenario {min(unknown)}", file=sys.stderr)
        return 2
    chosen = [it for it in SCENARIOS if not arguments.numbers or set(it.numbers) & set(arguments.numbers)]
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    with running_cluster(arguments.own_mount, shape, cells=cells) as cluster:
        results = [play(it, cluster) for it in sorted(chosen, key=lambda it: (it.comes_last, it.numbers))]
        if FAILED in results:
            keep_logs(cluster, name)
    print(f"{name}: {results.count('passed')} passed, {results.count(FAILED)} failed")
    return int(FAILED in results)


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/movement/run")
    parser.add_argument("numbers", nargs="*", type=int, metavar="SCENARIO_NUMBER")
    parser.add_argument("--list", action="store_true", help="name the scenarios, and play none")
    parser.add_argument("--time-keys", action="store_true", help="measure what keys over shards cost, and play no scenario")
    parser.add_argument("--time-commits", action="store_true", help="measure atomic commits, and play no scenario")
    parser.add_argument("--time-reads", action="store_true", help="measure the check of snapshots, and play no scenario")
    parser.add_argument("--read-bank", type=int, metavar="COUNT", help="look for a torn read among so many, and play no scenario")
    parser.add_argument("--stop-for", type=float, metavar="MINUTES", help="stop the leader and the agents at random, and play no scenario")
    parser.add_argument("--time-moves", type=int, metavar="MIB", help="measure moves of so much data, and play no scenario")
    parser.add_argument("--shard", action="store_true", help="with --schemas: shard each schema as the advisor suggests, and move half of it")
    parser.add_argument("--schemas", nargs="+", type=Path, metavar="FILE", help="change every table that these SQL files create, and play no scenario")
    parser.add_argument("--cluster", type=Path, metavar="DIR", help="use this running local cluster of two replica sets")
    parser.add_argument("--own-mount", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    scenarios.load()
    if unknown := set(arguments.numbers).difference(*(it.numbers for it in SCENARIOS)):
        parser.error(f"there is no scenario {min(unknown)}; tests/movement/__init__.py lists those that are not played")
    chosen = [it for it in SCENARIOS if not arguments.numbers or set(it.numbers) & set(arguments.numbers)]
    chosen.sort(key=lambda it: it.numbers)
    if arguments.cluster and any(it.own_cluster for it in chosen):
        parser.error("one of these scenarios needs a cluster of its own: leave out --cluster")
    if arguments.list:
        print("\n".join(line(it).rstrip() for it in chosen))
        return 0
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    if arguments.schemas:
        with running_cluster(arguments.own_mount, (1 + arguments.shard, 2)) as cluster:
            is_right = (sharded_schemas if arguments.shard else real_schemas).play(cluster, arguments.schemas)
            if not is_right:
                keep_logs(cluster, "schemas")
        return int(not is_right)
    if arguments.read_bank:
        with running_cluster(arguments.own_mount, (3, 3)) as cluster, Stage(cluster) as stage:
            is_right = whole_reads.play(stage, arguments.read_bank)
            if not is_right:
                keep_logs(cluster, "reads")
        return int(not is_right)
    if arguments.stop_for:
        with running_cluster(arguments.own_mount, (2, 3)) as cluster, Stage(cluster) as stage:
            stops.play(stage, arguments.stop_for)
        return 0
    if arguments.time_commits or arguments.time_reads or arguments.time_keys or arguments.time_moves:
        # On a real disk, because a commit mostly waits for fsync.
        with running_cluster(wants_own_mount=False, shape=(2, 2) if arguments.time_keys else (2, 3)) as cluster, Stage(cluster) as stage:
            if arguments.time_commits:
                commit_times.measure(stage)
            elif arguments.time_reads:
                read_times.measure(stage)
            elif arguments.time_keys:
                key_times.measure(stage)
            else:
                move_times.measure(stage, arguments.time_moves)
        return 0
    began = time.monotonic()
    groups, results = [[it for it in chosen if not it.own_cluster], *([it] for it in chosen if it.own_cluster)], []
    for group in filter(None, groups):
        shape = group[0].own_cluster or (2, 3)
        with running_cluster(arguments.own_mount and not arguments.cluster, shape, arguments.cluster, group[0].my_cnf) as cluster:
            if not results:
                print(f"MySQL {'.'.join(map(str, cluster.version))}", flush=True)
            results += [play(it, cluster) for it in group]
            if FAILED in results[-len(group) :]:
                keep_logs(cluster, str(group[0].numbers[0]))
    counts = ", ".join(f"{results.count(it)} {it.lower()}" for it in ("passed", FAILED, "not played"))
    print(f"movement: {counts} in {time.monotonic() - began:.0f} s")
    return int(FAILED in results)


if __name__ == "__main__":
    sys.exit(main())
