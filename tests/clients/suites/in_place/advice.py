"""The steps of "Shard a running database" that come before the copy, as the application's own user."""

import json
import os
from pathlib import Path
from typing import Any

from kit.cluster import MAIN, USER, Cluster
from kit.expect import equal
from kit.session import HOST

RECORDING_SECONDS = 30


def create_keyspace(cluster: Cluster, keyspace: str, *options: str) -> None:
    """Also tells the application's programs where it is. Their router is that of a replica."""
    cluster.vtctl("keyspace", "create", keyspace, "--replica-set", MAIN, *options)
    cluster.vtctl("user", "grant", USER, "read,write,ddl", keyspace)
    port = cluster.routers[cluster.replicas()[0]]
    os.environ.update(VT_HOST=HOST, VT_PORT=str(port), VT_USER=USER, VT_PASSWORD=cluster.password, VT_DATABASE=keyspace)


def suggest(cluster: Cluster, keyspace: str) -> tuple[dict[str, Any], Path]:
    """Records the workload. Returns the best suggestion, and its vschema's file, which has passed `vschema check`."""
    load, vschema = cluster.folder / f"{keyspace}.load", cluster.folder / f"{keyspace}.json"
    recorded = cluster.vtctl("queries", "record", keyspace, str(load), "--for", f"{RECORDING_SECONDS}s", "--user", USER)
    print(f"recorded: {recorded}", flush=True)
    best, *_ = cluster.vtctl("vschema", "suggest", keyspace, "--load", str(load), "--user", USER)
    print(f"suggested: {best['tables']}\npredicted: {best['report']['transactions']}", flush=True)
    vschema.write_text(json.dumps(best["vschema"]))
    equal(cluster.vtctl("vschema", "check", keyspace, str(vschema), "--load", str(load), "--user", USER)["refused"], [], "refused statements")
    return best, vschema
