"""Starts two replica sets with two cells in each region, and plays the chosen scenarios."""

import argparse
import sys

from movement.__main__ import play_on_one_cluster
from movement.network import start_loopback

from . import forced, planned  # noqa: F401 - they register the scenarios
from .setting import CELLS

if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="tests/regions/run", description=__doc__)
    parser.add_argument("numbers", nargs="*", type=int, metavar="SCENARIO_NUMBER")
    parser.add_argument("--own-mount", action="store_true", help=argparse.SUPPRESS)
    start_loopback()
    sys.exit(play_on_one_cluster("regions", parser.parse_args(), (2, 4), ",".join(CELLS)))
