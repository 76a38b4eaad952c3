"""Stops the leader and the agents again and again under writes, which may cause no failover."""

import os
import random
import time
from collections import Counter

from kit.cluster import Cluster
from kit.expect import equal, until
from kit.faults import frozen, kill
from kit.stage import Stage

from cluster.fixtures.bank import Bank, Tellers
from cluster.scenarios import scenario

STOP_SECONDS_MAX = 5


def epochs(cluster: Cluster) -> dict[str, int]:
    return {it: cluster.vtctl("replica-set", "show", it)["epoch"] for it in cluster.sets}


def stop(cluster: Cluster, process: str) -> None:
    """Half of the stops are interrupted for a moment, as if the process had got a time slice."""
    seconds = random.uniform(0.2, STOP_SECONDS_MAX)
    parts = [seconds] if random.random() < 0.5 else [seconds / 2] * 2
    for part in parts:
        with frozen([cluster.pid(process)]):
            time.sleep(part)
        time.sleep(random.uniform(0.001, 0.03))
    time.sleep(random.uniform(0, 1))


@scenario()
def stopped_leaders_and_agents_cause_no_failover(stage: Stage) -> None:
    cluster, stops, minutes = stage.cluster, Counter[str](), float(os.environ.get("SOAK_MINUTES", "5"))
    with Tellers(Bank(stage), 3, 0.1) as tellers:
        before, end = epochs(cluster), time.monotonic() + minutes * 60
        while time.monotonic() < end:
            stop(cluster, cluster.leader())
            for alias in random.sample(list(cluster.routers), len(cluster.routers)):
                stop(cluster, f"agent-{alias}")
            stops.update(leader=1, agent=len(cluster.routers))
            equal(epochs(cluster), before, f"the epochs after the stops {dict(stops)}")
        killed = cluster.primary()
        kill(cluster.victims("mysqld"))
        until("the killed primary is replaced", lambda: cluster.vtctl("replica-set", "show", "main")["primary"] not in (killed, None))
        cluster.heal()
        tellers.go_on()
    tellers.check()
    print(f"no failover in the stops {dict(stops)}; {len(tellers.committed)} transfers, errors {dict(tellers.errors)}")
