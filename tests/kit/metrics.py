"""The programs' HTTP pages, and the routers' counters on them."""

import re
import urllib.request
from collections import Counter

from .cluster import Cluster
from .expect import PATIENCE_SECONDS


def fetch(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=PATIENCE_SECONDS) as answer:
        return answer.read().decode()


def pages(cluster: Cluster) -> dict[str, str]:
    """The address of each program's HTTP server, by the name of its process."""
    return {it["name"]: it["status_page"].rstrip("/") for it in cluster.vtctl("local", "status")["processes"]}


def snapshot_counts(cluster: Cluster) -> Counter[str]:
    """The checks, excuses, retries, gates and failures of all routers since their start."""
    counts: Counter[str] = Counter()
    for url in pages(cluster).values():
        for name, count in re.findall(r"^vt_router_snapshot_([a-z]+)_total (\d+)", fetch(f"{url}/metrics"), re.MULTILINE):
            counts[name] += int(count)
    return counts
