"""The keyspace of a scenario, and the measurement of a steady load beside some trouble."""

import json
import os
import time
import tomllib
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pymysql
from kit.cluster import MAIN, SECOND, USER
from kit.expect import equal, expect, until
from kit.session import HOST, Session
from kit.stage import Stage, vschema_of

from .load import ITEMS, Address, Clients, Outcome, Step, steady

TABLES = (
    "CREATE TABLE items (id INT PRIMARY KEY, price INT NOT NULL)",
    "CREATE TABLE carts (id INT PRIMARY KEY, total INT NOT NULL)",
    "CREATE TABLE stock (id INT PRIMARY KEY, amount INT NOT NULL)",
)
FLOOD = 300
NORMAL_SECONDS, SETTLING_SECONDS, TROUBLE_SECONDS = 3, 2, 10


def scan(rows: int = 2000) -> str:
    """Keeps a processor busy for a time that grows with `rows`: about half a second."""
    return f"SELECT COUNT(*) FROM items a JOIN items b ON (a.price + b.price) % 7 = 0 WHERE a.id <= {rows}"


def sends(*statements: str) -> Step:
    return lambda session, _: session.run(*statements)


class Shop:
    # Whether each flood is also sent directly to mysqld.
    compares = bool(os.environ.get("OVERLOAD_DIRECT"))

    def __init__(self, stage: Stage, is_sharded: bool = False) -> None:
        self.stage, self.cluster, self.is_sharded = stage, stage.cluster, is_sharded
        shards = ("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
        self.name = stage.keyspace(*(shards if is_sharded else ()))
        if is_sharded:
            vschema = vschema_of(**dict.fromkeys(("items", "carts", "stock"), ("id", "hash")))
            self.cluster.vtctl("vschema", "apply", f"--keyspace={self.name}", "-", stdin=json.dumps(vschema))
        stage.apply(self.name, ";".join(TABLES))
        self.session = stage.application(self.name)
        for table, count in (("items", ITEMS), ("carts", 50), ("stock", 50)):
            self.session.run(f"INSERT INTO {table} VALUES " + ",".join(f"({it + 1}, {it})" for it in range(count)))
        stage.callback(self.remove_rules)

    def address(self, router: str | None = None, role: str = "", **options: Any) -> Address:
        port = self.cluster.routers[router or min(self.cluster.routers)]
        return {"host": HOST, "port": port, "user": USER, "password": self.cluster.password, "database": self.name + role, **options}

    def of_mysqld(self) -> Address:
        local = self.cluster.local
        password = tomllib.loads((local / "config" / "credentials.toml").read_text())["admin"]["password"]
        path = local / "data" / self.cluster.primary() / "mysqld.sock"
        return {"unix_socket": str(path), "user": "vt_admin", "password": password, "database": self.name}

    def page(self, path: str) -> tuple[int, str]:
        """Asks the first agent's HTTP port."""
        config = tomllib.loads((self.cluster.local / "config" / f"agent-{min(self.cluster.routers)}.toml").read_text())
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{config['http_listen']}{path}", timeout=10) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def finding(self, name: str) -> dict[str, Any] | None:
        return next((it for it in json.loads(self.cluster.findings())["findings"] if it["id"] == name), None)

    def id_of(self, words: str) -> str:
        queries = self.cluster.vtctl("queries", "top", "--limit=100000")["queries"]
        return next(it["id"] for it in queries if words in it["query"] and it["database"] == self.name)

    def rule(self, *arguments: str) -> list[dict[str, Any]]:
        """Changes the rules, and returns them once the first router has them."""
        rules = self.cluster.vtctl(*arguments)["rules"]
        revision = self.cluster.vtctl("topology", "export")["revision"]
        until("the router has the rules", lambda: int(self.page("/")[1].split("revision ")[1].split("<")[0]) >= revision)
        return rules

    def remove_rules(self) -> None:
        for rule in self.cluster.vtctl("queries", "rules")["rules"]:
            self.cluster.vtctl("queries", "unblock", str(rule["id"]))

    def wait_for_rest(self) -> None:
        """Until no router holds or waits for a connection, and the primary has ended all statements of clients."""

        def rests() -> bool:
            busy = "SELECT COUNT(*) FROM information_schema.processlist WHERE db LIKE '{}%' AND command <> 'Sleep'"
            with self.cluster.admin() as admin:
                is_idle = admin.value(busy.format(self.name)) == 0
            return is_idle and not any(it["connections"] for it in self.cluster.vtctl("queries", "top", "--by=connections")["queries"])

        until("the cluster is at rest", rests, pause=0.2)

    def wait_for_rest_of(self, statement: str) -> None:
        def runs() -> bool:
            return any(it["id"] == statement and it["connections"] for it in self.cluster.vtctl("queries", "top", "--by=connections")["queries"])

        until("the statement holds no connection", lambda: not runs(), pause=0.2)

    @contextmanager
    def beside(self, title: str, addresses: list[Address] | None = None, may_fail: bool = False) -> Iterator[list[str]]:
        """Measures the steady load before and during the block, which may add remarks to the figures."""
        remarks: list[str] = []
        with steady(addresses or [self.address()]) as clients:
            time.sleep(1 + NORMAL_SECONDS)
            began = time.monotonic()
            yield remarks
            ended = time.monotonic()
            outcome = clients.stop(patience=30)
        settled = began + SETTLING_SECONDS if ended - began > 2 * SETTLING_SECONDS else began
        (normal, normal_rate), (p99, rate) = outcome.between(began - NORMAL_SECONDS, began), outcome.between(settled, ended)
        figures = f"p99 {normal:5.1f} -> {p99:7.1f} ms ({p99 / normal:6.1f} x), rate {rate / normal_rate:4.0%}, {outcome.errors.total()} errors"
        print(f"    {title:<36}{figures}; {'; '.join(remarks)}", flush=True)
        if not may_fail:
            equal(outcome.messages, {}, "the errors of the steady load")

    def flood(
        self,
        title: str,
        step: Step,
        addresses: list[Address] | None = None,
        count: int = FLOOD,
        meanwhile: Callable[[], object] = lambda: None,
    ) -> Outcome:
        """Through the routers, and with --direct then directly to mysqld, if one server has all rows."""
        through = addresses or [self.address()]
        victims = [it | {"read_timeout": 60} for it in through]
        outcome = self.flood_once(title, step, (through, victims), count, meanwhile)
        if self.compares and not self.is_sharded and not addresses:
            # The routers' idle connections must not take the room of the direct clients.
            admin = self.stage.admin()
            limit = admin.value("SELECT @@max_connections")
            admin.run(f"SET GLOBAL max_connections = {limit + count}")
            try:
                self.flood_once("  directly to mysqld", step, ([self.of_mysqld()], [self.of_mysqld()]), count, None)
            finally:
                admin.run(f"SET GLOBAL max_connections = {limit}")
        return outcome

    def flood_once(
        self, title: str, step: Step, addresses: tuple[list[Address], list[Address]], count: int, meanwhile: Callable[[], object] | None
    ) -> Outcome:
        is_direct = meanwhile is None
        with Clients(addresses[0], count, step) as bad, self.beside(title, addresses[1], may_fail=is_direct) as remarks:
            end = time.monotonic() + TROUBLE_SECONDS
            bad.start()
            if meanwhile:
                meanwhile()
            time.sleep(max(0, end - time.monotonic()))
            outcome = bad.stop()
            remarks.append(f"bad: {len(outcome.rounds)} done, errors {dict(outcome.errors)}")
        if is_direct:
            self.end_direct_statements()
        self.wait_for_rest()
        # The next flood must find routers that know nothing of this one.
        until("the finding has gone", lambda: not self.finding("query-overload"), pause=0.5)
        return outcome

    def end_direct_statements(self) -> None:
        """mysqld goes on with the queries of clients that have left."""
        with self.cluster.admin() as admin:
            for number in admin.column(f"SELECT id FROM information_schema.processlist WHERE db = '{self.name}' AND user = 'vt_admin'"):
                end_quietly(admin, number)


def end_quietly(admin: Session, number: int) -> None:
    try:
        admin.run(f"KILL {number}")
    except pymysql.MySQLError as error:
        expect(error.args[0] == 1094, str(error))


def has_progressed(outcome: Outcome, *codes: int) -> None:
    expect(outcome.rounds, "the bad statement has made no progress")
    equal({code: text for code, text in outcome.messages.items() if code not in codes}, {}, "unexpected errors of the bad clients")
