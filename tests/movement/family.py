"""Tables that foreign keys and triggers tie together, and a writer that makes them cascade.

The writer sends each statement to the keyspace, and then to a twin on the other replica set that no workflow touches.
"""

import random
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pymysql

from .cluster import MAIN, SECOND
from .expect import Failure, equal, expect, same_rows, until
from .session import Session
from .stage import Stage
from .twins import definition, dump
from .writers import DEADLOCK, FAILOVER_ERRORS

BOTH = "ON DELETE CASCADE ON UPDATE CASCADE"
# Four levels, a cycle, two trees, an update that passes through a referenced column, and a table without a key.
TABLES = {
    "region": "id INT PRIMARY KEY, n INT",
    "store": f"id INT PRIMARY KEY, region INT NOT NULL, manager INT, n INT, FOREIGN KEY (region) REFERENCES region (id) {BOTH}",
    "staff": f"id INT PRIMARY KEY, store INT, boss INT, n INT, FOREIGN KEY (store) REFERENCES store (id) {BOTH}, "
    "CONSTRAINT reports FOREIGN KEY (boss) REFERENCES staff (id) ON DELETE SET NULL",
    "shelf": f"store INT, place INT, n INT, PRIMARY KEY (store, place), FOREIGN KEY (store) REFERENCES store (id) {BOTH}",
    "item": f"id INT PRIMARY KEY, store INT, place INT, staff INT, n INT, FOREIGN KEY (store, place) REFERENCES shelf (store, place) {BOTH}, "
    "FOREIGN KEY (staff) REFERENCES staff (id) ON DELETE SET NULL ON UPDATE CASCADE",
    "remark": f"item INT, kind INT NOT NULL, n INT, FOREIGN KEY (item) REFERENCES item (id) {BOTH}",
    "folder": "id INT PRIMARY KEY, up INT, n INT, FOREIGN KEY (up) REFERENCES folder (id) ON DELETE CASCADE",
    "pledge": "id INT PRIMARY KEY, staff INT, n INT, FOREIGN KEY (staff) REFERENCES staff (id) ON DELETE RESTRICT",
    "tally": "id INT PRIMARY KEY, n BIGINT",
}
PROGRAMS = (
    "ALTER TABLE store ADD CONSTRAINT managed FOREIGN KEY (manager) REFERENCES staff (id) ON DELETE SET NULL",
    "INSERT INTO tally VALUES (1, 0), (2, 0), (3, 0)",
    "CREATE TRIGGER second BEFORE INSERT ON item FOR EACH ROW SET NEW.n = NEW.n * 2",
    "CREATE TRIGGER `first` BEFORE INSERT ON item FOR EACH ROW PRECEDES second SET NEW.n = NEW.n + CHAR_LENGTH('é😀')",
    "CREATE TRIGGER counted AFTER UPDATE ON item FOR EACH ROW BEGIN UPDATE tally SET n = n + 1 WHERE id = 1; END",
    "CREATE TRIGGER closed AFTER DELETE ON store FOR EACH ROW UPDATE tally SET n = n + OLD.id WHERE id = 2",
    "CREATE PROCEDURE close_store(which INT) DELETE FROM store WHERE id = which",
)
REGIONS, STORES, PLACES, STAFF, ITEMS, FOLDERS = 12, 80, 4, 500, 4000, 1500
TRIGGERS = (
    "SELECT trigger_name, event_object_table, action_order, action_statement, definer, sql_mode, character_set_client, "
    "collation_connection FROM information_schema.triggers WHERE trigger_schema = '{}'"
)


def values(rows: Iterator[tuple]) -> str:
    return ", ".join(f"({', '.join(map(str, it))})" for it in rows)


def refills(dice: random.Random, share: float) -> list[str]:
    """Statements that insert this share of all possible rows. Those that exist or have no parent are skipped."""

    def some(count: int) -> list[int]:
        return sorted(dice.sample(range(count), max(1, int(count * share))))

    pick = dice.randrange
    return [
        f"INSERT IGNORE INTO region (id, n) VALUES {values((it, 0) for it in range(REGIONS))}",
        f"INSERT IGNORE INTO store (id, region, n) VALUES {values((it, pick(REGIONS), 0) for it in range(STORES))}",
        f"INSERT IGNORE INTO staff (id, store, boss, n) VALUES {values((it, pick(STORES), dice.choice(['NULL', pick(STAFF)]), 0) for it in some(STAFF))}",
        f"INSERT IGNORE INTO shelf (store, place, n) VALUES {values((it // PLACES, it % PLACES, 0) for it in range(STORES * PLACES))}",
        "INSERT IGNORE INTO item (id, store, place, staff, n) VALUES "
        + values((it, pick(STORES), pick(PLACES), dice.choice(["NULL", pick(STAFF)]), it) for it in some(ITEMS)),
        f"INSERT IGNORE INTO remark (item, kind, n) VALUES {values((pick(ITEMS), pick(2), 0) for _ in some(ITEMS))}",
        f"INSERT IGNORE INTO folder (id, up, n) VALUES {values((it, it // 3 if it > 30 else 'NULL', 0) for it in some(FOLDERS))}",
    ]


def draw(dice: random.Random) -> str:
    pick = dice.randrange
    store, staff, item = pick(STORES), pick(STAFF), pick(ITEMS)
    choices = [
        (1, f"DELETE FROM region WHERE id = {pick(REGIONS)}"),
        (2, f"UPDATE region SET id = {pick(REGIONS + 3)} WHERE id = {pick(REGIONS + 3)}"),
        (2, f"DELETE FROM store WHERE id = {store}"),
        (2, f"REPLACE INTO store (id, region, n) VALUES ({store}, {pick(REGIONS)}, 1)"),
        (6, f"UPDATE store SET id = {pick(STORES + 40)} WHERE id = {pick(STORES + 40)}"),
        (4, f"UPDATE store SET region = {pick(REGIONS)}, manager = {staff}, n = n + 1 WHERE id = {store}"),
        (4, f"DELETE FROM staff WHERE id = {staff}"),
        (3, f"UPDATE staff SET id = {pick(STAFF + 200)} WHERE id = {staff}"),
        (4, f"UPDATE staff SET store = {store}, boss = {pick(STAFF)} WHERE id = {staff}"),
        (3, f"DELETE FROM shelf WHERE store = {store} AND place = {pick(PLACES)}"),
        (3, f"UPDATE shelf SET place = {pick(PLACES + 2)}, n = n + 1 WHERE store = {store} AND place = {pick(PLACES)}"),
        (6, f"UPDATE item SET n = n + 1, store = {store} WHERE id = {item}"),
        (3, f"UPDATE item SET id = {pick(ITEMS + 900)} WHERE id = {item}"),
        (3, f"DELETE FROM item WHERE id = {item}"),
        (3, f"UPDATE remark SET n = n + 1 WHERE item BETWEEN {item} AND {item + 9}"),
        (3, f"DELETE FROM folder WHERE id = {pick(FOLDERS // 8)}"),
        (3, f"UPDATE folder SET up = {pick(30)}, n = n + 1 WHERE id = {pick(31, FOLDERS)}"),
        (1, f"REPLACE INTO pledge (id, staff, n) VALUES ({pick(3)}, {staff}, 0)"),
        *((3, it) for it in refills(dice, 0.04)),
    ]
    return dice.choices([it[1] for it in choices], [it[0] for it in choices])[0]


def outcome(session: Session, sql: str) -> tuple[str, int]:
    try:
        return "rows", session.run(sql)
    except pymysql.IntegrityError as error:
        return "error", error.args[0]
    except pymysql.OperationalError as error:
        # A cascade that would cause a duplicate, or is too deep.
        if error.args[0] not in (1761, 3008):
            raise
        return "error", error.args[0]


class Family:
    def __init__(self, stage: Stage, seed: int, statements: tuple[str, ...] = (), source: Callable[[random.Random], str] = draw) -> None:
        """`statements` and `source` replace the usual tables and writes."""
        self.stage, self.dice, self.source = stage, random.Random(seed), source
        self.name, self.twin = stage.keyspace(), stage.keyspace("--replica-set", SECOND)
        self.router = stage.cluster.replicas(SECOND)[0]
        self.session, self.twin_session = stage.application(self.name, self.router), stage.application(self.twin, self.router)
        self.writes = 0
        usual = (*(f"CREATE TABLE {name} ({columns})" for name, columns in TABLES.items()), *PROGRAMS, *refills(self.dice, 1))
        self.run(*(statements or usual), "CREATE TABLE serial (id INT PRIMARY KEY, n INT)", "INSERT INTO serial VALUES (1, 0)")

    def run(self, *statements: str) -> None:
        for sql in statements:
            equal(outcome(self.session, sql), outcome(self.twin_session, sql), f"the outcome of {sql:.100}")

    def write(self, expects_faults: bool) -> None:
        """One transaction. Its serial number tells after a failover whether it has committed."""
        sql, found = self.source(self.dice), None
        counting = f"UPDATE serial SET n = {self.writes + 1} WHERE id = 1"
        while True:
            try:
                self.session.run("BEGIN")
                if self.session.value("SELECT n FROM serial WHERE id = 1 FOR UPDATE") == self.writes:
                    found = outcome(self.session, sql)
                    self.session.run(counting)
                self.session.run("COMMIT")
                break
            except pymysql.MySQLError as error:
                if error.args[0] != DEADLOCK and not (expects_faults and error.args[0] in FAILOVER_ERRORS):
                    raise Failure(f"{sql:.200}: {error}") from error
                self.session = self.stage.application(self.name, self.router)
        equal(found, outcome(self.twin_session, sql), f"the outcome of {sql:.200}")
        self.twin_session.run(counting)
        self.writes += 1

    @contextmanager
    def load(self, expects_faults: bool = False) -> Iterator[Callable[[int], None]]:
        """Yields a function that waits for so many further writes."""
        is_over, errors = threading.Event(), []

        def keep_writing() -> None:
            try:
                while not is_over.wait(0.01):
                    self.write(expects_faults)
            except Exception as error:  # noqa: BLE001 - the scenario's thread raises it
                errors.append(error)

        def goes_on(count: int) -> None:
            wanted = self.writes + count
            until("the writer commits", lambda: errors or self.writes >= wanted)
            expect(not errors, f"the writer: {errors}")

        writer = threading.Thread(target=keep_writing, daemon=True)
        writer.start()
        try:
            yield goes_on
            goes_on(3)
        finally:
            is_over.set()
            writer.join()
        expect(not errors, f"the writer: {errors}")

    def check(self) -> None:
        """Every tablet has the twin's rows, definitions and triggers."""
        with self.stage.cluster.admin(self.stage.cluster.primary(SECOND)) as twin:
            tables = twin.column(f"SHOW TABLES FROM {self.twin}")
            wanted = {it: (dump(twin, self.twin, it), definition(twin, self.twin, it)) for it in tables}
            triggers = twin.rows(TRIGGERS.format(self.twin))
        for alias, server in self.stage.cluster.servers(MAIN):
            equal(server.column(f"SHOW TABLES FROM {self.name}"), tables, f"the tables on {alias}")
            same_rows(server.rows(TRIGGERS.format(self.name)), triggers, f"the triggers on {alias}")
            for table, (rows, words) in wanted.items():
                equal(" ".join(definition(server, self.name, table)), " ".join(words), f"the definition of {table} on {alias}")
                same_rows(dump(server, self.name, table), rows, f"table {table} on {alias}")
