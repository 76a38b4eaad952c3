"""Starts a cluster and a plain server, and takes the chosen applications on their journeys."""

import argparse
import os
import shutil
import socket
import sys
import time
from pathlib import Path

import pymysql
from kit.cluster import USER, Cluster
from kit.expect import Failure
from kit.session import HOST, Session
from kit.stage import Stage
from kit.surroundings import enter_namespaces, keep_logs, running_cluster

from cluster.fixtures.copies import plain_server
from cluster.schemas.altered import PLAIN_SETTINGS

from .journey import Journey
from .redmine import Redmine
from .roundcube import Roundcube
from .wagtail_site import WagtailSite

APPLICATIONS = {"roundcube": Roundcube, "redmine": Redmine, "django": WagtailSite}


def keep_own_logs(cluster: Cluster, name: str) -> None:
    folder = cluster.folder / name
    keep_logs(cluster, name)
    for log in folder.rglob("*.log"):
        shutil.copy(log, Path(os.environ["VT_LOGS"]) / name / "-".join(log.relative_to(folder).parts))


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
    parser = argparse.ArgumentParser(prog="tests/cluster/applications/run", description=__doc__)
    parser.add_argument("names", nargs="+", choices=APPLICATIONS)
    arguments = parser.parse_args()
    enter_namespaces()
    with running_cluster((2, 2)) as cluster:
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
