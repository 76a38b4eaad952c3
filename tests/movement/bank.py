"""A keyspace with accounts on both replica sets, and clients that transfer money between them."""

import itertools
import json
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Self

import pymysql

from .cluster import MAIN, SECOND, Cluster
from .expect import Failure, NotPlayed, equal, expect, until
from .session import Session
from .stage import Stage, vschema_of

SETS = (MAIN, SECOND)
# After these errors of COMMIT a client cannot know the outcome.
UNKNOWN = {9001, 2006, 2013}
PARTLY_COMMITTED = 9014
TRANSFERS = itertools.count(1)


def require_atomic_commits(cluster: Cluster) -> None:
    if cluster.version < (8, 4):
        raise NotPlayed("atomic commits need MySQL 8.4")


def prepared(cluster: Cluster) -> dict[str, list[tuple]]:
    """The tablets that have prepared transactions."""
    found = {alias: admin.rows("XA RECOVER") for name in cluster.sets for alias, admin in cluster.servers(name)}
    return {alias: rows for alias, rows in found.items() if rows}


class Bank:
    """All balances begin at zero, and each transfer leaves a row in `entries` for either account."""

    def __init__(self, stage: Stage, accounts: int = 200, sets: tuple[str, ...] = SETS) -> None:
        self.cluster = stage.cluster
        self.keyspace = stage.keyspace("--sharded", "--shards=4", *(f"--replica-set={it}" for it in sets))
        vschema = vschema_of(accounts=("id", "xxhash"), entries=("account", "xxhash"))
        self.cluster.vtctl("vschema", "apply", "--keyspace", self.keyspace, "-", stdin=json.dumps(vschema))
        session = stage.application(self.keyspace)
        session.run(
            "CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL DEFAULT 0)",
            "CREATE TABLE entries (account BIGINT, transfer BIGINT, amount BIGINT NOT NULL, PRIMARY KEY (account, transfer))",
        )
        if self.cluster.version >= (8, 4):
            for router in self.cluster.routers:
                with self.cluster.application(self.keyspace, router) as other:
                    until("commits are atomic", lambda other=other: other.value("SELECT @@transaction_mode") == "TWOPC")
        for first in range(0, accounts, 5000):
            session.run(f"INSERT INTO accounts (id) VALUES {', '.join(f'({it})' for it in range(first, min(first + 5000, accounts)))}")
        self.ids = {name: self.accounts_at(name) for name in sets}

    def schemas(self, admin: Session) -> list[str]:
        return admin.column(f"SHOW DATABASES LIKE '{self.keyspace}$%'")

    def accounts_at(self, replica_set: str) -> list[int]:
        with self.cluster.admin(self.cluster.primary(replica_set)) as admin:
            return [it for schema in self.schemas(admin) for it in admin.column(f"SELECT id FROM `{schema}`.accounts")]

    def check(self, keyspace: str | None = None) -> set[int]:
        """Returns the transfers, each of which is whole. `keyspace` is a restored copy."""
        with self.cluster.application(keyspace or self.keyspace) as session:
            entries = session.rows("SELECT account, transfer, amount FROM entries")
            balances = dict(session.rows("SELECT id, balance FROM accounts WHERE balance <> 0"))
        counts, sums = Counter(it[1] for it in entries), Counter()
        equal([it for it, count in counts.items() if count != 2], [], "transfers that are there in part")
        for account, _, amount in entries:
            sums[account] += amount
        expect(balances == {key: it for key, it in sums.items() if it}, "the balances are not the sums of their entries")
        equal(sum(balances.values()), 0, "the sum of all balances")
        return set(counts)

    def check_servers(self) -> None:
        """Nothing stays prepared, and replicas have the rows of their primary."""
        with suppress(Failure):
            until("nothing is prepared", lambda: not prepared(self.cluster), pause=0.3)
        equal(prepared(self.cluster), {}, "prepared transactions")
        for name in self.ids:
            sums = {
                alias: tuple(admin.rows(f"CHECKSUM TABLE `{it}`.accounts, `{it}`.entries")[at] for it in self.schemas(admin) for at in (0, 1))
                for alias, admin in self.cluster.servers(name)
            }
            expect(len(set(sums.values())) == 1, f"the tablets of {name} differ: {sums}")


def transfer(number: int, source: int, target: int) -> list[str]:
    return [
        f"UPDATE accounts SET balance = balance - {number} WHERE id = {source}",
        f"UPDATE accounts SET balance = balance + {number} WHERE id = {target}",
        f"INSERT INTO entries VALUES ({source}, {number}, -{number}), ({target}, {number}, {number})",
    ]


class Tellers:
    """Clients that transfer between the replica sets until they are stopped, each through another router."""

    def __init__(self, bank: Bank, count: int, pause: float = 0.0, mode: str = "default") -> None:
        self.bank, self.pause, self.mode = bank, pause, mode
        self.committed: set[int] = set()
        self.unknown: set[int] = set()
        self.errors: Counter[int] = Counter()
        # When each commit ended, and how long its COMMIT took.
        self.times: list[tuple[float, float]] = []
        self.snapshots: list[int] = []
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []
        for _ in range(count):
            self.start(self.transfer)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def start(self, work: Callable[[Session], None]) -> None:
        self.threads.append(threading.Thread(target=self.repeat, args=(work,)))
        self.threads[-1].start()

    def repeat(self, work: Callable[[Session], None]) -> None:
        cluster = self.bank.cluster
        while not self.stopping.wait(0.02):
            try:
                with cluster.application(self.bank.keyspace, random.choice(list(cluster.routers))) as session:
                    session.run(f"SET transaction_mode = '{self.mode}'", f"SET autocommit = {random.randrange(2)}")
                    while not self.stopping.wait(self.pause):
                        work(session)
            except pymysql.MySQLError as error:
                self.errors[error.args[0]] += 1

    def transfer(self, session: Session) -> None:
        number, (source, target) = next(TRANSFERS), random.sample([random.choice(it) for it in self.bank.ids.values()], 2)
        session.run(*["BEGIN"] * session.connection.get_autocommit(), *transfer(number, source, target))
        began = time.monotonic()
        try:
            session.run("COMMIT")
        except pymysql.MySQLError as error:
            self.unknown.update([number] * (error.args[0] in UNKNOWN))
            raise
        self.times.append((time.monotonic(), time.monotonic() - began))
        self.committed.add(number)

    def audit(self, session: Session) -> None:
        session.run("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        self.snapshots.append(int(session.value("SELECT SUM(balance) FROM accounts")))
        session.run("COMMIT")

    def go_on(self, commits: int = 20) -> None:
        wanted = len(self.committed) + commits
        until("transfers commit", lambda: len(self.committed) >= wanted)

    def check(self) -> None:
        """After they have stopped."""
        self.bank.check_servers()
        found = self.bank.check()
        equal(self.committed - found, set(), "transfers that were confirmed and are lost")
        equal(found - self.committed - self.unknown, set(), "transfers that failed and are there")
        equal([it for it in self.snapshots if it], [], "the sums that snapshots saw")
        equal(self.errors[PARTLY_COMMITTED], 0, "errors that tell of a partial commit")
