"""A consumer of a keyspace's log keeps the rows that change their replica set, or pass a unique value to another."""

import json
import re

from kit.cluster import MAIN, SECOND
from kit.expect import contains, equal, same_rows, until
from kit.stage import Stage, vschema_of

from cluster.fixtures.consumer import GTID, Consumer
from cluster.fixtures.copies import catch_up, plain_replica
from cluster.scenarios import scenario

CHANGE = r"### (INSERT|UPDATE|DELETE) .*\n(?:###.*\n)*?###   @1=(\d+)\n###   @2=(\d+)\n###   @3=(\d+)\n(?!### SET)"


def kept_rows(log: str) -> list[tuple[int, ...]]:
    """What a consumer has that keeps rows by their primary key."""
    rows = {}
    for verb, *row in re.findall(CHANGE, log):
        rows[row[0]] = None if verb == "DELETE" else tuple(map(int, row))
    return list(filter(None, rows.values()))


@scenario()
def a_consumer_keeps_rows_whose_sharding_key_changes(stage: Stage) -> None:
    """Team 1 is in the first shard, and team 4 in the second."""
    cluster, name = stage.cluster, stage.keyspace("--sharded", "--shards=2", "--replica-set", MAIN, "--replica-set", SECOND)
    cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(ticket=("team", "hash"))))
    replica = stage.enter_context(plain_replica(cluster, name, is_of_keyspace=True))
    replica.run("STOP REPLICA", "SET GLOBAL replica_exec_mode = IDEMPOTENT", "SET sql_log_bin = 0", f"CREATE DATABASE {name}", "START REPLICA")
    stage.apply(name, "CREATE TABLE ticket (id INT PRIMARY KEY, team INT, n INT)")
    session, consumer = stage.application(name), Consumer(stage, f"{name}@keyspace", "*")
    consumer.position.append(stage.admin(cluster.primary(SECOND)).value("SELECT @@GLOBAL.gtid_executed"))
    start = list(consumer.position)
    session.run("INSERT INTO ticket VALUES (1, 1, 0), (2, 4, 0), (3, 1, 0), (4, 4, 0)")
    session.run("UPDATE ticket SET team = 5 - team WHERE id <= 2")
    session.run("SET transaction_mode = 'multi'", "BEGIN", "INSERT INTO ticket VALUES (5, 1, 0), (6, 4, 0)", "UPDATE ticket SET n = 1 WHERE id > 2")
    session.run("UPDATE ticket SET team = 5 - team WHERE id > 2", "UPDATE ticket SET n = 2 WHERE id > 2", "COMMIT")
    wanted = session.rows("SELECT * FROM ticket")
    equal(consumer.read(), "", "the stream's error")
    same_rows(kept_rows(consumer.text), wanted, "the consumer's rows")
    catch_up(cluster, replica, (MAIN, SECOND))
    same_rows(replica.rows(f"SELECT * FROM {name}.ticket"), wanted, "the replica's rows")
    transactions = re.split("(?=GTID_NEXT= ')", consumer.text)
    for count in [at for at, it in enumerate(transactions) if "###" in it]:
        consumer.text = "".join(transactions[:count])
        consumer.position = start + re.findall(f"GTID_NEXT= '({GTID})'", consumer.text)
        equal(consumer.read(), "", "the stream's error")
        same_rows(kept_rows(consumer.text), wanted, f"the rows of a consumer that connects again after {count} transactions")


@scenario()
def a_replica_keeps_rows_that_pass_unique_values_between_replica_sets(stage: Stage) -> None:
    """Team 1 is in the first shard, and team 4 in the second."""
    cluster, name = stage.cluster, stage.keyspace("--sharded", "--shards=2", "--replica-set", MAIN, "--replica-set", SECOND)
    cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(member=("team", "hash"), note=("team", "hash"))))
    replica = stage.enter_context(plain_replica(cluster, name, is_of_keyspace=True))
    replica.run("STOP REPLICA", "SET GLOBAL replica_exec_mode = IDEMPOTENT", "SET sql_log_bin = 0", f"CREATE DATABASE {name}", "START REPLICA")
    session = stage.application(name)
    session.run(
        "CREATE TABLE member (id INT PRIMARY KEY, team INT NOT NULL, mail VARCHAR(20) UNIQUE, UNIQUE (team, id))",
        "CREATE TABLE note (id INT PRIMARY KEY, team INT NOT NULL, FOREIGN KEY (team, id) REFERENCES member (team, id) ON DELETE CASCADE)",
    )
    set_mail = "UPDATE member SET mail = '{}' WHERE id = {} AND team = {}".format
    for at, (one, other) in enumerate([(1, 4), (4, 1)]):
        a, b, c, d, e, f, g = range(10 * at, 10 * at + 7)
        rows = ((a, one), (b, other), (c, one), (e, one))
        session.run("INSERT INTO member VALUES " + ", ".join(f"({key}, {team}, 'é{key}')" for key, team in rows), f"INSERT INTO note VALUES ({c}, {one})")
        for statements in (
            (set_mail("swap", a, one), set_mail(f"E{a}", b, other), set_mail(f"é{b}", a, one)),
            (set_mail(f"new{c}", c, one), f"INSERT INTO member VALUES ({d}, {other}, 'é{c}')"),
            (f"INSERT INTO member VALUES ({f}, {one}, 'x{at}')", f"DELETE FROM member WHERE id = {f}", f"INSERT INTO member VALUES ({g}, {other}, 'x{at}')"),
        ):
            # The replica set that a transaction writes to first commits first.
            session.run("BEGIN", f"UPDATE member SET mail = mail WHERE team = {other}", *statements, "COMMIT")
    catch_up(cluster, replica, (MAIN, SECOND))
    for table in ("member", "note"):
        same_rows(replica.rows(f"SELECT * FROM {name}.{table}"), session.rows(f"SELECT * FROM {table}"), f"the replica's rows of {table}")

    session.run("DELETE FROM member WHERE id = 2 AND team = 1")
    catch_up(cluster, replica, (MAIN, SECOND))
    equal(replica.rows(f"SELECT id FROM {name}.note"), [(12,)], "the replica's notes")

    # A replica skips an UPDATE to a primary key that it still has, and would keep that row under its old key.
    session.run("BEGIN", *(f"UPDATE member SET id = {new} WHERE id = {old}" for old, new in ((0, 50), (1, 0), (50, 1))), "COMMIT")
    errors = "SELECT last_error_message FROM performance_schema.replication_connection_status"
    until("the replica has an error", lambda: "primary key" in replica.value(errors))


@scenario()
def a_moved_row_is_not_lost_behind_many_other_changes(stage: Stage) -> None:
    """The branch with the row's DELETE stays prepared while the other replica set goes on, and the consumer connects again."""
    cluster, name = stage.cluster, stage.keyspace("--sharded", "--shards=2", "--replica-set", MAIN, "--replica-set", SECOND)
    cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(ticket=("team", "hash"))))
    session, first, second = stage.application(name), stage.admin(), stage.admin(cluster.primary(SECOND))
    session.run("CREATE TABLE ticket (id INT PRIMARY KEY, team INT, n INT)", "INSERT INTO ticket VALUES (1, 4, 0)")
    consumer, commit = Consumer(stage, f"{name}@keyspace", "*"), "1" * 32
    consumer.position.append(second.value("SELECT @@GLOBAL.gtid_executed"))
    xid, record = f"'{commit}-0', 'gone', 5657682", "INSERT INTO vitrail.commit_decisions (id, participants) VALUES ('{}', '')".format
    second.run(f"XA START {xid}", f"DELETE FROM `{name}$80_`.ticket", record(commit), f"XA END {xid}", f"XA PREPARE {xid}")
    first.run(f"INSERT INTO `{name}$_80`.ticket VALUES (1, 1, 0)")
    first.run(f"CREATE PROCEDURE `{name}$_80`.fill() BEGIN DECLARE i INT DEFAULT 2; WHILE i < 10100 DO INSERT INTO ticket VALUES (i, 1, 0); SET i = i + 1; END WHILE; END")
    first.run(f"CALL `{name}$_80`.fill()")
    equal(consumer.read(), "", "the stream's error")
    second.run(f"XA COMMIT {xid}")
    equal(consumer.read(), "", "the stream's error")
    equal((1, 1, 0) in kept_rows(consumer.text), True, "whether the consumer has the moved row")


@scenario()
def a_consumer_does_not_silently_miss_a_cascade(stage: Stage) -> None:
    """MySQL cascades to `note` within a shard, and logs no row for that. The router cascades to `badge`, and that is logged."""
    cluster, name = stage.cluster, stage.keyspace("--sharded", "--shards=2", "--replica-set", MAIN, "--replica-set", SECOND)
    vschema = vschema_of(team=("id", "hash"), note=("team", "hash"), club=("id", "hash"), badge=("id", "hash"))
    cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema))
    session = stage.application(name)
    session.run(*(f"CREATE TABLE {it} (id INT PRIMARY KEY, n INT)" for it in ("team", "club")))
    for child, parent in (("note", "team"), ("badge", "club")):
        key = f"FOREIGN KEY ({parent}) REFERENCES {parent} (id) ON DELETE CASCADE ON UPDATE CASCADE"
        session.run(f"CREATE TABLE {child} (id INT PRIMARY KEY, {parent} INT NOT NULL, {key})")
        session.run(f"INSERT INTO {parent} VALUES (1, 0)", f"INSERT INTO {child} VALUES (2, 1)")
    consumers = [Consumer(stage, name + it, "*") for it in ("@keyspace", ":-80")]
    consumers[0].position.append(stage.admin(cluster.primary(SECOND)).value("SELECT @@GLOBAL.gtid_executed"))
    session.run("UPDATE team SET n = 1", "DELETE FROM club WHERE id = 1")
    equal([it.read() for it in consumers], ["", ""], "the streams' errors")
    session.run("DELETE FROM team WHERE id = 1")
    for it in consumers:
        contains(it.read(), "+without_cascades")
        it.user += "+without_cascades"
        equal((it.read(), it.text.count("### DELETE")), ("", 3), "the error and the deleted rows of a client that needs no cascades")


@scenario()
def a_stream_that_lags_behind_ddl_knows_the_keys_of_its_time(stage: Stage) -> None:
    cluster, name = stage.cluster, stage.keyspace("--sharded", "--shards=2", "--replica-set", MAIN, "--replica-set", SECOND)
    vschema = vschema_of(team=("id", "hash"), note=("team", "hash"), member=("team", "hash"))
    cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema))
    session = stage.application(name)
    session.run(
        "CREATE TABLE team (id INT PRIMARY KEY)",
        "CREATE TABLE note (id INT PRIMARY KEY, team INT NOT NULL, CONSTRAINT owner FOREIGN KEY (team) REFERENCES team (id) ON DELETE CASCADE)",
        "CREATE TABLE member (id INT PRIMARY KEY, team INT NOT NULL, mail VARCHAR(20) UNIQUE)",
        "INSERT INTO team VALUES (1), (2), (3)",
        "INSERT INTO member VALUES (1, 4, 'a')",
    )
    keys = f"SELECT COUNT(*) FROM vitrail.key_history WHERE keyspace = '{name}' AND gone_us IS NULL"
    primaries = [stage.admin(cluster.primary(it)) for it in (MAIN, SECOND)]
    until("the keys are noted", lambda: [it.value(keys) for it in primaries] == [2, 2])

    def consumer() -> Consumer:
        made = Consumer(stage, f"{name}@keyspace", "*")
        made.position.append(primaries[1].value("SELECT @@GLOBAL.gtid_executed"))
        return made

    early = consumer()
    # The first replica set commits first, so the value is taken before it is freed.
    session.run("BEGIN", "INSERT INTO team VALUES (5)", "UPDATE member SET mail = 'b' WHERE team = 4", "INSERT INTO member VALUES (2, 1, 'a')", "COMMIT")
    session.run("DELETE FROM team WHERE id = 1")
    live = consumer()
    session.run("ALTER TABLE note DROP FOREIGN KEY owner", "ALTER TABLE member DROP KEY mail", "DELETE FROM team WHERE id = 2")
    equal(live.read(), "", "the error of a stream that has passed the DDL")
    until("the keys are gone", lambda: [it.value(keys) for it in primaries] == [0, 0])
    contains(early.read(), "+without_cascades")
    equal(early.text.count(f"### DELETE FROM `{name}`.`member`"), 2, "the rows that were sent again")

    early = consumer()
    key = "ADD CONSTRAINT brief FOREIGN KEY (team) REFERENCES team (id) ON DELETE CASCADE"
    session.run(f"ALTER TABLE note {key}", "DELETE FROM team WHERE id = 3", "ALTER TABLE note DROP FOREIGN KEY brief")
    contains(early.read(), "+without_cascades")
