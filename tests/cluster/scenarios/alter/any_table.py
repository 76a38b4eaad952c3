"""Online changes of tables with unusual keys or none, the choice of a method, and the copy with several workers."""

import random
import time
from concurrent.futures import ThreadPoolExecutor

from kit.expect import Cases, contains, equal, expect, fails, until
from kit.faults import kill
from kit.stage import Stage, vschema_of

from cluster.fixtures.family import Family, values
from cluster.fixtures.holds import start_paused, table_in_use
from cluster.fixtures.twins import Twins
from cluster.scenarios import scenario

from .foreign_keys import NUMBERS, SEED

# The columns and indexes of a table, and the values that its column `k` gets.
ODD_KEYS = {
    "k FLOAT PRIMARY KEY, n INT": lambda it: it / 7 - 20,
    "k DOUBLE PRIMARY KEY, n INT": lambda it: f"{it - 99}e-{it % 40}",
    "k BIT(20) PRIMARY KEY, n INT": lambda it: it * 77,
    "k TIME(3) PRIMARY KEY, n INT": lambda it: f"SEC_TO_TIME({it * 911.007 - 99999:.3f})",
    f"k SET({', '.join(repr(it) for it in 'abcdefghijkl')}) PRIMARY KEY, n INT": lambda it: it,
    "k TEXT, n INT, PRIMARY KEY (k(6))": lambda it: f"'{it} and more text'",
    "k INT, n INT, g INT AS (k * 2) STORED PRIMARY KEY": lambda it: it,
    "k INT, n INT, UNIQUE (k)": lambda it: "NULL" if it % 9 == 0 else it,
    "k VARCHAR(9), n INT, KEY (k)": lambda it: "NULL" if it % 50 == 0 else f"'{'aA'[it % 2]}{it // 6}'",
    "k INT NOT NULL, n INT": lambda it: it // 3,
    "k BLOB, n INT": lambda it: f"'{it // 3}'",
}


@scenario()
def tables_with_unusual_keys_or_none_are_changed_under_writes(stage: Stage) -> None:
    cases = Cases()
    for columns, value in ODD_KEYS.items():

        def write(dice: random.Random, value=value) -> str:
            first = dice.randrange(2500)
            some = f"n BETWEEN {first} AND {first + 3}"
            new = value(dice.randrange(2500))
            return dice.choice(
                [
                    f"DELETE FROM t WHERE {some}",
                    f"UPDATE t SET n = n + 1 WHERE {some}",
                    f"UPDATE t SET k = {new} WHERE n = {first}",
                    f"INSERT IGNORE INTO t (k, n) VALUES ({new}, {first}), ({new}, {first})",
                ]
            )

        with cases.case(columns):
            filling = f"INSERT IGNORE INTO t (k, n) VALUES {values((value(it), it) for it in range(2500))}"
            family = Family(stage, SEED, (f"CREATE TABLE t ({columns})", filling), write)
            with family.load() as goes_on:
                workflow = stage.alter(family.name, "t", "MODIFY n DECIMAL(12, 0), ADD extra INT")
                for command in ("switch", "back", "switch"):
                    goes_on(30)
                    workflow.do(command)
                    workflow.wait_for_verification("passed")
                workflow.finish("complete")
            family.twin_session.run("ALTER TABLE t MODIFY n DECIMAL(12, 0), ADD extra INT")
            family.check()
    cases.finish()


@scenario()
def a_table_gets_a_primary_key_or_numbers_and_keeps_zero_defaults_and_histograms(stage: Stage) -> None:
    twins = Twins(stage)
    for name in ("keyed", "numbered", "counting"):
        twins.run(
            f"CREATE TABLE {name} (k INT NOT NULL, n INT, at DATETIME NOT NULL DEFAULT '0000-00-00 00:00:00', KEY (k))",
            f"INSERT INTO {name} (k, n) SELECT i, i % 3 FROM {NUMBERS.format(3)}",
        )
    twins.run("ANALYZE TABLE keyed UPDATE HISTOGRAM ON n WITH 7 BUCKETS", "INSERT INTO keyed (k) VALUES (5)")
    workflow = twins.alter("keyed", "ADD PRIMARY KEY (k)")
    contains(workflow.stopped(), "k = 5", "1062")
    twins.run("DELETE FROM keyed WHERE n IS NULL")
    workflow.do("resume")
    workflow.switch_and_complete()
    twins.alter_twin("keyed", "ADD PRIMARY KEY (k)")
    twins.check("keyed")

    workflow = twins.alter("counting", "MODIFY k INT AUTO_INCREMENT")
    contains(workflow.stopped(), "k = 0", "must get a number first")
    workflow.finish("cancel")

    stage.apply(twins.name, "ALTER TABLE numbered ADD id BIGINT AUTO_INCREMENT PRIMARY KEY FIRST")
    twins.session.run("INSERT INTO numbered (k) VALUES (1)")
    rows = []
    for alias, server in stage.cluster.servers():
        rows.append(server.rows(f"SELECT * FROM {twins.name}.numbered ORDER BY id"))
        equal((len(rows[-1]), rows[-1] == rows[0]), (3001, True), f"the numbered rows on {alias}")
    # MySQL builds no histogram on a read-only replica.
    buckets = f"SELECT histogram->>'$.\"number-of-buckets-specified\"' FROM information_schema.column_statistics WHERE schema_name = '{twins.name}'"
    equal(twins.admin.column(buckets), ["7"], "the histograms")


@scenario()
def an_online_keyspace_never_blocks_writes_without_saying_so(stage: Stage) -> None:
    """No duration is asserted: writes must only succeed between the attempts of a change that waits for a transaction."""
    twins = Twins(stage)
    name, session = twins.name, twins.session
    session.run("CREATE TABLE t (id INT PRIMARY KEY, n INT, body TEXT)", "CREATE TABLE had (id INT PRIMARY KEY, body TEXT, FULLTEXT words (body))")
    methods = [it["method"] for it in stage.apply(name, "ALTER TABLE t ADD a INT; ALTER TABLE t FORCE; ALTER TABLE t RENAME TO u", "--dry-run", "--rows=9000000")]
    equal(methods, ["instant", "online", "direct"], "the methods for a large table")
    for table in ("t", "had"):
        session.run(f"INSERT INTO {table} (id) SELECT i FROM {NUMBERS.format(21)}")
    session.run("ALTER TABLE had DROP INDEX words")
    stage.cluster.vtctl("keyspace", "set", name, "--ddl-strategy", "online")
    session.run("ALTER TABLE had ADD a INT")
    equal([it["name"] for it in stage.cluster.vtctl("workflow", "list")], [f"{name}.had"], "the workflows")
    for sql, words in [("MODIFY n BIGINT, ALGORITHM=COPY", "ddl_strategy"), ("FORCE, RENAME TO u", "renames"), ("ADD n INT", "1060")]:
        with fails(words):
            session.run(f"ALTER TABLE t {sql}")
    session.run("ALTER TABLE t ADD INDEX (n), LOCK=NONE", "/*!40000 ALTER TABLE t ENABLE KEYS */", "SET @pinned = 1")
    other = stage.application(name)
    for change in (lambda: session.run("ALTER TABLE t ADD a INT"), lambda: stage.apply(name, "ALTER TABLE t ADD b INT", "--strategy=online")):
        with ThreadPoolExecutor() as pool, table_in_use(stage.cluster, name, "t") as holder:
            changing = pool.submit(change)
            for _ in range(10):
                time.sleep(0.3)
                other.run("UPDATE t SET n = IFNULL(n, 0) + 1 WHERE id = 1")
            expect(not changing.done(), "the change has not waited")
            holder.run("COMMIT")
            changing.result()
    equal(session.rows("SELECT a, b, n, @@lock_wait_timeout, @pinned FROM t WHERE id = 1"), [(None, None, 20, 31536000, 1)], "the row and the session")


@scenario()
def several_workers_copy_through_kills_and_moving_unique_values(stage: Stage) -> None:
    rows = 150_000

    def write(dice: random.Random) -> str:
        one, other = dice.randrange(rows), dice.randrange(rows)
        return dice.choice(
            [
                f"DELETE FROM t WHERE id = {one}",
                f"REPLACE INTO t VALUES ({one}, {other}, 0)",
                f"UPDATE t SET n = n + 1 WHERE id BETWEEN {one} AND {one + 20}",
            ]
        )

    filling = f"INSERT INTO t SELECT i, i, 0 FROM {NUMBERS.format(rows // 1000)}"
    family = Family(stage, SEED, ("CREATE TABLE t (id INT PRIMARY KEY, token INT UNIQUE, n INT)", filling, "ANALYZE TABLE t"), write)
    cluster = stage.cluster
    with family.load(expects_faults=True):
        workflow = start_paused(cluster, lambda: stage.alter(family.name, "t", "MODIFY n BIGINT"))
        workflow.do("pace", "fast")
        for victim in ("engine", "mysqld"):
            pids = cluster.victims(victim)
            with cluster.admin() as admin:
                open_round = f"SELECT COUNT(*) > 1 FROM `{workflow.control}`.workers"
                until("the workers have begun", lambda admin=admin: admin.rows(f"SHOW TABLES FROM `{workflow.control}` LIKE 'workers'"), pause=0.01)
                until("two workers have committed", lambda admin=admin, sql=open_round: admin.value(sql), pause=0.002)
            kill(pids)
            if victim == "engine":
                with cluster.admin() as admin:
                    until("a new engine has undone the round", lambda admin=admin, sql=open_round: not admin.value(sql), pause=0.002)
        cluster.heal()
        workflow.wait("ready")
        workflow.switch_and_complete()
    family.twin_session.run("ALTER TABLE t MODIFY n BIGINT")
    family.check()


@scenario()
def a_copy_sets_the_next_id_that_the_statement_asks_for(stage: Stage) -> None:
    name = stage.keyspace()
    session = stage.application(name)
    session.run("CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, n INT) AUTO_INCREMENT = 9000", "INSERT INTO t VALUES (1, 1)")
    for clauses, wanted in (("AUTO_INCREMENT = 5, MODIFY n BIGINT", 5), ("MODIFY n INT, AUTO_INCREMENT = 1", 6)):
        workflow = stage.alter(name, "t", clauses)
        workflow.wait("ready")
        workflow.switch_and_complete()
        equal(session.insert("INSERT INTO t (n) VALUES (2)"), wanted, f"the id after {clauses}")
    workflow = stage.shard(name, vschema_of(t=("id", "xxhash")))
    workflow.wait("ready")
    workflow.switch_and_complete()
    with fails("a statement of its own"):
        stage.alter(name, "t", "AUTO_INCREMENT = 9000, MODIFY n BIGINT")
