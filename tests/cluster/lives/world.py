"""What a life is played on: its keyspace in the cluster, and the same tables on the plain server."""

import json
import logging
import re
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from subprocess import TimeoutExpired
from typing import Any, NamedTuple

import pymysql
from kit.cluster import USER
from kit.expect import PATIENCE_SECONDS, CommandError, Failure, same_rows
from kit.names import quoted
from kit.session import HOST, Session
from kit.stage import SERIALS, Stage

from cluster.fixtures.old_server import OldServer
from cluster.fixtures.twins import LENIENT, exact_value

from .life import Client, Life
from .sql import create_lookups, create_table

# How vtctl says that it has not begun something: by its exit code, or by these words.
REFUSING_CODES = (2, 4)
REFUSING_WORDS = ("nothing was started", "cannot run online")
NOT_SUPPORTED = 1235


class Refusal(Failure):
    """Vitrail has said that it does not do something. Where nobody catches this, it is a difference."""


@dataclass
class Outcome:
    # The first difference that each check has found.
    differences: dict[str, str] = field(default_factory=dict)
    refusals: Counter[str] = field(default_factory=Counter)
    done: Counter[str] = field(default_factory=Counter)
    # Every statement and command, for whoever looks into a difference.
    trace: list[str] = field(default_factory=list)
    steps_begun: int = 0


class Field(NamedTuple):
    name: str
    kind: str
    is_generated: bool
    definition: tuple


def fields_of(server: Session, schema: str, table: str) -> list[Field]:
    rows = server.rows(f"SHOW FULL COLUMNS FROM {quoted(schema)}.{quoted(table)}")
    # The default of a TIMESTAMP is shown in the zone of whoever created the table, so only the rows that get it are compared.
    rows = [(*it[:5], None, it[6]) if it[1].startswith("timestamp") else it for it in rows]
    return [Field(it[0], re.split(r"\W", it[1])[0], " GENERATED" in it[6], it[1:7]) for it in rows]


@dataclass
class Content:
    """What a table of the plain server has at one moment."""

    table: str
    fields: list[Field]
    rows: list[tuple] = field(default_factory=list)

    def read(self, server: Session, schema: str) -> list[tuple]:
        # Routers do not keep the leading zeros of ZEROFILL.
        values = [f"{quoted(it.name)} + 0" if "zerofill" in it.definition[0] else exact_value(it.name, it.kind) for it in self.fields]
        return server.rows(f"SELECT {', '.join(f'CAST({it} AS BINARY)' for it in values)} FROM {quoted(schema)}.{quoted(self.table)}")

    def expect(self, rows: list[tuple], where: str) -> None:
        if Counter(rows) != Counter(self.rows):
            # If only some columns differ, the message shows just those.
            columns = range(len(self.fields))
            shown = [at for at in columns if Counter(it[at] for it in rows) != Counter(it[at] for it in self.rows)] or columns
            names = ", ".join(f"{self.fields[at].name} {self.fields[at].kind}" for at in shown)
            found, wanted = ([tuple(row[at] for at in shown) for row in side] for side in (rows, self.rows))
            same_rows(found, wanted, f"{self.table} ({names}) {where}")


class World:
    def __init__(self, stage: Stage, socket: str, life: Life) -> None:
        self.stage, self.cluster, self.socket, self.life = stage, stage.cluster, socket, life
        self.outcome, self.place, self.began = Outcome(), "at the start", time.monotonic()
        self.plain = stage.enter_context(Session(unix_socket=socket, user="root"))
        self.plain.run(LENIENT)
        # The keyspace that applications use, and the one that has the tables. They differ while tables move.
        self.keyspace = self.home = ""
        # The schema on the plain server.
        self.twin = ""
        self.vschema = life.layout.vschema
        self.fields: dict[str, list[Field]] = {}
        # DDL has run since the stream's consumer copied the tables.
        self.is_redefined = False
        # The last switch may be one that no statement describes to the consumer.
        self.may_end_stream = False
        self.old_server: OldServer | None = None

    def create(self) -> None:
        life = self.life
        options = [f"--replica-set={it}" for it in life.replica_sets]
        if self.vschema:
            options += ["--sharded", f"--shards={life.layout.shards}"]
        self.keyspace = self.home = self.move_in() if life.moves_in else self.new_keyspace(*options)
        self.twin = self.empty_schema(f"{self.keyspace}_plain")
        if self.vschema:
            self.vtctl("vschema", "apply", "--keyspace", self.keyspace, "-", stdin=json.dumps(self.vschema))
        has_zero_default = any("DEFAULT '0000" in it.options for table in life.tables for it in table.columns)
        client = Client(variables={"sql_mode": "'STRICT_ALL_TABLES'"} if has_zero_default else {})
        programs = [it for table in life.tables for it in table.programs]
        with self.routed(client) as routed, self.direct(client) as direct:
            for sql in [*create_lookups(self.vschema, life.tables), *map(create_table, life.tables), *programs]:
                self.note(sql)
                direct.run(sql)
                routed.run(sql)
        self.read_definitions()

    def move_in(self) -> str:
        """The keyspace comes empty, and the old server gets its tables by the way back."""
        settings = [f"--{name}={value}" for name, value in self.life.servers.settings.items()]
        old = self.old_server = OldServer(self.stage, f"{self.life.prefix.lower()}{next(SERIALS)}", *settings)
        old.root.run("CREATE TABLE placeholder (id INT PRIMARY KEY)", LENIENT)
        old.follow(by_clone=False)
        old.open()
        with self.cluster.application(old.database) as session:
            session.run("DROP TABLE placeholder")
        return old.database

    def foreign_keys(self, table: str) -> list[str]:
        """The clauses that the table has on the plain server at present."""
        shown = self.plain.rows(f"SHOW CREATE TABLE {self.twin}.{quoted(table)}")[0][1]
        return re.findall(r"(?m)^  (CONSTRAINT .* FOREIGN KEY .*?),?$", shown)

    def inflate_estimates(self) -> None:
        """Makes the primaries take the tables for large, until InnoDB counts again."""
        for name in self.replica_sets():
            with self.cluster.admin(self.cluster.primary(name)) as admin:
                admin.run("SET sql_log_bin = 0", f"UPDATE mysql.innodb_table_stats SET n_rows = 60000 WHERE database_name REGEXP '(?i)^{self.home}(@|$)'")
                tables = admin.rows(
                    f"SELECT table_schema, table_name FROM information_schema.tables WHERE table_type = 'BASE TABLE' AND table_schema REGEXP '(?i)^{self.home}([$]|$)'"
                )
                admin.run(f"FLUSH LOCAL TABLES {', '.join('.'.join(map(quoted, it)) for it in tables)}")

    def new_keyspace(self, *options: str) -> str:
        name = self.stage.keyspace(*options, prefix=self.life.prefix)
        self.note(f"vtctl keyspace create {name} {' '.join(options)}")
        return name

    def empty_schema(self, name: str) -> str:
        self.plain.run(f"DROP DATABASE IF EXISTS {name}", f"CREATE DATABASE {name}")
        return name

    def read_definitions(self) -> None:
        self.fields = {it.name: fields_of(self.plain, self.twin, it.name) for it in self.life.tables}
        self.is_redefined = True

    def contents(self, with_generated: bool = True) -> list[Content]:
        contents = [Content(table, [it for it in fields if with_generated or not it.is_generated]) for table, fields in self.fields.items()]
        for it in contents:
            it.rows = it.read(self.plain, self.twin)
        return contents

    def port(self, number: int) -> int:
        ports = sorted(self.cluster.routers.values())
        return ports[number % len(ports)]

    def routed(self, client: Client, router: int = 0) -> Session:
        return connect(client, host=HOST, port=self.port(router), user=USER, password=self.cluster.password, database=self.keyspace)

    def direct(self, client: Client) -> Session:
        return connect(client, unix_socket=self.socket, user="root", database=self.twin)

    def reader(self) -> Session:
        session = self.routed(Client(), self.outcome.steps_begun)
        session.run(LENIENT)
        return session

    def shards(self) -> list[dict[str, Any]]:
        return sorted(self.cluster.vtctl("shard", "list", self.home), key=lambda it: it["range"])

    def replica_sets(self) -> list[str]:
        return sorted({it["replica_set"] for it in self.shards()})

    def vtctl(self, *arguments: str, stdin: str = "") -> Any:
        self.note(f"vtctl {' '.join(arguments)} {stdin}")
        done = self.cluster.run_vtctl(f"--timeout={2 * PATIENCE_SECONDS}s", *arguments, stdin=stdin)
        if done.returncode == 0:
            return json.loads(done.stdout or "null")
        message = done.stderr[max(done.stderr.find("error: "), 0) :].strip()
        is_refused = (done.returncode in REFUSING_CODES and "Usage:" not in message) or any(it in message for it in REFUSING_WORDS)
        raise (Refusal if is_refused else CommandError)(f"vtctl {' '.join(arguments[:2])}: {message}")

    def note(self, text: str) -> None:
        self.outcome.trace.append(f"{time.monotonic() - self.began:7.2f} {text}")
        logging.getLogger(__name__).info("%.200s", self.outcome.trace[-1])

    def refused(self, reason: object) -> None:
        self.note(f"refused: {reason}")
        self.outcome.refusals[re.sub(r"`[^`]*`|(?<=[a-z_])\d+", "#", " ".join(str(reason).split()))[:240]] += 1

    @contextmanager
    def checking(self, name: str) -> Iterator[None]:
        """Records a difference and goes on, so that one run shows all checks that notice it."""
        try:
            yield
        except (Failure, pymysql.MySQLError, TimeoutExpired) as error:
            self.note(f"DIFFERENCE in {name}: {error}")
            self.outcome.differences.setdefault(name, f"{self.place}: {error}")


def connect(client: Client, **address: Any) -> Session:
    session = Session(charset=client.charset, **address)
    for name, value in client.variables.items():
        session.run(f"SET {name} = {value}")
    return session
