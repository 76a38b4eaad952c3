"""Schema changes and shardings with other sessions and servers than the default ones."""

import struct
import time
from concurrent.futures import ThreadPoolExecutor

from kit.cluster import MAIN, SECOND, USER
from kit.expect import Cases, contains, equal, expect, fails, until
from kit.faults import frozen
from kit.session import HOST, Session
from kit.stage import Stage, vschema_of
from kit.workflow import Workflow
from pymysql.constants import CLIENT, COMMAND

from cluster.fixtures.holds import global_setting
from cluster.fixtures.twins import Twins
from cluster.scenarios import scenario

POSTPONED = "SET ddl_strategy = 'vitess --postpone-completion'"
DIVERGES = "replicas differ"


def connect(stage: Stage, keyspace: str, **options: object) -> Session:
    port, password = min(stage.cluster.routers.values()), stage.cluster.password
    return stage.enter_context(Session(host=HOST, port=port, user=USER, password=password, database=keyspace, **options))


def run_prepared(session: Session, sql: str) -> None:
    """By the binary protocol, for which PyMySQL has no interface."""
    connection = session.connection
    connection._execute_command(COMMAND.COM_STMT_PREPARE, sql)
    statement = connection._read_packet().get_all_data()[1:5]
    connection._execute_command(COMMAND.COM_STMT_EXECUTE, statement + struct.pack("<BI", 0, 1))
    connection._read_packet()


@scenario()
def a_timestamp_key_finds_its_row_outside_utc(stage: Stage) -> None:
    twins = Twins(stage)
    twins.run(
        "SET time_zone = '-03:30'",
        "CREATE TABLE t (id INT, taken TIMESTAMP(2) NOT NULL, n INT, day DATE AS (DATE(taken)) STORED COMMENT 'vitrail_one_time_zone', PRIMARY KEY (id, taken))",
    )

    def write(number: int) -> None:
        rows = f"({number}, '2026-03-01 23:00:00.5', 0), (-{number}, '2026-03-02', 0)"
        twins.run("DELETE FROM t WHERE id < 0", "UPDATE t SET n = n + 1", f"INSERT INTO t (id, taken, n) VALUES {rows}")

    write(1)
    with global_setting(twins.admin, "time_zone", "-03:30"):
        workflow = twins.alter("t", "FORCE")
        workflow.wait("ready")
        for number, command in ((2, "switch"), (3, "back")):
            write(number)
            workflow.do(command)
            twins.check("t")
        workflow.finish("cancel")
        workflow = stage.shard(twins.name, vschema_of(t=("id", "hash")))
        workflow.wait("ready")
        write(4)
        workflow.switch_and_complete()
    twins.check_shards("t")


@scenario(own_cluster=(1, 2), my_cnf=("lower_case_table_names=1", "max_allowed_packet=4M"))
def names_in_any_case_and_large_rows_are_followed(stage: Stage) -> None:
    name = stage.keyspace(prefix="Shop")
    session = stage.application(name)
    session.run("CREATE TABLE Orders (id INT PRIMARY KEY, n INT, body LONGTEXT)", "INSERT INTO Orders VALUES (1, 0, ''), (4, 0, REPEAT('x', 3900000))")
    count = 0
    for start in (lambda: stage.alter(name, "Orders", "MODIFY n BIGINT"), lambda: stage.shard(name, vschema_of(Orders=("id", "hash")))):
        workflow = start()
        workflow.wait("ready")
        with fails("is copying"):
            session.run("TRUNCATE ORDERS")
        session.run("/* nightly */ ANALYZE TABLE Orders", "OPTIMIZE\nTABLE Orders")
        for command in ("switch", "back", "switch"):
            session.run("UPDATE Orders SET n = n + 1")
            count += 1
            workflow.do(command)
            equal(session.rows("SELECT n, LENGTH(body) FROM Orders WHERE id = 4"), [(count, 3900000)], f"the row after {command}")
        workflow.do("complete")


@scenario()
def ddl_in_another_character_set_is_seen(stage: Stage) -> None:
    name, admin = stage.keyspace(), stage.admin()
    for charset, table in (("latin1", "größe"), ("sjis", "チ表")):
        stage.application(name).run(f"CREATE TABLE {table} (id INT PRIMARY KEY)")
        workflow = stage.alter(name, table, "FORCE")
        workflow.wait("ready")
        with fails("is copying"):
            connect(stage, name, charset=charset).run(f"TRUNCATE {table}")
        admin.connection.set_character_set(charset)
        admin.run(f"TRUNCATE {name}.{table}")
        contains(workflow.stopped(), "DDL")


@scenario()
def a_copy_has_the_values_of_the_sessions_own_alter_table(stage: Stage) -> None:
    twins, cases = Twins(stage), Cases()
    changes = (
        ("time_zone = '+09:00'", "MODIFY d TIMESTAMP(3) NULL, ADD x TIMESTAMP NULL DEFAULT '2020-01-01'"),
        ("time_zone = '+09:00'", "ADD x INT DEFAULT (HOUR(ts)), ADD y VARCHAR(9) DEFAULT (LOWER(s))"),
        ("sql_mode = 'TIME_TRUNCATE_FRACTIONAL'", "MODIFY d DATETIME, ADD x DATE NOT NULL"),
        ("sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES'", r"""ADD "x" REAL, ADD y CHAR(20) DEFAULT ("s" || '!'), ADD z CHAR(3) DEFAULT '\n'"""),
        ("lc_time_names = 'de_DE', character_set_connection = latin1", "ADD x CHAR(20) DEFAULT (DATE_FORMAT(d, '%M'))"),
        ("explicit_defaults_for_timestamp = OFF, time_zone = '+02:00'", "ADD x TIMESTAMP DEFAULT '2020-01-01'"),
    )
    for number, (settings, clauses) in enumerate(changes):
        for way in ("router", "file"):
            table = f"{way}{number}"
            statements = (f"SET {settings}", f"ALTER TABLE {table} {clauses}")
            with cases.case(f"{way}: {clauses}"):
                twins.run(
                    f"CREATE TABLE {table} (id INT PRIMARY KEY, d DATETIME(3), ts TIMESTAMP NULL, s VARCHAR(9))",
                    f"INSERT INTO {table} VALUES (1, '2026-01-01 01:00:00.9', '2026-01-01', 'Old')",
                )
                if way == "router":
                    stage.application(twins.name).run(POSTPONED, *statements)
                else:
                    stage.apply(twins.name, "; ".join(statements), "--postpone", "--no-wait")
                workflow = Workflow(stage.cluster, f"{twins.name}.{table}")
                workflow.wait("ready")
                twins.run(f"UPDATE {table} SET s = 'New'")
                workflow.switch_and_complete()
                stage.application(twins.twin).run(*statements)
                twins.check(table)
    cases.finish()


@scenario()
def a_new_unique_key_is_checked_over_all_shards(stage: Stage) -> None:
    for sets in ((MAIN,), (MAIN, SECOND)):
        name = stage.keyspace("--sharded", "--shards=4", *(f"--replica-set={it}" for it in sets))
        session, alter = stage.application(name), "ALTER TABLE t ADD UNIQUE (mail)"
        session.run(
            "CREATE TABLE t (id INT PRIMARY KEY, mail VARCHAR(9))",
            "ALTER VSCHEMA ON t ADD VINDEX hash(id) USING hash",
            "INSERT INTO t VALUES (1, 'same'), (4, 'SAME'), (2, NULL), (6, NULL)",
        )
        with fails("(1062,"):
            session.run(POSTPONED, alter)
        for option in ("--postpone", "--strategy=direct"):
            with fails("Duplicate entry"):
                stage.apply(name, alter, option)
        for renaming in ("CHANGE mail post VARCHAR(9) UNIQUE", "RENAME COLUMN mail TO post, ADD UNIQUE (post)"):
            with fails("(1062,"):
                stage.application(name).run(f"ALTER TABLE t {renaming}")
            with fails("Duplicate entry"):
                stage.apply(name, f"ALTER TABLE t {renaming}", "--strategy=direct")
        other = stage.application(name)
        unenforceable = "ALTER TABLE t ADD UNIQUE u ((LOWER(mail)))"
        with fails("(1235,", "unenforced_keys"):
            other.run(unenforceable)
        with fails("unenforced_keys"):
            stage.apply(name, unenforceable, "--strategy=direct")
        with fails("(1062,"):
            other.run("ALTER TABLE t ADD c VARCHAR(9) AS (mail), ADD UNIQUE u (c)")
        for clause in ("ADD e INT AS (id + 1), ADD UNIQUE u (e)", "ADD UNIQUE u (id, (LOWER(mail)))", "ADD d INT, ADD UNIQUE u (d, mail)"):
            other.run(f"ALTER TABLE t {clause}")
            equal(other.rows("SHOW WARNINGS"), [], f"the warnings after {clause}")
            other.run("ALTER TABLE t DROP KEY u")
        other.run("ALTER TABLE t DROP d, DROP e", "CREATE TABLE word (w VARCHAR(9) PRIMARY KEY)")
        other.run("ALTER VSCHEMA ON word ADD VINDEX words(w) USING unicode_loose_xxhash", "INSERT INTO word VALUES ('a')")
        for charset in ("BYTE", "ASCII", "UNICODE"):
            with fails("another type or collation"):
                other.run(f"ALTER TABLE word MODIFY w VARCHAR(9) {charset}")
        other.run("CREATE TABLE pair (id INT PRIMARY KEY, n INT)", "ALTER VSCHEMA ON pair ADD VINDEX hash(id)")
        other.run("INSERT INTO pair VALUES (1, 7), (4, 7)")
        for column in ("SERIAL", "INT2 UNIQUE", "DECIMAL(9, 2) UNIQUE", "DOUBLE UNIQUE"):
            with fails("(1062,"):
                other.run(f"ALTER TABLE pair MODIFY n {column}")
            with fails("Duplicate entry"):
                stage.apply(name, f"ALTER TABLE pair MODIFY n {column}", "--strategy=direct")
        # In a binary column, only identical texts are duplicates.
        to_blob = "ALTER TABLE pair MODIFY note VARBINARY(9), ADD UNIQUE (note)"
        other.run("ALTER TABLE pair ADD note VARCHAR(9) DEFAULT 'same'")
        with fails("(1062,"):
            other.run(to_blob)
        with fails("Duplicate entry"):
            stage.apply(name, to_blob, "--strategy=direct")
        other.run("UPDATE pair SET note = 'SAME' WHERE id = 4", to_blob)
        other.run("CREATE TABLE child (id INT PRIMARY KEY, parent INT)", "ALTER VSCHEMA ON child ADD VINDEX hash(id)")
        with fails("1239"):
            other.run("ALTER TABLE child ADD FOREIGN KEY (id) REFERENCES t (id, mail)")
        session.run("DELETE FROM t WHERE id = 4", alter, "INSERT INTO t VALUES (4, 'same')")
        workflow = Workflow(stage.cluster, f"{name}.t", sets)
        with fails("Duplicate entry"):
            workflow.do("switch")
        session.run("UPDATE t SET mail = 'other' WHERE id = 4")
        workflow.do("resume")
        workflow.switch_and_complete()


@scenario()
def no_snapshot_reads_a_copy_that_lacked_changes(stage: Stage) -> None:
    name = stage.keyspace()
    own, other = stage.application(name), stage.keyspace()
    readers = [own, stage.application(f"{name}@replica"), stage.application(other)]
    bystander, stranger = stage.application(name), stage.application(other)
    own.run("CREATE TABLE t (id INT PRIMARY KEY, n INT)", "INSERT INTO t VALUES (1, 0)", "CREATE TABLE u (id INT PRIMARY KEY)")
    workflow = stage.alter(name, "t", "MODIFY n BIGINT")
    workflow.wait("ready")
    for number, (command, source) in enumerate((("switch", "t"), ("back", "t"), ("switch", "v")), start=1):
        if source == "v":
            own.run("CREATE VIEW v AS SELECT n FROM t")
        with frozen(stage.cluster.victims("engine")):
            own.run(f"UPDATE t SET n = {number}")
            for session in (*readers, bystander, stranger):
                session.run("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        workflow.do(command)
        # Once this is answered, the router knows of the switch.
        equal(stage.application(name).value("SELECT n FROM t"), number, "the row after the switch")
        readers[2].run(f"USE {name}" if command == "back" else "DO 0")
        for session in readers:
            with fails("1213"):
                session.run(f"SELECT n FROM {name}.{source}")
        readers[2].run(f"USE {other}")
        stranger.run(f"SELECT '{name}' AS t, 1 AS {name}_id", "COMMIT")
        if source == "t":
            bystander.run("SELECT * FROM u", "COMMIT")


@scenario()
def what_replicas_would_compute_differently_is_refused(stage: Stage) -> None:
    name, cases = stage.keyspace(), Cases()
    session, add = stage.application(name), "ALTER TABLE t ADD id SERIAL"
    session.run("CREATE TABLE t (n INT)", "INSERT INTO t VALUES (0), (7)", "CREATE TABLE keyed (n INT PRIMARY KEY)", "INSERT INTO keyed VALUES (1), (2)")
    for statements in (
        (add,),
        (f"{add}, ALGORITHM=COPY",),
        ("ALTER TABLE t MODIFY n SERIAL",),
        ("LOCK TABLES t WRITE", add),
        (f"SET @s = '{add}'", "PREPARE s FROM @s", "EXECUTE s"),
        (f"PREPARE s FROM '{add}'; EXECUTE s",),
        ("CREATE TABLE u (n INT); BEGIN; INSERT INTO u VALUES (1); ALTER TABLE u ADD id SERIAL",),
        (f"CREATE PROCEDURE p() {add}",),
        ("SET div_precision_increment = 9", "ALTER TABLE t ADD x DOUBLE AS (n / 3) STORED"),
        ("ALTER TABLE keyed ADD g CHAR(30) AS (n / 3) STORED", "SET div_precision_increment = 9; ALTER TABLE keyed MODIFY n BIGINT"),
        ("SET insert_id = 9", "ALTER TABLE keyed ADD id SERIAL, ALGORITHM=COPY"),
    ):
        with cases.case(str(statements)), connect(stage, name, client_flag=CLIENT.MULTI_STATEMENTS) as other, fails(DIVERGES):
            other.run(*statements)
    cases.finish()
    with fails(DIVERGES):
        run_prepared(session, add)
    with fails(DIVERGES):
        stage.apply(name, add, "--strategy=direct")
    session.run("ALTER TABLE keyed ADD id SERIAL, ALGORITHM=COPY")
    session.run("CREATE TEMPORARY TABLE t (n INT)", "INSERT INTO t VALUES (1)", add, "DROP TEMPORARY TABLE t")
    session.run("UPDATE t SET n = n + 1", "ALTER TABLE t MODIFY n SERIAL", "TRUNCATE u")
    stage.apply(name, "ALTER TABLE u ADD id SERIAL")


@scenario()
def an_online_change_does_not_block_in_silence(stage: Stage) -> None:
    name = stage.keyspace()
    session, alter = connect(stage, name, client_flag=CLIENT.MULTI_STATEMENTS), "ALTER TABLE t FORCE"
    numbers = "WITH RECURSIVE d (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM d WHERE i < 145) SELECT a.i * 1000 + b.i FROM d a, d b"
    session.run("CREATE TABLE t (id INT PRIMARY KEY)", f"INSERT INTO t {numbers}", "CREATE PROCEDURE p() DO 0")
    contains(stage.cluster.run_vtctl("schema", "apply", "--keyspace", name, "--sql", alter, "--no-wait").stderr, "may block writes")
    # It runs after the first one.
    stage.apply(name, "DROP TABLE IF EXISTS missing")
    with fails("nothing was started", "does not exist"):
        stage.alter(name, "missing", "FORCE")
    stage.cluster.vtctl("keyspace", "set", name, "--ddl-strategy=online")
    for send in (
        lambda: session.run("CALL p()", "SET @a = 1", alter),
        lambda: session.run(f"PREPARE s FROM '{alter}'", "EXECUTE s; DEALLOCATE PREPARE s"),
        lambda: run_prepared(session, alter),
    ):
        send()
        workflow = Workflow(stage.cluster, f"{name}.t")
        equal(workflow.show()["state"], "switched", "the workflow of the statement")
        workflow.finish("complete")
    session.run("CREATE TEMPORARY TABLE t (id INT)", alter)
    equal(stage.cluster.vtctl("workflow", "list"), [], "the workflows for a temporary table")


@scenario(own_cluster=(1, 2))
def a_slow_server_ends_no_workflow_and_no_check(stage: Stage) -> None:
    cluster, name = stage.cluster, stage.keyspace()
    session = stage.application(name)
    session.run(*(f"CREATE TABLE {it} (id INT PRIMARY KEY)" for it in "abcd"), "LOCK TABLES a WRITE, b WRITE, c WRITE, d WRITE")
    with ThreadPoolExecutor(4) as pool:
        starting = [pool.submit(stage.alter, name, it, "FORCE") for it in "abcd"]
        # The fault is a lock that lasts this long.
        time.sleep(9)
        session.run("UNLOCK TABLES")
        workflows = [it.result() for it in starting]
    for workflow in workflows:
        workflow.wait("ready")
    engines = set(cluster.victims("engine"))
    with frozen(cluster.victims("mysqld")):
        until("a probe is missed", lambda: any(it["report"]["mysqld"] != "running" for it in cluster.vtctl("replica-set", "show", MAIN)["tablets"]))
    workflows[0].do("switch")
    expect(set(cluster.victims("engine")) == engines, "the workflows' processes were started again")
