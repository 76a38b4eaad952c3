"""Sessions in a keyspace on two replica sets, beside the same statements in an unsharded one, where one server answers."""

import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pymysql
from kit.cluster import MAIN, SECOND
from kit.expect import Cases, equal, expect, fails, until
from kit.session import Session
from kit.stage import Stage, vschema_of

from cluster.fixtures.bank import SETS, Bank
from cluster.scenarios import scenario

# By `hash`, id 1 is on the first replica set and id 4 on the second.
HERE, THERE = (f"UPDATE purse SET n = n + 1 WHERE id = {it}" for it in (1, 4))
EVERYWHERE = "UPDATE purse SET n = n + 1"
LONG_LIST = f"SELECT * FROM purse WHERE id IN ({', '.join(map(str, range(100)))})"
# Another session runs this one.
MEANWHILE = "UPDATE purse SET n = n + 100"


def sharded(stage: Stage, vschema: dict[str, Any]) -> str:
    keyspace = stage.keyspace("--sharded", "--shards=4", *(f"--replica-set={it}" for it in SETS))
    stage.cluster.vtctl("vschema", "apply", "--keyspace", keyspace, "-", stdin=json.dumps(vschema))
    return keyspace


def add_lookup(vschema: dict[str, Any], owner: str, columns: str, kind: str, table: str) -> None:
    name, params = columns.partition(",")[0], {"table": table, "from": columns, "to": "place", "ignore_nulls": "true"}
    vschema["vindexes"][name] = {"type": kind, "owner": owner, "params": params}
    vschema["tables"][owner]["column_vindexes"].append({"columns": columns.split(","), "name": name})


def answer(session: Session, sql: str) -> object:
    try:
        with session.connection.cursor() as cursor:
            count = cursor.execute(sql)
            text = cursor._result.message if sql.startswith("UPDATE") else None
            return count, sorted(cursor.fetchall()), text
    except pymysql.MySQLError as error:
        return error.args[0]


def succeeds_as_on_one_server(session: Session, plain: Session, sql: str) -> None:
    wanted = answer(plain, sql)
    expect(isinstance(wanted, tuple), f"one server answers with error {wanted}")
    equal(answer(session, sql), wanted, "the answer")


def compare(stage: Stage, scripts: list[list[str]]) -> None:
    """Each script gets a new session, and must give the same answers and leave the same rows in both keyspaces."""
    vschema = vschema_of(purse=("id", "hash"), member=("id", "hash"), task=("owner", "hash"), absent=("id", "hash"))
    vschema["tables"]["country"] = {"type": "reference"}
    add_lookup(vschema, "member", "login", "consistent_lookup_unique", "by_login")
    keyspaces, cases = (sharded(stage, vschema), stage.keyspace()), Cases()
    others = {it: stage.application(it) for it in keyspaces}
    for other in others.values():
        other.run(
            "CREATE TABLE purse (id INT PRIMARY KEY, n INT)",
            "CREATE TABLE by_login (login INT PRIMARY KEY, place VARBINARY(8))",
            "CREATE TABLE member (id INT PRIMARY KEY, login INT UNIQUE, seen TIMESTAMP DEFAULT NOW())",
            "CREATE TABLE task (id INT AUTO_INCREMENT PRIMARY KEY, owner INT NOT NULL, n INT)",
            "CREATE TABLE country (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
        )

    def play(keyspace: str, script: list[str]) -> list[object]:
        other = others[keyspace]
        other.run("DELETE FROM purse", "DELETE FROM member", "INSERT INTO purse VALUES (1, 0), (3, 0), (4, 0), (11, 0)")
        with stage.cluster.application(keyspace) as session:
            answers = [answer(other if it == MEANWHILE else session, it.format(plain=keyspaces[1])) for it in script]
        return [*answers, answer(other, "SELECT id, n FROM purse UNION ALL SELECT id, login FROM member")]

    for script in scripts:
        with cases.case("; ".join(f"{it:.60}" for it in script)):
            for sql, found, wanted in zip([*script, "the rows"], *(play(it, script) for it in keyspaces), strict=True):
                equal(found, wanted, f"{sql:.60}")
    cases.finish()


def in_both_modes(scripts: list[list[str]]) -> list[list[str]]:
    return [[f"SET transaction_mode = '{mode}'", *it] for it in scripts for mode in ("default", "multi")]


@scenario()
def a_transaction_survives_changes_of_variables(stage: Stage) -> None:
    middles = [
        [LONG_LIST, f"{LONG_LIST} FOR UPDATE", THERE],
        ["UPDATE /*+ SET_VAR(sort_buffer_size = 300000) */ purse SET n = 7 WHERE id = 4"],
        ["INSERT /*+ SET_VAR(foreign_key_checks = OFF) */ INTO member (id, login) VALUES (1, 1), (3, 3), (4, 4)"],
        ["SET NAMES latin1", THERE, "SET collation_connection = utf8mb4_bin", "SELECT COLLATION('a') FROM purse WHERE id = 4"],
        ["SET collation_connection = utf8mb4_bin", THERE, "SET NAMES latin1", "SELECT COLLATION('a') FROM purse WHERE id = 4"],
    ]
    compare(stage, in_both_modes([["BEGIN", HERE, THERE, *it, EVERYWHERE, end] for it in middles for end in ("COMMIT", "ROLLBACK")]))


@scenario()
def a_statement_that_cannot_be_parsed_ends_no_transaction(stage: Stage) -> None:
    statements = [
        "CREATE TABLE note (id INT PRIMARY)",
        "CREATE TABLE note (id INT PRIMARY KEY) CHARSET nothing",
        "CREATE TABLE note (id DECIMAL(70) PRIMARY KEY)",
        "ALTER TABLE purse ADD COLUMN",
        "TRUNCATE TABLE purse now",
        "ANALYZE TABLE purse now",
        "BEGIN TRANSACTION",
        "START TRANSACTION WITH CONSISTENT SNAPSHOT now",
        "LOCK TABLES purse READ LOCAL now",
        "COMMIT TRANSACTION",
        "ROLLBACK TRANSACTION",
        # These are parsed, and so commit.
        "DROP TABLE nothing",
        "CREATE TABLE purse (id INT PRIMARY KEY)",
        "CREATE TABLE IF NOT EXISTS twin LIKE purse",
        "CREATE OR REPLACE VIEW rich AS SELECT id FROM purse",
        "START TRANSACTION READ WRITE",
        "COMMIT AND NO CHAIN",
    ]
    scripts = [["BEGIN", HERE, THERE, it, end] for it in statements for end in ("COMMIT", "ROLLBACK")]
    scripts += [["SET autocommit = 0", THERE, HERE, it, "ROLLBACK"] for it in ("SET autocommit = 1, nothing = 1", statements[1], statements[-3])]
    scripts += [["BEGIN", THERE, "CREATE TABLE IF NOT EXISTS ids (id INT PRIMARY KEY) SELECT id FROM purse", "ROLLBACK"]]
    scripts += [["BEGIN", *order, "USE {plain}", statements[0], "ROLLBACK"] for order in ((HERE, THERE), (THERE, HERE))]
    scripts += [["SET @a = 1", "SET autocommit = 0", it, "DROP TABLE nothing", "ROLLBACK"] for it in (HERE, THERE)]
    compare(stage, in_both_modes(scripts))


@scenario()
def a_second_replica_set_joins_with_the_same_settings(stage: Stage) -> None:
    writes = [HERE, THERE, "INSERT INTO member (id, login) VALUES (1, 4), (4, 1)", "COMMIT"]
    reads = ["SELECT * FROM purse", MEANWHILE, "SELECT * FROM purse", "COMMIT"]
    level = "TRANSACTION ISOLATION LEVEL READ COMMITTED"
    scripts = [
        ["SET SESSION TRANSACTION READ ONLY", "START TRANSACTION READ WRITE", *writes, THERE],
        ["SET SESSION TRANSACTION READ ONLY", "SET TRANSACTION READ WRITE", "BEGIN", *writes],
        ["SET TRANSACTION READ ONLY", "START TRANSACTION READ WRITE", *writes],
        ["BEGIN", "SET SESSION TRANSACTION READ ONLY", *writes],
        ["BEGIN", "SET TRANSACTION READ ONLY", *writes],
        ["SET autocommit = 0", "SET TRANSACTION READ ONLY", THERE, HERE, "COMMIT"],
        ["SET character_set_connection = utf16", "BEGIN", *writes],
        ["SET character_set_connection = utf32", EVERYWHERE],
        ["SET character_set_results = utf16, autocommit = 0, @on = 1", HERE, THERE, "SET autocommit = @on", "ROLLBACK"],
        ["SET completion_type = 'CHAIN'", EVERYWHERE, HERE],
        ["SET completion_type = 'CHAIN'", "INSERT INTO purse VALUES (2, 0), (4, 0)", HERE],
        [f"SET {level}", "SET TRANSACTION READ WRITE", "BEGIN", *reads],
        [f"SET {level}", "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ", "BEGIN", *reads],
        [f"SET {level}", "BEGIN", "COMMIT AND CHAIN", *reads, "BEGIN", *reads],
        [f"SET {level}", "BEGIN", "BEGIN", *reads],
        ["BEGIN", f"SET {level}", *reads],
        ["BEGIN", f"SET SESSION {level}", *reads, "BEGIN", *reads],
        ["BEGIN", f"SET SESSION {level}", "BEGIN", *reads],
    ]
    compare(stage, in_both_modes(scripts))


@scenario()
def counts_warnings_and_ids_are_those_of_one_server(stage: Stage) -> None:
    tasks = ["DELETE FROM task", "INSERT INTO task VALUES (1, 1, 0), (2, 4, 0)"]
    upserts = [
        "INSERT INTO task VALUES (1, 4, 5) ON DUPLICATE KEY UPDATE owner = VALUES(owner), n = VALUES(n)",
        "INSERT INTO task VALUES (1, 2 + 2, 5), (2, 4, 6), (3, 1, 7) AS new ON DUPLICATE KEY UPDATE n = new.n",
        "INSERT INTO task SELECT 1, id, 9 FROM purse WHERE id = 4 ON DUPLICATE KEY UPDATE n = 9",
        "INSERT IGNORE INTO task VALUES (2, 1, 5)",
        "INSERT IGNORE INTO task VALUES (7, 1, 5), (7, 4, 6)",
    ]
    scripts = [
        ["UPDATE purse SET id = id + 100"],
        ["SET @n = (SELECT COUNT(*) FROM purse)", "SELECT ROW_COUNT(), @n", "SET @n = (SELECT id FROM purse)", "SELECT @n"],
        ["SET @n = (SELECT id FROM purse WHERE id = 4)", "SELECT @n"],
        ["INSERT INTO country VALUES (5, 5)", "ALTER TABLE purse MODIFY n BIGINT", "ALTER TABLE country MODIFY n BIGINT"],
        ["INSERT IGNORE INTO member (id, login) VALUES (1, 1), (4, 1), (1, 2), (3, 3)", "SHOW WARNINGS"],
        [f"INSERT INTO {table} {rest}" for table in ("nothing", "absent") for rest in ("VALUES (1)", "SET id = 1", "SELECT id FROM purse")],
        ["SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO'", "INSERT INTO country VALUES (0, 1)", "SELECT * FROM country"],
        ["SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO'", "INSERT INTO task VALUES (0, 1, 1)", "UPDATE task SET owner = 4", "SELECT * FROM task"],
        *([*tasks, it, "SELECT * FROM task"] for it in upserts),
    ]
    compare(stage, scripts)


@scenario()
def only_locks_that_conflict_make_a_deadlock(stage: Stage) -> None:
    bank, admin = Bank(stage), stage.admin()
    here, there = (f"UPDATE accounts SET balance = 0 WHERE id = {bank.ids[it][0]}" for it in (MAIN, SECOND))
    table = f"`{bank.schemas(admin)[0]}`.accounts"
    read = f"SELECT * FROM accounts WHERE id = {bank.ids[MAIN][0]}"
    older, younger, locker = stage.application(bank.keyspace), stage.application(bank.keyspace), stage.admin()

    def wait_for_queue(seconds: int) -> None:
        query = f"SELECT 1 FROM information_schema.processlist WHERE state = 'Waiting for table metadata lock' AND time >= {seconds}"
        until("a statement waits for the table", lambda: admin.rows(query) or any(it.done() for it in waits))

    with ThreadPoolExecutor() as pool:
        # The younger one waits for the locker alone: the older one has only read the table.
        older.run("BEGIN", read)
        younger.run("BEGIN", there)
        locker.run(f"LOCK TABLES {table} READ")
        waits = [pool.submit(older.run, there, "COMMIT"), pool.submit(younger.run, here, "COMMIT")]
        wait_for_queue(4)
        locker.run("UNLOCK TABLES")
        equal([it.exception() for it in waits], [None, None], "errors without a deadlock")
        # Now it queues behind the locker, which waits for the older one.
        older.run("BEGIN", read)
        younger.run("BEGIN", there)
        waits = [pool.submit(older.run, there, "COMMIT"), pool.submit(locker.run, f"LOCK TABLES {table} WRITE", "UNLOCK TABLES")]
        wait_for_queue(1)
        with fails("1213"):
            younger.run(here)
        equal([it.exception() for it in waits], [None, None], "errors of the others")
