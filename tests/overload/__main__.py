"""Starts a cluster, plays the chosen scenarios, and prints the figures of the steady load."""

import argparse
import signal
import sys

from movement.__main__ import FAILED, keep_logs, play, running_cluster
from movement.stage import SCENARIOS

from . import floods, rules, shop, storms

__all__ = ["floods", "rules", "storms"]


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/overload/run", description=__doc__)
    parser.add_argument("numbers", nargs="*", type=int, metavar="SCENARIO_NUMBER")
    parser.add_argument("--direct", action="store_true", help="also send each flood directly to mysqld")
    parser.add_argument("--own-mount", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if unknown := set(arguments.numbers).difference(*(it.numbers for it in SCENARIOS)):
        parser.error(f"there is no scenario {min(unknown)}")
    chosen = [it for it in SCENARIOS if not arguments.numbers or set(it.numbers) & set(arguments.numbers)]
    shop.Shop.compares = arguments.direct
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    with running_cluster(arguments.own_mount, (2, 3)) as cluster:
        results = [play(it, cluster) for it in sorted(chosen, key=lambda it: it.numbers)]
        if FAILED in results:
            keep_logs(cluster, "overload")
    print(f"overload: {results.count('passed')} passed, {results.count(FAILED)} failed")
    return int(FAILED in results)


if __name__ == "__main__":
    sys.exit(main())
