"""Shards and keyspaces move to a replica set that serves already, by a copy of their rows."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor

from kit.cluster import MAIN, SECOND
from kit.expect import contains, equal, expect, fails, same_rows, until
from kit.faults import frozen
from kit.stage import Stage

from cluster.fixtures.consumer import Consumer
from cluster.fixtures.copies import catch_up, cut_off_router, plain_replica
from cluster.fixtures.samples import Samples
from cluster.fixtures.shop import TABLES, Shop, keyspace_id, shard_of
from cluster.fixtures.twins import LENIENT, Twins, definition, dump
from cluster.fixtures.writers import COLUMNS, OWNERS
from cluster.scenarios import scenario

COPY = "--method=copy"
FAMILY = (
    "CREATE TABLE parent (id INT PRIMARY KEY, name VARCHAR(9) UNIQUE)",
    "CREATE TABLE child (id INT PRIMARY KEY, parent INT, CHECK (id > 0), FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE `no key` (a INT, b TEXT)",
    f"INSERT INTO parent VALUES {', '.join(f'({it}, {it})' for it in range(1, 50))}",
    f"INSERT INTO child VALUES {', '.join(f'({it}, {it % 49 + 1})' for it in range(1, 200))}",
    "INSERT INTO `no key` VALUES (1, 'a'), (1, 'a'), (2, NULL), (3, 'c')",
)


@scenario()
def every_type_and_kind_of_table_moves_there_and_back(stage: Stage) -> None:
    cluster, twins, samples = stage.cluster, Twins(stage), Samples(stage.cluster.version)
    twins.run(samples.create("t"), samples.insert("t", range(40)), *FAMILY)

    def change(step: int) -> None:
        twins.run(LENIENT, samples.insert("t", range(step * 100, step * 100 + 40)), "UPDATE t SET n = n + 1", f"DELETE FROM t WHERE id % 9 = {step}")
        twins.run(f"DELETE FROM parent WHERE id = {step}", f"UPDATE parent SET id = id + 100 WHERE id = {step + 20}")
        twins.run("UPDATE `no key` SET a = a + 1 ORDER BY a LIMIT 1", f"INSERT INTO `no key` VALUES ({step + 50}, REPEAT('x', 60000))")
        twins.run("BEGIN", f"INSERT INTO parent VALUES ({step + 500}, 'k{step}')", "SAVEPOINT s", "DELETE FROM child", "ROLLBACK TO s", "COMMIT")

    def check(home: str) -> None:
        equal(cluster.vtctl("shard", "list", twins.name)[0]["replica_set"], home, "where the keyspace is")
        for alias, server in cluster.servers(home):
            for table in ("t", "parent", "child", "no key"):
                same_rows(dump(server, twins.name, table), dump(twins.admin, twins.twin, table), f"{table} on {alias}")
                equal(definition(server, twins.name, table), definition(twins.admin, twins.twin, table), f"the definition of {table} on {alias}")

    equal(cluster.vtctl("shard", "move", twins.name, f"--to={SECOND}", COPY, "--dry-run")["method"], "copy", "the method")
    move = stage.move(twins.name, SECOND, COPY)
    move.wait("ready")
    with fails("cannot be changed", twins.name):
        twins.session.run("ALTER TABLE parent ADD x INT")
    for step, (command, home) in enumerate([("switch", SECOND), ("back", MAIN), ("switch", SECOND)], start=1):
        change(step)
        if step == 1:
            move.do("diff")
        move.do(command)
        check(home)
    change(4)
    move.finish("complete")
    check(SECOND)
    twins.run("ALTER TABLE parent ADD x INT")


@scenario()
def what_cannot_move_is_refused_and_a_foreign_write_is_found(stage: Stage) -> None:
    cluster, shop = stage.cluster, Shop(stage)
    for shards, to, words in [(shop.name, MAIN, "already"), (f"{shop.name}/-80", SECOND, "does not begin and end"), (shop.name, "nowhere", "nowhere")]:
        with fails(words):
            stage.move(shards, to)
    shop.run("CREATE VIEW v AS SELECT 1", "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO DO 1")
    with fails("event e"):
        stage.move(shop.name, SECOND, COPY)
    shop.run("DROP VIEW v", "DROP EVENT e")
    move = stage.move(shop.name, SECOND, COPY)
    move.wait("ready")
    stage.admin(cluster.primary(SECOND)).run(f"UPDATE {shop.name}.item SET n = 5 WHERE id = 100")
    with fails("table item, row ", "100", "its copy has"):
        move.do("diff")
    with fails("has stopped"):
        move.do("switch")
    move.finish("cancel")
    shop.run("CREATE TABLE named (id INT PRIMARY KEY, e ENUM('', 'a'), s SET('', 'a'), j JSON)")
    shop.run("INSERT INTO named VALUES (1, 1, 1, JSON_OBJECT('day', DATE'2026-01-02'))")
    for change in ("e = 0", "s = 0", "j = CAST(j AS CHAR)"):
        move = stage.move(shop.name, SECOND, COPY)
        move.wait("ready")
        # The text of the value stays the same.
        stage.admin(cluster.primary(SECOND)).run("SET sql_mode = ''", f"UPDATE {shop.name}.named SET {change}")
        with fails("table named, row id = 1"):
            move.do("diff")
        move.finish("cancel")
    shop.run("DROP TABLE named")
    move = stage.move(shop.name, SECOND, COPY)
    move.wait("ready")
    stage.admin(cluster.primary(SECOND)).run(f"DELETE FROM {shop.name}.item WHERE id = 100")
    shop.run(shop.change(100, n=1))
    contains(move.stopped(), "somebody else has written")
    move.finish("cancel")
    shop.check_places()


def owner_in(shard: int) -> int:
    return next(it for it in range(OWNERS) if shard_of(keyspace_id(it)) == shard)


@scenario()
def only_the_moving_shards_wait_and_open_transactions_go_on(stage: Stage) -> None:
    cluster, shop = stage.cluster, Shop(stage, is_spread=True)
    homes = [it["replica_set"] for it in cluster.vtctl("shard", "list", shop.name)]
    neighbour, target = homes.index(homes[0], 1), next(it for it in homes if it != homes[0])
    blocker, staying, reader = (stage.application(shop.name) for _ in range(3))
    move = stage.move(f"{shop.name}/-40", target, COPY)
    move.wait("ready")
    blocker.run("BEGIN", f"SELECT * FROM ledger WHERE owner = {owner_in(0)} FOR UPDATE")
    move.do("switch", "--no-wait")
    move.wait_for_words("switch_failure", "in use by connection")
    blocker.run("COMMIT")
    move.wait("switched")
    move.do("back")

    staying.run("BEGIN", f"INSERT INTO item VALUES (5000, {owner_in(neighbour)}, 5000, 0)")
    reader.run("BEGIN", f"SELECT * FROM item WHERE owner = {owner_in(homes.index(target))}")
    move.do("switch", "--no-wait")
    move.wait("switched")
    staying.run("SELECT 1", "SAVEPOINT s", f"INSERT INTO item VALUES (5001, {owner_in(0)}, 5001, 0)", "COMMIT", "DELETE FROM item WHERE id >= 5000")
    with fails("1213"):
        reader.run(f"SELECT * FROM item WHERE owner = {owner_in(0)}")
    move.finish("complete")

    move = stage.move(f"{shop.name}/-40", homes[0], COPY)
    move.wait("ready")
    blocker.run("BEGIN", f"SELECT * FROM ledger WHERE owner = {owner_in(0)} FOR UPDATE")
    move.do("switch", "--no-wait")
    move.wait("switching")
    with frozen([cluster.pid(it.stem) for it in (cluster.local / "run").glob("coordinator-*.json")]):
        waiter = threading.Thread(target=reader.run, args=(f"SELECT * FROM item WHERE owner = {owner_in(0)}",))
        waiter.start()
        until("a statement for the moving shard waits", lambda: "Waiting for a workflow to switch" in str(staying.rows("SHOW PROCESSLIST")))
        for shard in range(1, 4):
            staying.run(f"UPDATE item SET n = n WHERE owner = {owner_in(shard)}")
        expect(waiter.is_alive(), "the statement for the moving shard has not waited")
        blocker.run(f"SELECT * FROM item WHERE owner = {owner_in(0)}", "COMMIT")
    waiter.join()
    move.wait("switched")
    move.finish("complete")
    shop.check_places()


@scenario()
def a_write_waits_while_closed_shards_are_made_writable_again(stage: Stage) -> None:
    shop, admin = Shop(stage), stage.admin()
    move = stage.move(shop.name, SECOND, COPY)
    move.wait("ready")
    refusals, seen = "SELECT thread_id, event_id FROM performance_schema.events_statements_history WHERE mysql_errno = 3989", set()
    earlier = set(admin.rows(refusals))
    admin.run("SET sql_log_bin = 0", f"ALTER SCHEMA {shop.name} READ ONLY = 1")
    with ThreadPoolExecutor() as pool:
        write = pool.submit(shop.run, shop.change(100, n=1))
        until("the router has tried six times", lambda: seen.update(admin.rows(refusals)) or write.done() or len(seen - earlier) >= 6)
        admin.run(f"ALTER SCHEMA {shop.name} READ ONLY = 0")
        equal(write.result(), 1, "changed rows")
    move.finish("cancel")
    shop.check_places()


@scenario()
def a_router_that_misses_the_switch_cannot_write_to_the_old_copy(stage: Stage) -> None:
    cluster, shop = stage.cluster, Shop(stage)
    move = stage.move(shop.name, SECOND, COPY)
    move.wait("ready")
    old, router = stage.admin(), cluster.replicas(SECOND)[0]
    late = stage.application(shop.name, router)
    move.do("switch")
    # A reader keeps the old copy from being parked.
    old.run("BEGIN", f"SELECT * FROM {shop.name}.item")
    with frozen([cluster.pid(f"agent-{router}")]), fails(router, "has not confirmed"):
        move.do("complete")
    blocker = stage.application(shop.name)
    blocker.run("BEGIN", shop.change(100, n=3))

    # They fill the server's table of digests.
    old.run(*(f"SELECT 1 AS c{it}" for it in range(600)))

    def writes_to_old_copy() -> bool:
        with fails("3989"), cluster.admin() as brief:
            brief.run(f"DELETE FROM {shop.name}.item")
        return True

    writes_to_old_copy()
    old.run("COMMIT")
    move.do("back", "--no-wait")
    until("the old copy stays closed", lambda: writes_to_old_copy() and "has just tried to write" in (move.show()["waits_for"] or ""))
    move.wait_for_words("switch_failure", "in use by connection")
    until("the old copy has other names", lambda: all(it.startswith("_vitrail_parked") for it in old.column(f"SHOW TABLES FROM {shop.name}")))
    blocker.run("COMMIT")
    move.wait("switched back")
    late.run(shop.change(200, n=4))
    move.finish("cancel")
    shop.check_places()


@scenario()
def the_log_of_a_keyspace_has_every_change_once_through_moves(stage: Stage) -> None:
    """A plain replica, which stops at any row that is missing, twice there or out of order, gets the shards as one database."""
    cluster, shop, other = stage.cluster, Shop(stage).sharded(), Shop(stage)
    of_set = Consumer(stage, shop.name, "*")
    replica = stage.enter_context(plain_replica(cluster, shop.name, is_of_keyspace=True))
    replica.run("STOP REPLICA SQL_THREAD", "SET sql_log_bin = 0", f"CREATE DATABASE {shop.name}", f"USE {shop.name}", *TABLES)
    replica.run(f"INSERT INTO item VALUES {', '.join(str(tuple(it)) for it in shop.books.items.values())}")
    replica.run(f"CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('{shop.name}.item\\_%')", "START REPLICA SQL_THREAD")
    # A row that changes its shard is a delete and an insert on two servers, which a replica with a unique key would refuse.
    with shop.load(stays_in_shard=True) as load, other.load():
        for shards, to in [("-40", SECOND), ("80-", SECOND), ("40-80", SECOND), ("-", MAIN)]:
            move = stage.move(f"{shop.name}/{shards}", to, COPY)
            for command in ("switch", "back", "switch") if shards == "80-" else ("switch",):
                move.do(command)
                load.goes_on()
            move.finish("complete")
            replica.run("STOP REPLICA IO_THREAD" if shards == "-40" else "START REPLICA")
    shop.run("ALTER TABLE ledger ADD note INT")
    catch_up(cluster, replica)
    session = stage.application(shop.name)
    for sql in (f"SELECT {COLUMNS} FROM item", "SELECT id, owner, serial, note FROM ledger"):
        same_rows(replica.rows(sql), session.rows(sql), f"{sql} on the replica")
    equal([it for it in replica.column("SHOW DATABASES") if re.match("ks|vitrail", it)], [shop.name], "the replica's databases")
    contains(of_set.read(), "shards have moved from", f"|{shop.name}@keyspace")
    shop.check_places()


@scenario()
def a_router_that_misses_a_move_does_not_skip_its_changes(stage: Stage) -> None:
    cluster, shop = stage.cluster, Shop(stage)
    consumers = [Consumer(stage, shop.name + log, "*") for log in ("", "@keyspace")]
    with cut_off_router(cluster, consumers[-1].user.split("|")[0]) as port:
        move = stage.move(shop.name, SECOND, COPY)
        move.wait("ready")
        for command, value in (("switch", 71001), ("back", 71002)):
            move.do(command)
            shop.run(shop.change(100, n=value))
        for consumer in consumers:
            # It hangs up, as it does without a primary, so that the consumer tries again.
            contains(consumer.read(port), "Lost connection")
            equal(re.findall(r"@4=(7100\d)", consumer.text), [], "the changes that the cut-off router has sent")
    equal(consumers[-1].read(), "", "the error of another router")
    equal(re.findall(r"@4=(7100\d)", consumers[-1].text), ["71001", "71001", "71002"], "the row's values, before and after each change")
    move.finish("cancel")
