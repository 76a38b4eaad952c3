"""After the switch of a move, nobody reads the old copy, and nobody reads the new one while it is incomplete."""

import os
import re
import struct
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from kit.cluster import MAIN, SECOND, USER
from kit.expect import PATIENCE_SECONDS, Cases, contains, equal, expect, fails, until
from kit.session import HOST, Session
from kit.stage import Stage
from kit.workflow import Workflow
from pymysql.constants import CLIENT, COMMAND

from cluster.fixtures.consumer import GTID, Consumer
from cluster.fixtures.copies import back_up, cut_off_router
from cluster.fixtures.shop import Shop
from cluster.scenarios import scenario

from .moves import COPY, owner_in
from .splits import start


def stock(stage: Stage, replica_set: str = MAIN, table: str = "item") -> str:
    name = stage.keyspace("--replica-set", replica_set)
    stage.application(name).run(f"CREATE TABLE {table} (id INT PRIMARY KEY, n INT)", f"INSERT INTO {table} VALUES (1, 5)")
    return name


def move_item(stage: Stage, old: str, new: str) -> Workflow:
    move = start(stage, "tables", "move", "item", f"--from={old}", f"--to={new}")
    move.wait("ready")
    return move


def dump(stage: Stage, keyspace: str, port: int | None = None) -> list[str] | None:
    """The INSERTs of mysqldump, or None if it fails."""
    program = Path(os.environ["VT_MYSQL_PREFIX"]) / "bin" / "mysqldump"
    login = [f"--host={HOST}", f"--port={port or min(stage.cluster.routers.values())}", f"--user={USER}"]
    command = [program, "--no-defaults", *login, "--single-transaction", "--set-gtid-purged=OFF", "--no-tablespaces", keyspace]
    environment = {**os.environ, "MYSQL_PWD": stage.cluster.password}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False, timeout=PATIENCE_SECONDS)
    return None if done.returncode else re.findall(r"(?m)^INSERT INTO (.*);", done.stdout)


def stock_with_function(stage: Stage) -> str:
    name = stock(stage)
    stage.application(name).run("CREATE FUNCTION one() RETURNS INT DETERMINISTIC RETURN 1")
    return name


@contextmanager
def not_parked(stage: Stage, keyspace: str) -> Iterator[None]:
    """Keeps the old copy under its own names: the agent leaves it alone while somebody has a lock in its schema."""
    with stage.cluster.admin(stage.cluster.primary(MAIN)) as holder:
        holder.run("BEGIN", f"SELECT {keyspace}.one()")
        yield


def outcomes(reads: dict[str, Callable[[], object]]) -> dict[str, str]:
    """Runs the reads at the same time, because each may wait for the router's time limit."""
    with ThreadPoolExecutor(len(reads)) as pool:
        running = {name: pool.submit(it) for name, it in reads.items()}
        return {name: str(it.exception() or f"it has read {it.result()}") for name, it in running.items()}


@scenario()
def the_old_copy_cannot_be_read(stage: Stage) -> None:
    cluster, name, front, cases = stage.cluster, stock(stage), stock(stage), Cases()
    session = stage.application(front)
    session.run(f"CREATE PROCEDURE show_stock () SELECT n FROM {name}.item")
    with cases.case("a program of another keyspace"), fails(f"procedure {front}.show_stock"):
        cluster.vtctl("shard", "move", name, f"--to={SECOND}", COPY, "--dry-run")
    session.run("DROP PROCEDURE show_stock")
    # No check can tell what this one reads.
    stage.admin().run(f"CREATE PROCEDURE {front}.run (text TEXT) BEGIN SET @s = text; PREPARE s FROM @s; EXECUTE s; END")
    neighbour = Consumer(stage, front, "*")
    with cut_off_router(cluster, neighbour.user.split("|")[0]) as port:
        late = stage.enter_context(Session(host=HOST, port=port, user=USER, password=cluster.password, database=name))
        move = stage.move(name, SECOND, COPY)
        move.wait("ready")
        move.do("switch")
        old = stage.admin()
        until("the old copy is parked", lambda: old.value(f"SHOW TABLES FROM {name}") != "item")
        with cases.case("dynamic SQL"), fails("1146"):
            session.run(f"CALL run('SELECT n FROM {name}.item')")
        with cases.case("a router that is cut off"), fails("connect to another router"):
            late.run("SELECT n FROM item")
        with cases.case("a dump through it"):
            equal(dump(stage, name, port), None, "the dump")
    with cases.case("a stream of the replica set"):
        contains(neighbour.read(), f"|{name}@keyspace")
        equal(neighbour.read(), "", "the error after connecting again")
    with fails("1146"):
        stage.application(name).run("SELECT * FROM nothing")
    move.finish("complete")
    cases.finish()


def entrances(connect: Callable[[], Session], keyspace: str) -> dict[str, Callable[[], object]]:
    """The ways in which a read reaches a router, each in a session of its own."""
    read = f"SELECT n FROM {keyspace}.item WHERE id = 1"
    text, several, binary, named = (connect() for _ in range(4))
    named.run(f"PREPARE s FROM '{read}'")
    return {
        "text": lambda: text.value(read),
        "several statements": lambda: several.value(f"{read}; DO 0"),
        "the binary protocol": prepared(binary, read),
        "EXECUTE": lambda: named.value("EXECUTE s"),
    }


def prepared(session: Session, sql: str) -> Callable[[], object]:
    """PyMySQL has no prepared statements, so this reads the packets of a query for one INT itself."""
    connection = session.connection
    connection._execute_command(COMMAND.COM_STMT_PREPARE, sql)
    statement, *_ = (connection._read_packet().get_all_data()[1:5] for _ in range(3))

    def execute() -> int:
        connection._execute_command(COMMAND.COM_STMT_EXECUTE, statement + struct.pack("<BI", 0, 1))
        packets = [connection._read_packet().get_all_data() for _ in range(5)]
        return int.from_bytes(packets[3][2:], "little")

    return execute


@scenario()
def a_router_that_misses_the_switch_reads_no_old_copy(stage: Stage) -> None:
    cluster, name, front, cases = stage.cluster, stock_with_function(stage), stock(stage), Cases()
    with cut_off_router(cluster, Consumer(stage, front, "*").user.split("|")[0]) as port:

        def late(database: str) -> Session:
            login = {"user": USER, "password": cluster.password, "client_flag": CLIENT.MULTI_STATEMENTS}
            return stage.enter_context(Session(host=HOST, port=port, database=database, **login))

        short, at_replica, neighbour = late(name), late(f"{name}@replica"), late(front)
        reads = {"the short path": lambda: short.value("SELECT n FROM item WHERE id = 1")}
        for database in (name, front):
            reads |= {f"{way} in {database}": it for way, it in entrances(partial(late, database), name).items()}
        for way, read in reads.items():
            equal([read() for _ in range(3)], [5] * 3, f"the row before the move, by {way}")
        until("the replica has the row", lambda: at_replica.rows("SELECT n FROM item"))
        move = stage.move(name, SECOND, COPY)
        move.wait("ready")
        with not_parked(stage, name):
            move.do("switch", "--no-wait")
            until("it has switched", lambda: move.show()["switched"])
            stage.application(name).run("UPDATE item SET n = 6")
            reads["a replica"] = lambda: until("the read fails", lambda: not at_replica.rows("SELECT n FROM item"))
            for way, outcome in outcomes(reads).items():
                with cases.case(way):
                    expect(re.search("connect to another router|9003|1243", outcome) is not None, outcome)
        equal(neighbour.value("SELECT n FROM item"), 5, "the row of a keyspace that has stayed")
    move.finish("complete")
    cases.finish()


@scenario()
def a_prepared_text_of_another_keyspace_reads_no_old_copy(stage: Stage) -> None:
    name, session = stock_with_function(stage), stage.application(stock(stage))
    session.run(f"PREPARE s FROM 'SELECT n FROM {name}.item'")
    move = stage.move(name, SECOND, COPY)
    move.wait("ready")
    with not_parked(stage, name):
        move.do("switch", "--no-wait")
        until("it has switched", lambda: move.show()["switched"])
        stage.application(name).run("UPDATE item SET n = 6")
        with fails("9003"):
            session.run("EXECUTE s")
    move.finish("complete")


@scenario()
def a_transaction_waits_for_closed_shards(stage: Stage) -> None:
    """The router may be the last to hear that the switch is decided, so their copy may be the old one by now."""
    name, front = stock(stage), stock(stage)
    move, session, old = stage.move(name, SECOND, COPY), stage.application(front), stage.admin()
    move.wait("ready")
    session.run("BEGIN", "SELECT * FROM item")
    options = f"SELECT options FROM information_schema.schemata_extensions WHERE schema_name = '{name}'"
    waiting = "Waiting for a workflow to switch"
    with ThreadPoolExecutor() as pool:
        with stage.cluster.admin(stage.cluster.primary(SECOND)) as blocker:
            blocker.run(f"LOCK TABLES `{move.control}`.move READ")
            move.do("switch", "--no-wait")
            until("the shards are closed", lambda: old.value(options))
            read, watcher = pool.submit(session.value, f"SELECT n FROM {name}.item"), stage.application(front)
            until("the read waits or ends", lambda: read.done() or waiting in str(watcher.rows("SHOW PROCESSLIST")))
            expect(not read.done(), "the transaction has read the closed shards")
        with suppress(Exception):
            read.result()
    session.run("ROLLBACK")
    move.wait("switched")
    move.finish("complete")


@scenario()
def tables_that_cannot_be_renamed_are_refused_before_the_copy(stage: Stage) -> None:
    """The two names have the same CRC-32."""
    name, check = stock(stage, table="plumless"), "buckeroo_chk_" + "x" * 36
    stage.application(name).run(f"CREATE TABLE buckeroo (id INT PRIMARY KEY, CONSTRAINT {check} CHECK (id > 0))")
    with fails(check, "buckeroo and plumless"):
        stage.move(name, SECOND, COPY)


@scenario()
def moved_tables_are_listed_locked_and_announced_to_streams(stage: Stage) -> None:
    old, new, cases = stock(stage), stock(stage, SECOND, "other"), Cases()
    session = stage.application(old)
    session.run("CREATE TABLE stays (id INT PRIMARY KEY)")
    consumers = [Consumer(stage, old + log, "*") for log in ("", "@keyspace")]
    consumers.append(Consumer(stage, f"{new}@keyspace", "*"))
    consumers[-1].position = [stage.admin(stage.cluster.primary(SECOND)).value("SELECT @@GLOBAL.gtid_executed")]
    move = move_item(stage, old, new)
    with cases.case("a new view"), fails("complete or cancel"):
        session.run("CREATE VIEW v AS SELECT n FROM item")
    with cases.case("a dump during the copy"):
        equal(dump(stage, new), ["`other` VALUES (1,5)"], "the dump")
    move.do("switch")
    session.run("UPDATE item SET n = 6", "INSERT INTO stays VALUES (7)")
    with cases.case("SHOW TABLES"):
        equal(session.column("SHOW TABLES"), ["item", "stays"], "the tables")
        equal(stage.application(new).rows(f"SHOW FULL TABLES FROM {old} LIKE 'it%'"), [("item", "BASE TABLE")], "with LIKE")
        equal(session.column(f"SHOW FULL TABLES WHERE Tables_in_{old} > 'j' AND Table_type <> 'VIEW'"), ["stays"], "with WHERE")
    with cases.case("LOCK TABLES"):
        session.run("LOCK TABLES item WRITE", "UPDATE item SET n = n", "UNLOCK TABLES", "SELECT * FROM stays")
    with cases.case("a dump"):
        found = dump(stage, old)
        expect(found in (None, ["`item` VALUES (1,6)", "`stays` VALUES (7)"]), f"the dump has {found}")
    parked = stage.admin().value(f"SHOW TABLES FROM {old} LIKE '%parked%'")
    with cases.case("the internal name"), fails("1146"):
        session.run(f"SELECT * FROM {parked}")
    for consumer in consumers:
        with cases.case(consumer.user):
            error = consumer.read()
            contains(error, "a workflow switched")
            expect("###" not in consumer.text, "it has got changes from after the switch")
            consumer.position += re.findall(GTID, error)
            equal(consumer.read(), "", "the error after accepting the switch")
            contains(consumer.text, "###")
    cases.finish()


@scenario()
def a_session_with_state_gets_one_error_and_then_works(stage: Stage) -> None:
    name, cases = stock(stage), Cases()
    states = ["SET @a = 1", "CREATE TEMPORARY TABLE t (a INT)", "DO GET_LOCK('a', 0)", "PREPARE s FROM 'SELECT n FROM item'"]
    sessions = {it: stage.application(name) for it in states} | {"SET @b = 1": stage.application("")}
    move = stage.move(name, SECOND, COPY)
    move.wait("ready")
    for state, session in sessions.items():
        session.run("BEGIN", state)
    move.switch_and_complete()
    for state, session in sessions.items():
        with cases.case(state):
            session.run("COMMIT")
            with fails("9003"):
                session.run(f"SELECT n FROM {name}.item")
            equal(session.value(f"SELECT n FROM {name}.item"), 5, "the row")
    cases.finish()


@scenario()
def named_locks_are_lost_when_the_first_shard_moves(stage: Stage) -> None:
    shop = Shop(stage, is_spread=True)
    homes = [it["replica_set"] for it in stage.cluster.vtctl("shard", "list", shop.name)]
    target, session = next(it for it in homes if it != homes[0]), stage.application(shop.name)
    read = f"SELECT id FROM item WHERE owner = {owner_in(homes.index(target))} LIMIT 1"
    session.run(read, "SET autocommit = 0", read, "SELECT GET_LOCK('job', 0)", "COMMIT", "SET autocommit = 1")
    stage.move(f"{shop.name}/-40", target, COPY).switch_and_complete()
    with fails("9003"):
        session.run(read)
    equal(session.value("SELECT GET_LOCK('job', 0)"), 1, "the lock")


@scenario()
def no_snapshot_shows_an_incomplete_copy(stage: Stage) -> None:
    old, new, cases = stock(stage), stock(stage, SECOND, "other"), Cases()
    idle, failed = (stage.application(new) for _ in range(2))
    move = move_item(stage, old, new)
    idle.run("BEGIN", "SELECT * FROM other")
    with fails("1690"):
        failed.run("SET autocommit = 0", "SELECT ~0 + n FROM other")
    stage.application(old).run("UPDATE item SET n = 6")
    move.do("switch")
    later = stage.application(new)
    later.run("BEGIN", "SELECT * FROM other")
    move.do("complete")
    for case, session in (("an idle transaction", idle), ("one whose first statement has failed", failed)):
        with cases.case(case), fails("1213"):
            session.run("SELECT n FROM item")
    equal(later.value("SELECT n FROM item"), 6, "the row in a later transaction")
    cases.finish()


@scenario()
def a_prepared_text_does_not_read_the_copy_at_an_old_snapshot(stage: Stage) -> None:
    name, session = stock(stage), stage.application(stock(stage))
    session.run(f"PREPARE s FROM 'SELECT n FROM {name}.item'")
    move = stage.move(name, SECOND, COPY)
    move.do("switch")
    stage.application(name).run("UPDATE item SET n = 6")
    session.run("BEGIN", "SELECT * FROM item")
    move.do("back")
    with fails("1213"):
        session.run("EXECUTE s")


@scenario()
def statements_outlast_a_switch_that_cannot_unpark_the_copy(stage: Stage) -> None:
    name = stock(stage)
    move = stage.move(name, SECOND, COPY)
    move.wait("ready")
    blocker, old, session = stage.admin(stage.cluster.primary(SECOND)), stage.admin(), stage.application(name)
    move.do("switch")
    move.do("back")
    lister = stage.application(name)
    lister.run("BEGIN")
    # It keeps the other primary from renaming its copy, after this one has closed.
    options = f"SELECT options FROM information_schema.schemata_extensions WHERE schema_name = '{name}'"
    until("the old copy is parked", lambda: blocker.value(f"SHOW TABLES FROM {name}") != "item" and blocker.value(options))
    blocker.run(f"ALTER SCHEMA {name} READ ONLY = 0")
    parked = blocker.value(f"SHOW TABLES FROM {name}")
    blocker.run("BEGIN", f"SELECT * FROM {name}.{parked}")
    move.do("switch", "--no-wait")
    until("the tables are closed", lambda: old.value(options))
    equal(lister.column("SHOW TABLES"), ["item"], "the tables in an open transaction")
    lister.run("COMMIT")
    session.run("UPDATE item SET n = 6")
    move.wait_for_words("switch_failure", "not applied in time")
    blocker.run("COMMIT")
    move.wait("switched")
    equal(session.value("SELECT n FROM item"), 6, "the row")
    move.finish("complete")


@scenario()
def many_tables_switch_there_and_back(stage: Stage) -> None:
    name, tables = stage.keyspace(), [f"t{it:03}" for it in range(300)]
    session = stage.application(name)
    session.run(*(f"CREATE TABLE {it} (id INT PRIMARY KEY)" for it in tables))
    contains(stage.cluster.run_vtctl("shard", "move", name, f"--to={SECOND}", COPY, "--dry-run"), "renames 300 tables")
    move = stage.move(name, SECOND, COPY)
    move.wait("ready")
    move.do("switch")
    move.back_and_cancel()
    equal(session.column("SHOW TABLES"), tables, "the tables")


@scenario(own_cluster=(2, 2))
def a_restore_to_the_middle_of_a_switch_is_refused(stage: Stage) -> None:
    cluster, name, old = stage.cluster, stock(stage), stage.admin()
    back_up(cluster, MAIN)
    move = move_item(stage, name, stock(stage, SECOND, "other"))
    with cluster.admin(cluster.primary(SECOND)) as blocker:
        blocker.run(f"LOCK TABLES `{move.control}`.move READ")
        move.do("switch", "--no-wait")
        until("the tables are closed", lambda: old.value(f"SHOW TABLES FROM {name}") != "item")
        moment = datetime.now(UTC).strftime("%Y-%m-%d %H:%M:%S.%f")
        move.wait_for_words("switch_failure", "not applied in time")
    move.wait("switched")
    with fails("a move had closed"):
        cluster.vtctl("restore", "keyspace", name, f"--as={name}_then", f"--to={moment}")


@scenario(own_cluster=(1, 2), my_cnf=("lower_case_table_names=1",))
def a_keyspace_with_capitals_is_restored_where_servers_ignore_case(stage: Stage) -> None:
    name = stage.keyspace(prefix="Shop")
    stage.application(name).run("CREATE TABLE Item (id INT PRIMARY KEY)", "INSERT INTO Item VALUES (7)")
    back_up(stage.cluster, MAIN)
    moment = datetime.now(UTC).strftime("%Y-%m-%d %H:%M:%S.%f")
    stage.cluster.vtctl("restore", "keyspace", name, "--as=Earlier", f"--to={moment}")
    equal(stage.admin().column("SELECT id FROM Earlier.Item"), [7], "the restored rows")
