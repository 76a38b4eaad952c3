"""Clients of the binary log read across workflows."""

import itertools
import json
import re

from kit.cluster import MAIN, SECOND
from kit.expect import contains, equal, expect, same_rows, until
from kit.faults import kill
from kit.stage import Stage, vschema_of
from kit.workflow import Workflow

from cluster.fixtures.consumer import GTID, Consumer
from cluster.fixtures.copies import catch_up, plain_replica, position
from cluster.fixtures.shop import Shop
from cluster.fixtures.twins import definition
from cluster.scenarios import scenario


@scenario()
def a_consumer_is_away_through_two_failovers_and_a_sharding(stage: Stage) -> None:
    """It gets every insert once and no copied row. At each switch it gets an error, again and again until it accepts the switch."""
    cluster, shop = stage.cluster, Shop(stage)
    consumer = Consumer(stage, shop.name, "*")
    with shop.load(expects_faults=True) as load:
        workflow = shop.ready("shard")
        for command in ("switch", "back", "switch"):
            if command == "switch":
                kill(cluster.victims("mysqld"))
                cluster.heal()
            workflow.do(command)
            load.goes_on()
        workflow.finish("complete")
    for _ in range(3):
        errors = [consumer.read(), consumer.read()]
        contains(errors[0], "a workflow switched")
        equal(errors[1], errors[0], "the error of a consumer that connects again")
        consumer.position += re.findall(GTID, errors[0])[:1]
    equal(consumer.read(), "", "the error after the last switch")
    inserts = re.findall(rf"INSERT INTO `{shop.name}(?:\$\w+)?`.`ledger`\n### SET\n.*\n.*\n### +@3=(\d+)", consumer.text)
    same_rows([(int(it),) for it in inserts], stage.application(shop.name).rows("SELECT serial FROM ledger"), "inserts in the stream")
    shop.check("shard", is_switched=True)


@scenario()
def a_consumer_with_rights_in_one_keyspace_is_refused(stage: Stage) -> None:
    """A stream is of a whole replica set, so it would have the rows of the other keyspace."""
    own, other = Shop(stage), Shop(stage)
    consumer = Consumer(stage, own.name, own.name)
    other.ready("alter").switch_and_complete()
    other.run(other.change(100, n=1))
    contains(consumer.read(), "lacks the right read,stream")
    expect("###" not in consumer.text, f"the stream has rows: {consumer.text[-2000:]}")


@scenario()
def a_stream_of_two_replica_sets_has_one_alter_between_the_rows(stage: Stage) -> None:
    cluster, numbers = stage.cluster, itertools.count()
    name = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
    cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(t=("id", "hash"))))
    session, columns = stage.application(name), "id INT PRIMARY KEY, n INT, KEY (n)"
    session.run(f"CREATE TABLE t ({columns})")
    homes = [(it["replica_set"], f"{name}${it['range'].replace('-', '_')}") for it in cluster.vtctl("shard", "list", name)]
    # The id 1 lies in the first shard, and 4 in the second.
    session.run("INSERT INTO t VALUES (1, 0), (4, 0)")

    def switch(command: str, late: int) -> None:
        """One replica set switches late, and meanwhile both get writes."""
        with cluster.admin(cluster.primary(homes[late][0])) as blocker, cluster.admin(cluster.primary(homes[1 - late][0])) as early:
            before = definition(early, homes[1 - late][1], "t")
            blocker.run("BEGIN", f"SELECT * FROM `{homes[late][1]}`.t FOR UPDATE")
            workflow.do(command, "--no-wait")
            until("one replica set has switched", lambda: definition(early, homes[1 - late][1], "t") != before)
            for server, (_, schema) in ((early, homes[1 - late]), (blocker, homes[late])):
                server.run(f"UPDATE `{schema}`.t SET n = {next(numbers)} + n + 1", "COMMIT")
        workflow.wait("switched" if command == "switch" else "ready")
        session.run("UPDATE t SET n = n + 1")

    with plain_replica(cluster, name, is_of_keyspace=True) as replica:
        replica.run("STOP REPLICA", f"CREATE DATABASE {name}", f"CREATE TABLE {name}.t ({columns})", f"INSERT INTO {name}.t VALUES (1, 0), (4, 0)")
        replica.run("START REPLICA")
        consumer, start = Consumer(stage, f"{name}@keyspace", "*"), [position(cluster, name).replace("\n", "")]
        workflow = stage.alter(name, "t", "MODIFY n BIGINT FIRST", (MAIN, SECOND))
        workflow.wait("ready")
        for command, late in (("switch", 0), ("back", 1), ("switch", 1)):
            switch(command, late)
            catch_up(cluster, replica, (MAIN, SECOND))
            same_rows(replica.rows(f"SELECT * FROM {name}.t"), session.rows("SELECT * FROM t"), f"the replica's rows after {command}")
            equal(definition(replica, name, "t"), definition(stage.admin(cluster.primary(homes[0][0])), homes[0][1], "t"), "its definition")
        workflow.finish("complete")

    def changes_after(gtids: list[str]) -> list[tuple[str, list[str]]]:
        consumer.position, consumer.text = list(gtids), ""
        equal(consumer.read(), "", "the consumer's error")
        parts = re.split(f"GTID_NEXT= '({GTID})'", consumer.text)
        return [(gtid, re.findall(r"(?m)^(?:###.*|ALTER TABLE.*)", text)) for gtid, text in zip(parts[1::2], parts[2::2], strict=True)]

    whole = changes_after(start)
    alters = [at for at, (_, lines) in enumerate(whole) if "ALTER" in "".join(lines)]
    equal(len(alters), 3, "the number of ALTERs")
    for end in (at + step for at in alters for step in (0, 1, 2)):
        rest = changes_after(start + [gtid for gtid, _ in whole[:end]])
        equal([it for it in rest if it[1]], [it for it in whole[end:] if it[1]], f"the changes after a new connection at transaction {end}")


@scenario()
def a_late_consumer_gets_each_change_of_former_reference_tables_once(stage: Stage) -> None:
    name, numbers = stage.keyspace(), itertools.count(1)
    session = stage.application(name)
    session.run("CREATE TABLE One (id INT PRIMARY KEY)", "CREATE TABLE other (id INT PRIMARY KEY)")
    consumer = Consumer(stage, f"{name}@keyspace", "*")
    for sharded, reference in (("One", "other"), ("other", "One")):
        vschema = vschema_of(**{sharded: ("id", "hash")})
        vschema["tables"][reference] = {"type": "reference"}
        workflow = stage.shard(name, vschema)
        for command in ("switch", "back", "switch", "complete"):
            workflow.do(command)
            for table in ("One", "other"):
                session.run(f"INSERT INTO {table} VALUES {', '.join(f'({next(numbers)})' for _ in range(8))}")
    equal(consumer.read(), "", "the consumer's error")
    same_rows([(int(it),) for it in re.findall(r"### +@1=(\d+)", consumer.text)], [(it,) for it in range(1, next(numbers))], "the inserts")


@scenario()
def a_replica_of_a_stream_gets_the_same_values_or_stops(stage: Stage) -> None:
    cluster, name = stage.cluster, stage.keyspace()
    session = stage.application(name)
    with plain_replica(cluster, name) as replica:
        replica.run(f"CREATE DATABASE IF NOT EXISTS {name}", "SET time_zone = '+00:00'")
        session.run(
            "SET sql_mode = ''",
            "CREATE TABLE t (id INT PRIMARY KEY, made TIMESTAMP NULL, price DECIMAL(8, 3), word VARCHAR(9), never DATE DEFAULT '0000-00-00', "
            "g INT AS (id * 2) STORED, KEY by_price (price), KEY by_word (word)) CHARSET latin1",
            "INSERT INTO t (id, made, price, word) VALUES (1, '2026-06-30 22:00:00', 1.125, 'né')",
            "SET time_zone = '+05:30', sql_mode = 'STRICT_ALL_TABLES,NO_ZERO_DATE,REAL_AS_FLOAT,PIPES_AS_CONCAT'",
            "SET character_set_connection = latin1",
            "SET @@ddl_strategy = 'vitess --postpone-completion'",
        )

        def started(clauses: str) -> Workflow:
            session.run(f"ALTER TABLE t {clauses}")
            return Workflow(cluster, f"{name}.t", (MAIN,))

        for clauses, commands in (
            ("MODIFY price DECIMAL(20, 6), DROP KEY by_price", ("switch", "back", "switch")),
            ("MODIFY made DATETIME, ADD since TIMESTAMP NULL DEFAULT '2020-02-02 02:02:02'", ("switch",)),
            ("CONVERT TO CHARACTER SET utf8mb4, ADD tenth REAL DEFAULT 0.1, ADD twice TEXT DEFAULT (id || HEX('é'))", ("switch",)),
        ):
            workflow = started(clauses)
            for command in commands:
                workflow.do(command)
                catch_up(cluster, replica)
                admin = stage.admin()
                admin.run("SET time_zone = '+00:00'")
                same_rows(replica.rows(f"SELECT * FROM {name}.t"), admin.rows(f"SELECT * FROM {name}.t"), f"the replica's rows after {clauses}")
                equal(definition(replica, name, "t"), definition(admin, name, "t"), "its definition")
            workflow.finish("complete")
    for clauses, commands in (("ADD added DATETIME(6) DEFAULT NOW(6), FORCE", ()), ("ADD n INT, FORCE", ("switch", "back")), ("MODIFY g BIGINT", ("switch", "back"))):
        consumer, workflow = Consumer(stage, name, "*"), started(clauses)
        for command in commands:
            workflow.do(command)
            equal(consumer.read(), "", f"the consumer's error after {command}")
        workflow.switch_and_complete()
        contains(consumer.read(), "a workflow switched")
    # After `back`, the table has generated values that a replica would compute in another time zone.
    session.run("CREATE TABLE days (id INT PRIMARY KEY, made TIMESTAMP NULL, day DATE AS (DATE(made)) STORED COMMENT 'vitrail_one_time_zone')")
    session.run("INSERT INTO days (id, made) VALUES (1, '2026-01-02 01:00:00')", "ALTER TABLE days FORCE")
    consumer, workflow = Consumer(stage, name, "*"), Workflow(cluster, f"{name}.days", (MAIN,))
    workflow.do("switch")
    equal(consumer.read(), "", "the consumer's error after the switch")
    workflow.back_and_cancel()
    contains(consumer.read(), "a workflow switched")


@scenario()
def a_replica_of_a_sharded_keyspace_converts_with_the_settings_of_the_session(stage: Stage) -> None:
    cluster, sets = stage.cluster, (MAIN, SECOND)
    name = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
    cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(t=("id", "hash"))))
    session, columns = stage.application(name), "id INT PRIMARY KEY, made TIMESTAMP NULL, word VARCHAR(9)"
    session.run(f"CREATE TABLE t ({columns}) CHARSET latin1")
    with plain_replica(cluster, name, is_of_keyspace=True) as replica:
        replica.run("STOP REPLICA", f"CREATE DATABASE {name}", f"CREATE TABLE {name}.t ({columns}) CHARSET latin1", "START REPLICA")
        replica.run("SET time_zone = '+05:30'")
        session.run(
            "INSERT INTO t VALUES (1, '2026-06-30 22:00:00', 'né'), (4, '2026-01-01 00:00:00', 'a')",
            "SET time_zone = '+05:30', sql_mode = 'STRICT_ALL_TABLES,REAL_AS_FLOAT,PIPES_AS_CONCAT'",
            "SET character_set_connection = latin1",
            "SET @@ddl_strategy = 'vitess --postpone-completion'",
        )
        for clauses in (
            "MODIFY made DATETIME, ADD since TIMESTAMP NULL DEFAULT '2020-02-02 02:02:02'",
            "CONVERT TO CHARACTER SET utf8mb4, ADD tenth REAL DEFAULT 0.1, ADD twice TEXT DEFAULT (id || HEX('é'))",
        ):
            session.run(f"ALTER TABLE t {clauses}")
            workflow = Workflow(cluster, f"{name}.t", sets)
            workflow.do("switch")
            catch_up(cluster, replica, sets)
            same_rows(replica.rows(f"SELECT * FROM {name}.t"), session.rows("SELECT * FROM t"), f"the replica's rows after {clauses}")
            workflow.finish("complete")


@scenario(own_cluster=(1, 2), my_cnf=("binlog_transaction_compression=ON",))
def a_compressed_xa_transaction_ends_the_stream_before_its_rows(stage: Stage) -> None:
    name = stage.keyspace()
    session = stage.application(name)
    session.run("CREATE TABLE t (id INT PRIMARY KEY)")
    consumer = Consumer(stage, name, "*")
    session.run("INSERT INTO t VALUES (1)", "XA START 'x'", "INSERT INTO t VALUES (2)", "XA END 'x'", "XA PREPARE 'x'", "XA ROLLBACK 'x'")
    error = consumer.read()
    equal(re.findall(r"### +@1=(\d+)", consumer.text), ["1"], "the rows in the stream")
    contains(error, "compressed XA transaction")


@scenario(own_cluster=(2, 2), my_cnf=("binlog_row_metadata=MINIMAL",))
def a_row_that_changes_its_replica_set_is_not_lost_with_minimal_metadata(stage: Stage) -> None:
    name = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
    stage.cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(t=("place", "hash"))))
    session = stage.application(name)
    session.run("CREATE TABLE t (id INT PRIMARY KEY, place INT)")
    consumer = Consumer(stage, f"{name}@keyspace", "*")
    # The places 1 and 4 lie in different shards. Two rows move in opposite directions, so one arrives before it has left.
    session.run("INSERT INTO t VALUES (1, 1), (2, 4)", "BEGIN", "UPDATE t SET place = 4 WHERE id = 1", "UPDATE t SET place = 1 WHERE id = 2", "COMMIT")
    equal(consumer.read(), "", "the stream's error")
    rows = {}
    for verb, key, place in re.findall(r"### (INSERT|DELETE) .*\n.*\n### +@1=(\d+).*\n### +@2=(\d+)", consumer.text):
        rows[key] = place if verb == "INSERT" else None
    equal(rows, {"1": "4", "2": "1"}, "the consumer's rows")
    # A mysqld that has not been restarted since an upgrade still has the setting.
    for replica_set in (MAIN, SECOND):
        for _, server in stage.cluster.servers(replica_set):
            server.run("SET GLOBAL binlog_row_metadata = MINIMAL")
    session.run("BEGIN", "UPDATE t SET place = 1 WHERE id = 1", "UPDATE t SET place = 4 WHERE id = 2", "COMMIT")
    contains(consumer.read(), "binlog_row_metadata = MINIMAL")


@scenario()
def a_replica_of_a_keyspace_computes_generated_columns_in_the_writers_settings(stage: Stage) -> None:
    name = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
    stage.cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(t=("id", "hash"))))
    session = stage.application(name)
    with plain_replica(stage.cluster, name, is_of_keyspace=True) as replica:
        replica.run(f"CREATE DATABASE {name}")
        session.run(
            "CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP NULL, due DATETIME, hour INT AS (HOUR(at)) STORED COMMENT 'vitrail_one_time_zone', day DATE AS (DATE(due)) STORED)",
            "SET time_zone = '+09:00', sql_mode = ''",
        )
        # The second INSERT is a transaction on both replica sets.
        for ids in ((2,), (1, 4)):
            session.run("INSERT INTO t (id, at, due) VALUES " + ", ".join(f"({it}, '2026-01-01 03:00', '0000-00-00')" for it in ids))
        session.run("BEGIN", "UPDATE t SET due = NULL WHERE id = 2", "SET sql_mode = 'ANSI_QUOTES'", "SAVEPOINT a")
        session.run("UPDATE t SET due = '0000-00-00' WHERE id = 2", "COMMIT")
        catch_up(stage.cluster, replica, (MAIN, SECOND))
        same_rows(replica.rows(f"SELECT id, hour, day + 0 FROM {name}.t"), [(it, 3, 0) for it in (1, 2, 4)], "the replica's rows")
