"""What a scenario gets: new keyspaces and sessions, which are cleared away after it."""

import itertools
import json
from contextlib import ExitStack, suppress
from typing import Any

import pymysql

from .cluster import MAIN, USER, Cluster
from .expect import CommandError, until
from .session import Session
from .workflow import SHARDS, Move, Workflow

SERIALS = itertools.count(1)


class Stage(ExitStack):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.cluster = cluster
        # A scenario that leaves a cluster which cannot be healed clears this, and must come last.
        self.cleans_up = True
        self.callback(lambda: self.end_workflows() if self.cleans_up else None)

    def keyspace(self, *options: str, prefix: str = "ks") -> str:
        name = f"{prefix}{next(SERIALS)}"
        self.cluster.vtctl("keyspace", "create", name, *(options or ("--replica-set", MAIN)))
        self.cluster.vtctl("user", "grant", USER, "read,write,ddl", name)
        for router in self.cluster.routers:
            until(f"router {router} serves {name}", lambda router=router: self.serves(name, router))
        return name

    def serves(self, keyspace: str, router: str) -> bool:
        with suppress(pymysql.MySQLError), self.cluster.application(keyspace, router) as session:
            session.rows("SHOW TABLES")
            return True
        return False

    def application(self, keyspace: str, router: str | None = None) -> Session:
        return self.enter_context(self.cluster.application(keyspace, router))

    def admin(self, alias: str | None = None) -> Session:
        return self.enter_context(self.cluster.admin(alias))

    def apply(self, keyspace: str, sql: str, *options: str) -> Any:
        return self.cluster.vtctl("schema", "apply", "--keyspace", keyspace, "--sql", sql, *options)

    def alter(self, keyspace: str, table: str, clauses: str, replica_sets: tuple[str, ...] = (MAIN,)) -> Workflow:
        """Starts an online ALTER TABLE that waits for `switch`."""
        started = self.apply(keyspace, f"ALTER TABLE {table} {clauses}", "--postpone", "--no-wait")
        return Workflow(self.cluster, started["workflows"][0], replica_sets)

    def shard(self, keyspace: str, vschema: dict[str, Any]) -> Workflow:
        options = (f"--shards={len(SHARDS)}", "--vschema=-", "--no-wait")
        self.cluster.vtctl("keyspace", "shard", keyspace, *options, stdin=json.dumps(vschema))
        return Workflow(self.cluster, keyspace)

    def move(self, shards: str, to: str, *options: str) -> Move:
        """Starts a move that waits for `switch`."""
        started = self.cluster.vtctl("shard", "move", *shards.split(), f"--to={to}", "--postpone", "--no-wait", *options)
        return Move(self.cluster, str(started["id"]))

    def end_workflows(self) -> None:
        """A failed scenario must not leave its workflows to the next one."""

        def are_over() -> bool:
            with suppress(CommandError):
                running = self.cluster.vtctl("workflow", "list")
                for it in running:
                    self.cluster.vtctl("workflow", "complete" if it["switched"] else "cancel", str(it["id"]), "--force")
                return not running
            return False

        if not self.cluster.is_intact():
            self.cluster.heal()
        until("all workflows have ended", are_over)


def vschema_of(**tables: tuple[str, str]) -> dict[str, Any]:
    """Each table with its sharding column and the type of its vindex."""
    return {
        "sharded": True,
        "vindexes": {kind: {"type": kind} for _, kind in tables.values()},
        "tables": {name: {"column_vindexes": [{"column": column, "name": kind}]} for name, (column, kind) in tables.items()},
    }
