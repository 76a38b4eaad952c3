"""Rights on single tables: in every shard, in metadata and streams, and through workflows."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pymysql
from kit.cluster import MAIN, SECOND
from kit.expect import Cases, contains, equal, expect, fails, same_rows
from kit.session import Session
from kit.stage import Stage, vschema_of

from cluster.fixtures.consumer import Consumer
from cluster.fixtures.users import User
from cluster.scenarios import scenario
from cluster.scenarios.moves.splits import start

SCHEMA = (
    "CREATE TABLE customer (id INT PRIMARY KEY AUTO_INCREMENT, city VARCHAR(20), card VARCHAR(20))",
    "CREATE TABLE Orders (id INT PRIMARY KEY AUTO_INCREMENT, customer INT NOT NULL, code INT NOT NULL, total INT, UNIQUE (code))",
    "CREATE TABLE salary (id INT PRIMARY KEY AUTO_INCREMENT, amount INT)",
)
ROWS = (
    "INSERT INTO customer (id, city, card) VALUES " + ", ".join(f"({it}, 'city {it % 3}', 'card {it}')" for it in range(1, 41)),
    "INSERT INTO Orders (customer, code, total) VALUES " + ", ".join(f"({it % 40 + 1}, {it}, {it})" for it in range(1, 101)),
    "INSERT INTO salary (amount) VALUES (4711), (4712), (4713), (4714)",
)


def vschema() -> dict[str, Any]:
    document = vschema_of(customer=("id", "xxhash"), Orders=("customer", "xxhash"), salary=("id", "xxhash"), by_code=("code", "xxhash"))
    params = {"table": "by_code", "from": "code", "to": "keyspace_id"}
    document["vindexes"]["by_code"] = {"type": "consistent_lookup_unique", "owner": "Orders", "params": params}
    document["tables"]["Orders"]["column_vindexes"].append({"column": "code", "name": "by_code"})
    return document


def sharded_shop(stage: Stage, *replica_sets: str) -> tuple[str, Session]:
    keyspace = stage.keyspace("--sharded", "--shards=4", *(f"--replica-set={it}" for it in replica_sets))
    stage.cluster.vtctl("vschema", "apply", "--keyspace", keyspace, "-", stdin=json.dumps(vschema()))
    owner = stage.application(keyspace)
    owner.run(*SCHEMA, "CREATE TABLE by_code (code INT PRIMARY KEY, keyspace_id VARBINARY(16))", *ROWS)
    return keyspace, owner


def check_refusals(session: Session) -> None:
    cases = Cases()
    for sql in (
        "SELECT * FROM salary", "SELECT * FROM salary WHERE id = 1", "SELECT * FROM Orders JOIN salary USING (id)", "SHOW CREATE TABLE salary",
        "DESCRIBE salary", "INSERT INTO salary VALUES (2000000000, 1)", "DELETE FROM by_code", "TRUNCATE Orders", "UPDATE customer SET city = ''",
        "VEXPLAIN PLAN SELECT * FROM salary", "UPDATE Orders o, customer c SET c.city = '' WHERE o.customer = c.id",
    ):
        with cases.case(sql), fails("1142"):
            session.run(sql)
    # Only MySQL knows the table of this column.
    with cases.case("an unqualified column"), fails("1143"):
        session.run("UPDATE Orders o, customer c SET city = '' WHERE o.customer = c.id")
    cases.finish()


@scenario()
def rights_on_tables_hold_in_every_shard(stage: Stage) -> None:
    keyspace, owner = sharded_shop(stage, MAIN, SECOND)
    ann = User(stage, f"read,write:{keyspace}.Orders", f"read:{keyspace}.customer")
    session = ann.connect(keyspace)
    session.run("BEGIN", "INSERT INTO Orders (customer, code) VALUES (1, 201), (2, 202), (3, 203), (4, 204)", "DELETE FROM Orders WHERE code = 7")
    session.run("UPDATE Orders SET code = 300, customer = 9 WHERE code = 8", "COMMIT")
    session.run("UPDATE Orders o JOIN customer c ON c.id = o.customer SET o.total = 0 WHERE c.city = 'city 1'")
    session.run("INSERT INTO Orders (customer, code) SELECT id, 1000 + id FROM customer WHERE city = 'city 2'")
    for sql in ("SELECT * FROM Orders WHERE code IN (7, 8, 201, 300)", "SELECT city, SUM(total) FROM Orders o JOIN customer c ON c.id = o.total GROUP BY 1"):
        same_rows(session.rows(sql), owner.rows(sql), sql)
    # The router now has the definition and a plan of the table from another user.
    owner.rows("SELECT * FROM salary WHERE id = 1")
    check_refusals(session)
    expect(owner.insert("INSERT INTO salary (amount) VALUES (1)") < 1000000, "a refused INSERT has used up ids")
    with fails("1142"):
        ann.connect(f"{keyspace}:-40").rows("SELECT * FROM salary")
    tables = f"SELECT table_name FROM information_schema.tables WHERE table_schema = '{keyspace}'"
    for sql in ("SHOW TABLES", "SHOW TABLE STATUS", "SHOW VSCHEMA TABLES", tables, tables.replace(".tables", ".columns")):
        equal(set(session.column(sql)) - {"by_code"}, {"Orders", "customer"}, sql)
    equal(set(ann.connect(None).column(tables)) - {"by_code"}, {"Orders", "customer"}, "the tables that a session without a database sees")

    ann.change("grant", "ddl", f"{keyspace}.Orders")
    session.run("ALTER TABLE Orders ADD note INT", "CREATE INDEX by_note ON Orders (note)", "ANALYZE TABLE Orders")
    for sql in ("DROP TABLE salary", "RENAME TABLE Orders TO other", "ALTER VSCHEMA DROP TABLE salary", "SHOW VITESS_MIGRATIONS"):
        with fails("1142"):
            session.run(sql)
    ann.change("revoke", "read", f"{keyspace}.customer")
    with fails("1142", f"read in {keyspace}.customer"):
        session.rows("SELECT * FROM customer")
    with fails("admin cannot be granted"):
        ann.change("grant", "admin", f"{keyspace}.customer")
    check_views(stage, keyspace, owner)
    check_stream(stage, keyspace, owner, "Orders")


def check_views(stage: Stage, keyspace: str, owner: Session) -> None:
    """A view hides a column from a user who has no right on its table."""
    owner.run("CREATE VIEW towns AS SELECT id AS number, city FROM customer WHERE id <> 5", "CREATE VIEW counts AS SELECT city, COUNT(*) n FROM customer GROUP BY 1")
    session = User(stage, *(f"read,write:{keyspace}.{it}" for it in ("towns", "counts", "Orders"))).connect(keyspace)
    for sql in (
        "SELECT * FROM towns", "SELECT * FROM towns WHERE number = 7", "SELECT city, COUNT(*), MAX(number) FROM towns GROUP BY city",
        "SELECT number FROM towns ORDER BY city, number LIMIT 3, 5", "SELECT COUNT(DISTINCT city) FROM towns",
        "SELECT o.code, t.city FROM Orders o JOIN towns t ON t.number = o.customer", "SELECT o.code, t.city FROM Orders o LEFT JOIN towns t ON t.number = o.total",
        "SELECT COUNT(*) FROM towns a JOIN towns b USING (city)", "SELECT code FROM Orders WHERE total NOT IN (SELECT number FROM towns)",
    ):
        same_rows(session.rows(sql), owner.rows(sql), sql)
    for sql, code in (("SELECT card FROM customer", "1142"), ("SELECT * FROM counts", "1142"), ("DELETE FROM towns", "1235")):
        with fails(code):
            session.run(sql)


def check_stream(stage: Stage, keyspace: str, owner: Session, logged_name: str) -> None:
    consumer = Consumer(stage, f"{keyspace}@keyspace", f"{keyspace}.Orders")
    equal(consumer.read(), "", "the stream's error")
    consumer.text = ""
    owner.run("BEGIN", "UPDATE salary SET amount = 4715", "UPDATE Orders SET total = 815 WHERE code IN (11, 12, 13)", "COMMIT")
    owner.run("ALTER TABLE salary ADD bonus INT", "ALTER TABLE Orders ADD remark INT")
    equal(consumer.read(), "", "the stream's error")
    equal(consumer.text.count(f"### UPDATE `{keyspace}`.`{logged_name}`"), 3, "the changes of the granted table")
    contains(consumer.text, "remark")
    equal([it for it in ("salary", "=4715", "by_code") if it in consumer.text], [], "what the stream has of other tables")
    consumer.user = consumer.user.replace("@keyspace", ":-40")
    contains(consumer.read(), "lacks the right read,stream")


@contextmanager
def writing(session: Session) -> Iterator[None]:
    """Inserts orders and finds them by their codes. No statement may be refused."""
    stop, errors, codes = threading.Event(), [], iter(range(10_000, 1 << 30))

    def write() -> None:
        while not stop.wait(0.005):
            code = next(codes)
            try:
                session.run(f"INSERT INTO Orders (customer, code) VALUES ({code % 40}, {code})")
                if session.value(f"SELECT COUNT(*) FROM Orders WHERE code = {code}") != 1:
                    errors.append(f"order {code} is not found")
            except pymysql.MySQLError as error:
                errors.append(str(error))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    equal(errors, [], "the errors of the writer")


@scenario()
def rights_on_tables_hold_through_workflows(stage: Stage) -> None:
    keyspace = stage.keyspace()
    stage.application(keyspace).run(*SCHEMA, *ROWS)
    ann = User(stage, f"read,write:{keyspace}.Orders", f"read:{keyspace}.customer")
    with writing(ann.connect(keyspace)):
        altered = stage.alter(keyspace, "Orders", "MODIFY total BIGINT")
        altered.wait("ready")
        altered.switch_and_complete()
        sharding = stage.shard(keyspace, vschema())
        sharding.wait("ready")
        for command in ("switch", "back", "switch"):
            sharding.do(command)
            check_refusals(ann.connect(keyspace))
        sharding.finish("complete")
        move = stage.move(f"{keyspace}/80-", SECOND, "--method=copy")
        move.wait("ready")
        move.switch_and_complete()
    check_refusals(ann.connect(keyspace))

    old, new = stage.keyspace(), stage.keyspace("--replica-set", SECOND)
    stage.application(old).run(*SCHEMA, *ROWS)
    bob = User(stage, f"read:{old}.customer")
    command = ("tables", "move", "customer", "salary", f"--from={old}", f"--to={new}")
    with fails(f"vtctl user grant {bob.name} read {new}.customer"):
        start(stage, *command)
    bob.change("grant", "read", f"{new}.customer")
    move = start(stage, *command)
    move.wait("ready")
    move.do("switch")
    equal(bob.connect(old).value("SELECT COUNT(*) FROM customer"), 40, "the moved rows")
    with fails("1142"):
        bob.connect(old).rows("SELECT * FROM salary")


@scenario(own_cluster=(1, 2), my_cnf=("lower_case_table_names = 1",))
def rights_on_tables_hold_where_servers_ignore_case(stage: Stage) -> None:
    keyspace, owner = sharded_shop(stage, MAIN)
    session = User(stage, f"read,write:{keyspace}.ORDERS", f"read:{keyspace}.Customer").connect(keyspace)
    with writing(session):
        # Each new user makes the agents look at all accounts again.
        for _ in range(3):
            User(stage, f"read:{keyspace}").connect(keyspace).rows("SELECT 1 FROM salary")
    equal(session.value("SELECT COUNT(*) FROM orders o JOIN CUSTOMER c ON c.id = o.code"), 40, "the joined rows")
    check_refusals(session)
    check_stream(stage, keyspace, owner, "orders")


@scenario()
def ddl_on_a_table_keeps_its_lookup_in_step(stage: Stage) -> None:
    keyspace = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}")
    stage.cluster.vtctl("keyspace", "set", keyspace, "--ddl-strategy=online")
    owner = stage.application(keyspace)
    owner.run(
        "CREATE TABLE member (id INT PRIMARY KEY, login VARCHAR(5) NOT NULL)",
        "ALTER VSCHEMA ON member ADD VINDEX xxhash(id) USING xxhash",
        "ALTER VSCHEMA ON member ADD VINDEX by_login(login) USING lookup_unique",
    )
    session = User(stage, f"ddl:{keyspace}.member").connect(keyspace)
    session.run("ALTER TABLE member ADD note INT", "SET ddl_strategy = 'direct'", "ALTER TABLE member MODIFY login VARCHAR(20) NOT NULL")
    owner.run("INSERT INTO member (id, login) VALUES (1, 'a longer name')")
    session.run("TRUNCATE member")
    owner.run("INSERT INTO member (id, login) VALUES (2, 'a longer name')")
    with fails("1142"):
        session.run("ALTER TABLE by_login_vitrail_lookup ADD note INT")


@scenario()
def a_lookup_table_may_be_named_like_its_vindex(stage: Stage) -> None:
    keyspace, document = stage.keyspace(), vschema()
    owner = stage.application(keyspace)
    owner.run(*SCHEMA, *ROWS)
    del document["tables"]["by_code"]
    workflow = stage.shard(keyspace, document)
    workflow.wait("ready")
    workflow.switch_and_complete()
    owner.run("INSERT INTO Orders (customer, code) VALUES (1, 201)")
    equal(owner.column("SELECT customer FROM Orders WHERE code IN (201, 7) ORDER BY code"), [8, 1], "the rows by their lookup")
