"""Changes every table that the SQL files create, and takes that back, under writes.

SCENARIO_KEYSPACES  the keyspaces that are changed at the same time (2); Magento needs 1 on two slow cores
SCENARIO_SUGGEST    with --shard: further options of `vtctl vschema suggest`
SCENARIO_LARGE      with --shard: the tables that get many rows, and must be spread
"""

import argparse
import sys
from pathlib import Path

from kit.surroundings import enter_namespaces, keep_logs, running_cluster

from . import altered, sharded

if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="tests/scripts/python cluster.schemas", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("files", nargs="+", type=Path, metavar="FILE")
    parser.add_argument("--shard", action="store_true", help="instead, shard each schema as the advisor suggests, and move half of it")
    arguments = parser.parse_args()
    enter_namespaces()
    with running_cluster((1 + arguments.shard, 2)) as cluster:
        if not (sharded if arguments.shard else altered).play(cluster, arguments.files):
            keep_logs(cluster, "schemas")
            sys.exit(1)
