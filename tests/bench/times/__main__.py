"""Measures on a real disk, because a commit mostly waits for fsync."""

import argparse

from kit.stage import Stage
from kit.surroundings import running_cluster

from . import commits, keys, moves, reads

if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="tests/scripts/python bench.times", description=__doc__)
    parser.add_argument("subject", choices=["commits", "keys", "moves", "reads"])
    parser.add_argument("mib", type=int, nargs="?", default=1024, metavar="MIB", help="the data that moves (1024)")
    arguments = parser.parse_args()
    measures = {"commits": commits.measure, "keys": keys.measure, "moves": lambda it: moves.measure(it, arguments.mib), "reads": reads.measure}
    with running_cluster((2, 2 if arguments.subject == "keys" else 3)) as cluster, Stage(cluster) as stage:
        measures[arguments.subject](stage)
