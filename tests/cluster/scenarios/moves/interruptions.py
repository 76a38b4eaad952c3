"""The two passes of a move by a copy: interruptions, changes in between, and generated columns."""

import random

from kit.cluster import MAIN, SECOND
from kit.expect import equal, expect, fails, same_rows, until
from kit.faults import kill
from kit.stage import Stage

from cluster.fixtures.family import Family
from cluster.fixtures.twins import definition, dump
from cluster.scenarios import scenario
from cluster.scenarios.alter.foreign_keys import NUMBERS, SEED

ROWS = 200_000
TABLES = (
    "CREATE TABLE big (id INT AUTO_INCREMENT PRIMARY KEY, token INT UNIQUE, n INT)",
    "CREATE TABLE a_child (id INT PRIMARY KEY, big INT, FOREIGN KEY (big) REFERENCES big (id) ON DELETE CASCADE)",
    "CREATE TABLE a_emptied (id INT PRIMARY KEY)",
    "CREATE TABLE keyless (n INT)",
    f"INSERT INTO big SELECT i + 1, i, 0 FROM {NUMBERS.format(ROWS // 1000)}",
    "INSERT INTO a_child SELECT id, id FROM big WHERE id % 20 = 0",
    "INSERT INTO a_emptied SELECT id FROM big WHERE id <= 60000",
    "CREATE TRIGGER logged AFTER DELETE ON big FOR EACH ROW INSERT INTO keyless VALUES (OLD.id % 3)",
    "ANALYZE TABLE big",
)


def write(dice: random.Random) -> str:
    one, other = dice.randrange(1, ROWS), dice.randrange(ROWS)
    return dice.choice(
        [
            f"DELETE FROM big WHERE id = {one // 20 * 20}",
            f"REPLACE INTO big VALUES ({one}, {other}, 0)",
            f"UPDATE big SET n = n + 1 WHERE id BETWEEN {one} AND {one + 20}",
        ]
    )


@scenario()
def a_move_resumes_its_copy_after_each_kind_of_interruption(stage: Stage) -> None:
    cluster, family = stage.cluster, Family(stage, SEED, TABLES, write)
    move = stage.move(family.name, SECOND, "--method=copy")
    move.do("pace", "fast")
    # The number of finished tables, the rows so far, and the last key.
    saved = f"SELECT CAST(value AS CHAR) FROM `{move.control}`.move WHERE name = 'copying {family.name}'"
    table_id = f"SELECT table_id FROM information_schema.innodb_tables WHERE name = '{family.name}/big'"

    def copied_rows() -> int:
        with cluster.admin(cluster.primary(SECOND)) as admin:
            exists = admin.rows(f"SELECT 1 FROM information_schema.tables WHERE table_schema = '{move.control}'")
            return int((exists and admin.value(saved) or "0 0").split()[1])

    def created_tables() -> list[int]:
        return [it for _, it in sorted((alias, server.value(table_id)) for alias, server in cluster.servers(SECOND))]

    with family.load(expects_faults=True):
        until("the large table is begun", lambda: copied_rows() > 75_000)
    move.do("pace", "paused")
    tables_before = created_tables()
    family.run("DELETE FROM a_emptied", "INSERT INTO big VALUES (9000000, -1, 0)", "DELETE FROM big WHERE id = 9000000")
    for victim, replica_set in (("engine", SECOND), ("mysqld", SECOND), ("mysqld", MAIN)):
        rows = copied_rows()
        expect(rows < ROWS + 60_000, f"the copy has ended before the {victim} of {replica_set} was killed")
        move.do("pace", "fast")
        until("the copy goes on", lambda rows=rows: copied_rows() > rows, pause=0.01)
        kill(cluster.victims(victim, replica_set))
        move.do("pace", "paused")
        cluster.heal()
        family.session, family.twin_session = (stage.application(it, family.router) for it in (family.name, family.twin))
        family.run(*(write(family.dice) for _ in range(100)))
    move.do("pace", "fast")
    with family.load():
        move.wait("ready")
        move.switch_and_complete()
    equal(created_tables(), tables_before, "the ids of the copy on the tablets")
    with cluster.admin(cluster.primary(SECOND)) as admin:
        for table in ("big", "a_child", "a_emptied", "keyless"):
            same_rows(dump(admin, family.name, table), dump(admin, family.twin, table), f"table {table}")
            equal(definition(admin, family.name, table), definition(admin, family.twin, table), f"the definition of {table}")
    expect(family.session.insert("INSERT INTO big (token) VALUES (-2)") > 9_000_000, "the id of a deleted row is given again")


@scenario()
def tables_with_unusual_names_move_or_are_refused(stage: Stage) -> None:
    cluster, old, new = stage.cluster, stage.keyspace(), stage.keyspace("--replica-set", SECOND)
    session = stage.application(old)
    hours = "Größe TIMESTAMP NULL, `o'k` TIMESTAMP NULL"
    session.run("CREATE TABLE `a``b` (id INT PRIMARY KEY)")
    for table, column in (("Café", "Größe"), ("other", "`o'k`")):
        session.run(f"CREATE TABLE {table} (id INT PRIMARY KEY, {hours}, made INT AS (HOUR({column})) STORED COMMENT 'vitrail_one_time_zone')")
        session.run(f"INSERT INTO {table} VALUES (1, '2026-07-01 00:10:00', '2026-07-01 00:10:00', DEFAULT)")
    with fails("no routing rule can name table a`b"):
        cluster.vtctl("tables", "move", "a`b", f"--from={old}", f"--to={new}")
    cluster.vtctl("tables", "move", "Café", "other", f"--from={old}", f"--to={new}")
    equal(session.rows("SELECT Café.made, other.made FROM Café, other"), [(0, 0)], "the generated hours")
    session.connection.set_character_set("latin1")
    with fails("1235", "connect with utf8mb4"):
        session.rows("SELECT * FROM Café")
