"""Lookup vindexes on two replica sets: large writes, and `vtctl vschema check-lookups`."""

import itertools
import json
import random
import threading
from concurrent.futures import ThreadPoolExecutor

from kit.cluster import SECOND, USER
from kit.expect import contains, equal, expect, same_rows
from kit.session import HOST
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario

from .sessions import add_lookup, sharded

ROWS = 1000
COUNTS = ("missing", "wrong", "orphans", "duplicates", "unchecked", "repaired")


class Customers:
    """An owner with a sharded lookup, one in the first shard, and one in another keyspace."""

    def __init__(self, stage: Stage) -> None:
        self.cluster, office = stage.cluster, stage.keyspace("--replica-set", SECOND)
        self.by_number = f"{office}.by_number"
        vschema = vschema_of(customer=("id", "hash"), by_email=("email", "unicode_loose_xxhash"))
        add_lookup(vschema, "customer", "email", "consistent_lookup_unique", "by_email")
        add_lookup(vschema, "customer", "town,kind", "consistent_lookup", "by_town")
        add_lookup(vschema, "customer", "number", "lookup_hash_unique", self.by_number)
        self.keyspace = sharded(stage, vschema)
        self.session = stage.application(self.keyspace)
        stage.application(office).run("CREATE TABLE by_number (number INT PRIMARY KEY, place BIGINT UNSIGNED)")
        place = "town VARCHAR(20) CHARSET latin1, kind ENUM('shop', 'home')"
        self.session.run(
            "CREATE TABLE by_email (email VARCHAR(80) PRIMARY KEY, place VARBINARY(128))",
            f"CREATE TABLE by_town ({place}, place BINARY(10), PRIMARY KEY (town, kind, place))",
            f"CREATE TABLE customer (id INT, email VARCHAR(80), number INT, {place}, PRIMARY KEY (kind, id), KEY (id), KEY (email), KEY (number), KEY (town))",
            f"INSERT INTO customer VALUES {', '.join(map(self.row, range(ROWS)))}",
        )

    @staticmethod
    def row(key: int) -> str:
        return f"({key}, 'ä{key}@example.test', {key or 'NULL'}, 'Köln {key % 300}', '{('shop', 'home')[key % 2]}')"

    def check(self, *options: str) -> tuple[int, dict[str, int]]:
        """The exit code, and the counts that are not zero."""
        login = (f"--router={HOST}:{min(self.cluster.routers.values())}", f"--user={USER}")
        done = self.cluster.run_vtctl("vschema", "check-lookups", self.keyspace, *login, *options, variables={"VT_PASSWORD": self.cluster.password})
        expect(done.stdout, done.stderr)
        self.reports = json.loads(done.stdout)
        return done.returncode, {f"{it['vindex']} {name}": it[name] for it in self.reports for name in COUNTS if it[name]}

    def find_all(self) -> None:
        for column in ("email", "number", "town"):
            rows = self.session.rows(f"SELECT id, {column} FROM customer WHERE {column} IS NOT NULL")
            queries = (f"SELECT id, {column} FROM customer WHERE {column} = {value!r} AND kind IN (1, 2)" for value in {it[1] for it in rows})
            same_rows([row for sql in queries for row in self.session.rows(sql)], rows, f"rows by {column}")


@scenario()
def a_sharded_lookup_follows_writes_of_many_rows(stage: Stage) -> None:
    customers = Customers(stage)
    for sql in (
        "DO 0",
        "UPDATE customer SET email = CONCAT('x', email) WHERE id < 100",
        "UPDATE customer SET id = id + 5000 WHERE id < 100",
        "INSERT INTO customer SELECT id + 2000, CONCAT('y', email), NULL, town, kind FROM customer WHERE id < 200",
        "DELETE FROM customer WHERE id BETWEEN 200 AND 1000",
    ):
        session = stage.application(customers.keyspace)
        session.run(sql)
        same_rows(session.rows("SELECT email FROM by_email"), session.rows("SELECT email FROM customer"), f"entries after {sql}")
    customers.find_all()
    # The owner has no unique key of its own here.
    equal(session.run("INSERT IGNORE INTO customer VALUES (9000, 'ä150@example.test', NULL, NULL, 'shop')"), 0, "inserted duplicates")
    contains(session.rows("SHOW WARNINGS"), "1062", "ä150@example.test")


@scenario()
def each_kind_of_damage_to_a_lookup_is_found_and_repaired(stage: Stage) -> None:
    customers = Customers(stage)
    session = customers.session
    session.run("UPDATE by_town SET town = UPPER(town)")
    equal((customers.check(), [it["rows"] for it in customers.reports]), ((0, {}), [ROWS] * 3), "sound lookups")
    damage = {
        "email missing": session.run("DELETE FROM by_email WHERE email LIKE 'ä1%'"),
        "email wrong": session.run("UPDATE by_email SET place = IF(email LIKE 'ä22%', NULL, x'01') WHERE email LIKE 'ä2%'"),
        "email orphans": session.run("INSERT INTO by_email VALUES ('it''s gone', x'01')"),
        "town missing": session.run("DELETE FROM by_town WHERE kind = 'home'"),
        "number missing": session.run(f"DELETE FROM {customers.by_number} WHERE number < 10"),
        "number wrong": session.run(f"UPDATE {customers.by_number} SET place = 4 WHERE number = 10"),
        "number orphans": session.run(f"INSERT INTO {customers.by_number} VALUES (-1, 4)"),
    }
    equal(customers.check(), (1, damage), "the damage")
    equal((customers.check("--repair")[0], sum(it["repaired"] for it in customers.reports)), (0, sum(damage.values())), "the repair")
    equal(customers.check(), (0, {}), "repaired lookups")
    customers.find_all()
    # A value without its entry can be taken twice. Row 3 stays locked.
    session.run("DELETE FROM by_email WHERE email LIKE 'ä_@%'", "UPDATE customer SET email = 'Ä1@example.test' WHERE id = 44")
    session.run("BEGIN", "SELECT * FROM customer WHERE kind = 'home' AND id = 3 FOR UPDATE", "DELETE FROM customer WHERE id = 3")
    left = {"email missing": 8, "email repaired": 8, "email duplicates": 1, "email unchecked": 1}
    equal(customers.check("--repair", "--vindex=email"), (1, left), "a duplicate and a locked row")
    session.run("ROLLBACK")
    same_rows(session.rows("SELECT id FROM customer WHERE email BETWEEN 'ä1@example.test' AND 'ä1@example.test'"), [(1,), (44,)], "the duplicate")
    session.run("DELETE FROM customer WHERE id = 44")
    equal(customers.check("--repair", "--vindex=email"), (0, {"email missing": 2, "email repaired": 2}), "the rest")


@scenario()
def a_lookup_is_repaired_while_its_rows_change(stage: Stage) -> None:
    customers, stop, serials = Customers(stage), threading.Event(), itertools.count(ROWS)
    customers.session.run("DELETE FROM by_email WHERE CRC32(email) % 2", "DELETE FROM by_town", f"DELETE FROM {customers.by_number} WHERE number % 3 = 0")

    def write(writer: int) -> int:
        dice, commits = random.Random(writer), 0
        with stage.cluster.application(customers.keyspace) as session:
            session.run("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
            while not stop.is_set():
                key, new = dice.randrange(writer, ROWS, 2), next(serials)
                change = f"UPDATE customer SET email = 'n{new}', number = {new}, town = 't{new}' WHERE id = {key}"
                again = [f"DELETE FROM customer WHERE id = {key}", f"INSERT INTO customer VALUES {customers.row(key)}"]
                session.run(*dice.choice([[change], again, ["BEGIN", *again, "COMMIT"], ["BEGIN", change, "ROLLBACK"]]))
                commits += 1
        return commits

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, it) for it in range(2)]
        try:
            results = [customers.check("--repair"), customers.check()]
        finally:
            stop.set()
        expect(all(it.result() for it in writers), "a writer has written nothing")
    equal([it[0] for it in results], [0, 0], f"the exit codes with {results}")
    customers.find_all()


@scenario()
def equal_upserts_at_the_same_time_both_succeed(stage: Stage) -> None:
    """No unique lookup backs `code`, so the router locks a gap for it, and the two statements wait for each other."""
    for kind in ("lookup", "consistent_lookup"):
        vschema = vschema_of(t=("id", "hash"))
        add_lookup(vschema, "t", "tag", kind, "by_tag")
        keyspace = sharded(stage, vschema)
        sessions = [stage.application(keyspace) for _ in range(2)]
        sessions[0].run(
            "CREATE TABLE by_tag (tag INT, place VARBINARY(128), PRIMARY KEY (tag, place))",
            "CREATE TABLE t (id INT PRIMARY KEY, code INT UNIQUE, tag INT, n INT)",
        )
        with ThreadPoolExecutor() as pool:
            for key in range(1, 21):
                upsert = f"INSERT INTO t VALUES ({key}, {key}, 7, 0) ON DUPLICATE KEY UPDATE n = n + 1"
                running = [pool.submit(it.run, upsert) for it in sessions]
                equal(sorted(it.result() for it in running), [1, 2], f"the affected rows for id {key} with a {kind}")
        same_rows(sessions[0].rows("SELECT id, n FROM t WHERE tag = 7"), [(it, 1) for it in range(1, 21)], "the rows")
