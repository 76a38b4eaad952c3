"""Too many slow statements or transactions, without any rule."""

import itertools
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pymysql
from kit.cluster import SECOND, USER
from kit.expect import contains, equal, expect, fails, until
from kit.faults import frozen, kill
from kit.session import Session
from kit.stage import Stage
from pymysql.constants import CLIENT

from cluster.scenarios import scenario

from .load import Clients, Step, point_read, steady
from .shop import FLOOD, Shop, has_progressed, scan, sends

HELD_BACK, NO_CONNECTION = 9016, 9006
HOT = "UPDATE stock SET amount = amount + 1 WHERE id = 1"
# Rows 1 and 4 are in different shards.
OTHER_HOT = "UPDATE stock SET amount = amount + 1 WHERE id = 4"


@scenario()
def a_scan_is_confined(stage: Stage) -> None:
    shop = Shop(stage)
    has_progressed(shop.flood("scan", sends(scan()), count=400), HELD_BACK, NO_CONNECTION)
    has_progressed(shop.flood("query that sleeps", sends("SELECT id FROM items WHERE id = 1 AND SLEEP(1) = 0")), HELD_BACK, NO_CONNECTION)
    replica = [shop.address(role="@replica")]
    has_progressed(shop.flood("scan on @replica", sends(scan()), replica, 400), HELD_BACK, NO_CONNECTION)
    shards = Shop(stage, is_sharded=True)
    scatter = "SELECT id FROM items WHERE SHA2(REPEAT(price, 20000), 256) = 'x'"
    has_progressed(shards.flood("scatter", sends(scatter), count=400), HELD_BACK, NO_CONNECTION)


@scenario()
def a_new_query_is_named_and_blocked_as_the_manual_says(stage: Stage) -> None:
    shop = Shop(stage)
    for session in [stage.application(shop.name) for _ in range(4)]:
        session.run(*(f"SELECT price AS column_{it} FROM items WHERE id = 1" for it in range(5000)))
    # It takes about 20 s alone, so none ends.
    long_scan = "SELECT COUNT(*) FROM items a JOIN items b JOIN stock c ON (a.price + b.price + c.id) % 7 = 0"

    def block() -> None:
        began = time.monotonic()
        finding = until("the finding appears", lambda: shop.finding("query-overload"), pause=0.5)
        contains(finding["sentence"], "JOIN stock", f"user {USER}", "127.0.0.1")
        newest = stage.cluster.vtctl("queries", "top", "--new=1m", "--limit=1")["queries"][0]
        contains(finding["next_step"], f"`vtctl queries block {newest['id']} --for 1h`")
        contains(shop.page("/metrics")[1], f'vt_router_statement_held_seconds_total{{statement="{newest["id"]}",keyspace="{shop.name}"}}')
        stage.cluster.vtctl(*finding["next_step"].split("`")[1].split()[1:])
        shop.wait_for_rest_of(newest["id"])
        print(f"    from the first query to the end of the last one: {time.monotonic() - began:.0f} s")
        contains(shop.finding("query-rule"), newest["id"])

    outcome = shop.flood("scan of 20 s, then blocked", sends(long_scan), [shop.address()], meanwhile=block)
    expect(outcome.errors[9015], "no client was told of the rule")


@scenario()
def a_server_is_protected_although_no_pool_is_full(stage: Stage) -> None:
    shop = Shop(stage)
    routers = [shop.address(it) for it in stage.cluster.routers]
    has_progressed(shop.flood(f"scan through {len(routers)} routers", sends(scan()), routers, 20 * len(routers)), HELD_BACK)


@scenario()
def the_next_primary_serves_after_a_failover_during_a_flood(stage: Stage) -> None:
    shop, cluster = Shop(stage), stage.cluster
    epoch = cluster.vtctl("replica-set", "show", "main")["epoch"]
    with Clients([shop.address()], FLOOD, sends(scan())) as bad, steady([shop.address()]) as first:
        bad.start()
        until("the finding appears", lambda: shop.finding("query-overload"), pause=0.5)
        kill(cluster.victims("mysqld"))
        until("another primary serves", lambda: (it := cluster.vtctl("replica-set", "show", "main"))["epoch"] > epoch and it["serving"])
        after = cluster.vtctl("replica-set", "show", "main")
        with steady([shop.address()]) as second:
            first.stop()
            # Longer than the 30 s after which hanging writes cause a switchover.
            time.sleep(35)
            outcome = second.stop(patience=30)
        equal(outcome.messages, {}, "the errors of the steady load")
        expect(outcome.rounds, "the steady load was not served")
        now = cluster.vtctl("replica-set", "show", "main")
        equal((now["epoch"], now["primary"]), (after["epoch"], after["primary"]), "the epoch and the primary")
    shop.wait_for_rest()


@scenario()
def a_hot_row_leaves_room_for_others(stage: Stage) -> None:
    shop, shards = Shop(stage), Shop(stage, is_sharded=True)
    read = "SELECT amount FROM stock WHERE id = 2"
    for where, title, statements in (
        (shop, "hot row", [HOT]),
        (shop, "hot row, first in a transaction", ["BEGIN", HOT, read, "COMMIT"]),
        (shop, "hot row, third in a transaction", ["BEGIN", read, read, HOT, "COMMIT"]),
        (shards, "hot rows on two replica sets", ["BEGIN", HOT, OTHER_HOT, "COMMIT"]),
    ):
        has_progressed(where.flood(title, sends(*statements), count=400), HELD_BACK, NO_CONNECTION)


@scenario()
def transactions_that_pause_leave_room_for_others(stage: Stage) -> None:
    def pause_after(*statements: str) -> Step:
        def step(session: Session, _: int) -> None:
            session.run(*statements)
            time.sleep(3)
            session.run("SELECT amount FROM stock WHERE id = 2", "COMMIT")

        return step

    shop = Shop(stage)
    has_progressed(shop.flood("transactions that pause", pause_after("BEGIN", "SELECT amount FROM stock WHERE id = 1")), HELD_BACK, NO_CONNECTION)
    has_progressed(shop.flood("the same without autocommit", pause_after("SET autocommit = 0", "SELECT amount FROM stock")), HELD_BACK, NO_CONNECTION)


@scenario()
def no_way_of_retrying_escapes_the_protection(stage: Stage) -> None:
    shop, lock = Shop(stage), "SELECT amount FROM stock WHERE id = 1 FOR SHARE"

    def step(session: Session, number: int) -> None:
        session.run(*["SET TRANSACTION ISOLATION LEVEL READ COMMITTED"] * (number % 10 == 0), "BEGIN")
        try:
            session.run(lock)
        except pymysql.MySQLError:
            if number % 2:
                raise
            # The same transaction goes on, also after a statement that says nothing of what follows.
            session.run(*random.choice(([], ["SELECT 1"], ["SET @again = 1"])), lock)
        time.sleep(7)
        session.run("COMMIT")

    # The first ones are refused after 5 s. 1568 is for an isolation level in a transaction that was left open.
    outcome = shop.flood("retries after a refusal", step, meanwhile=lambda: time.sleep(18))
    has_progressed(outcome, HELD_BACK, NO_CONNECTION, 1568)


@scenario()
def clients_that_give_up_leave_no_work_and_no_locks(stage: Stage) -> None:
    shop = Shop(stage)
    impatient = [shop.address(read_timeout=1)]
    shop.flood("scan whose clients give up", sends(scan(3000)), impatient)
    holder = stage.application(shop.name)
    holder.run("BEGIN", HOT)
    shop.flood("lock waits whose clients give up", sends("BEGIN", OTHER_HOT.replace("4", "9"), HOT, "ROLLBACK"), impatient, meanwhile=lambda: (time.sleep(9), holder.run("ROLLBACK")))
    admin = stage.admin()
    until("no transaction is left", lambda: admin.value("SELECT COUNT(*) FROM performance_schema.data_locks WHERE object_name = 'stock'") == 0)
    equal(shop.session.value("SELECT amount FROM stock WHERE id = 9"), 8, "the row that they have changed")
    # Every connection and every turn is free again.
    sessions = [stage.application(shop.name) for _ in range(40)]
    until("slow transactions are no longer held back", lambda: not shop.finding("query-overload"))
    for number, session in enumerate(sessions):
        session.run("BEGIN", f"SELECT amount FROM stock WHERE id = {number} FOR UPDATE")


@scenario()
def a_replica_set_that_hangs_does_not_slow_the_others(stage: Stage) -> None:
    shop, shards, cluster = Shop(stage), Shop(stage, is_sharded=True), stage.cluster
    cluster.vtctl("hold", SECOND, "--for=10m", "--reason=the primary is to hang")
    stage.callback(cluster.vtctl, "hold", SECOND, "--end")
    scatter = sends("SELECT COUNT(*) FROM items WHERE price < 5")
    with Clients([shards.address()], FLOOD, scatter) as bad, shop.beside("scatters wait for a hanging set"), frozen(cluster.victims("mysqld", SECOND)):
        bad.start()
        time.sleep(10)
        bad.stop()


@scenario()
def clients_can_connect_during_a_flood_that_cannot_be_stopped(stage: Stage) -> None:
    shop = Shop(stage)

    def connect_and_read(_: Session, number: int) -> None:
        with Session(**shop.address()) as session:
            point_read(session, number)

    several = [shop.address(client_flag=CLIENT.MULTI_STATEMENTS)]
    with Clients(several, 200, sends(f"BEGIN; {scan(500)}; COMMIT", "DO 0")) as bad, Clients([shop.address()], 2, connect_and_read, 0.02) as newcomers:
        newcomers.start(), bad.start()
        finding = until("the finding appears", lambda: shop.finding("query-overload"), pause=0.5)
        time.sleep(8)
        stage.cluster.vtctl(*finding["next_step"].split("`")[1].split()[1:])
        until("the block refuses statements", lambda: stage.cluster.vtctl("queries", "rules")["rules"][0]["affected"], pause=0.5)
        equal(newcomers.stop(30).messages, {}, "the errors of new clients")
    shop.wait_for_rest()


@scenario()
def an_alter_table_behind_a_forgotten_transaction_lets_others_pass(stage: Stage) -> None:
    for shop, title in ((Shop(stage), "ALTER behind a transaction"), (Shop(stage, is_sharded=True), "the same on two replica sets")):
        forgotten, impatient = stage.application(shop.name), stage.application(shop.name)
        with Clients([shop.address()], 1, sends("ALTER TABLE items ADD COLUMN color INT"), pause=60) as alter, shop.beside(title):
            forgotten.run("BEGIN", "SELECT price FROM items WHERE id = 4")
            alter.start()
            with fails("1205"):
                impatient.run("SET lock_wait_timeout = 3", "CREATE INDEX by_price ON items (price)")
            time.sleep(7)
            forgotten.run("COMMIT")
            until("the column is there", lambda shop=shop: len(shop.session.rows("SHOW COLUMNS FROM items")) == 3)
        shop.session.run("CREATE TABLE reviews (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES items (id))")
        with shop.beside("the transaction has read a child"):
            forgotten.run("BEGIN", "SELECT * FROM reviews")
            with ThreadPoolExecutor() as pool:
                waiting = pool.submit(impatient.run, "ALTER TABLE items ADD COLUMN size INT")
                time.sleep(1)
                shop.session.run("SET lock_wait_timeout = 1")
                equal(shop.session.value("SELECT COUNT(*) FROM items WHERE id = 4"), 1, "a read beside the waiting ALTER")
                expect(not waiting.done(), "the ALTER has not waited")
                contains(waiting.exception(), "1205")
            forgotten.run("COMMIT")
        # Its own transaction is not in its way.
        forgotten.run("BEGIN", "UPDATE items SET price = 5", "ALTER TABLE items DROP COLUMN color", "ROLLBACK")
        equal(shop.session.rows("SELECT * FROM items WHERE id = 1"), [(1, 5)], "the row")


@scenario()
def an_import_and_reports_alone_are_not_held_back(stage: Stage) -> None:
    shop, batches = Shop(stage), itertools.count(1)
    shop.session.run("CREATE TABLE imported (batch INT, id INT, digest CHAR(64), PRIMARY KEY (batch, id))")

    def insert(session: Session, _: int) -> None:
        session.run(f"INSERT INTO imported SELECT {next(batches)}, id, SHA2(REPEAT(price, 2000), 256) FROM items")

    for title, step, count in (("import", insert, 32), ("reports", sends(scan()), 24)):
        rates = []
        for address in [shop.address(), *([shop.of_mysqld()] if Shop.compares else [])]:
            with Clients([address], count, step) as clients:
                began = time.monotonic()
                clients.start()
                time.sleep(8)
                outcome = clients.stop(patience=50)
            equal(outcome.messages, {}, f"the errors of the {title}")
            rates.append(len(outcome.rounds) / (max(start + took for start, took in outcome.rounds) - began))
            shop.session.run("TRUNCATE TABLE imported")
        print(f"    {title} with {count} clients: " + ", directly ".join(f"{it:.1f}/s" for it in rates))
    with Clients([shop.address()], 4, sends(scan())) as reports, shop.beside("4 reports on a server that keeps up"):
        reports.start()
        time.sleep(5)
        has_progressed(reports.stop(patience=30))
