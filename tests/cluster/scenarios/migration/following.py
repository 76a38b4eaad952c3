"""A replica set follows a server that takes writes, loses a mysqld meanwhile, and has the same rows when it opens."""

import itertools
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kit.cluster import MAIN, USER
from kit.expect import equal, expect, fails, until
from kit.faults import kill
from kit.session import HOST, Session
from kit.stage import Stage

from cluster.fixtures.old_server import OldServer
from cluster.scenarios import scenario

SHOP, PASSWORD = "oldshop", "it's a \\ Secret-1"
# `tick` has no key, so a row that was applied twice would show.
CONTENTS = f"""SELECT (SELECT COUNT(*) FROM {SHOP}.tick), (SELECT SUM(n) FROM {SHOP}.tick), (SELECT COUNT(*) FROM {SHOP}.later),
    (SELECT GROUP_CONCAT(name ORDER BY id) FROM {SHOP}.customer), (SELECT COUNT(*) FROM {SHOP}.beat)"""


def furnish(old: OldServer) -> None:
    dump = (Path(__file__).parents[4] / "docs/examples/old-shop.sql").read_bytes().splitlines(keepends=True)
    subprocess.run(old.client("mysql", SHOP), input=b"".join(it for it in dump if b"GTID_PURGED" not in it), check=True, timeout=60)
    old.root.run(
        "ALTER TABLE visit ENGINE = InnoDB, ROW_FORMAT = DYNAMIC",
        "CREATE TABLE tick (n INT)",
        "CREATE TABLE beat (n INT)",
        "CREATE EVENT beats ON SCHEDULE EVERY 1 SECOND DO INSERT INTO beat VALUES (1)",
        "CREATE DATABASE other",
        "CREATE TABLE other.t (n INT)",
        f"ALTER USER mover IDENTIFIED BY {old.root.connection.escape(PASSWORD)}",
    )


def write(old: OldServer, is_over: threading.Event) -> None:
    with Session(unix_socket=old.socket, user="root") as session:
        for number in itertools.takewhile(lambda _: not is_over.wait(0.005), itertools.count()):
            session.run(f"INSERT INTO {SHOP}.tick VALUES ({number})", f"INSERT INTO other.t VALUES ({number})")


def begin(old: OldServer, by_clone: bool) -> None:
    options, pem = old.following(by_clone), old.cluster.local / "pki/issued/agent-zone1-100"
    with fails("Access denied"):
        old.vtctl("create", *options)
    old.password_file.write_bytes(f"{PASSWORD}\r\n".encode())
    options.append(f"--source-ca={pem}/ca.pem")
    with fails("certificate"):
        old.vtctl("create", *options)
    old.root.run(f"SET GLOBAL ssl_cert = '{pem}/certificate.pem', GLOBAL ssl_key = '{pem}/key.pem', GLOBAL ssl_ca = '{pem}/ca.pem'", "ALTER INSTANCE RELOAD TLS")
    for _ in range(2):
        old.vtctl("create", *options)
    verifies = "SELECT ssl_verify_server_certificate FROM performance_schema.replication_connection_configuration"
    equal(old.stage.admin("zone1-100").value(verifies), "YES", "the tablet verifies the old server")


def meanwhile(old: OldServer) -> None:
    cluster = old.cluster
    old.root.run("CREATE TABLE later (n INT)", "INSERT INTO later VALUES (1)", "CREATE USER stranger", "FLUSH BINARY LOGS")
    kill([int((cluster.local / "data/zone1-101/mysqld.pid").read_text())])
    with fails():
        cluster.vtctl("sql", f"--keyspace={SHOP}", "-e", "INSERT INTO tick VALUES (-1)")
    with fails("still accepts writes"):
        cluster.vtctl("replica-set", "open", MAIN, "--timeout=5")
    cluster.vtctl("coordinator", "backup", str(cluster.folder / "topology"))
    told = [cluster.run_vtctl(*it).stdout.encode() for it in (("replica-set", "show", MAIN), ("topology", "export"))]
    files = [*cluster.local.glob("log/agent*"), *cluster.local.glob("log/coord*"), *cluster.local.glob("data/*/last-order"), cluster.folder / "topology"]
    expect(not any(b"Secret-1" in it for it in (*told, *map(Path.read_bytes, files))), "the password is told")


def moves_in(stage: Stage, by_clone: bool, has_gtids: bool = True) -> None:
    cluster, old, is_over = stage.cluster, OldServer(stage, SHOP, has_gtids=has_gtids), threading.Event()
    furnish(old)
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write, old, is_over)
        try:
            begin(old, by_clone)
            meanwhile(old)
        finally:
            is_over.set()
    writer.result()
    old.root.run("SET GLOBAL super_read_only = ON")
    until("nothing is in the way", lambda: not cluster.vtctl("replica-set", "show", MAIN)["follows"]["in_the_way"], pause=0.2)
    for alias in cluster.routers:
        equal(stage.admin(alias).rows(CONTENTS), old.root.rows(CONTENTS), f"the rows of {alias}")
    cluster.vtctl("replica-set", "open", MAIN)
    cluster.vtctl("user", "grant", USER, "read,write", SHOP)
    cluster.heal()
    until("the router serves the shop", lambda: stage.serves(SHOP, min(cluster.routers)))
    session = stage.application(SHOP)
    session.run("INSERT INTO orders (customer_id, item) VALUES (1, 'new')")
    kill(cluster.victims("mysqld"))
    cluster.heal()
    equal(session.value("SELECT item FROM orders ORDER BY id DESC"), "NEW", "what the trigger has stored")
    beats = session.value("SELECT COUNT(*) FROM beat")
    until("the event runs", lambda: session.value("SELECT COUNT(*) FROM beat") > beats)
    with fails("mover"):
        Session(host=HOST, port=stage.admin().value("SELECT @@port"), user="mover", password=PASSWORD)


@scenario(own_cluster=(1, 3))
def a_replica_set_follows_an_old_server_after_a_clone(stage: Stage) -> None:
    moves_in(stage, by_clone=True)


@scenario(own_cluster=(1, 3))
def a_replica_set_follows_an_old_server_after_a_dump(stage: Stage) -> None:
    moves_in(stage, by_clone=False)


@scenario(own_cluster=(1, 3))
def a_replica_set_follows_an_old_server_without_gtids(stage: Stage) -> None:
    moves_in(stage, by_clone=False, has_gtids=False)
