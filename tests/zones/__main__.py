"""Starts six replica sets in three cells, and plays the chosen scenarios."""

import argparse
import sys

from movement.__main__ import play_on_one_cluster
from movement.network import start_loopback

from . import cells

if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="tests/zones/run", description=__doc__)
    parser.add_argument("numbers", nargs="*", type=int, metavar="SCENARIO_NUMBER")
    parser.add_argument("--own-mount", action="store_true", help=argparse.SUPPRESS)
    start_loopback()
    sys.exit(play_on_one_cluster("zones", parser.parse_args(), (6, 3), ",".join(cells.CELLS)))
