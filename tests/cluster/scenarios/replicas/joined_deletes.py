"""A DELETE from both a parent and its cascading child stops MySQL's replicas, so routers refuse it."""

from threading import Timer

from kit.expect import Cases, equal, fails
from kit.stage import Stage
from pymysql.constants import CLIENT

from cluster.scenarios import scenario
from cluster.scenarios.alter.alters import connect, run_prepared
from cluster.scenarios.alter.over_shards import sharded

KEY = "FOREIGN KEY (id) REFERENCES {} (id) ON DELETE CASCADE"
SCHEMA = (
    "CREATE TABLE parent (id INT PRIMARY KEY)",
    f"CREATE TABLE child (id INT PRIMARY KEY, {KEY.format('parent')})",
    f"CREATE TABLE grandchild (id INT PRIMARY KEY, {KEY.format('child')})",
    "CREATE TABLE other (id INT PRIMARY KEY)",
)
TABLES = ("parent", "child", "grandchild", "other")
BOTH = "DELETE parent, child FROM parent STRAIGHT_JOIN child USING (id) WHERE parent.id = 1"
REFUSAL = ("1235", "would stop the replicas")


@scenario(own_cluster=(2, 2))
def a_delete_from_both_ends_of_a_cascade_is_refused(stage: Stage) -> None:
    for name in (stage.keyspace(), sharded(stage, *TABLES)[0]):
        session = connect(stage, name, client_flag=CLIENT.MULTI_STATEMENTS)
        session.run(*SCHEMA, *(f"INSERT INTO {it} VALUES (1), (2), (3), (4)" for it in TABLES), f"SET @text = '{BOTH}'")
        # The first is sent twice, because a known statement may take another path through the router.
        for statements in (
            [BOTH],
            [BOTH],
            [f"DELETE FROM p, g USING {name}.parent p JOIN grandchild g ON g.id = p.id WHERE p.id = 1"],
            [f"{BOTH}; DO 1"],
            [f"PREPARE s FROM '{BOTH}'", "EXECUTE s"],
            ["PREPARE s FROM @text", "EXECUTE s"],
            ["SET foreign_key_checks = 0", "PREPARE s FROM @text", "SET foreign_key_checks = 1", "EXECUTE s"],
        ):
            with fails(*REFUSAL):
                session.run(*statements)
        with fails(*REFUSAL):
            run_prepared(session, BOTH)
        session.run("BEGIN", "DELETE parent, other FROM parent JOIN other USING (id) WHERE parent.id = 1")
        with fails(*REFUSAL):
            session.run(BOTH)
        session.run("DELETE parent FROM parent, child WHERE child.id = parent.id AND parent.id = 2", "COMMIT")
        session.run("SET foreign_key_checks = OFF", BOTH.replace("= 1", "= 3"))
        equal([session.column(f"SELECT id FROM {it} ORDER BY id") for it in TABLES], [[4], [4], [3, 4], [2, 3, 4]], "the rows that are left")
    for replica_set in stage.cluster.sets:
        # This fails unless the replica has applied everything.
        list(stage.cluster.servers(replica_set))


@scenario(own_cluster=(1, 2))
def rarer_deletes_that_stop_replicas_are_refused_and_similar_ones_run(stage: Stage) -> None:
    name = stage.keyspace()
    session = connect(stage, name, client_flag=CLIENT.MULTI_STATEMENTS, local_infile=True)
    nulling = "FOREIGN KEY (v) REFERENCES parent (id) ON DELETE SET NULL"
    session.run(
        *SCHEMA,
        f"CREATE TABLE keyless (id INT, v INT, {nulling})",
        f"CREATE TABLE keyed (id INT PRIMARY KEY, v INT, {nulling})",
        "CREATE TABLE Child (id INT PRIMARY KEY)",
        *(f"INSERT INTO {it} VALUES (1), (2), (3), (4), (5)" for it in (*TABLES, "Child")),
        *(f"INSERT INTO {it} SELECT id, id FROM parent" for it in ("keyless", "keyed")),
    )
    joined = "DELETE p, c FROM parent p STRAIGHT_JOIN {} c USING (id) WHERE p.id = {}"
    session.run(joined.format("keyed", 2), joined.format("Child", 3), f"PREPARE s FROM '{joined.format('other', '?')}'", "SET @id = 4")
    equal(session.run("EXECUTE s USING @id"), 2, "the rows that a prepared DELETE has removed")
    for statements in (
        [joined.format("keyless", 1)],
        [f"LOAD DATA LOCAL INFILE '/dev/null' INTO TABLE other; {BOTH}"],
        ["DELETE FROM other WHERE id IN (2, 3)", f"ALTER TABLE other ADD {KEY.format('parent')}", "SET @id = 5", "EXECUTE s USING @id"],
        ["SET foreign_key_checks = 0", BOTH.replace("DELETE", "DELETE /*+ SET_VAR(foreign_key_checks = ON) */")],
    ):
        with fails(*REFUSAL):
            session.run(*statements)
    for alias, server in stage.cluster.servers():
        equal(server.column(f"SELECT id FROM {name}.grandchild ORDER BY id"), [1, 5], f"the grandchildren on {alias}")


@scenario()
def a_harmless_prepared_delete_runs_in_a_procedure_and_in_another_database(stage: Stage) -> None:
    name, elsewhere = stage.keyspace(), stage.keyspace()
    session = stage.application(name)
    session.run(*SCHEMA, *(f"INSERT INTO {it} VALUES (1), (2), (3)" for it in TABLES))
    stage.admin().run(f"CREATE PROCEDURE {name}.run() SQL SECURITY INVOKER EXECUTE s USING @id")
    session.run("PREPARE s FROM 'DELETE parent, other FROM parent JOIN other USING (id) WHERE parent.id = ?'", f"PREPARE bad FROM '{BOTH}'")
    session.run("SET @id = 2", "CALL run()", f"USE {elsewhere}", "SET @id = 3", "EXECUTE s USING @id", "DEALLOCATE PREPARE s")
    with fails("1243"):
        session.run("EXECUTE s USING @id")
    with fails(*REFUSAL):
        session.run("EXECUTE bad")
    equal([session.column(f"SELECT id FROM {name}.{it}") for it in TABLES], [[1]] * len(TABLES), "the rows that are left")


@scenario(own_cluster=(1, 2))
def a_cascade_is_found_under_other_names(stage: Stage) -> None:
    name, far, admin, cases = stage.keyspace(), stage.keyspace(), stage.admin(), Cases()
    session = stage.application(name)
    session.run(*SCHEMA, f"CREATE TABLE 表 (id INT PRIMARY KEY, {KEY.format('parent')})")
    session.run(f"CREATE TABLE {far}.child (id INT PRIMARY KEY, {KEY.format(f'{name}.parent')})")
    session.run("CREATE VIEW seen AS SELECT * FROM child", f"CREATE VIEW {far}.nested AS SELECT * FROM {name}.seen")
    joined, upload = "DELETE p, c FROM parent p STRAIGHT_JOIN {} c USING (id)", "LOAD DATA LOCAL INFILE '/dev/null' INTO TABLE other"
    for statements in (
        *([joined.format(it)] for it in ("seen", f"{far}.nested", f"{far}.child", "表")),
        *([f"{it} {'(' * 600}1{')' * 600}"] for it in (f"{BOTH} AND", "DELETE parent, child FROM parent JOIN child ON")),
        [f"{upload}; PREPARE s FROM '{BOTH}'; EXECUTE s"],
        [f"PREPARE s FROM '{BOTH}'", f"{upload}; EXECUTE s"],
        ["SET foreign_key_checks = 0", f"{upload}; SET foreign_key_checks = 1; {BOTH}"],
    ):
        with cases.case(f"{statements[-1]:.100}"), fails(*REFUSAL):
            connect(stage, name, client_flag=CLIENT.MULTI_STATEMENTS, local_infile=True, charset="gbk").run(*statements)
    # The parent has such a name while a workflow switches it.
    admin.run(f"USE {name}", "RENAME TABLE parent TO _vitrail_w1_0")
    end_of_switch = Timer(1, admin.run, ["RENAME TABLE _vitrail_w1_0 TO parent"])
    end_of_switch.start()
    with cases.case("during a switch"), fails(*REFUSAL):
        session.run(BOTH)
    end_of_switch.join()
    cases.finish()
