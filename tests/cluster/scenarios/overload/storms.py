"""Too many connections: to a router, to its pool, and to mysqld. Also the restart of an agent under its clients."""

import multiprocessing
import os
import signal
import socket
import ssl
import struct
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import pymysql
from kit.expect import contains, equal, expect, fails, until
from kit.session import Session
from kit.stage import Stage

from cluster.scenarios import scenario

from .load import Address, Clients, send_only, steady, steady_step
from .shop import Shop, sends

CLIENTS_MAX = 10_000


def log_in_together(address: Address, count: int, tls: ssl.SSLContext | None) -> Counter[str]:
    """Without `tls`, the client library prepares TLS anew for each connection, which takes it long."""
    outcomes, kept, barrier = Counter[str](), [], threading.Barrier(400)

    def log_in() -> None:
        barrier.wait()
        for _ in range(count // 400):
            try:
                kept.append(pymysql.connect(**address, ssl=tls))
                outcomes["ok"] += 1
            except pymysql.MySQLError as error:
                outcomes[str(error)[:60]] += 1

    threads = [threading.Thread(target=log_in) for _ in range(400)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    KEPT.extend(kept)
    return outcomes


KEPT: list[pymysql.Connection] = []


def storm(address: Address, count: int, shares_context: bool) -> Counter[str]:
    # These clients stand for other hosts. Their own work for TLS must not take the processors from the servers.
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return log_in_together(address, count, context if shares_context else None)


@contextmanager
def other_process() -> Iterator["multiprocessing.pool.Pool"]:
    with multiprocessing.get_context("fork").Pool(1, signal.signal, (signal.SIGTERM, signal.SIG_DFL)) as pool:
        yield pool


@scenario()
def ten_thousand_waiters_time_out_together(stage: Stage) -> None:
    shop = Shop(stage)
    holder = stage.application(shop.name)
    holder.run("BEGIN", "UPDATE stock SET amount = 5 WHERE id = 1")
    sessions = [stage.application(shop.name) for _ in range(CLIENTS_MAX - 100)]
    with shop.beside("9,900 wait for one row") as remarks:
        sockets = [send_only(it, "SELECT amount FROM stock WHERE id = 1 FOR UPDATE") for it in sessions]
        time.sleep(8)
        holder.run("ROLLBACK")
        answers = [it.recv(7) for it in sockets]
        codes = Counter(struct.unpack("<H", it[5:7])[0] if it[4] == 0xFF else 0 for it in answers)
        remarks.append(f"answers by error code: {dict(codes)}")
    expect(set(codes) <= {0, 9006, 9016} and codes[0], f"the answers were {codes}")
    for it in sockets:
        it.shutdown(socket.SHUT_RDWR)


@scenario()
def an_administrator_logs_in_after_a_storm_has_filled_the_router(stage: Stage) -> None:
    shop = Shop(stage)
    with other_process() as pool, shop.beside("400 log in at once") as remarks:
        began = time.monotonic()
        outcomes = pool.apply(storm, (shop.address(), 400, False))
        remarks.append(f"{dict(outcomes)} in {time.monotonic() - began:.0f} s")
        time.sleep(3)
    equal(outcomes, Counter(ok=400), "the logins")
    with other_process() as pool:
        with shop.beside("10,000 log in with TLS") as remarks:
            began = time.monotonic()
            outcomes = pool.apply(storm, (shop.address(), CLIENTS_MAX + 400, True))
            remarks.append(f"{dict(outcomes)} in {time.monotonic() - began:.0f} s")
            with fails("1040"):
                Session(**shop.address())
            equal(stage.cluster.vtctl("queries", "top")["missing"], [], "the routers that refuse vtctl")
        equal(set(outcomes), {"ok", "(1040, 'Too many connections')"}, "the outcomes of the logins")


@scenario()
def a_full_server_is_named_in_the_error_and_in_a_finding(stage: Stage) -> None:
    shop, admin = Shop(stage), stage.admin()
    stage.callback(admin.run, f"SET GLOBAL max_connections = {admin.value('SELECT @@max_connections')}")
    with steady([shop.address()]) as clients:
        time.sleep(1)
        # It leaves room for 40 more.
        connected = int(admin.rows("SHOW GLOBAL STATUS LIKE 'Threads_connected'")[0][1])
        admin.run(f"SET GLOBAL max_connections = {connected + 40}")
        routers = [shop.address(it) for it in stage.cluster.routers]
        # The queue must be longer than the 5 s for which a statement waits, even if the pools had idle connections before.
        with Clients(routers, 300, sends("SELECT id FROM stock WHERE id = 1 AND SLEEP(2) = 0")) as bad:
            bad.start()
            contains(until("the finding appears", lambda: shop.finding("server-full"), pause=0.5), "max_connections")
            time.sleep(8)
            outcome = bad.stop()
        print(f"    errors of the steady load: {dict(clients.stop(30).errors)}; of the others: {dict(outcome.errors)}")
    expect(outcome.rounds and set(outcome.errors) <= {9006, 9016}, f"the errors were {outcome.messages}")
    contains(outcome.messages[9006], "max_connections")


@scenario()
def a_restart_of_all_agents_gives_no_client_an_error(stage: Stage) -> None:
    shop, cluster = Shop(stage), stage.cluster
    routers = [shop.address(it) for it in cluster.routers]
    before = [cluster.pid(f"agent-{it}") for it in cluster.routers]
    epoch = cluster.vtctl("replica-set", "show", "main")["epoch"]
    old = stage.application(shop.name)
    old.run("SET @kept = 5", "BEGIN", "UPDATE stock SET amount = 77 WHERE id = 1")

    def connect_anew(_: Session, number: int) -> None:
        with Session(**routers[number]) as session:
            steady_step(session, 20 + number)

    with Clients(routers, len(routers), connect_anew, 0.005) as newcomers, shop.beside("restart of all agents", routers):
        newcomers.start()
        cluster.vtctl("local", "restart")
        equal(newcomers.stop(30).messages, {}, "the errors of new connections")
    expect(not set(before) & {cluster.pid(f"agent-{it}") for it in cluster.routers}, "an agent was not replaced")
    equal(cluster.vtctl("replica-set", "show", "main")["epoch"], epoch, "the epoch")
    old.run("COMMIT")
    listed = {it["id"]: it["router"] for it in cluster.vtctl("session", "list", "--limit=1000")["sessions"]}
    contains(listed[old.connection.thread_id()], "/previous")
    expect(shop.id_of("UPDATE stock"), "`queries top` lacks the old router's statements")
    # The old router goes on following the cluster.
    cluster.vtctl("replica-set", "switchover", "main")
    with fails("9003"):
        old.run("SELECT @kept")
    equal(old.value("SELECT amount FROM stock WHERE id = 1"), 77, "the row")
    new = stage.application(shop.name)
    for session in (old, shop.session):
        new.run(f"KILL {session.connection.thread_id()}")
    until("the old agents have ended", lambda: not any(map(is_running, before)), pause=0.5)


def is_running(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8") as stat:
            return stat.read().rsplit(")", 1)[1].split()[0] != "Z"
    except FileNotFoundError:
        return False
