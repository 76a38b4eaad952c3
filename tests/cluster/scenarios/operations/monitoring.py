"""A real Prometheus finds the programs through the coordinators, and answers the queries of the dashboards."""

import json
import socket
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from kit.cluster import SECOND, Cluster
from kit.expect import Cases, equal, until
from kit.faults import kill
from kit.metrics import fetch, pages
from kit.session import HOST
from kit.stage import Stage

from cluster.fixtures.copies import back_up
from cluster.fixtures.shop import Shop
from cluster.scenarios import scenario

DOCS = Path(__file__).parents[4] / "docs"
VARIABLES = {"$__rate_interval": "20s", "$replica_set": "main", "$cell": "zone1", "$keyspace": ".*"}
# promtool does not read OpenMetrics, whose HELP lines lack `_total`. The names in milliseconds stay for existing users.
ACCEPTED = ("_total no help text", "_ms metric names should not contain abbreviated units")


class Prometheus:
    def __init__(self, port: int) -> None:
        self.url = f"http://{HOST}:{port}/api/v1"

    def ask(self, path: str, **fields: str) -> Any:
        return json.loads(fetch(f"{self.url}/{path}?{urllib.parse.urlencode(fields)}"))["data"]

    def values(self, query: str) -> list[float]:
        for name, value in VARIABLES.items():
            query = query.replace(name, value)
        return [float(it["value"][1]) for it in self.ask("query", query=query)["result"] if it["value"][1] != "NaN"]

    def targets(self) -> list[tuple[str, str]]:
        with suppress(OSError):
            return sorted((it["scrapeUrl"].removesuffix("/metrics"), it["health"]) for it in self.ask("targets")["activeTargets"])
        return []


@contextmanager
def prometheus(cluster: Cluster, coordinators: list[str]) -> Iterator[Prometheus]:
    jobs = [
        {"job_name": f"vt-{kind}", "http_sd_configs": [{"url": f"{it}/sd/{kind}s", "refresh_interval": "2s"} for it in coordinators]}
        for kind in ("coordinator", "agent")
    ]
    config = cluster.folder / "prometheus.yml"
    config.write_text(json.dumps({"global": {"scrape_interval": "2s"}, "rule_files": [str(DOCS / "alerts.yml")], "scrape_configs": jobs}))
    with socket.create_server((HOST, 0)) as free:
        port = free.getsockname()[1]
    options = [f"--config.file={config}", f"--storage.tsdb.path={cluster.folder}/prometheus", f"--web.listen-address={HOST}:{port}"]
    with subprocess.Popen(["prometheus", *options], stderr=subprocess.DEVNULL) as server:
        try:
            yield Prometheus(port)
        finally:
            server.kill()


@scenario()
def prometheus_finds_every_program_and_fills_every_panel(stage: Stage) -> None:
    cluster, shop, cases = stage.cluster, Shop(stage, is_spread=True), Cases()
    urls = pages(cluster)
    with prometheus(cluster, [url for name, url in urls.items() if name.startswith("coordinator")]) as server:
        until("every program is scraped once", lambda: server.targets() == sorted((it, "up") for it in urls.values()), pause=0.5)
        back_up(cluster, "main")
        cluster.vtctl("backup", "schedule", "main", "--at=03:00", "--keep=7d")
        stage.move(f"{shop.name}/-40", SECOND, "--method=copy").wait("ready")
        branch = stage.application(Shop(stage).name)
        branch.run("XA START 'left'", "UPDATE item SET n = 1", "XA END 'left'", "XA PREPARE 'left'")
        with shop.load():
            for query in ("vt_mysqld_prepared_transaction_age_seconds > 1", 'vt_coordinator_workflow_state{state="ready"}'):
                until(f"{query} has a value", lambda query=query: server.values(query), pause=0.5)
            branch.run("XA ROLLBACK 'left'")
            for file in sorted(DOCS.glob("dashboards/*.json")):
                dashboard = json.loads(file.read_text())
                server.values(dashboard["annotations"]["list"][0]["expr"])
                for panel in dashboard["panels"]:
                    for query in (it["expr"] for it in panel["targets"]):
                        until(f"{file.name}: {panel['title']} has a value", lambda query=query: server.values(query), pause=0.5)
        for name, url in urls.items():
            with cases.case(name):
                checked = subprocess.run(["promtool", "check", "metrics"], input=fetch(f"{url}/metrics"), capture_output=True, text=True, check=False)
                equal([it for it in checked.stderr.splitlines() if not it.endswith(ACCEPTED)], [], "promtool's complaints")
        documented = [it.split("`")[1] for it in (DOCS / "reference/metrics.md").read_text().splitlines() if it.startswith(("| `vt_mysqld", "| `process_"))]
        equal([it for it in documented if not server.values(f'{{__name__=~"{it}(_total)?"}}')], [], "metrics without a value")

        leader = cluster.leader()
        kill([cluster.pid(leader)])
        wanted = sorted((url, "down" if name == leader else "up") for name, url in urls.items())
        until("all targets stay without the leader", lambda: server.targets() == wanted, pause=0.5)
        follower = next(url for name, url in urls.items() if name.startswith("coordinator") and name != leader)

        def lists_agents() -> bool:
            with suppress(OSError):
                found = {f"http://{it['targets'][0]}" for it in json.loads(fetch(f"{follower}/sd/agents"))}
                return found == {url for name, url in urls.items() if name.startswith("agent")}
            return False

        until("the next leader lists the same agents", lists_agents, pause=0.5)
    cases.finish()
