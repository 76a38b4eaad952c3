"""`vtctl replica-set check`: it finds every difference between a replica and its primary, and no other."""

import json
import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from kit.cluster import MAIN, Cluster
from kit.expect import contains, equal, expect, until
from kit.faults import frozen, kill
from kit.stage import Stage

from cluster.scenarios import scenario

from .servers import mysqld_pid

# Each table's key columns and key, and their values for the row number i.
KEYS = {
    "number": ("k INT PRIMARY KEY", "i"),
    "größe x": ("k VARCHAR(20) CHARSET latin1 PRIMARY KEY", "CONCAT(IF(i % 2, 'ä', 'B'), ',', i)"),
    "pair": ("a INT, e ENUM('z', 'a'), k BINARY(5), PRIMARY KEY (a, e, k)", "i % 3, 1 + i % 2, i"),
    "mixed": ("e ENUM('z', 'a'), k BINARY(5), PRIMARY KEY (e, k DESC)", "1 + i % 2, i"),
    # In the servers' time zone, these include the hour that repeats.
    "moment": ("k TIMESTAMP(3) PRIMARY KEY", "TIMESTAMP'2026-10-25 00:00:00' + INTERVAL i MINUTE"),
    "unique": ("k DECIMAL(9, 2) NOT NULL UNIQUE", "i / 4 - 20"),
    "float": ("k FLOAT PRIMARY KEY", "i / 7"),
    "prefix": ("k BLOB, PRIMARY KEY (k(9))", "CONCAT(x'ff', i)"),
    "keyless": ("k INT, j JSON", "i % 3, JSON_ARRAY(i / 4)"),
}
# Each type with two values that are easily taken for equal.
VALUES = (
    ("FLOAT", "1.0000001", "1.0000002"),
    ("VARCHAR(9)", "'a'", "'A'"),
    ("TEXT", "''", "NULL"),
    ("LONGBLOB", "REPEAT('a', 99999)", "CONCAT(REPEAT('a', 99998), 'b')"),
    ("JSON", "'[1]'", "'[\"1\"]'"),
    ("JSON", "JSON_ARRAY(DATE'2026-01-02')", "JSON_ARRAY('2026-01-02')"),
    ("BIT(64)", "~0", "~1"),
    ("SET('a', 'b')", "'a'", "'b'"),
    ("POINT", "POINT(1, 2)", "POINT(2, 1)"),
    ("TIME(6)", "'1:00:00'", "'1:00:00.000001'"),
)
NUMBERS = "(WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 500) SELECT i FROM s) AS s"


def create_tables(stage: Stage, keyspace: str) -> None:
    session = stage.application(keyspace)
    session.run("SET time_zone = '+00:00'")
    for name, (columns, values) in KEYS.items():
        session.run(f"CREATE TABLE `{name}` (i INT, n INT, KEY (i), {columns})", f"INSERT INTO `{name}` SELECT i, 0, {values} FROM {NUMBERS}")
    columns = ", ".join(f"c{at} {it[0]}" for at, it in enumerate(VALUES))
    session.run(f"CREATE TABLE kinds (id INT PRIMARY KEY, {columns})")
    session.run(f"INSERT INTO kinds SELECT i - 1, {', '.join(it[1] for it in VALUES)} FROM {NUMBERS} WHERE i < 12")
    session.run("CREATE TABLE gone (id INT PRIMARY KEY)", "CREATE TABLE twins (n INT)")
    session.run("CREATE TABLE swap (id INT PRIMARY KEY)", "CREATE TABLE other (n INT, m INT)", "INSERT INTO swap VALUES (1)")


@contextmanager
def writing(cluster: Cluster, keyspace: str) -> Iterator[None]:
    """Rows change all the time, return to earlier values, come and go, and tables change places. No statement may fail."""
    is_over = threading.Event()
    loads = [
        ["BEGIN", *(f"UPDATE `{it}` SET n = n + 1 WHERE i = 1" for it in KEYS), "COMMIT"],
        [f"UPDATE `{it}` SET n = 1 - n WHERE i = 200" for it in KEYS],
        ["UPDATE number SET n = n + 1 WHERE k BETWEEN 20 AND 30"],
        ["INSERT INTO number VALUES (900, 0, 900)", "DELETE FROM number WHERE k = 900"],
        ["RENAME TABLE swap TO third, other TO swap, third TO other", "DO SLEEP(0.5)"],
    ]

    def write(statements: list[str]) -> None:
        with cluster.application(keyspace) as session:
            while not is_over.wait(0.01):
                session.run(*statements)

    with ThreadPoolExecutor(len(loads)) as pool:
        writers = [pool.submit(write, it) for it in loads]
        try:
            yield
        finally:
            is_over.set()
        for it in writers:
            it.result()


def check(cluster: Cluster, *options: str) -> dict[str, Any]:
    done = cluster.run_vtctl("replica-set", "check", MAIN, *options)
    expect(done.stdout, done.stderr)
    found = {it["tablet"]: it for it in json.loads(done.stdout)}
    equal(done.returncode, int(any(it["result"] != "equal" for it in found.values())), "the exit code")
    return found


def all_equal(found: dict[str, Any]) -> None:
    equal([it for it in found.values() if it["result"] != "equal"], [], "replicas that are not equal")


def spoil(cluster: Cluster, alias: str, keyspace: str) -> None:
    list(cluster.servers())
    with frozen([cluster.pid(f"agent-{alias}")]), cluster.admin(alias) as admin:
        admin.run("SET sql_log_bin = 0, time_zone = '+00:00'", "SET GLOBAL super_read_only = 0", f"USE {keyspace}")
        for name, (_, values) in KEYS.items():
            admin.run(f"UPDATE `{name}` SET n = 7 WHERE i = 100", f"DELETE FROM `{name}` WHERE i = 301")
            admin.run(f"INSERT INTO `{name}` SELECT i, 0, {values} FROM (SELECT 77777 AS i) AS s")
        admin.run(*(f"UPDATE kinds SET c{at} = {it[2]} WHERE id = {at}" for at, it in enumerate(VALUES)))
        admin.run("DROP TABLE gone", "INSERT INTO twins VALUES (1), (1)", "SET GLOBAL super_read_only = 1")
    cluster.heal()


def has_all_differences(replica: dict[str, Any]) -> None:
    found = {it["table"].split("`")[3]: sorted(it["rows"]) for it in replica["differences"]}
    equal(replica["problems"], [], "problems")
    # Without a key, a changed row is one that is missing and one that is extra.
    counts = dict.fromkeys(KEYS, 3) | {"keyless": 4, "kinds": len(VALUES), "gone": 1, "twins": 1}
    equal({name: len(rows) for name, rows in found.items()}, counts, "the differences in each table")
    equal(found["number"], ["k = 100: has other values", "k = 301: missing on the replica", "k = 77777: only on the replica"], "rows")


def make_check_due(cluster: Cluster, alias: str) -> None:
    kill([cluster.pid(f"agent-{alias}")])
    with (cluster.local / "data" / alias / "row-check").open("ab") as stored:
        # In Protocol Buffers: next_unix_ms = 1.
        stored.write(b"\x20\x01")
    cluster.heal()


@scenario(own_cluster=(1, 3))
def a_replica_with_other_rows_is_found_and_not_promoted(stage: Stage) -> None:
    cluster, keyspace = stage.cluster, stage.keyspace()
    create_tables(stage, keyspace)
    # Among equals, a failover would take the first.
    wrong, right = sorted(cluster.replicas())
    with writing(cluster, keyspace):
        for _ in range(5):
            all_equal(check(cluster))
    spoil(cluster, wrong, keyspace)
    make_check_due(cluster, wrong)
    until("the weekly check finds a difference", lambda: "rows-differ" in cluster.findings(), pause=0.5)
    with writing(cluster, keyspace):
        found = check(cluster)
    has_all_differences(found.pop(wrong))
    all_equal(found)
    [finding] = [it for it in json.loads(cluster.findings())["findings"] if it["id"] == "rows-differ"]
    contains(finding, wrong, "`float`", "--last")
    expect("77777" not in str(finding), "a finding shows a key")

    cluster.vtctl("replica-set", "check", MAIN, "--no-wait")
    equal([it["running"] for it in cluster.vtctl("replica-set", "check", MAIN, "--cancel")], [False, False], "after --cancel")
    kill([cluster.pid(f"agent-{wrong}"), cluster.pid(cluster.leader())])
    cluster.heal()
    equal(check(cluster, "--last")[wrong]["result"], "differs", "after restarts")
    old = cluster.primary()
    kill(cluster.victims("mysqld"))
    until("the failover is over", lambda: cluster.primary() not in (None, old), pause=0.2)
    equal(cluster.primary(), right, "the new primary")
    cluster.heal()

    # The manual's way to clone a replica again.
    home = cluster.local / "data" / wrong
    kill([cluster.pid(f"agent-{wrong}"), mysqld_pid(cluster, wrong)])
    shutil.rmtree(home / "mysql")
    (home / "data-given-up").touch()
    cluster.heal()
    until("the finding is gone", lambda: "rows-differ" not in cluster.findings(), pause=0.5)
    all_equal(check(cluster))
