"""Applications that write while a workflow runs, and know what the tables must hold.

Each writer has rows of its own in `item`, so it knows the right answer to every statement. It also adds rows to `ledger`,
outside transactions and with generated ids.
"""

import itertools
import random
import threading
from dataclasses import dataclass, field
from typing import NamedTuple

import pymysql

from .cluster import Cluster
from .expect import Failure, equal, expect, same_rows, until
from .session import Session

WRITERS = 4
OWNERS = 97
COLUMNS = "id, owner, token, n"
DEADLOCK = 1213
# The router's errors about a lost primary, and the client's about a lost router.
FAILOVER_ERRORS = (9001, 9002, 9003, 9004, 9005, 2003, 2006, 2013)


class Item(NamedTuple):
    id: int
    owner: int
    token: int
    n: int


@dataclass
class Change:
    """Statements with the number of rows that each must change, and the rows afterwards. None is a deleted row."""

    statements: list[tuple[str, int]]
    after: dict[int, Item | None]


@dataclass
class Books:
    """What the tables must hold."""

    items: dict[int, Item]
    # The id of each acknowledged row of `ledger`, by its serial number.
    ledger: dict[int, int] = field(default_factory=dict)
    # The serial numbers of inserts whose outcome is unknown.
    doubtful: set[int] = field(default_factory=set)
    serials: itertools.count = field(default_factory=lambda: itertools.count(1))


@dataclass
class Habits:
    # Processes will be killed, so the errors of a failover are expected.
    expects_faults: bool = False
    # Transactions commit with XA PREPARE and XA COMMIT.
    uses_xa: bool = False
    # Every transaction changes one row and leaves it in its shard.
    stays_in_shard: bool = False
    pause_seconds: float = 0.05
    writers: int = WRITERS


class Writer(threading.Thread):
    def __init__(self, load: "Load", number: int) -> None:
        super().__init__(daemon=True)
        self.load, self.habits, self.items = load, load.habits, load.books.items
        self.number = number
        self.dice = random.Random(number)
        self.ids = load.ids[number :: self.habits.writers]
        self.session: Session | None = None
        # The change whose COMMIT was not answered.
        self.in_doubt: Change | None = None
        self.commits = 0
        self.error: Exception | None = None

    def run(self) -> None:
        try:
            while not self.load.is_over.wait(self.habits.pause_seconds) or self.in_doubt:
                self.attempt()
        except Exception as error:  # noqa: BLE001 - the scenario's thread raises it
            self.error = error
        if self.session:
            self.session.close()

    def attempt(self) -> None:
        try:
            self.session = self.session or self.load.connect(self.number)
            self.settle(self.session)
            self.write(self.session, self.change())
            self.read(self.session)
            self.add_to_ledger(self.session)
            self.commits += 1
        except pymysql.MySQLError as error:
            if error.args[0] == DEADLOCK and not self.habits.uses_xa:
                return
            if error.args[0] != DEADLOCK and not (self.habits.expects_faults and error.args[0] in FAILOVER_ERRORS):
                raise
            if self.session:
                self.session.close()
            self.session = None

    def pick(self) -> int:
        """Half of all changes go to a few rows at both ends of the table."""
        return self.dice.choice(self.dice.choice([self.ids, self.ids[:4] + self.ids[-4:]]))

    def change(self) -> Change:
        a, b, owner = self.pick(), self.pick(), self.dice.randrange(OWNERS)
        one, other = self.items.get(a), self.items.get(b)
        kind = self.dice.choice([0, 4, 5] if self.habits.stays_in_shard else range(6))
        if one is None:
            # Tokens in use are unique, and those of different writers never meet.
            token = next(self.load.books.serials) + 10_000_000
            return Change([(f"INSERT INTO item ({COLUMNS}) VALUES ({a}, {owner}, {token}, 0)", 1)], {a: Item(a, owner, token, 0)})
        if kind == 0:
            return Change([(f"DELETE FROM item WHERE id = {a}", 1)], {a: None})
        if kind == 1:
            return Change([(f"UPDATE item SET owner = {owner}, n = n + 1 WHERE id = {a}", 1)], {a: one._replace(owner=owner, n=one.n + 1)})
        if kind == 2 and other is None:
            return Change([(f"UPDATE item SET id = {b} WHERE id = {a}", 1)], {a: None, b: one._replace(id=b)})
        if kind in (2, 3) and other and a != b:
            steps = [(a, -a), (b, one.token), (a, other.token)]
            return Change(
                [(f"UPDATE item SET token = {token} WHERE id = {row}", 1) for row, token in steps],
                {a: one._replace(token=other.token), b: other._replace(token=one.token)},
            )
        return Change([(f"UPDATE item SET n = n + 1 WHERE token = {one.token}", 1)], {a: one._replace(n=one.n + 1)})

    def write(self, session: Session, change: Change) -> None:
        xid = f"'{self.load.keyspace}-{next(self.load.books.serials)}'"
        # Only an open transaction holds locks that tell when a statement with an unknown outcome is over.
        is_alone = len(change.statements) == 1 and not self.habits.expects_faults and self.dice.random() < 0.5
        if self.habits.uses_xa:
            begin, end = f"XA START {xid}", [f"XA END {xid}", f"XA PREPARE {xid}", f"XA COMMIT {xid}"]
        else:
            begin, end = ("", []) if is_alone else ("BEGIN", ["COMMIT"])
        if begin:
            session.run(begin)
        for sql, count in change.statements:
            equal(session.run(sql), count, f"rows changed by {sql}")
        self.in_doubt = change
        if end:
            session.run(*end)
        self.note(change)

    def note(self, change: Change) -> None:
        for key, row in change.after.items():
            if row is None:
                del self.items[key]
            else:
                self.items[key] = row
        self.in_doubt = None

    def settle(self, session: Session) -> None:
        """Finds out whether a transaction has committed. It must have done so wholly or not at all."""
        if not (change := self.in_doubt):
            return
        found = set(session.rows(f"SELECT {COLUMNS} FROM item WHERE id IN ({', '.join(map(str, change.after))}) FOR UPDATE"))
        if found == {it for it in change.after.values() if it}:
            self.note(change)
        else:
            same_rows(found, [self.items[it] for it in change.after if it in self.items], f"after the unanswered {change.statements}")
            self.in_doubt = None

    def read(self, session: Session) -> None:
        key = self.pick()
        row = self.items.get(key)
        conditions = [f"id = {key}", *([f"token = {row.token}", f"owner = {row.owner} AND id = {key}"] if row else [])]
        sql = f"SELECT {COLUMNS} FROM item WHERE {self.dice.choice(conditions)}"
        equal(session.rows(sql), [row] if row else [], sql)

    def add_to_ledger(self, session: Session) -> None:
        books = self.load.books
        serial = next(books.serials)
        books.doubtful.add(serial)
        books.ledger[serial] = session.insert(f"INSERT INTO ledger (owner, serial) VALUES ({serial % OWNERS}, {serial})")
        books.doubtful.remove(serial)


class Load:
    def __init__(self, cluster: Cluster, keyspace: str, books: Books, habits: Habits, ids: list[int]) -> None:
        self.cluster, self.keyspace, self.books, self.habits, self.ids = cluster, keyspace, books, habits, ids
        self.is_over = threading.Event()
        self.writers = [Writer(self, it) for it in range(habits.writers)]
        for writer in self.writers:
            writer.start()

    def connect(self, number: int) -> Session:
        """The routers beside the three tablets of `main`, and one of the other replica set."""
        routers = sorted(self.cluster.routers)
        return self.cluster.application(self.keyspace, routers[number % len(routers)])

    def check(self) -> None:
        for writer in self.writers:
            if writer.error:
                raise Failure(f"writer {writer.number} of {self.keyspace}: {writer.error!r}") from writer.error

    def goes_on(self, commits: int = 3) -> None:
        """Waits until every writer has committed again."""
        wanted = [it.commits + commits for it in self.writers]

        def have_committed() -> bool:
            self.check()
            return all(it.commits >= count for it, count in zip(self.writers, wanted, strict=True))

        until(f"all writers of {self.keyspace} commit", have_committed, pause=0.02)

    def stop(self) -> None:
        self.goes_on()
        self.is_over.set()
        until("the writers have ended", lambda: not any(it.is_alive() for it in self.writers), pause=0.02)
        self.check()
        expect(self.books.ledger, "nothing was written")
