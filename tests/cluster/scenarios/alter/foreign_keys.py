"""Online changes and shardings of tables with foreign keys, cascades and triggers."""

import os
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kit.cluster import MAIN, SECOND
from kit.expect import contains, equal, expect, fails, same_rows, until
from kit.faults import kill
from kit.session import Session
from kit.stage import Stage, vschema_of
from kit.workflow import Workflow

from cluster.fixtures.consumer import Consumer
from cluster.fixtures.copies import back_up
from cluster.fixtures.family import BOTH, TABLES, Family, values
from cluster.fixtures.holds import global_setting
from cluster.fixtures.twins import Twins, dump
from cluster.scenarios import scenario
from cluster.scenarios.restores.restores import now, restored

SEED = int(os.environ.get("SCENARIO_SEED", "1"))
NUMBERS = "(WITH RECURSIVE d (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM d WHERE i < 999) SELECT a.i * 1000 + b.i AS i FROM d a, d b WHERE a.i < {}) AS numbers"


@scenario()
def every_table_of_a_family_is_changed_while_it_cascades(stage: Stage) -> None:
    family = Family(stage, SEED)
    for table in TABLES:
        with family.load() as goes_on:
            workflow = stage.alter(family.name, table, "MODIFY n DECIMAL(20, 0)")
            workflow.wait("ready")
            for command in ("switch", "back", "switch"):
                goes_on(25)
                workflow.do(command)
                workflow.wait_for_verification("passed")
            workflow.finish("complete")
        family.twin_session.run(f"ALTER TABLE {table} MODIFY n DECIMAL(20, 0)")
        family.check()
    family.run("CALL close_store(3)")
    family.check()


def switch_statements(admin: Session, workflow: Workflow) -> Iterator[str]:
    """Yields each statement of a switch that has been asked for, while it waits to commit."""
    seen: list[str] = []
    query = (
        "SELECT processlist_info FROM performance_schema.threads WHERE processlist_command = 'Query' "
        f"AND processlist_id <> CONNECTION_ID() AND processlist_info LIKE '%vitrail workflow {workflow.id} %'"
    )
    while not (seen and "RENAME" in seen[-1] and seen[-1].endswith("`item`")):
        seen.append(until("the next statement of the switch", lambda: [it for it in admin.column(query) if it not in seen], pause=0.002)[0])
        yield seen[-1]


def kill_after_each_statement(stage: Stage, victim: str) -> None:
    cluster, family = stage.cluster, Family(stage, SEED)
    with family.load(expects_faults=True) as goes_on:
        workflow = stage.alter(family.name, "item", "MODIFY n BIGINT")
        workflow.wait("ready")
        is_switched, count = False, 0
        while True:
            with cluster.admin() as admin, global_setting(admin, "binlog_group_commit_sync_delay", 60_000):
                pids = cluster.victims(victim)
                workflow.do("back" if is_switched else "switch", "--no-wait")
                statements = switch_statements(admin, workflow)
                reached = [next(statements, None) for _ in range(count + 1)][-1]
                if reached:
                    kill(pids)
            cluster.heal()
            is_switched, count = not is_switched, count + 1
            until("it has switched", lambda wanted=is_switched: workflow.show()["switched"] == wanted)
            until("the switch is verified", lambda: workflow.show()["verification"] in ("passed", "rechecked"))
            goes_on(15)
            if not reached:
                break
        equal(count, 14, "the number of switches")
        workflow.back_and_cancel() if is_switched else workflow.finish("cancel")
    family.check()


@scenario()
def the_engine_is_killed_at_each_statement_that_moves_keys(stage: Stage) -> None:
    kill_after_each_statement(stage, "engine")


@scenario()
def the_primary_is_killed_at_each_statement_that_moves_keys(stage: Stage) -> None:
    kill_after_each_statement(stage, "mysqld")


@scenario(own_cluster=(2, 3))
def a_switch_stops_when_it_has_lost_two_primaries_in_a_row(stage: Stage) -> None:
    cluster, family = stage.cluster, Family(stage, SEED)
    workflow = stage.alter(family.name, "item", "MODIFY n BIGINT")
    workflow.wait("ready")
    survivors = {it: stage.admin(it) for it in (cluster.primary(), *cluster.replicas())}
    for admin in survivors.values():
        admin.run("SET GLOBAL binlog_group_commit_sync_delay = 200000")
    # The first statement of a switch hides the table. The repair of one gives it its name again.
    hides = f"SELECT 1 FROM performance_schema.threads WHERE processlist_info REGEXP '^/.*RENAME TABLE .*_vitrail_w{workflow.id}_0`$'"
    workflow.do("switch", "--no-wait")
    for _ in range(2):
        [victim] = until("a primary switches", lambda: [alias for alias, admin in survivors.items() if admin.rows(hides)], pause=0.005)
        kill([int((cluster.local / "data" / victim / "mysqld.pid").read_text())])
        del survivors[victim]
    for admin in survivors.values():
        admin.run("SET GLOBAL binlog_group_commit_sync_delay = 0")
    cluster.heal()
    contains(workflow.wait("stopped", "switched")["error"], "the primary was lost during each of the last 2 attempts")
    family.check()
    # The request to switch still stands.
    workflow.do("resume")
    workflow.wait("switched")
    workflow.finish("complete")
    family.twin_session.run("ALTER TABLE item MODIFY n BIGINT")
    family.check()


@scenario(own_cluster=(2, 2))
def restores_and_streams_see_a_switch_with_keys_as_one_step(stage: Stage) -> None:
    back_up(stage.cluster, MAIN)
    family = Family(stage, SEED)
    consumer, admin = Consumer(stage, family.name, "*"), stage.admin()
    workflow = stage.alter(family.name, "item", "MODIFY n BIGINT")
    workflow.wait("ready")
    with global_setting(admin, "binlog_group_commit_sync_delay", 100_000):
        workflow.do("switch", "--no-wait")
        moments = [now() for _ in switch_statements(admin, workflow)]
    workflow.wait("switched")
    workflow.finish("complete")
    equal(consumer.read(), "", "the consumer's error")
    equal([consumer.text.count(it) for it in ("ALTER TABLE", "TRIGGER", "_vitrail_")], [1, 0, 0], "what the consumer has got")
    for moment in moments[1::2]:
        copy = restored(stage, family.name, f"--to={moment}")
        same_rows(dump(admin, copy, "item"), dump(admin, family.name, "item"), f"table item at {moment}")


@scenario()
def a_referenced_id_is_widened_together_with_its_children(stage: Stage) -> None:
    family = Family(stage, SEED)
    sql = "ALTER TABLE staff MODIFY id BIGINT NOT NULL"
    [plan] = stage.apply(family.name, sql, "--dry-run")
    contains(plan, "online", "item.staff", "pledge.staff", "staff.boss", "store.manager")
    with family.load() as goes_on:
        stage.apply(family.name, sql)
        workflow = Workflow(stage.cluster, f"{family.name}.staff")
        goes_on(40)
        workflow.do("back")
        goes_on(40)
    family.check()
    with family.load():
        workflow.switch_and_complete()
    family.run("UPDATE staff SET boss = NULL", "UPDATE store SET manager = NULL", "DELETE FROM pledge")
    family.session.run("UPDATE staff SET id = id + 5000000000")
    expect(family.session.value("SELECT MIN(staff) FROM item") >= 5_000_000_000, "the wide ids have not cascaded")
    with fails("1452"):
        family.session.run("INSERT INTO pledge VALUES (1, 7, 0)")


@scenario()
def a_foreign_key_is_added_while_orphans_are_written_and_returns_after_it_was_dropped(stage: Stage) -> None:
    twins = Twins(stage)
    twins.run(
        "CREATE TABLE parent (id INT PRIMARY KEY)",
        "CREATE TABLE child (id INT PRIMARY KEY, parent INT, other INT, FOREIGN KEY (other) REFERENCES parent (id))",
        f"INSERT INTO parent VALUES {values((it,) for it in range(50))}",
        f"INSERT INTO child VALUES {values((it, it % 50, 'NULL') for it in range(200))}, (900, 77, NULL)",
    )
    adding = f"ADD FOREIGN KEY (parent) REFERENCES {{}}.parent (id) {BOTH}, ADD up INT, ADD FOREIGN KEY (up) REFERENCES child (id) ON DELETE CASCADE"
    workflow = twins.alter("child", adding.format(twins.name))
    for row, cure, harm in [
        ("id = 900", "DELETE FROM child WHERE id = 900", "UPDATE child SET parent = 78 WHERE id = 5"),
        ("id = 5", "UPDATE child SET parent = NULL WHERE id = 5", "DELETE FROM parent WHERE id = 6"),
        ("child_ibfk_2", "DELETE FROM child WHERE parent = 6", "DO 0"),
    ]:
        contains(workflow.stopped(), row, "error 1452")
        twins.run(cure)
        workflow.do("resume")
        workflow.wait("ready")
        twins.run(harm)
    for sql in ("ALTER TABLE parent ADD n INT", "DROP TABLE parent"):
        with fails("workflow"):
            twins.session.run(sql)
    workflow.do("switch")
    twins.alter_twin("child", adding.format(twins.twin))
    twins.run("UPDATE child SET up = id - 1 WHERE id BETWEEN 11 AND 14", "DELETE FROM parent WHERE id = 10", "UPDATE parent SET id = 99 WHERE id = 9")
    workflow.do("back")
    workflow.wait_for_verification("passed")
    workflow.switch_and_complete()
    twins.check("child")

    workflow = twins.alter("child", "DROP FOREIGN KEY child_ibfk_2, MODIFY parent BIGINT")
    twins.run("DELETE FROM parent WHERE id = 20")
    workflow.do("switch")
    twins.session.run("INSERT INTO child (id, parent) VALUES (901, 77)")
    contains(workflow.stopped(), "id = 901", "error 1452")
    twins.session.run("DELETE FROM child WHERE id = 901")
    workflow.do("resume")
    workflow.back_and_cancel()
    twins.run("DELETE FROM parent WHERE id = 21")
    twins.check("child")

    twins.run("CREATE TABLE emptied (id INT PRIMARY KEY)", "INSERT INTO emptied SELECT id FROM parent")
    workflow = twins.alter("child", "ADD FOREIGN KEY (parent) REFERENCES emptied (id)")
    workflow.wait("ready")
    twins.run("TRUNCATE emptied")
    contains(workflow.stopped(), "changed table emptied")
    workflow.finish("cancel")


@scenario()
def what_would_break_a_key_or_a_trigger_is_refused(stage: Stage) -> None:
    family = Family(stage, SEED)
    for table, clauses, words in [
        ("item", "DROP n, FORCE", "trigger first would no longer work"),
        ("item", "DROP INDEX staff, FORCE", "1553"),
        ("staff", "MODIFY id SMALLINT", "3780"),
        ("pledge", "ADD CONSTRAINT reports FOREIGN KEY (n) REFERENCES staff (id)", "1826"),
        ("pledge", "ADD FOREIGN KEY (n) REFERENCES nothing (id)", "1824"),
    ]:
        with fails(words):
            stage.alter(family.name, table, clauses)
    if stage.cluster.version >= (8, 4):
        with fails("1553"):
            stage.alter(family.name, "region", "DROP PRIMARY KEY, ADD PRIMARY KEY (id, n)")
    with ThreadPoolExecutor() as pool:
        checks = pool.map(lambda table: stage.apply(family.name, f"ALTER TABLE {table} FORCE", "--dry-run", "--rows=9000000"), TABLES)
        equal({it[0]["method"] for it in checks}, {"online"}, "the methods of changes that are checked at once")
    workflow = stage.alter(family.name, "item", "FORCE")
    with fails("is under way"):
        stage.alter(family.name, "shelf", "FORCE")
    workflow.wait("ready")
    family.run("TRUNCATE remark", "DROP TRIGGER second")
    contains(workflow.stopped(), "changed table item")
    workflow.finish("cancel")
    family.check()


@scenario()
def a_cascade_over_very_many_rows_fits_into_bounded_memory(stage: Stage) -> None:
    twins, thousands = Twins(stage), int(os.environ.get("SCENARIO_ROWS", "200000")) // 1000
    twins.session.run(
        "CREATE TABLE a (id INT PRIMARY KEY)",
        f"CREATE TABLE b (id INT PRIMARY KEY, a INT, FOREIGN KEY (a) REFERENCES a (id) {BOTH})",
        f"CREATE TABLE c (id INT PRIMARY KEY, b INT, FOREIGN KEY (b) REFERENCES b (id) {BOTH})",
        "INSERT INTO a VALUES (0), (1)",
    )
    for first in range(0, thousands * 1000, 20_000):
        twins.session.run(
            f"INSERT INTO b SELECT i + {first}, i + {first} < 10 FROM {NUMBERS.format(20)}",
            f"INSERT INTO c SELECT id, id FROM b WHERE id >= {first}",
        )
    workflow = twins.alter("c", "FORCE")
    workflow.do("pace", "fast")
    workflow.wait("ready")
    twins.session.run("DELETE FROM a WHERE id = 0")
    workflow.do("switch")
    [engine] = stage.cluster.victims("engine")
    peak_kib = next(int(it.split()[1]) for it in Path(f"/proc/{engine}/status").read_text().splitlines() if it.startswith("VmHWM"))
    print(f"    the engine has used {peak_kib >> 10} MiB")
    expect(peak_kib < 128 << 10, f"the engine has used {peak_kib} KiB")
    workflow.finish("complete")
    equal(twins.session.value("SELECT COUNT(*) FROM c"), 10, "the rows that are left")


def sharded_write(dice: random.Random) -> str:
    pick = dice.randrange
    return dice.choice(
        [
            f"DELETE FROM region WHERE id = {pick(60)}",
            f"DELETE FROM store WHERE id = {pick(80)}",
            f"UPDATE store SET region = {pick(20)} WHERE id = {pick(80)}",
            f"DELETE FROM shelf WHERE store = {pick(80)} AND place = {pick(4)}",
            f"UPDATE shelf SET place = {pick(6)} WHERE store = {pick(80)} AND place = {pick(6)}",
            f"INSERT IGNORE INTO region VALUES {values((it,) for it in range(20))}",
            f"INSERT IGNORE INTO store VALUES {values((it, pick(20)) for it in range(80))}",
            f"INSERT IGNORE INTO shelf VALUES {values((it // 4, it % 4) for it in range(320))}",
            f"INSERT IGNORE INTO item VALUES {values((pick(80), pick(4), pick(50), 0) for _ in range(200))}",
        ]
    )


@scenario()
def a_keyspace_with_cascades_is_sharded_split_and_altered(stage: Stage) -> None:
    tables = {
        "region": "id INT PRIMARY KEY",
        "store": "id INT PRIMARY KEY, region INT, FOREIGN KEY (region) REFERENCES region (id) ON DELETE CASCADE",
        "shelf": f"store INT, place INT, PRIMARY KEY (store, place), FOREIGN KEY (store) REFERENCES store (id) {BOTH}",
        "item": f"store INT, place INT, id INT, n INT, PRIMARY KEY (store, place, id), FOREIGN KEY (store, place) REFERENCES shelf (store, place) {BOTH}",
    }
    family = Family(stage, SEED, tuple(f"CREATE TABLE {name} ({columns})" for name, columns in tables.items()), sharded_write)
    vschema = vschema_of(store=("id", "hash"), shelf=("store", "hash"), item=("store", "hash"))
    vschema["tables"]["region"] = {"type": "reference"}

    def split() -> Workflow:
        started = stage.cluster.vtctl("shard", "split", f"{family.name}/-40", "--postpone", "--no-wait")
        return Workflow(stage.cluster, str(started["id"]))

    with family.load() as goes_on:
        for start in (lambda: stage.shard(family.name, vschema), lambda: stage.alter(family.name, "shelf", "FORCE"), split):
            goes_on(40)
            workflow = start()
            workflow.wait("ready")
            for command in ("switch", "back", "switch"):
                goes_on(25)
                workflow.do(command)
                workflow.wait_for_verification("passed")
            workflow.do("complete")
    for table in tables:
        same_rows(family.session.rows(f"SELECT * FROM {table}"), family.twin_session.rows(f"SELECT * FROM {table}"), f"table {table}")


PROGRAMS = (
    "CREATE TABLE t (id INT PRIMARY KEY, n INT, label VARCHAR(20)) CHARSET utf8mb4",
    "CREATE FUNCTION twice(a INT) RETURNS INT DETERMINISTIC RETURN a * 2",
    "CREATE TRIGGER doubled BEFORE INSERT ON t FOR EACH ROW SET NEW.n = twice(NEW.n), NEW.label = 'é😀'",
    "CREATE VIEW plain AS SELECT id, n, label FROM t",
    "CREATE VIEW even AS SELECT id, twice(n) AS m, label, 'ß' AS tag FROM plain WHERE id % 2 = 0",
    f"INSERT INTO t (id, n) VALUES {values((it, it) for it in range(100))}",
)


@scenario()
def views_functions_and_triggers_go_through_shardings_and_moves(stage: Stage) -> None:
    """The log of the keyspace goes on too, and has none of the statements that create them again."""
    twins, ids = Twins(stage, is_lenient=False), iter(range(100, 1000))
    twins.run(*PROGRAMS, "CREATE PROCEDURE counted() SELECT COUNT(*) FROM t")
    with fails("procedure counted", "only one shard"):
        stage.shard(twins.name, vschema_of(t=("id", "hash")))

    def play(workflow: Workflow, commands: tuple[str, ...] = ("switch", "back", "switch")) -> None:
        workflow.wait("ready")
        # CALL may leave variables in a session, which a move would lose.
        twins.session = stage.application(twins.name)
        for command in (*commands, "complete"):
            workflow.do(command)
            twins.run(f"INSERT INTO t (id, n) VALUES {values((next(ids), 1) for _ in range(8))}")
            same_rows(twins.session.rows("SELECT * FROM even"), twins.twin_session.rows("SELECT * FROM even"), f"the view after {command}")

    for replica_set in (SECOND, MAIN):
        play(stage.move(twins.name, replica_set, "--method=copy"))
        equal(twins.session.value("CALL counted()"), twins.twin_session.value("CALL counted()"), "the procedure's result")
    twins.run("DROP PROCEDURE counted")
    consumer, first = Consumer(stage, f"{twins.name}@keyspace", twins.name), twins.session.value("SELECT COUNT(*) FROM t")
    with stage.admin(stage.cluster.primary(SECOND)) as second:
        consumer.position.append(second.value("SELECT @@GLOBAL.gtid_executed").replace("\n", ""))
    play(stage.shard(twins.name, vschema_of(t=("id", "hash"))))
    equal(twins.admin.rows(f"SHOW DATABASES LIKE '{twins.name}'"), [], "the old schema")
    play(stage.alter(twins.name, "t", "MODIFY n BIGINT"), ("switch",))
    started = stage.cluster.vtctl("shard", "split", f"{twins.name}/-40", "--postpone", "--no-wait")
    play(Workflow(stage.cluster, str(started["id"])))
    equal(consumer.read(), "", "the consumer's error")
    counts = [consumer.text.count(it) for it in ("### INSERT INTO", "ALTER TABLE", "DEFINER=")]
    equal(counts, [twins.session.value("SELECT COUNT(*) FROM t") - first, 1, 0], "what the consumer has got")
