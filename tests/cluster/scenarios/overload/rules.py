"""The operators' rules: blocks, limits, timeouts and background users."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from kit.cluster import SECOND, USER
from kit.expect import contains, equal, expect, fails, until
from kit.faults import frozen, kill
from kit.session import Session
from kit.stage import Stage
from pymysql.constants import CLIENT, SERVER_STATUS

from cluster.scenarios import scenario

from .load import Clients
from .shop import Shop, sends

LISTED = "SELECT amount FROM stock WHERE id IN ({})"
SLEEPS = "SELECT id FROM stock WHERE id = 1 AND SLEEP({}) = 0"


def in_transaction(session: Session) -> bool:
    session.connection.ping(reconnect=False)
    return bool(session.connection.server_status & SERVER_STATUS.SERVER_STATUS_IN_TRANS)


def running(stage: Stage, words: str) -> int:
    with stage.cluster.admin() as admin:
        return admin.value(f"SELECT COUNT(*) FROM information_schema.processlist WHERE user = '{USER}' AND info LIKE '%{words}%'")


@scenario()
def many_timeouts_at_once_hit_no_other_statement(stage: Stage) -> None:
    shop = Shop(stage)
    shop.rule("keyspace", "set", shop.name, "--statement-timeout=1s")
    admin = stage.admin()
    opened = "SELECT total_connections FROM performance_schema.users WHERE user = '{}'"
    before = admin.value(opened.format(USER))
    outcome = shop.flood("1,000 statements that time out", sends(SLEEPS.format(60)), [shop.address()], 1000)
    contains(outcome.messages[3024], "timed out after 1000 ms", "query rule")
    new = admin.value(opened.format(USER)) - before
    # Two pools of 64 and the connections for KILL. Those of the last statements are closed when their clients leave.
    print(f"    {outcome.errors[3024]} timeouts, {new} new connections")
    expect(new < outcome.errors[3024], "each timeout has opened a connection")


@scenario()
def a_block_holds_for_every_way_to_send_a_statement(stage: Stage) -> None:
    for shop in (Shop(stage), Shop(stage, is_sharded=True)):
        session = stage.enter_context(Session(**shop.address(client_flag=CLIENT.MULTI_STATEMENTS)))
        session.run(f"PREPARE listed FROM '{LISTED.format('?, ?')}'", "SET @a = 1", LISTED.format(1), LISTED.format(1))

        def several(session: Session = session) -> None:
            with session.connection.cursor() as cursor:
                cursor.execute(f"SELECT 1; {LISTED.format(1)}")
                while cursor.nextset():
                    pass

        statement = shop.id_of("FROM stock WHERE id IN")
        shop.rule("queries", "block", statement)
        others = (LISTED.format("-1, 2, NULL, 4"), f"/* why */ {LISTED.format(3)}", LISTED.format(3).lower() + ";", LISTED.format(3) + "; COMMIT")
        for sql in (LISTED.format(2), *others, "EXECUTE listed USING @a, @a"):
            with fails("9015", "blocks this statement"):
                session.run(sql)
        with fails("9015"):
            several()
        equal(session.value("SELECT amount FROM stock WHERE id = 2"), 1, "another statement")
        shop.rule("queries", "unblock", statement)
        equal(session.value("EXECUTE listed USING @a, @a"), 0, "the statement without the rule")
        several()
        shop.rule("queries", "block", "--comment=controller=search", f"--keyspace={shop.name}")
        for _ in range(3):
            session.run(LISTED.format(1) + " /*controller='cart'*/")
            with fails("9015"):
                session.run(LISTED.format(1) + " /*action='find',controller='search'*/")


@scenario()
def a_refused_statement_leaves_its_transaction_open(stage: Stage) -> None:
    for shop in (Shop(stage), Shop(stage, is_sharded=True)):
        session = stage.application(shop.name)
        for is_postponed in (False, True):
            if is_postponed:
                # With this rule the router answers BEGIN itself.
                shop.rule("queries", "limit", "--user=nobody", "--concurrency=1")
            session.run("BEGIN", "UPDATE stock SET amount = 77 WHERE id = 1", "SAVEPOINT a", "UPDATE stock SET amount = 77 WHERE id = 4")
            (rule,) = [it for it in shop.rule("queries", "block", f"--keyspace={shop.name}") if it["action"] == "block"]
            with fails("9015"):
                session.run("UPDATE stock SET amount = 78 WHERE id = 2")
            expect(in_transaction(session), "the transaction has ended")
            session.run("ROLLBACK TO SAVEPOINT a", "COMMIT", "BEGIN")
            with fails("9015"):
                session.run("UPDATE stock SET amount = 78 WHERE id = 2")
            shop.rule("queries", "unblock", str(rule["id"]))
            session.run("UPDATE stock SET amount = 79 WHERE id = 3", "ROLLBACK", "START TRANSACTION READ ONLY")
            with fails("1792"):
                session.run("UPDATE stock SET amount = 80 WHERE id = 3")
            session.run("ROLLBACK")
            session.run("BEGIN")
            with fails("1064"):
                session.run("COMMIT garbage")
            session.run("UPDATE stock SET amount = 81 WHERE id = 3", "ROLLBACK")
            equal(shop.session.column("SELECT amount FROM stock WHERE id <= 4 ORDER BY id"), [77, 1, 2, 3], "the rows")
            shop.session.run("UPDATE stock SET amount = 0 WHERE id = 1")
        shop.wait_for_rest()
        shop.remove_rules()


@scenario()
def timeouts_and_limits_apply_to_statements_that_are_running(stage: Stage) -> None:
    shop = Shop(stage)
    shop.rule("keyspace", "set", shop.name, "--statement-timeout=100d", "--idle-transaction-timeout=100d")
    equal(shop.session.value(SLEEPS.format(0.5)), 1, "a statement under a very long timeout")
    idle, slow = stage.application(shop.name), stage.application(shop.name)
    idle.run("BEGIN", "UPDATE stock SET amount = 77 WHERE id = 2")
    with ThreadPoolExecutor() as pool:
        ended = pool.submit(slow.run, SLEEPS.format(50))
        until("the statement runs", lambda: running(stage, "SLEEP(50)"))
        shop.rule("keyspace", "set", shop.name, "--statement-timeout=300ms", "--idle-transaction-timeout=1s")
        contains(ended.exception(), "3024", "300 ms")
    shop.rule("keyspace", "set", shop.name, "--statement-timeout=0")
    equal(shop.session.value("SELECT amount FROM stock WHERE id = 2 FOR UPDATE"), 1, "the row of the idle transaction")
    with fails("9012", "sent nothing for 1000 ms"):
        idle.run("COMMIT")
    shop.rule("queries", "limit", shop.id_of("SLEEP"), "--concurrency=3")
    with Clients([shop.address()], 12, sends(SLEEPS.format(0.3))) as clients, Clients([shop.address()], 6, sends("BEGIN", SLEEPS.format(0.3), "COMMIT")) as others:
        clients.start(), others.start()
        equal(max(time.sleep(0.05) or running(stage, "SLEEP(0.3)") for _ in range(40)), 3, "the most that ran at a time")
        equal(clients.stop(10).messages | others.stop(10).messages, {}, "the errors of those that waited")


@scenario()
def a_statement_that_times_out_never_succeeds_with_another_result(stage: Stage) -> None:
    for shop in (Shop(stage), Shop(stage, is_sharded=True)):
        session = stage.enter_context(Session(**shop.address(client_flag=CLIENT.MULTI_STATEMENTS)))
        shop.rule("keyspace", "set", shop.name, "--statement-timeout=100ms")
        session.run("INSERT INTO stock VALUES (100, SLEEP(0.5))", "SET @slept = SLEEP(0.5)")
        equal(session.rows("SELECT amount, @slept FROM stock WHERE id = 100"), [(0, 0)], "the results of SLEEP()")
        for sql in ("INSERT INTO stock VALUES (101, BENCHMARK(1000000000, SHA2(RAND(), 256)))", f"{SLEEPS.format(3)}; COMMIT"):
            with fails("3024"):
                session.run(sql)
        if not shop.is_sharded:
            session.run("CREATE PROCEDURE pause() BEGIN DO SLEEP(3); END")
            with fails("3024"):
                session.run("CALL pause()")
        equal(session.rows("SELECT id FROM stock WHERE id = 101"), [], "the row of the stopped INSERT")


@scenario()
def rules_disappear_with_their_user_their_keyspace_and_their_time(stage: Stage) -> None:
    shop, other, vtctl = Shop(stage), stage.keyspace(), stage.cluster.vtctl
    vtctl("user", "create", "leaver", stdin="a long password\n")
    vtctl("queries", "limit", "--user=leaver", "--concurrency=2")
    vtctl("keyspace", "set", other, "--statement-timeout=5s")
    equal(len(shop.rule("queries", "block", f"--keyspace={shop.name}", "--for=5s")), 3, "the number of rules")
    with fails("9015"):
        shop.session.run(LISTED.format(1))
    vtctl("user", "drop", "leaver")
    vtctl("keyspace", "delete", other)
    until("no rule is left", lambda: not vtctl("queries", "rules")["rules"], pause=0.5)
    equal(shop.session.value(LISTED.format(1)), 0, "the statement after the rule has expired")


@scenario()
def a_dry_run_only_counts(stage: Stage) -> None:
    shop = Shop(stage)
    shop.rule("queries", "block", f"--keyspace={shop.name}", "--dry-run")
    shop.rule("queries", "limit", f"--keyspace={shop.name}", "--statement-timeout=100ms", "--dry-run")
    equal([shop.session.value(SLEEPS.format(it)) for it in (0, 0, 1)], [1, 1, 1], "the answers")
    equal([it["affected"] for it in stage.cluster.vtctl("queries", "rules")["rules"]], [3, 1], "the counts")
    contains(shop.finding("query-rule"), "(dry run)")


@scenario()
def a_background_user_waits_for_the_replicas(stage: Stage) -> None:
    shop, cluster = Shop(stage), stage.cluster
    shop.session.run("CREATE TABLE old (id INT PRIMARY KEY, a INT, b INT, KEY (a), KEY (b))")
    for first in range(0, 500, 50):
        shop.session.run(f"INSERT INTO old SELECT ({first} + s.id) * 10000 + i.id, i.price, s.id FROM items i JOIN stock s")
    list(cluster.servers())
    until("batch jobs may run", lambda: shop.page(f"/throttle/{shop.name}")[0] == 200)
    equal(shop.page("/throttle/unknown")[0], 404, "the answer for an unknown keyspace")
    shop.rule("user", "limit", USER, "--background")
    # One replica applies nothing for some seconds.
    blocker = stage.admin(cluster.replicas()[0])
    blocker.run(f"LOCK TABLES {shop.name}.old READ")
    release = threading.Timer(3, blocker.run, ["UNLOCK TABLES"])
    release.start()
    with Clients([shop.address()], 2, sends("DELETE FROM old ORDER BY id LIMIT 5000")) as job:
        job.start()
        until("batch jobs must wait", lambda: shop.page(f"/throttle/{shop.name}")[0] == 429)
        release.join()
        until("batch jobs may run again", lambda: shop.page(f"/throttle/{shop.name}")[0] == 200)
        lags = [0]
        while shop.session.value("SELECT id FROM old LIMIT 1"):
            lags += [it["lag_ms"] or 0 for it in cluster.vtctl("top")["replica_sets"]]
            time.sleep(0.2)
        equal(job.stop(30).messages, {}, "the errors of the job")
    expect(cluster.vtctl("queries", "rules")["rules"][0]["affected"], "the job has never waited")
    print(f"    the highest lag while 1.5 million rows were deleted: {max(lags)} ms")


@scenario()
def flow_control_holds_only_what_may_write_and_only_for_lag(stage: Stage) -> None:
    shop, cluster = Shop(stage, is_sharded=True), stage.cluster
    other = Shop(stage)
    shop.rule("keyspace", "set", shop.name, "--flow-control")
    read, write = "SELECT amount FROM stock WHERE id = 1", "UPDATE stock SET amount = amount + 1 WHERE id = 1"

    def run(role: str, *statements: str) -> None:
        with Session(**shop.address(role=role, read_timeout=20)) as session:
            session.run(*statements)

    def held() -> int:
        return sum("Held back for the replicas" in it for it in shop.session.rows("SHOW PROCESSLIST"))

    beginnings = ((), ("BEGIN",), ("BEGIN", "SAVEPOINT a"), ("BEGIN", "SET @a = 1"), ("SET @a = 1", "BEGIN"))
    list(cluster.servers())
    with ThreadPoolExecutor(len(beginnings)) as pool, cluster.admin(cluster.replicas()[0]) as blocker:
        blocker.run(f"LOCK TABLES {other.name}.stock READ")
        other.session.run(write)
        until("a replica lags", lambda: shop.page(f"/throttle/{shop.name}")[0] == 429)
        run("", read, "SHOW TABLES", f"EXPLAIN {read}", "START TRANSACTION READ ONLY", read, "COMMIT")
        run("@replica", "BEGIN", read, "COMMIT", "SET autocommit = 0", read)
        writers = [pool.submit(run, "", *it, write, "COMMIT") for it in beginnings]
        until("all writers wait", lambda: held() == len(writers))
        blocker.run("UNLOCK TABLES")
        for writer in writers:
            writer.result()
    equal(shop.session.value(read), len(beginnings), "the writes")

    # The last tablet of the second replica set cannot open, because it has no acker. Row 1 is on the first replica set.
    with ExitStack() as lost:
        for alias in (cluster.replicas(SECOND)[0], cluster.primary(SECOND)):
            lost.enter_context(frozen([cluster.pid(f"agent-{alias}")]))
            kill([int((cluster.local / "data" / alias / "mysqld.pid").read_text())])
            until("it is no acker", lambda alias=alias: alias not in cluster.vtctl("replica-set", "show", SECOND)["ackers"], pause=0.5)
        until("the second replica set has no primary", lambda: "changing" in shop.page(f"/throttle/{shop.name}")[1], pause=0.2)
        run("", write)
