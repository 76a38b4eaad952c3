"""Changes every table of an application's schema online and takes that back, under writes that cascade.

Each table gets the same few rows, whose values depend only on the row's number and the column's type. So a row refers to
the row with its number in every parent. A plain server gets the same statements, and says what is right.
"""

import os
import random
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pymysql
from kit.cluster import USER, Cluster
from kit.expect import Failure, equal, same_rows, until
from kit.names import quoted
from kit.session import HOST, Session
from kit.stage import Stage

from cluster.fixtures.copies import plain_server
from cluster.fixtures.family import TRIGGERS
from cluster.fixtures.twins import definition, dump
from cluster.fixtures.writers import DEADLOCK

ROWS = 12
# The clock stands still, for defaults and triggers that read it. Other modes would refuse zero dates as defaults.
SESSION = "SET timestamp = 1700000000, sql_mode = 'STRICT_ALL_TABLES', time_zone = '+00:00'"
CHANGE, UNDO = "ADD `added online` INT NOT NULL DEFAULT 7 FIRST", "DROP `added online`"
TABLE_CHANGED = 1412
PLAIN_SETTINGS = ("--skip-log-bin", "--loose-innodb-native-foreign-keys=ON", "--performance-schema=OFF")
LOAD_SECONDS_MAX = 900
# So many tables are changed in one copy of a schema. The copies are worked on at the same time.
TABLES_PER_KEYSPACE = 130
KEYSPACES_AT_ONCE = int(os.environ.get("SCENARIO_KEYSPACES", "2"))


def value(kind: str, number: int) -> str:
    if kind.endswith(("char", "text", "binary", "blob")):
        return f"'{chr(ord('a') + number)}'"
    if kind in ("date", "datetime", "timestamp"):
        return f"'2020-01-{number:02}'"
    if kind in ("geometry", "point"):
        return f"POINT({number}, 1)"
    return {"json": f"'[{number}]'", "enum": "1", "set": "1", "bit": "1"}.get(kind, str(number))


class Application:
    def __init__(self, stage: Stage, socket: str, file: Path) -> None:
        cluster = stage.cluster
        self.stage, self.name, self.dice, self.writes = stage, stage.keyspace(), random.Random(), 0
        self.longest_lock = (0, "")
        self.plain = stage.enter_context(Session(unix_socket=socket, user="root"))
        self.plain.run(f"CREATE DATABASE {self.name}", f"USE {self.name}", SESSION)
        # Tablets have no other engine.
        text = re.sub(rb"(?i)ENGINE ?= ?(MyISAM|MEMORY)", b"ENGINE = InnoDB", file.read_bytes())
        client = [f"{os.environ['VT_MYSQL_PREFIX']}/bin/mysql", "--no-defaults", "--force", f"--init-command={SESSION}", self.name]
        for address in ([f"--socket={socket}", "--user=root"], [f"--host={HOST}", f"--port={min(cluster.routers.values())}", f"--user={USER}"]):
            environment = {**os.environ, "MYSQL_PWD": "" if "--user=root" in address else cluster.password}
            subprocess.run([*client, *address], input=text, env=environment, capture_output=True, check=False, timeout=LOAD_SECONDS_MAX)
        self.session, self.admin = stage.application(self.name), stage.admin()
        self.session.run(SESSION)
        listing = "SHOW FULL TABLES WHERE Table_type = 'BASE TABLE'"
        self.tables = self.plain.column(listing)
        same_rows(self.session.rows(listing), self.plain.rows(listing), f"the tables of {file.name}")
        self.columns: dict[str, list[tuple[str, str]]] = {it: [] for it in self.tables}
        for table, name, kind in self.plain.rows(
            "SELECT table_name, column_name, CAST(data_type AS CHAR) FROM information_schema.columns "
            "WHERE table_schema = DATABASE() AND generation_expression = '' ORDER BY ordinal_position"
        ):
            self.columns.get(table, []).append((quoted(name), kind))
        self.keys = self.plain.rows(
            "SELECT DISTINCT table_name, referenced_table_name FROM information_schema.referential_constraints WHERE constraint_schema = DATABASE()"
        )

    def run(self, sql: str) -> None:
        def outcome(session: Session) -> object:
            while True:
                try:
                    return session.run(sql)
                except pymysql.MySQLError as error:
                    if error.args[0] not in (DEADLOCK, TABLE_CHANGED):
                        return f"error {error.args[0]}"

        equal(outcome(self.session), outcome(self.plain), f"the outcome of {sql:.200}")
        self.writes += 1

    def insertion(self, table: str, numbers: list[int]) -> str:
        columns = self.columns[table]
        rows = ", ".join(f"({', '.join(value(kind, it) for _, kind in columns)})" for it in numbers)
        return f"INSERT IGNORE INTO {quoted(table)} ({', '.join(it for it, _ in columns)}) VALUES {rows}"

    def relatives(self, table: str) -> list[str]:
        """Its ancestors, the oldest first, then the table itself, then its children."""
        found = [table]
        for it in found:
            found += [parent for child, parent in self.keys if child == it and parent not in found and parent in self.columns]
        return [*reversed(found), *(child for child, parent in self.keys if parent == table and child not in found)]

    def write(self, table: str, relatives: list[str]) -> None:
        dice, number = self.dice, self.dice.randint(1, ROWS)
        target = dice.choice([table, dice.choice(relatives[: relatives.index(table) + 1]), dice.choice(relatives)])
        (first, kind), (other, its_kind) = self.columns[target][0], dice.choice(self.columns[target])
        row = f"WHERE {first} = {value(kind, number)}"
        match dice.choice(["delete", "move", "update", "insert", "insert"]):
            case "delete":
                self.run(f"DELETE FROM {quoted(target)} {row}")
            case "move":
                self.run(f"UPDATE {quoted(target)} SET {first} = {value(kind, number + ROWS)} {row}")
            case "update":
                self.run(f"UPDATE {quoted(target)} SET {other} = {value(its_kind, dice.randint(1, ROWS))} {row}")
            case _:
                self.run(self.insertion(target, [number]))

    @contextmanager
    def load(self, table: str, relatives: list[str]) -> Iterator[None]:
        is_over = threading.Event()

        def keep_writing() -> None:
            while not is_over.wait(0.03):
                self.write(table, relatives)
            for _ in range(3):
                self.write(table, relatives)

        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(keep_writing)
            try:
                yield
            finally:
                is_over.set()
            writing.result()

    def compare(self, server: Session, tables: list[str]) -> None:
        for table in tables:
            found, wanted = (enumerate(" ".join(definition(it, self.name, table)).split(", ")) for it in (server, self.plain))
            same_rows(found, wanted, f"the definition of {table}")
            same_rows(dump(server, self.name, table), dump(self.plain, self.name, table), f"table {table}")

    def change(self, table: str) -> None:
        relatives = self.relatives(table)
        # Keys may form a cycle, so only this can give every table its rows.
        for sql in ("SET foreign_key_checks = 0", *(self.insertion(it, list(range(1, ROWS + 1))) for it in relatives), "SET foreign_key_checks = 1"):
            self.run(sql)
        with self.load(table, relatives):
            workflow = self.stage.alter(self.name, quoted(table), CHANGE)
            workflow.do("switch")
            until("the switch is verified", lambda: workflow.show()["verification"] != "running")
        self.longest_lock = max(self.longest_lock, (workflow.show()["locked_ms"], table))
        self.plain.run(f"ALTER TABLE {quoted(table)} {CHANGE}")
        self.compare(self.admin, relatives[relatives.index(table) :])
        with self.load(table, relatives):
            workflow.do("back")
            equal(workflow.do("cancel")["state"], "cancelled", workflow.name)
        self.plain.run(f"ALTER TABLE {quoted(table)} {UNDO}")
        self.compare(self.admin, relatives[relatives.index(table) :])

    def check_tablets(self) -> None:
        def triggers(server: Session) -> list[tuple]:
            return [it[:4] + it[5:] for it in server.rows(TRIGGERS.format(self.name))]

        for alias, server in self.stage.cluster.servers():
            self.compare(server, self.tables)
            same_rows(triggers(server), triggers(self.plain), f"the triggers on {alias}")


def play_part(stage: Stage, socket: str, file: Path, part: slice) -> bool:
    began, place, count = time.monotonic(), "loading", 0
    try:
        application = Application(stage, socket, file)
        for place in application.tables[part]:
            application.change(place)
            count += 1
        place = "the end"
        application.check_tablets()
        locked_ms, table = application.longest_lock
        result, is_right = f"equal, beside {application.writes} writes; the longest switch took {locked_ms} ms, for {table}", True
    except (Failure, pymysql.MySQLError) as error:
        result, is_right = f"FAILED at {place}: {error}", False
    print(f"{file.name}: {count} tables in {time.monotonic() - began:.0f} s, {result}", flush=True)
    return is_right


def play(cluster: Cluster, files: list[Path]) -> bool:
    parts = []
    for file in files:
        count = 1 + file.read_bytes().upper().count(b"CREATE TABLE") // TABLES_PER_KEYSPACE
        parts += [(file, slice(it, None, count)) for it in range(count)]
    with plain_server(cluster, *PLAIN_SETTINGS) as socket, Stage(cluster) as stage, ThreadPoolExecutor(KEYSPACES_AT_ONCE) as pool:
        results = list(pool.map(lambda it: play_part(stage, socket, *it), parts))
    return all(results)
