"""Starts a cluster, plays the chosen scenarios, and prints the figures of the steady load."""

import argparse
import sys

from movement.__main__ import play_on_one_cluster

from . import floods, rules, shop, storms

__all__ = ["floods", "rules", "storms"]


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/overload/run", description=__doc__)
    parser.add_argument("numbers", nargs="*", type=int, metavar="SCENARIO_NUMBER")
    parser.add_argument("--direct", action="store_true", help="also send each flood directly to mysqld")
    parser.add_argument("--own-mount", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    shop.Shop.compares = arguments.direct
    return play_on_one_cluster("overload", arguments, (2, 3))


if __name__ == "__main__":
    sys.exit(main())
