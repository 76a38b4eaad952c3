"""TPC-C's mix on two replica sets: how many of its transactions fail because they read a further one too late."""

import json
import time
from collections import Counter

from kit.cluster import Cluster
from kit.expect import expect
from kit.metrics import snapshot_counts
from kit.stage import vschema_of

from .advice import create_keyspace
from .warehouses import WANTED, check_conditions, fill, running_load

KEYSPACE, TRANSACTIONS = "tpcc_on_two", 20_000


def play(cluster: Cluster) -> None:
    cluster.grow(2)
    create_keyspace(cluster, KEYSPACE, "--sharded", "--shards=4", f"--replica-set={cluster.sets[1]}")
    keys = {name: (it.removeprefix("by "), "xxhash") for name, it in (WANTED | {"history": "by h_w_id"}).items() if it != "reference"}
    vschema = vschema_of(**keys)
    vschema["tables"]["item"] = {"type": "reference"}
    cluster.vtctl("vschema", "apply", "--keyspace", KEYSPACE, "-", stdin=json.dumps(vschema))
    fill()
    before, began = snapshot_counts(cluster), time.monotonic()
    with running_load(pause=0) as load:
        while sum(load.commits) < TRANSACTIONS:
            load.goes_on()
    counts = sum((it.result()[1] for it in load.terminals), Counter[str]())
    print(f"transactions in {time.monotonic() - began:.0f} s: {dict(sorted(counts.items()))}\nsnapshots: {dict(snapshot_counts(cluster) - before)}", flush=True)
    check_conditions(cluster, "at the end", KEYSPACE)
    expect(counts["late join"] * 1000 < TRANSACTIONS, "0.1 % of the transactions have failed by a late join")
