"""Plays scenarios on local clusters, and prints their results. Each subject gets a new cluster."""

import argparse
import importlib
import itertools
import sys
import textwrap
import time
import traceback
from pathlib import Path
from typing import Any

import pymysql
from kit.cluster import Cluster
from kit.expect import Failure, NotPlayed
from kit.stage import Stage
from kit.surroundings import enter_namespaces, keep_logs, running_cluster

from . import scenarios
from .scenarios import Scenario

FAILED = "FAILED"


def setting(scenario: Scenario, name: str, default: Any) -> Any:
    return getattr(importlib.import_module(f"{scenarios.__name__}.{scenario.subject}"), name, default)


def play(scenario: Scenario, cluster: Cluster) -> str:
    began, result, detail = time.monotonic(), "passed", ""
    try:
        with Stage(cluster) as stage:
            scenario.play(stage)
    except NotPlayed as reason:
        result, detail = "not played", str(reason)
    except Exception as error:  # noqa: BLE001 - the other scenarios are played whatever has gone wrong in this one
        frames = [it for it in traceback.extract_tb(error.__traceback__) if "scenarios" in Path(it.filename).parts]
        places = ", ".join(f"{Path(it.filename).name}:{it.lineno}" for it in frames)
        is_of_product = frames and isinstance(error, Failure | pymysql.MySQLError)
        result, detail = FAILED, f"at {places}\n{error}" if is_of_product else traceback.format_exc()
    print(f"{result:<11}{time.monotonic() - began:4.0f} s  {scenario.name}", flush=True)
    if detail:
        print(textwrap.indent(detail, "    "), flush=True)
    return result


def play_together(group: list[Scenario], running: Path | None) -> list[str]:
    first = group[0]
    shape, cells = first.own_cluster or setting(first, "SHAPE", (2, 3)), setting(first, "CELLS", ["zone1"])
    with running_cluster(shape, running, first.my_cnf, ",".join(cells)) as cluster:
        results = [play(it, cluster) for it in group]
        if FAILED in results:
            keep_logs(cluster, first.name if first.own_cluster else first.subject)
    return results


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/cluster/run", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="a subject, SUBJECT/FILE, or a part of a scenario's name; without any, lists all")
    parser.add_argument("--list", action="store_true", help="name the scenarios, and play none")
    parser.add_argument("--cluster", type=Path, metavar="DIR", help="use this running local cluster of two replica sets")
    arguments, known = parser.parse_args(), scenarios.load()
    if unknown := [it for it in arguments.names if not scenarios.named(known, it)]:
        parser.error(f"no scenario has the name {unknown[0]}")
    wanted = [it for name in arguments.names for it in scenarios.named(known, name)]
    chosen = [it for it in known if it in wanted or not wanted]
    if arguments.list or not wanted:
        print(*(it.name for it in chosen), sep="\n")
        return 0
    if not arguments.cluster:
        enter_namespaces(any(setting(it, "OWN_NETWORK", False) for it in chosen))
    elif any(it.own_cluster or setting(it, "SHAPE", None) for it in chosen):
        parser.error("one of these scenarios needs a cluster of its own: leave out --cluster")
    shared = itertools.groupby((it for it in chosen if not it.own_cluster), lambda it: arguments.cluster or it.subject)
    groups = [list(group) for _, group in shared] + [[it] for it in chosen if it.own_cluster]
    began = time.monotonic()
    results = [result for group in groups for result in play_together(group, arguments.cluster)]
    counts = ", ".join(f"{results.count(it)} {it.lower()}" for it in ("passed", FAILED, "not played"))
    print(f"{counts} in {time.monotonic() - began:.0f} s")
    return int(FAILED in results)


if __name__ == "__main__":
    sys.exit(main())
