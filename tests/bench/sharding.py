"""Measures pairs of the same work, sharded and not, and prints their ratios."""

import contextlib
import copy
import itertools
import json
import os
import pathlib
import re
import statistics
import subprocess
import time
import tomllib
import urllib.request

import measure
import place as places

LUA = str(pathlib.Path(__file__).with_suffix(".lua"))
ROUNDS = int(os.environ.get("BENCH_ROUNDS", "3"))
SETS = ("main", "second")
# Shards and replica sets of each sharded keyspace.
KEYSPACES = {"sixteen": (16, SETS[:1]), "four": (4, SETS[:1]), "apart": (4, SETS)}
KEYS = {"sbtest1": "id", "bulk": "id", "account": "owner"}
TABLES = (
    "CREATE TABLE bulk (id BIGINT PRIMARY KEY, k INT, c VARCHAR(60), KEY (k));"
    "CREATE TABLE account (owner INT, n INT, balance INT, PRIMARY KEY (owner, n), KEY (balance))"
)
LOADED_ROWS = 300_000
BUSY_TABLES = 200
# Replicas apply, and servers purge, for a while after a round of writes.
CALM_SECONDS_MAX = 2


def threads(pid):
    return list(pathlib.Path(f"/proc/{pid}/task").iterdir())


class Bench:
    def __init__(self, place):
        self.folder, self.rows = place.folder, []
        self.direct, self.router = places.cluster(place, size=("--replica-sets", "2", "--tablets", "2"))
        cluster = place.folder / "cluster"
        for keyspace, (shards, sets) in KEYSPACES.items():
            self.create_keyspace(keyspace, shards, sets, KEYS)
        for keyspace in (places.KEYSPACE, "four", "apart"):
            places.vtctl(cluster, "schema", "apply", "--keyspace", keyspace, "--sql", TABLES)
        self.servers = {}
        for tablet in json.loads(places.vtctl(cluster, "tablet", "list", "-o", "json")):
            pid = int(next((cluster / "data" / tablet["alias"]).rglob("mysqld.pid")).read_text())
            self.servers[pid] = tablet["replica_set"]
            if (tablet["role"], tablet["replica_set"]) == ("primary", "main"):
                config = tomllib.loads((cluster / "config" / f"agent-{tablet['alias']}.toml").read_text())
                self.primary, self.metrics = pid, f"http://{config['http_listen']}/metrics"
        for keyspace in (places.KEYSPACE, "sixteen"):
            options = ["--auto_inc=off", "--rand-type=uniform", "prepare"]
            measure.sysbench(self.folder, self.path(keyspace), "oltp_point_select", options, measure.PREPARE_SECONDS_MAX)

    def create_keyspace(self, keyspace: str, shards: int, sets: tuple[str, ...], keys: dict[str, str]) -> None:
        cluster, vschema = self.folder / "cluster", self.folder / "vschema.json"
        tables = {table: {"column_vindexes": [{"column": key, "name": "hash"}]} for table, key in keys.items()}
        vschema.write_text(json.dumps({"sharded": True, "vindexes": {"hash": {"type": "hash"}}, "tables": tables}))
        places.vtctl(cluster, "keyspace", "create", keyspace, "--sharded", f"--shards={shards}", *(f"--replica-set={it}" for it in sets))
        places.vtctl(cluster, "vschema", "apply", "--keyspace", keyspace, str(vschema))

    def path(self, keyspace):
        path = copy.copy(self.router)
        path.database = keyspace
        return path

    def run(self, path, script, *options, seconds=1):
        """Events, and the seconds that they took."""
        arguments = [f"--time={seconds}", "--rand-type=uniform", *options, "run"]
        output = measure.sysbench(self.folder, path, script, arguments, seconds + measure.SLACK_SECONDS)
        return int(re.search(r"number of events:\s+(\d+)", output)[1]), float(re.search(r"total time:\s+([\d.]+)s", output)[1])

    def cost(self, pids, *arguments):
        """Microseconds of processor time for each event."""
        before = measure.cpu_ticks(pids)
        events, _ = self.run(*arguments, seconds=2)
        return (measure.cpu_ticks(pids) - before) / measure.TICKS_PER_SECOND * 1e6 / events

    def rate(self, *arguments, seconds):
        self.calm()
        events, lasted = self.run(*arguments, seconds=seconds)
        return events / lasted

    def calm(self):
        for _ in range(CALM_SECONDS_MAX * 5):
            before = measure.cpu_ticks(self.servers)
            time.sleep(0.2)
            if measure.cpu_ticks(self.servers) - before < 0.04 * measure.TICKS_PER_SECOND:
                return

    def pair(self, metric, unit, ours, peer, goal="", is_met=lambda *_: None):
        ours, peer = map(statistics.median, zip(*((ours(), peer()) for _ in range(ROUNDS))))
        self.note(metric, unit, ours, peer, goal, is_met(ours, peer))

    def note(self, metric, unit, ours, peer, goal="", met=None):
        self.rows.append({"metric": metric, "unit": unit, "ours": ours, "peer": peer, "ratio": ours / peer, "goal": goal, "met": met})
        verdict = {True: ": met", False: ": NOT met", None: ""}[met]
        print(f"{metric:<44}{unit:<14}{ours:>9.1f}{peer:>9.1f}{ours / peer:>7.2f}  {goal}{verdict}", flush=True)

    def points(self):
        self.calm()
        for name, mode in (("text", "disable"), ("prepared", "auto")):
            def cost(keyspace):
                return lambda: self.cost(self.router.pids, self.path(keyspace), "oltp_point_select", f"--db-ps-mode={mode}", "--threads=8")

            self.pair(f"point select, {name} / unsharded", "router us", cost("sixteen"), cost(places.KEYSPACE), "1.05", lambda a, b: a <= 1.05 * b)

    def scatters(self):
        bounds = ["", *(f"{number:x}0" for number in range(1, 16)), ""]
        schemas = " ".join(f"sixteen${start}_{end}" for start, end in itertools.pairwise(bounds))
        for name, work in (("by an index", "--work=index"), ("newest 10", "--work=newest")):
            self.pair(
                f"scatter, {name} / 16 statements", "mysqld us",
                lambda: self.cost([self.primary], self.path("sixteen"), LUA, work),
                lambda: self.cost([self.primary], self.direct, LUA, work, f"--schemas={schemas}"),
                "0.5", lambda a, b: 2 * a <= b,
            )

    def plans(self):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(self.metrics, timeout=10) as answer:
            text = answer.read().decode()
        return [int(re.search(rf"plans_{name}_total\S* (\d+)", text)[1]) for name in ("reused", "made")]

    def cache(self):
        for script in ("oltp_point_select", "oltp_read_write"):
            before = self.plans()
            self.run(self.path("sixteen"), script, seconds=2)
            reused, made = (now - then for now, then in zip(self.plans(), before))
            self.note(f"plan cache hits / all, {script}", "statements", reused, reused + made)

    def bulk(self):
        firsts = itertools.count(1, 10_000_000)

        def rate(path):
            return lambda: self.rate(path, LUA, "--work=bulk", f"--first={next(firsts)}", seconds=1)

        self.pair("bulk INSERT, 4 shards / mysqld directly", "1000 rows/s", rate(self.path("four")), rate(self.direct))

    def load_data(self):
        file = self.folder / "rows.tsv"
        file.write_text("".join(f"{row}\t{row * 7919 % 10007}\tthe text of row {row}, which is not very long\n" for row in range(LOADED_ROWS)))

        def send(path, sql):
            options = self.folder / "load.cnf"
            options.touch(0o600)
            options.write_text(f"[client]\nhost={places.HOST}\nport={path.port}\nuser={path.user}\npassword={path.password}\n")
            client = pathlib.Path(os.environ["VT_MYSQL_PREFIX"], "bin", "mysql")
            subprocess.run([client, f"--defaults-file={options}", "--local-infile", path.database, "-e", sql], check=True, timeout=120)

        def rate(path):
            def once():
                send(path, "TRUNCATE bulk")
                self.calm()
                started = time.monotonic()
                send(path, f"LOAD DATA LOCAL INFILE '{file}' INTO TABLE bulk")
                return LOADED_ROWS / 1000 / (time.monotonic() - started)

            return once

        for name, keyspace in (("4 shards", "four"), ("two sets", "apart")):
            self.pair(f"LOAD DATA, {name} / mysqld directly", "1000 rows/s", rate(self.path(keyspace)), rate(self.direct), "0.8", lambda a, b: a >= 0.8 * b)

    def many_tables(self) -> None:
        self.create_keyspace("many", 16, SETS[:1], {f"sbtest{it + 1}": "id" for it in range(BUSY_TABLES)})
        path, size = self.path("many"), "--table-size=160"
        options = [f"--tables={BUSY_TABLES}", size, "--auto_inc=off", "--create_secondary=off", "prepare"]
        measure.sysbench(self.folder, path, "oltp_point_select", options, 5 * measure.PREPARE_SECONDS_MAX)

        def microseconds(tables: int) -> float:
            return 1e6 / self.rate(path, "oltp_point_select", f"--tables={tables}", size, "--db-ps-mode=disable", "--threads=8", seconds=5)

        # mysqld first has to open each shard's tables in each instance of its cache.
        for _ in range(4):
            microseconds(BUSY_TABLES)
        self.pair(
            f"point select, {BUSY_TABLES} tables / 2 tables", "us",
            lambda: microseconds(BUSY_TABLES), lambda: microseconds(2), "1.1", lambda a, b: a <= 1.1 * b,
        )

    def two_sets(self):
        """Each replica set gets one processor, as if it had a host of its own. Router and clients share them."""
        processors = dict(zip(SETS, itertools.cycle(sorted(os.sched_getaffinity(0)))))
        for pid, name in self.servers.items():
            for thread in threads(pid):
                with contextlib.suppress(ProcessLookupError):
                    os.sched_setaffinity(int(thread.name), {processors[name]})
        for keyspace in ("four", "apart"):
            self.run(self.path(keyspace), LUA, "--work=accounts", "--events=1", seconds=0)
        for name, work in (("1 row", "--work=row"), ("50 rows", "--work=owner")):
            def rate(keyspace, sets):
                return lambda: self.rate(self.path(keyspace), LUA, work, f"--threads={12 * sets}", seconds=2)

            self.pair(f"UPDATE of {name}, two replica sets / one", "commits/s", rate("apart", 2), rate("four", 1), "1.8", lambda a, b: a >= 1.8 * b)


def main():
    print("sharding: starting a cluster of two replica sets", flush=True)
    with places.Place() as place:
        bench = Bench(place)
        print(f"{'ours / peer':<44}{'unit':<14}{'ours':>9}{'peer':>9}{'ratio':>7}  goal")
        for part in (bench.points, bench.scatters, bench.cache, bench.bulk, bench.load_data, bench.many_tables, bench.two_sets):
            part()
    output = pathlib.Path(os.environ["BENCH_OUTPUT"])
    output.parent.mkdir(parents=True, exist_ok=True)
    output.write_text(json.dumps(bench.rows, indent=2) + "\n")


if __name__ == "__main__":
    main()
