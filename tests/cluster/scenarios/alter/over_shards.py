"""What an ALTER TABLE must keep true of all shards together."""

import json

from kit.cluster import MAIN, SECOND
from kit.expect import Cases, equal, fails, until
from kit.session import Session
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario

DIRECT, ONLINE = "SET @@ddl_strategy = 'direct'", "SET @@ddl_strategy = 'vitess'"


def sharded(stage: Stage, *tables: str) -> tuple[str, Session]:
    """A keyspace on two replica sets with the reference table `r`. The id 1 lies in the first shard, and 4 in the second."""
    name = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
    vschema = vschema_of(**dict.fromkeys(tables, ("id", "hash")))
    vschema["tables"]["r"] = {"type": "reference"}
    stage.cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema))
    return name, stage.application(name)


def alter_online(session: Session, sql: str) -> None:
    session.run(ONLINE)
    uuid = session.value(sql)
    until("the migration is complete", lambda: "complete" in session.rows(f"SHOW VITESS_MIGRATIONS LIKE '{uuid}'")[0], pause=0.005)
    session.run(DIRECT)


@scenario()
def a_new_type_makes_no_duplicates_across_shards(stage: Stage) -> None:
    cases, (name, session) = Cases(), sharded(stage, "t")
    for old, equal_later, different, clauses in (
        ("VARCHAR(9) COLLATE utf8mb4_bin", ("'a'", "'A'"), "'b'", "MODIFY x VARCHAR(9) COLLATE utf8mb4_0900_ai_ci"),
        ("VARCHAR(9) COLLATE utf8mb4_bin", ("'a'", "'A'"), "'b'", "CONVERT TO CHARACTER SET latin1"),
        ("VARBINARY(9)", ("'a'", "'a '"), "'b'", "CHANGE x y CHAR(9) CHARSET utf8mb3"),
        ("DATETIME", ("'2026-01-02 03:00'", "'2026-01-02 04:00'"), "'2026-01-03'", "MODIFY x DATE"),
        ("DECIMAL(5, 2)", ("1.6", "2.4"), "2.5", "MODIFY x INT"),
        ("DECIMAL(5, 2)", ("1.05", "1.14"), "1.15", "MODIFY x NUMERIC(5, 1)"),
        ("INT", ("16777216", "16777217"), "16777218", "MODIFY x FLOAT"),
        ("BIGINT", (str(2**53), str(2**53 + 1)), str(2**53 + 2), "MODIFY x DOUBLE"),
        ("VARCHAR(9) COLLATE utf8mb4_0900_bin", ("'a'", "'a '"), "'A'", "MODIFY x VARCHAR(9) BINARY"),
        ("DOUBLE", ("2.5", "2"), "3", "MODIFY x INT"),
        ("VARCHAR(9)", ("'a'", "'a '"), "'b'", "MODIFY x CHAR(9)"),
        ("VARCHAR(9)", ("'ab'", "'ab '"), "'b'", "MODIFY x VARCHAR(2)"),
    ):
        with cases.case(f"{old}: {clauses}"):
            alter = f"ALTER TABLE t {clauses}"
            session.run(DIRECT, "DROP TABLE IF EXISTS t", f"CREATE TABLE t (id INT PRIMARY KEY, x {old}, UNIQUE (x))")
            session.run(f"INSERT INTO t VALUES (1, {equal_later[0]}), (4, {equal_later[1]})")
            for strategy in (DIRECT, ONLINE):
                with fails("1062"):
                    session.run(strategy, alter)
            with fails("1062"):
                stage.apply(name, alter)
            session.run(DIRECT, f"UPDATE t SET x = {different} WHERE id = 4")
            workflow = stage.alter(name, "t", clauses, (MAIN, SECOND))
            workflow.finish("cancel")
            session.run(alter)
    lenient = stage.application(name)
    lenient.run(DIRECT, "SET sql_mode = ''")
    for new in ("TINYINT", "DECIMAL(3, 2)", "FLOAT UNSIGNED", "VARBINARY(2)"):
        with cases.case(f"values that do not fit into {new}"):
            lenient.run("DROP TABLE t", "CREATE TABLE t (id INT PRIMARY KEY, x VARCHAR(9) UNIQUE)", "INSERT INTO t VALUES (1, -200), (4, -201)")
            with fails("1062"):
                lenient.run(f"ALTER TABLE t MODIFY x {new}")
    for new in ("VARBINARY(9)", "VARCHAR(9) CHARSET binary", "VARCHAR(9) BINARY", "VARCHAR(9) BINARY COLLATE utf8mb4_general_ci"):
        with cases.case(f"values that {new} tells apart"):
            session.run(DIRECT, "DROP TABLE t", "CREATE TABLE t (id INT PRIMARY KEY, x VARCHAR(9))", "INSERT INTO t VALUES (1, 'a'), (4, 'A')")
            stage.alter(name, "t", f"MODIFY x {new} UNIQUE", (MAIN, SECOND)).finish("cancel")
            session.run(f"ALTER TABLE t MODIFY x {new} UNIQUE")
    cases.finish()


@scenario()
def the_copies_of_a_reference_table_get_one_default(stage: Stage) -> None:
    name, session = sharded(stage)
    session.run(DIRECT, "CREATE TABLE r (id INT PRIMARY KEY)", "INSERT INTO r VALUES (1)")
    add = "ALTER TABLE r ADD made DATETIME(6) NOT NULL DEFAULT NOW(6)"
    for options in ((), ("--postpone", "--no-wait")):
        with fails("another default for column made"):
            stage.apply(name, add, *options)
    session.run(add)
    values = {stage.application(f"{name}:{it}").value("SELECT made FROM r") for it in ("-80", "80-")}
    equal(len(values), 1, f"the number of values among {values}")
    with fails("another default for column made"):
        session.run(ONLINE, "ALTER TABLE r DROP made")
    stage.apply(name, "ALTER TABLE r DROP made")


@scenario()
def ddl_may_follow_as_soon_as_a_migration_is_shown_as_complete(stage: Stage) -> None:
    _, session = sharded(stage, "t")
    session.run(DIRECT, "CREATE TABLE t (id INT PRIMARY KEY, n INT)")
    for number, ddl in enumerate(("TRUNCATE t", "ALTER TABLE t ADD m INT", "DROP TABLE t")):
        session.run(f"INSERT INTO t (id) VALUES {', '.join(f'({number * 1000 + it})' for it in range(1000))}")
        alter_online(session, "ALTER TABLE t FORCE")
        session.run(ddl)
        until(f"the workflow has ended after {ddl}", lambda: not stage.cluster.vtctl("workflow", "list"))


@scenario(own_cluster=(2, 2), my_cnf=("sql_mode=ANSI,STRICT_ALL_TABLES",))
def a_view_is_read_over_shards_when_the_server_quotes_names_as_in_ansi(stage: Stage) -> None:
    _, session = sharded(stage, "t")
    session.run("CREATE TABLE t (id INT PRIMARY KEY, n INT)", "INSERT INTO t VALUES (1, 10), (4, 40)")
    session.run("CREATE VIEW v AS SELECT id, n FROM t", "CREATE VIEW total AS SELECT SUM(n) AS n FROM t")
    for mode in ("DEFAULT", "''"):
        session.run(f"SET sql_mode = {mode}")
        equal(session.rows("SELECT * FROM v ORDER BY id"), [(1, 10), (4, 40)], f"the view with the sql_mode {mode}")
        equal(session.value("SELECT n FROM total"), 50, f"the sum with the sql_mode {mode}")
