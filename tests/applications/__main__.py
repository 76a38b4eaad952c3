"""Starts a cluster and a plain server, and takes the chosen applications on their journeys."""

import argparse
import os
import shutil
import signal
import socket
import sys
import time
from pathlib import Path

import pymysql
from movement.__main__ import keep_logs, running_cluster
from movement.cluster import USER, Cluster
from movement.copies import plain_server
from movement.expect import Failure
from movement.real_schemas import PLAIN_SETTINGS
from movement.session import HOST, Session
from movement.stage import Stage

from .journey import Journey
from .redmine import Redmine
from .roundcube import Roundcube
from .wagtail_site import WagtailSite

APPLICATIONS = {"roundcube": Roundcube, "redmine": Redmine, "django": WagtailSite}


def keep_own_logs(cluster: Cluster, name: str) -> None:
    folder = cluster.folder / name
    keep_logs(cluster, name)
    for log in folder.rglob("*.log"):
        shutil.copy(log, Path(os.environ["MOVEMENT_LOGS"]) / name / "-".join(log.relative_to(folder).parts))


def play(cluster: Cluster, root: Session, name: str) -> bool:
    began = time.monotonic()
    print(name, flush=True)
    try:
        with Stage(cluster) as stage:
            summary = Journey(stage, root, name, APPLICATIONS[name]).play()
    except (Failure, pymysql.MySQLError) as failure:
        print(f"{name}: FAILED after {time.monotonic() - began:.0f} s: {failure}", flush=True)
        keep_own_logs(cluster, name)
        return False
    print(f"{name}: passed in {time.monotonic() - began:.0f} s: {summary}", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/applications/run", description=__doc__)
    parser.add_argument("names", nargs="+", choices=APPLICATIONS)
    parser.add_argument("--own-mount", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    with running_cluster(arguments.own_mount, (2, 2)) as cluster:
        with socket.create_server((HOST, 0)) as free:
            port = free.getsockname()[1]
        with plain_server(cluster, *PLAIN_SETTINGS, port=port) as path, Session(unix_socket=path, user="root") as root:
            root.run(f"CREATE USER {USER} IDENTIFIED BY '{cluster.password}'")
            print(f"MySQL {'.'.join(map(str, cluster.version))}", flush=True)
            results = [play(cluster, root, it) for it in dict.fromkeys(arguments.names)]
    print(f"applications: {sum(results)} of {len(results)} passed")
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
