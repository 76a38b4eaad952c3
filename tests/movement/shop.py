"""The keyspace that most scenarios use, and the check that it holds exactly what its writers were told."""

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from typing import Any

from cryptography.hazmat.decrepit.ciphers.algorithms import TripleDES
from cryptography.hazmat.primitives.ciphers import Cipher, modes

from .cluster import MAIN, SECOND
from .expect import equal, same_rows
from .session import Session
from .stage import Stage, vschema_of
from .workflow import SHARDS, Workflow, shard_schemas
from .writers import COLUMNS, OWNERS, Books, Habits, Item, Load

# Multiples of 100 belong to no writer: scenarios use them.
LARGE = range(1, 1201)
SMALL = [*range(1, 25), 100, 200, 300, 700]
KINDS = ("alter", "shard")
TABLES = (
    (
        "CREATE TABLE item (id BIGINT NOT NULL PRIMARY KEY, owner INT NOT NULL, token INT NOT NULL, n INT NOT NULL, "
        "UNIQUE KEY (token), KEY (owner))"
    ),
    "CREATE TABLE ledger (id BIGINT AUTO_INCREMENT PRIMARY KEY, owner INT NOT NULL, serial BIGINT NOT NULL)",
)
CHANGE = "MODIFY n BIGINT NOT NULL, ADD fresh INT NOT NULL DEFAULT 7"
LOOKUPS = {"id": "consistent_lookup_unique", "token": "lookup_unique"}


@cache
def keyspace_id(number: int) -> bytes:
    """The hash vindex, computed without the product: DES with a key of zeros."""
    return Cipher(TripleDES(bytes(24)), modes.ECB()).encryptor().update((number % 2**64).to_bytes(8, "big"))


def shard_of(place: bytes) -> int:
    return place[0] * len(SHARDS) // 256


def vschema(has_lookups: bool = True) -> dict[str, Any]:
    document = vschema_of(item=("owner", "hash"), ledger=("owner", "hash"))
    for column, kind in LOOKUPS.items() if has_lookups else ():
        table = f"item_{column}s"
        document["vindexes"][table] = {"type": kind, "owner": "item", "params": {"table": table, "from": column, "to": "place"}}
        document["tables"]["item"]["column_vindexes"].append({"column": column, "name": table})
        document["tables"][table] = {"column_vindexes": [{"column": column, "name": "hash"}]}
    return document


class Shop:
    def __init__(self, stage: Stage, ids: Sequence[int] = SMALL, is_spread: bool = False) -> None:
        """With `is_spread`, the keyspace is sharded from the start, and lies on both replica sets."""
        self.stage, self.cluster, self.is_spread = stage, stage.cluster, is_spread
        self.replica_sets = (MAIN, SECOND) if is_spread else (MAIN,)
        if is_spread:
            self.name = stage.keyspace("--sharded", f"--shards={len(SHARDS)}", "--replica-set", MAIN, "--replica-set", SECOND)
            self.cluster.vtctl("vschema", "apply", "--keyspace", self.name, "-", stdin=json.dumps(vschema(has_lookups=False)))
            stage.apply(self.name, ";".join(TABLES))
        else:
            self.name = stage.keyspace()
        self.books = Books({it: Item(it, it % OWNERS, it, 0) for it in ids})
        # Writers also insert rows after the last one.
        self.writable = [it for it in (*ids, *range(ids[-1] + 1, ids[-1] + 20)) if it % 100]
        values = ", ".join(str(tuple(it)) for it in self.books.items.values())
        self.run(*(() if is_spread else TABLES), f"INSERT INTO item ({COLUMNS}) VALUES {values}")

    def run(self, *statements: str) -> int:
        with self.cluster.application(self.name) as session:
            return session.run(*statements)

    def sharded(self) -> "Shop":
        """In four shards on `main`, with lookups."""
        self.ready("shard").switch_and_complete()
        return self

    def start(self, kind: str) -> Workflow:
        if kind == "shard":
            workflow = self.stage.shard(self.name, vschema())
        else:
            workflow = self.stage.alter(self.name, "item", CHANGE, self.replica_sets)
        # At the normal pace, other work on the machine would decide how long a scenario takes.
        workflow.do("pace", "fast")
        return workflow

    def ready(self, kind: str) -> Workflow:
        workflow = self.start(kind)
        workflow.wait("ready")
        return workflow

    def change(self, key: int, /, **values: int) -> str:
        """Notes a change of a row, and returns the statement that makes it."""
        row = self.books.items.pop(key)._replace(**values)
        self.books.items[row.id] = row
        return f"UPDATE item SET {', '.join(f'{name} = {value}' for name, value in values.items())} WHERE id = {key}"

    @contextmanager
    def load(self, **habits: Any) -> Iterator[Load]:
        load = Load(self.cluster, self.name, self.books, Habits(**habits), self.writable)
        try:
            load.goes_on(1)
            yield load
            load.stop()
        finally:
            load.is_over.set()

    def check(self, kind: str = "", is_switched: bool = False) -> None:
        """Checks the rows through a router and on every tablet. `is_switched` says whether the new tables must be in use."""
        has_lookups = is_switched and kind == "shard"
        with self.cluster.application(self.name) as session:
            same_rows(session.rows(f"SELECT {COLUMNS} FROM item"), self.books.items.values(), f"{self.name}.item")
            ledger = session.rows("SELECT id, owner, serial FROM ledger")
            definition = session.rows("SHOW CREATE TABLE item")[0][1]
            shards = session.rows(f"SHOW VITESS_SHARDS LIKE '{self.name}/%'")
        equal("`n` bigint" in definition and "`fresh`" in definition, is_switched and kind == "alter", "item has its new definition")
        equal(len(shards), len(SHARDS) if has_lookups or self.is_spread else 1, "shards")
        self.check_ledger(ledger)
        for replica_set in self.replica_sets:
            for alias, server in self.cluster.servers(replica_set):
                if has_lookups or self.is_spread:
                    self.check_shards(alias, server, ledger, has_lookups)
                else:
                    same_rows(server.rows(f"SELECT {COLUMNS} FROM {self.name}.item"), self.books.items.values(), f"item on {alias}")
                    same_rows(server.rows(f"SELECT id, owner, serial FROM {self.name}.ledger"), ledger, f"ledger on {alias}")

    def check_places(self) -> None:
        """Checks the rows through a router, and on every tablet of the replica set that serves each shard."""
        with self.cluster.application(self.name) as session:
            same_rows(session.rows(f"SELECT {COLUMNS} FROM item"), self.books.items.values(), f"{self.name}.item")
            ledger = session.rows("SELECT id, owner, serial FROM ledger")
        self.check_ledger(ledger)
        shards = self.cluster.vtctl("shard", "list", self.name)
        for shard in shards:
            start, end = (bytes.fromhex(it) for it in shard["range"].split("-"))
            schema = self.name if len(shards) == 1 else f"`{self.name}${shard['range'].replace('-', '_')}`"
            for alias, server in self.cluster.servers(shard["replica_set"]):
                for table, columns, rows in (("item", COLUMNS, self.books.items.values()), ("ledger", "id, owner, serial", ledger)):
                    wanted = [it for it in rows if start <= keyspace_id(it[1]) and (not end or keyspace_id(it[1]) < end)]
                    same_rows(server.rows(f"SELECT {columns} FROM {schema}.{table}"), wanted, f"{schema}.{table} on {alias}")

    def fill(self, count: int) -> None:
        """Adds rows that no writer touches."""
        for first in range(1, count, 5000):
            keys = [100 * it + 100_000 for it in range(first, min(first + 5000, count))]
            rows = {key: Item(key, key % OWNERS, -key, 0) for key in keys}
            self.run(f"INSERT INTO item VALUES {', '.join(str(tuple(it)) for it in rows.values())}")
            self.books.items.update(rows)

    def check_ledger(self, rows: list[tuple]) -> None:
        certain = [(serial, key) for key, _, serial in rows if serial not in self.books.doubtful]
        same_rows(certain, self.books.ledger.items(), f"{self.name}.ledger")
        for at, name in ((0, "id"), (2, "serial number")):
            same_rows([(it[at],) for it in rows], {(it[at],) for it in rows}, f"each {name} of {self.name}.ledger once")

    def check_shards(self, alias: str, server: Session, ledger: list[tuple], has_lookups: bool) -> None:
        present, items = server.column("SHOW DATABASES"), self.books.items.values()
        schemas = [it for it in enumerate(shard_schemas(self.name)) if it[1] in present]
        equal(len(schemas), len(SHARDS) // len(self.replica_sets), f"shards on {alias}")
        # Each table with its columns and rows, and the position of its sharding column.
        tables = [("item", COLUMNS, items, 1), ("ledger", "id, owner, serial", ledger, 1)]
        for column in LOOKUPS if has_lookups else ():
            tables.append((f"item_{column}s", f"{column}, place", [(getattr(it, column), keyspace_id(it.owner)) for it in items], 0))
        for number, schema in schemas:
            for table, columns, rows, at in tables:
                wanted = [it for it in rows if shard_of(keyspace_id(it[at])) == number]
                same_rows(server.rows(f"SELECT {columns} FROM `{schema}`.{table}"), wanted, f"{schema}.{table} on {alias}")
