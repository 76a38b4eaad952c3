"""After a migration, the old server stays current, and applications return to it."""

from kit.cluster import MAIN
from kit.expect import contains, equal, expect, fails, same_rows, until
from kit.faults import kill
from kit.session import Session
from kit.stage import Stage, vschema_of

from cluster.fixtures.old_server import OldServer
from cluster.fixtures.twins import definition, dump
from cluster.scenarios import scenario

SHOP = "old_shop"
SCHEDULER_ERRORS = "SELECT data FROM performance_schema.error_log WHERE data LIKE 'Event Scheduler%'"
TABLES = (
    "CREATE TABLE customer (id INT PRIMARY KEY, name VARCHAR(20))",
    "CREATE TABLE orders (id INT AUTO_INCREMENT PRIMARY KEY, customer INT, n INT, FOREIGN KEY (customer) REFERENCES customer (id) ON DELETE CASCADE)",
    "CREATE TABLE beat (id INT AUTO_INCREMENT PRIMARY KEY, server INT UNSIGNED)",
    "CREATE TRIGGER doubled BEFORE INSERT ON orders FOR EACH ROW SET NEW.n = NEW.n * 2",
    "CREATE EVENT beats ON SCHEDULE EVERY 1 SECOND DO INSERT INTO beat (server) VALUES (@@server_id)",
    "INSERT INTO customer VALUES (1, 'Zoë'), (2, 'Ann'), (3, 'Bo')",
    "INSERT INTO orders (customer, n) VALUES (1, 1), (2, 2), (3, 3)",
)


def moved_in(stage: Stage, by_clone: bool) -> tuple[OldServer, Session]:
    old = OldServer(stage, SHOP, options="CHARSET latin1")
    old.root.run(*TABLES)
    old.follow(by_clone)
    old.open()
    return old, stage.application(SHOP)


def check_equal(stage: Stage, old: OldServer, *tables: str) -> None:
    with stage.cluster.admin() as admin:
        for table in tables:
            same_rows(dump(old.root, SHOP, table), dump(admin, SHOP, table), f"table {table} on the old server")
            equal(definition(old.root, SHOP, table), definition(admin, SHOP, table), f"the definition of {table} there")


def await_beats(session: Session) -> None:
    count = session.value("SELECT COUNT(*) FROM beat")
    until("the event runs", lambda: session.value("SELECT COUNT(*) FROM beat") > count + 1)


@scenario(own_cluster=(1, 3))
def applications_return_to_the_old_server_after_ddl_and_a_failover(stage: Stage) -> None:
    cluster, (old, session) = stage.cluster, moved_in(stage, by_clone=True)
    own_beats = f"SELECT COUNT(*) FROM beat WHERE server = {old.root.value('SELECT @@server_id')}"
    beats_before = old.root.value(own_beats)
    session.run("INSERT INTO orders (customer, n) VALUES (1, 5)", "DELETE FROM customer WHERE id = 2", "CREATE VIEW total AS SELECT SUM(n) AS n FROM orders")
    session.run("CREATE VIEW doubled AS SELECT 2 * n AS n FROM total")
    workflow = stage.alter(SHOP, "orders", "MODIFY n BIGINT, ADD note TEXT")
    workflow.do("switch")
    with fails("could not follow", "replica-set stay"):
        workflow.do("back")
    workflow.finish("complete")
    for table, clauses in (("orders", "ADD made DATETIME(6) DEFAULT NOW(6)"), ("customer", "MODIFY id BIGINT")):
        with fails("could not follow"):
            stage.alter(SHOP, table, clauses)
    with fails("could not follow"):
        stage.shard(SHOP, vschema_of(beat=("id", "hash")))
    with fails("could not follow"):
        stage.keyspace()
    kill(cluster.victims("mysqld"))
    cluster.heal()
    session = stage.application(SHOP)
    session.run("INSERT INTO orders (customer, n, note) VALUES (3, 5000000000, 'after the failover')")
    await_beats(session)
    old.catch_up()
    contains(old.vtctl("show")["way_back"], "'lag_ms': ")

    old.root.run("STOP REPLICA SQL_THREAD")
    with fails("SQL thread is not running"):
        old.vtctl("return")
    old.root.run("CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 600 FOR CHANNEL 'vitrail'", "START REPLICA")
    with fails("lacks", "writable again"):
        old.vtctl("return", "--timeout=2s")
    session.run("UPDATE orders SET n = n + 1")
    old.root.run("STOP REPLICA SQL_THREAD", "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0 FOR CHANNEL 'vitrail'", "START REPLICA")
    old.vtctl("return")
    until("the event has been due in its read-only schema", lambda: "read only mode" in str(stage.admin().column(SCHEDULER_ERRORS)), pause=0.5)
    old.vtctl("return", "--cancel")
    await_beats(session)
    session.run("UPDATE orders SET n = n + 1")

    statements = old.vtctl("return")["statements"]
    kill(cluster.victims("mysqld"))
    cluster.heal()
    with fails("3989"):
        stage.application(SHOP).run("DELETE FROM orders")
    check_equal(stage, old, "customer", "orders", "beat")
    equal(old.root.value(own_beats), beats_before, "the runs of the event on the old server")
    old.root.run(*statements)
    await_beats(old.root)
    old.root.run("INSERT INTO orders (customer, n) VALUES (1, 1)")
    equal(old.root.value("SELECT n FROM total"), old.root.value("SELECT SUM(n) FROM orders"), "the view whose definer was a user of Vitrail")
    with fails("accepts writes"):
        old.vtctl("return", "--cancel")
    cluster.vtctl("replica-set", "forget", MAIN)
    cluster.vtctl("keyspace", "delete", SHOP, "--purge", "--force")
    expect(SHOP not in stage.admin().column("SHOW DATABASES"), "the read-only schema is not purged")


@scenario(own_cluster=(1, 2))
def the_way_back_after_a_dump_is_renewed_and_given_up(stage: Stage) -> None:
    cluster, (old, session) = stage.cluster, moved_in(stage, by_clone=False)
    session.run("INSERT INTO orders (customer, n) VALUES (1, 5)", "CREATE TABLE later (id INT PRIMARY KEY, note TEXT)")
    old.root.run(*old.vtctl("open", "--replicate-back")["statements"])
    session.run("INSERT INTO later VALUES (1, 'Zoë')")
    old.catch_up()
    check_equal(stage, old, "orders", "later")
    # The importing user, who has rights on all keyspaces, has become the definer of the event.
    contains(old.vtctl("return")["statements"], f"EVENT, TRIGGER ON `{SHOP}`.* TO `app`")
    with fails("have returned"):
        old.vtctl("open", "--replicate-back")
    old.vtctl("return", "--cancel")
    old.root.run("SET sql_log_bin = 0, GLOBAL super_read_only = OFF", "ALTER TABLE later MODIFY note TEXT CHARSET utf8mb4")
    with fails("other types or collations", f"{SHOP}.later", "writable again"):
        old.vtctl("return")
    with fails("could not follow a restore"):
        cluster.vtctl("restore", "replica-set", MAIN, "--replace")
    with fails("is open"):
        cluster.vtctl("replica-set", "forget", MAIN)
    cluster.vtctl("replica-set", "stay", MAIN)
    equal([it["name"] for it in cluster.vtctl("user", "list") if "back" in it["name"]], [], "the user of the way back")
    with fails("has no way back"):
        old.vtctl("return")
    stage.keyspace()


@scenario(own_cluster=(1, 2), my_cnf=("binlog_transaction_compression=ON",))
def the_old_server_follows_tablets_that_compress_their_log(stage: Stage) -> None:
    old, session = moved_in(stage, by_clone=False)
    await_beats(session)
    session.run("DROP EVENT beats", "DELETE FROM customer WHERE id = 1", "INSERT INTO orders (customer, n) VALUES (2, 5)")
    old.take_back()
    check_equal(stage, old, "customer", "orders", "beat")
