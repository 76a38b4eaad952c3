"""Takes one application through the same steps on a keyspace and on a plain server."""

import json
import os
import select
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

from kit.cluster import MAIN, SECOND, USER
from kit.expect import PATIENCE_SECONDS, equal, expect
from kit.names import quoted
from kit.session import Session
from kit.stage import Stage
from kit.workflow import SHARDS, shard_schemas

from .application import Application, Database
from .compare import differing_lines, differing_tables, tables

T = TypeVar("T")
DIFFERENCES_SHOWN = 25
# An exit code of vtctl.
FOUND_PROBLEMS = 4
# vtctl reads the routers' recordings ten times a second.
LAST_READ_SECONDS = 1


class Journey:
    def __init__(self, stage: Stage, root: Session, name: str, kind: type[Application]) -> None:
        self.stage, self.cluster, self.kind = stage, stage.cluster, kind
        self.name = stage.keyspace(prefix=name)
        self.folder = self.cluster.folder / name
        self.steps = 0
        self.differences: list[str] = []
        root.run(f"CREATE DATABASE {self.name}", f"GRANT ALL ON {self.name}.* TO {USER}")
        login = (USER, self.cluster.password, self.name)
        self.keyspace = Database("the keyspace", self.cluster.routers[min(self.cluster.routers)], *login)
        self.plain = Database("the plain server", root.value("SELECT @@port"), *login)
        self.installations = (kind(self.folder / "keyspace", self.keyspace), kind(self.folder / "plain", self.plain))

    def play(self) -> str:
        with self.phase("install"):
            self.on_both(lambda it: it.install())
        with self.phase("use unsharded"), self.recording():
            self.use(1)
        with self.phase("shard and move"):
            self.shard()
            self.keep_indexes()
        with self.phase("use sharded"):
            self.use(2)
        with self.phase("upgrade"):
            self.on_both(lambda it: it.upgrade())
        with self.phase("use upgraded"):
            self.use(3)
        with self.plain.session() as plain:
            counts = {it: plain.value(f"SELECT COUNT(*) FROM {quoted(it)}") for it in tables(plain)}
        spread = self.spread_tables(counts)
        self.report([f"the layout: {it} is not spread over both replica sets" for it in self.kind.busiest if it not in spread])
        expect(not self.differences, f"{len(self.differences)} differences")
        return (
            f"{self.steps} steps agree; {len(spread)} of {len(counts)} tables, "
            f"with {sum(counts[it] for it in spread)} of {sum(counts.values())} rows, are on both replica sets"
        )

    @contextmanager
    def phase(self, title: str) -> Iterator[None]:
        """The journey goes on after a difference, so that one run shows all of them."""
        began = time.monotonic()
        yield
        with self.keyspace.session() as keyspace, self.plain.session() as plain:
            self.report(list(differing_tables(keyspace, plain, self.kind.unsteady)))
        print(f"    {title:<16}{time.monotonic() - began:4.0f} s", flush=True)

    def report(self, differences: list[str]) -> None:
        new = [it for it in differences if it not in self.differences]
        self.differences += new
        for it in new[:DIFFERENCES_SHOWN]:
            print(f"    DIFFERENCE in {it}", flush=True)

    def on_both(self, action: Callable[[Application], T]) -> list[T]:
        with ThreadPoolExecutor() as pool:
            return list(pool.map(action, self.installations))

    def use(self, turn: int) -> None:
        found, wanted = self.on_both(lambda it: it.use(turn))
        equal([it for it in wanted.splitlines() if it.startswith("FAILED")], [], "steps that fail on the plain server")
        expect(wanted, "the workload has printed nothing")
        self.steps += len(wanted.splitlines())
        self.report([f"turn {turn}: {it}" for it in differing_lines(found, wanted)])

    @contextmanager
    def recording(self) -> Iterator[None]:
        vtctl = [Path(os.environ["VT_BIN_DIR"]) / "vtctl", "--dir", self.cluster.local]
        command = [*vtctl, "queries", "record", self.name, f"--user={USER}", "--for=1h", self.folder / "load"]
        variables = {"VT_PASSWORD": self.cluster.password}
        with subprocess.Popen(command, env=variables, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as recorder:
            try:
                # The first line of progress follows a router's answer.
                expect(select.select([recorder.stderr], [], [], PATIENCE_SECONDS)[0], "the recording has not begun")
                yield
                time.sleep(LAST_READ_SECONDS)
            finally:
                recorder.send_signal(signal.SIGINT)
                said = recorder.communicate(timeout=PATIENCE_SECONDS)[1]
        equal(recorder.returncode, 0, f"the exit code of the recording, which said {said!r}")

    def shard(self) -> None:
        options = (f"--user={USER}", f"--load={self.folder / 'load'}", f"--shards={len(SHARDS)}", "--sets=2")
        best = self.cluster.vtctl("vschema", "suggest", self.name, *options, variables={"VT_PASSWORD": self.cluster.password})[0]
        (self.folder / "suggestion.log").write_text(json.dumps(best, indent=1))
        workflow = self.stage.shard(self.name, best["vschema"])
        workflow.wait("ready")
        self.rehearse()
        workflow.switch_and_complete()
        self.stage.move(f"{self.name}/80-c0 {self.name}/c0-", SECOND).switch_and_complete()

    def keep_indexes(self) -> None:
        """MySQL replaces an index that it has made for a foreign key when the key is added again, but not in a copy of the table,
        such as a shard or a restored dump. Renaming an index to itself makes the plain server's like those."""
        with self.plain.session() as plain:
            for table, index in plain.rows(
                "SELECT DISTINCT table_name, index_name FROM information_schema.statistics WHERE table_schema = DATABASE() AND non_unique"
            ):
                plain.run(f"ALTER TABLE {quoted(table)} RENAME INDEX {quoted(index)} TO {quoted(index)}")

    def rehearse(self) -> None:
        """Other answers are no failure here: applications send LIMIT without ORDER BY. The next turn shows whether they matter."""
        options = (f"--user={USER}", f"--load={self.folder / 'load'}")
        done = self.cluster.run_vtctl("workflow", "rehearse", self.name, *options, variables={"VT_PASSWORD": self.cluster.password})
        expect(done.returncode in (0, FOUND_PROBLEMS), f"the rehearsal: {done.stderr}")
        (self.folder / "rehearsal.log").write_text(done.stdout)
        verdicts = json.loads(done.stdout)
        counts = (f"{it if isinstance(it, int) else len(it)} {name.replace('_', ' ')}" for name, it in verdicts.items())
        print(f"    rehearsed reads: {', '.join(counts)}", flush=True)
        self.report([f"the rehearsal: refused: {it}" for it in verdicts["refused"]])

    def spread_tables(self, totals: dict[str, int]) -> list[str]:
        """Those with rows on both replica sets. A reference table does not count, because its shards have the same rows."""
        rows: dict[str, Counter[str]] = {MAIN: Counter(), SECOND: Counter()}
        for replica_set, schema in zip((MAIN, MAIN, SECOND, SECOND), shard_schemas(self.name), strict=True):
            with self.cluster.admin(self.cluster.primary(replica_set)) as admin:
                for table in admin.column(f"SHOW TABLES FROM {quoted(schema)}"):
                    rows[replica_set][table] += admin.value(f"SELECT COUNT(*) FROM {quoted(schema)}.{quoted(table)}")
        return [it for it, total in totals.items() if 0 < rows[MAIN][it] < total == rows[MAIN][it] + rows[SECOND][it]]
