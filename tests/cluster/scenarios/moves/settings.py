"""Moves keep every value and change, whatever the settings of servers and sessions are."""

from kit.cluster import MAIN, SECOND
from kit.expect import contains, equal
from kit.stage import Stage

from cluster.fixtures.consumer import Consumer
from cluster.scenarios import scenario

from .moves import COPY
from .old_copies import move_item, stock

SALE = "(id INT PRIMARY KEY, sold TIMESTAMP NOT NULL, day DATE AS (DATE(sold)) STORED COMMENT 'vitrail_one_time_zone'"
IN_UTC = "SET time_zone = '+00:00'"


@scenario()
def generated_columns_keep_their_values(stage: Stage) -> None:
    """The servers are an hour east of UTC in winter."""
    name = stage.keyspace()
    local, utc = stage.application(name), stage.application(name)
    local.run(f"CREATE TABLE sale {SALE}, hour INT AS (HOUR(sold)), KEY (hour), KEY ((DAY(sold))))", f"CREATE TABLE in_utc {SALE})")
    local.run("INSERT INTO sale (id, sold) VALUES (1, '2026-03-01 00:30'), (2, '2026-03-01 12:00')")
    utc.run(IN_UTC, "INSERT INTO in_utc (id, sold) VALUES (1, '2026-03-01 23:30')")
    move = stage.move(name, SECOND, COPY)
    move.wait("ready")
    local.run("INSERT INTO sale (id, sold) VALUES (3, '2026-03-01 00:40')", "UPDATE sale SET sold = '2026-03-01 00:50' WHERE id = 2")
    move.switch_and_complete()
    for condition in ("day = '2026-03-01'", "hour = 0", "DAY(sold) = 1"):
        equal(local.value(f"SELECT COUNT(*) FROM sale WHERE {condition}"), 3, condition)
    equal(str(utc.value("SELECT day FROM in_utc")), "2026-03-01", "the day that was computed in UTC")
    local.run("INSERT INTO in_utc (id, sold) VALUES (2, '2026-03-01 00:30')")
    contains(stage.move(name, MAIN, COPY).stopped(), "in_utc", "time zone", "clone")


@scenario()
def large_rows_and_maintenance_do_not_stop_a_move(stage: Stage) -> None:
    limit, primaries = 4 << 20, [stage.admin(stage.cluster.primary(it)) for it in (MAIN, SECOND)]
    for admin in primaries:
        stage.callback(admin.run, f"SET GLOBAL max_allowed_packet = {admin.value('SELECT @@GLOBAL.max_allowed_packet')}")
        admin.run(f"SET GLOBAL max_allowed_packet = {limit}")
    name = stage.keyspace()
    session = stage.application(name)
    session.run("CREATE TABLE file (id INT PRIMARY KEY, hits INT, a LONGBLOB, b LONGBLOB)")
    move = stage.move(name, SECOND, COPY)
    move.wait("ready")
    session.run("/* job=nightly */ ANALYZE TABLE file", "optimize\ntable file", "REPAIR TABLE file")
    session.run("INSERT INTO file VALUES (1, 0, REPEAT('a', 3500000), REPEAT('b', 3500000))")
    move.do("switch")
    session.run("UPDATE file SET hits = 1")
    move.back_and_cancel()
    equal(session.rows("SELECT hits, LENGTH(a) + LENGTH(b) FROM file"), [(1, 7000000)], "the row")
    equal([it.value("SELECT @@GLOBAL.max_allowed_packet") for it in primaries], [limit] * 2, "the servers' limits")


@scenario(own_cluster=(2, 2), my_cnf=("lower_case_table_names=1",))
def names_with_capitals_move_between_servers_that_ignore_case(stage: Stage) -> None:
    name = stage.keyspace(prefix="Shop")
    # The agent gets to this schema only if it recognises the first.
    stock(stage)
    session, consumer = stage.application(name), Consumer(stage, f"{name}@keyspace", "*")
    session.run("CREATE TABLE Item (id INT PRIMARY KEY, n INT)", "INSERT INTO Item VALUES (1, 0)")
    move = stage.move(name, SECOND, COPY)
    move.wait("ready")
    for count, command in enumerate(("switch", "back", "cancel"), start=1):
        session.run("UPDATE ITEM SET n = n + 1")
        move.do(command)
        equal(session.value("SELECT n FROM item"), count, f"the row after {command}")
    equal(consumer.read(), "", "the stream's error")
    equal(consumer.text.count(f"### UPDATE `{name}`.`item`"), 3, "the stream's changes")
    move = move_item(stage, name, stock(stage, SECOND, "other"))
    session.run("UPDATE Item SET n = 4")
    move.do("switch")
    equal(session.value("SELECT n FROM item"), 4, "the row in the other keyspace")
    contains(consumer.read(), "a workflow switched")
