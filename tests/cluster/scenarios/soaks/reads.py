"""Many reads of three replica sets beside transfers and rows that change shards.

A third of the reads go to primaries, a third ask for replicas, and a third run while processes are killed and a shard moves.
"""

import itertools
import os
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pymysql
from kit.expect import expect
from kit.faults import kill
from kit.session import Session
from kit.stage import Stage

from cluster.fixtures.bank import Bank, Tellers, require_atomic_commits
from cluster.scenarios import scenario

ACCOUNTS, MEMBERS, READERS = 40, 6, 4
# The pause of each of the five writers.
PAUSE_SECONDS = 0.25
WHOLE, TORN, FAILED, OUT_OF_ORDER = "whole", "torn", "failed", "out of order"
TOTAL = "SELECT SUM(balance), MIN(@@GLOBAL.read_only + 0 * id) FROM accounts"


class Reads:
    def __init__(self, stage: Stage) -> None:
        self.cluster = stage.cluster
        self.bank = bank = Bank(stage, ACCOUNTS, self.cluster.sets)
        self.first, self.second, *_ = (it[0] for it in bank.ids.values())
        stage.application(bank.keyspace).run(
            "CREATE TABLE members (id BIGINT PRIMARY KEY, number INT NOT NULL, KEY (number))",
            "CREATE TABLE steps (id BIGINT PRIMARY KEY, n BIGINT NOT NULL)",
            *(f"ALTER VSCHEMA ON {it} ADD VINDEX xxhash(id) USING xxhash" for it in ("members", "steps")),
            "ALTER VSCHEMA ON members ADD VINDEX by_number(number) USING consistent_lookup_unique",
            f"INSERT INTO members VALUES {', '.join(f'({it}, {it})' for it in range(MEMBERS))}",
            f"INSERT INTO steps VALUES ({self.first}, 0), ({self.second}, 0)",
        )
        for name in self.cluster.sets:
            list(self.cluster.servers(name))
        self.ways = [self.total] * 4 + [self.members] * 3 + [self.transaction, self.by_lookup, self.order]
        self.counts: Counter[str] = Counter()
        self.details: Counter[str] = Counter()

    def move_member(self, session: Session) -> None:
        number = random.randrange(MEMBERS)
        session.run(f"UPDATE members SET id = {random.randrange(10**9) * MEMBERS + number} WHERE number = {number}", "COMMIT")

    def step(self, session: Session) -> None:
        """Two separate transactions, so that the second replica set is never ahead."""
        for row in (self.first, self.second):
            session.run(f"UPDATE steps SET n = n + 1 WHERE id = {row}", "COMMIT")

    def total(self, session: Session) -> str:
        ((total, is_of_replicas),) = session.rows(TOTAL)
        self.counts.update({"sums": 1, "sums from replicas": int(is_of_replicas)})
        return TORN if total else WHOLE

    def members(self, session: Session) -> str:
        return WHOLE if sorted(session.column("SELECT number FROM members")) == list(range(MEMBERS)) else TORN

    def transaction(self, session: Session) -> str:
        account = random.randrange(ACCOUNTS)
        session.run("BEGIN")
        total = sum(session.value(f"SELECT SUM(balance) FROM accounts WHERE id {it} {account}") for it in ("=", "<>"))
        session.run("COMMIT")
        return TORN if total else WHOLE

    def by_lookup(self, session: Session) -> str:
        return WHOLE if len(session.rows(f"SELECT id FROM members WHERE number = {random.randrange(MEMBERS)}")) == 1 else TORN

    def order(self, session: Session) -> str:
        steps = dict(session.rows("SELECT id, n FROM steps"))
        self.counts["reads of two separate transactions"] += 1
        return OUT_OF_ORDER if steps[self.second] > steps[self.first] else WHOLE

    def read(self, count: int, roles: tuple[str, ...], snapshot: str) -> None:
        """Each session makes some thousand reads, or ends with its first error."""
        while count > 0:
            with suppress(pymysql.MySQLError), self.cluster.application(self.bank.keyspace + random.choice(roles), random.choice(list(self.cluster.routers))) as session:
                session.run(f"SET vitrail_snapshot = '{snapshot}'")
                for way in random.choices(self.ways, k=min(count, 2_000)):
                    count -= 1
                    try:
                        outcome = way(session)
                    except pymysql.MySQLError as error:
                        self.counts[FAILED] += 1
                        self.details[f"{error.args[0]}: {error.args[-1]!s:.70}"] += 1
                        break
                    self.counts[outcome] += 1
                    self.details.update([f"torn: {way.__name__}"] * (outcome == TORN))

    def phase(self, title: str, count: int, roles: tuple[str, ...], snapshot: str = "strict", meanwhile: Callable[[threading.Event], None] | None = None) -> Counter[str]:
        self.counts, self.details, is_over, began = Counter(), Counter(), threading.Event(), time.monotonic()
        with ThreadPoolExecutor(READERS + 1) as pool:
            faults = [pool.submit(meanwhile, is_over)] if meanwhile else []
            try:
                list(pool.map(lambda _: self.read(count // READERS, roles, snapshot), range(READERS)))
            finally:
                is_over.set()
            for it in faults:
                it.result()
        print(f"{title}, {time.monotonic() - began:.0f} s: {dict(sorted(self.counts.items()))}", *(f"    {n} x {it}" for it, n in self.details.items()), sep="\n", flush=True)
        return self.counts


def disturb(stage: Stage, reads: Reads, is_over: threading.Event) -> None:
    cluster = stage.cluster
    for kind in itertools.cycle(("mysqld", "move", "agent", "coordinator")):
        if is_over.wait(5):
            return
        if kind == "move":
            # The first replica set has two shards, and so keeps one.
            move = stage.move(f"{reads.bank.keyspace}/-40", random.choice(cluster.sets[1:]))
            move.wait("ready")
            for command in ("switch", "back", "cancel"):
                move.do(command)
                is_over.wait(2)
        else:
            kill(cluster.victims(kind, random.choice(cluster.sets)))
            is_over.wait(3)
            cluster.heal()
        reads.counts[f"faults: {kind}"] += 1


@scenario(own_cluster=(3, 3))
def no_read_of_three_replica_sets_is_torn(stage: Stage) -> None:
    count = int(os.environ.get("SOAK_READS", "100000"))
    require_atomic_commits(stage.cluster)
    reads = Reads(stage)
    with Tellers(reads.bank, 3, PAUSE_SECONDS) as tellers:
        tellers.start(reads.move_member)
        tellers.start(reads.step)
        unchecked = reads.phase("without the check", 5_000, ("",), "off")
        phases = [
            reads.phase("on primaries", count // 3, ("",)),
            reads.phase("on replicas", count // 3, ("@replica", "@split")),
            reads.phase("under faults", count // 3, ("", "", "@replica"), meanwhile=lambda it: disturb(stage, reads, it)),
        ]
    tellers.check()
    print(f"{len(tellers.committed)} transfers")
    expect(unchecked[TORN] > 0, "no read was torn without the check, so this run proves nothing")
    expect(all(not it[TORN] and it[FAILED] * 100 < count // 3 for it in phases), f"reads were torn, or too many failed: {phases}")
