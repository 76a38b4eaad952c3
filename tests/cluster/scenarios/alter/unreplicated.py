"""Session variables that decide what DDL stores, but are neither in the table's definition nor in the binary log."""

from contextlib import nullcontext, suppress
from functools import partial

import pymysql
from kit.cluster import MAIN, SECOND
from kit.expect import Cases, contains, equal, fails, until
from kit.names import quoted
from kit.session import HOST, Session
from kit.stage import Stage, vschema_of
from kit.workflow import Workflow
from pymysql.constants import CLIENT

from cluster.scenarios import scenario
from cluster.scenarios.moves.splits import start

from .alters import DIVERGES, POSTPONED, connect, run_prepared
from .defaults import COPIED, outcome_of

OFF = "SET innodb_ft_enable_stopword = 0"
USUAL = "SET innodb_ft_enable_stopword = DEFAULT, innodb_ft_user_stopword_table = NULL"
# Only the first is one of MySQL's own stopwords.
WORDS = ["about", "zebra"]
OWN, LOST = "this session has its own stopwords", "would lose its stopwords"


def create(session: Session, table: str, setting: str = USUAL, index: str = ", FULLTEXT (body)") -> None:
    session.run(setting, f"CREATE TABLE {table} (id INT PRIMARY KEY, n INT, body TEXT{index}, CHECK (n > 0))", USUAL)
    session.run(f"INSERT INTO {table} VALUES (1, 1, '{' '.join(WORDS)}')")


def found_on_tablets(stage: Stage, table: str) -> list[list[str]]:
    """The different lists of words that the tablets find."""
    query = f"SELECT 1 FROM {table} WHERE MATCH (body) AGAINST ('{{}}' IN BOOLEAN MODE)"
    lists = {tuple(it for it in WORDS if server.rows(query.format(it))) for _, server in stage.cluster.servers()}
    return sorted(map(list, lists))


def apply(stage: Stage, keyspace: str, script: str) -> Workflow:
    return Workflow(stage.cluster, stage.apply(keyspace, script, "--postpone", "--no-wait")["workflows"][0])


@scenario()
def a_session_with_its_own_stopwords_builds_no_fulltext_index(stage: Stage) -> None:
    cases, name = Cases(), stage.keyspace()
    sharded = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
    for keyspace in (name, sharded):
        create(stage.application(keyspace), "indexed")
        create(stage.application(keyspace), "plain", index="")
        for sql in (
            "CREATE TABLE t (id INT PRIMARY KEY, body TEXT, FULLTEXT (body))",
            "CREATE TABLE t LIKE indexed",
            "CREATE FULLTEXT INDEX words ON plain (body)",
            "ALTER TABLE plain ADD FULLTEXT (body)",
            "ALTER TABLE indexed MODIFY n BIGINT",
            "TRUNCATE indexed",
        ):
            for statements in ((OFF, sql), (f"{OFF}; {sql}",), (OFF, f"PREPARE s FROM '{sql}'", "EXECUTE s")):
                with cases.case(f"{statements} in {keyspace}"), connect(stage, keyspace, client_flag=CLIENT.MULTI_STATEMENTS) as other, fails(OWN):
                    other.run(*statements)
            with cases.case(f"a script with {sql} in {keyspace}"), fails(OWN):
                stage.apply(keyspace, f"{OFF}; {sql}", "--strategy=direct")
        stage.application(keyspace).run(OFF, "ALTER TABLE plain MODIFY n BIGINT", "TRUNCATE plain", "CREATE TABLE other LIKE plain")
    cases.finish()
    stage.application(name).run("CREATE TABLE stopwords (value VARCHAR(30))")
    for setting in (OFF, f"SET innodb_ft_user_stopword_table = '{name}/stopwords'"):
        with fails(OWN):
            stage.application(name).run(setting, "ALTER TABLE plain ADD FULLTEXT (body)")
        contains(outcome_of(partial(apply, stage, name, f"{setting}; ALTER TABLE plain ADD FULLTEXT (body)")), LOST)
        with fails(LOST):
            stage.application(name).run(POSTPONED, setting, "ALTER TABLE plain ADD FULLTEXT (body)")
    # MySQL does not build the index again for this change.
    apply(stage, name, f"{OFF}; ALTER TABLE indexed ADD KEY (n)").switch_and_complete()
    equal(found_on_tablets(stage, f"{name}.indexed"), [["zebra"]], "the words that are found")


@scenario()
def a_table_with_its_own_stopwords_is_copied_only_if_they_are_kept_or_mysql_would_replace_them(stage: Stage) -> None:
    cases, name, admin = Cases(), stage.keyspace(), stage.admin()
    admin.run(f"USE {name}", "CREATE TABLE stopwords (value VARCHAR(30) PRIMARY KEY)", "INSERT INTO stopwords VALUES ('zebra')")
    create(admin, "usual")
    # Earlier releases allowed these, and a clone of another server can have them.
    tables = {"off": OFF, "a b/é": OFF, "con": f"SET innodb_ft_user_stopword_table = '{name}/stopwords'"}
    for table, setting in tables.items():
        create(admin, quoted(table), setting)
        with cases.case(table):
            contains(outcome_of(partial(stage.alter, name, quoted(table), "ADD KEY (n)")), LOST)
    target = f"--to={stage.keyspace('--replica-set', SECOND)}"
    vschema = vschema_of(**dict.fromkeys(["usual", "off"], ("id", "xxhash")))
    for what, begin, outcome in (
        ("a sharding", partial(stage.shard, name, vschema), LOST),
        ("a move", partial(stage.move, name, SECOND, "--method=copy"), LOST),
        ("a move of the table", partial(start, stage, "tables", "move", "off", f"--from={name}", target), LOST),
        ("a move of another table", partial(start, stage, "tables", "move", "usual", f"--from={name}", target), COPIED),
    ):
        with cases.case(what):
            contains(outcome_of(begin), outcome)
        stage.end_workflows()
    cases.finish()
    stage.alter(name, quoted("a b/é"), "MODIFY n BIGINT").switch_and_complete()
    equal(found_on_tablets(stage, f"{name}.`a b/é`"), [["zebra"]], "the words that are found after a rebuild")
    admin.run("DROP TABLE stopwords")
    contains(outcome_of(partial(stage.alter, name, "con", "ADD KEY (n)")), "stopwords that this server no longer offers")
    equal(admin.value("SELECT @@innodb_ft_aux_table"), None, "the table that InnoDB reports on")


@scenario(own_cluster=(1, 2), my_cnf=("innodb_ft_enable_stopword=OFF",))
def the_stopwords_of_the_configuration_reach_every_copy(stage: Stage) -> None:
    name = stage.keyspace()
    create(stage.application(name), "t", OFF)
    apply(stage, name, f"{OFF}; ALTER TABLE t ADD KEY (n)").switch_and_complete()
    equal(found_on_tablets(stage, f"{name}.t"), [WORDS], "the words that are found")
    stage.shard(name, vschema_of(t=("id", "numeric"))).switch_and_complete()
    equal(found_on_tablets(stage, f"`{name}$_40`.t"), [WORDS], "the words that are found in the shard")


@scenario()
def a_copy_uses_its_sessions_settings_unless_replicas_would_compute_other_values(stage: Stage) -> None:
    cases, name = Cases(), stage.keyspace()
    session = stage.application(name)
    session.run("CREATE TABLE t (n INT NOT NULL UNIQUE, day DATE)", "INSERT INTO t VALUES (1, '2021-01-03'), (2, NULL), (3, NULL)")
    apply(stage, name, "SET auto_increment_increment = 10, auto_increment_offset = 3; ALTER TABLE t ADD id SERIAL").switch_and_complete()
    equal(session.column("SELECT id % 10 FROM t"), [3, 3, 3], "the last digits of the ids")
    for setting, column in (
        ("div_precision_increment = 9", "DECIMAL(30, 20) AS (n / 7) STORED"),
        ("default_week_format = 1", "INT AS (WEEK(day)), ADD KEY (x)"),
        ("block_encryption_mode = 'aes-256-ecb'", "VARBINARY(64) AS (AES_ENCRYPT(n, 'key')) STORED"),
    ):
        with cases.case(setting):
            contains(outcome_of(partial(apply, stage, name, f"SET {setting}; ALTER TABLE t ADD x {column}")), "replicas would compute other values")
            with fails(DIVERGES):
                stage.application(name).run(f"SET {setting}", f"ALTER TABLE t ADD x {column}")
        stage.end_workflows()
    cases.finish()
    # A default is computed only by the primary, and 4 is the server's own value.
    apply(stage, name, "SET default_week_format = 1; ALTER TABLE t ADD w INT DEFAULT (WEEK(day))").switch_and_complete()
    apply(stage, name, "SET div_precision_increment = 4; ALTER TABLE t ADD x DECIMAL(9, 6) AS (n / 8) STORED").switch_and_complete()
    for alias, server in stage.cluster.servers():
        equal(server.value(f"SELECT CONCAT(w, ' ', x) FROM {name}.t WHERE n = 1"), "0 0.125000", f"the values on {alias}")


@scenario()
def a_table_with_its_own_fulltext_ids_stops_its_copy_with_advice_that_works(stage: Stage) -> None:
    session = stage.application(name := stage.keyspace())
    session.run("CREATE TABLE t (FTS_DOC_ID BIGINT UNSIGNED PRIMARY KEY, n INT, body TEXT, FULLTEXT (body))", "INSERT INTO t VALUES (1, 1, 'a'), (2, 2, 'b')")
    workflow = stage.alter(name, "t", "MODIFY n BIGINT")
    workflow.wait("ready")
    session.run("UPDATE t SET n = 5 WHERE n = 1")
    contains(workflow.stopped(), "FTS_DOC_ID only once")
    workflow.finish("cancel")


@scenario()
def stored_programs_and_tables_are_checked_against_each_other(stage: Stage) -> None:
    sets = "CREATE PROCEDURE p() BEGIN SET div_precision_increment = 9; INSERT INTO t (id) VALUES (1); END"
    table = "CREATE TABLE t (id INT PRIMARY KEY, third DOUBLE{})".format
    calls = ("CREATE PROCEDURE p() INSERT INTO t (id) VALUES (1)", "SET div_precision_increment = 9", "CALL p()")
    family = ("CREATE TABLE t (id INT PRIMARY KEY)", "CREATE PROCEDURE p() DELETE t, c FROM t JOIN c USING (id)")
    child, key = "CREATE TABLE c (id INT, n INT{})".format, "FOREIGN KEY (n) REFERENCES t (id) ON DELETE SET NULL"
    cases, name = Cases(), stage.keyspace()
    for refusal, *statements in (
        ("is not replicated", table(" AS (id / 3) STORED"), sets),
        ("is not replicated", sets, table(" AS (id / 3) STORED")),
        ("", table(" DEFAULT (1 / 3)"), sets),
        ("is not replicated", "CREATE PROCEDURE p() SET innodb_ft_enable_stopword = 0"),
        ("", table(" AS (id / 3)"), *calls),
        ("is not replicated", table(" AS (id / 3), KEY (id, third)"), *calls),
        ("is not replicated", table(" AS (id / 3), kept DOUBLE AS (third) STORED"), *calls),
        ("is not replicated", table(" AS (id / 3), CHECK (third > 0)"), *calls),
        ("is not replicated", table(", KEY ((id / 3))"), *calls),
        ("stop the replicas", *family, child(f", {key}")),
        ("stop the replicas", *family, child(f", PRIMARY KEY (id), {key}"), "ALTER TABLE c DROP PRIMARY KEY"),
        ("", *family, child(", PRIMARY KEY (id)"), f"ALTER TABLE c ADD {key}"),
    ):
        with cases.case(str(statements)), connect(stage, name) as session:
            session.run("DROP TABLE IF EXISTS c, t", "DROP PROCEDURE IF EXISTS p", *statements[:-1])
            with fails(refusal) if refusal else nullcontext():
                session.run(statements[-1])
    other = stage.keyspace()
    foreign = sets.replace("INTO t", f"INTO {name}.t")
    for steps in (((name, table(" AS (id / 3) STORED")), (other, foreign)), ((other, foreign), (name, table(" AS (id / 3) STORED")))):
        stage.application(name).run("DROP TABLE IF EXISTS c, t", "DROP PROCEDURE IF EXISTS p")
        stage.application(steps[0][0]).run(steps[0][1])
        with cases.case(str(steps)), fails("is not replicated"):
            stage.application(steps[1][0]).run(steps[1][1])
    stage.cluster.vtctl("user", "create", name, "--grant=admin:*", stdin=stage.cluster.password + "\n")
    until("the primary has the user", lambda: stage.admin().value(f"SELECT COUNT(*) FROM mysql.user WHERE user LIKE '%{name}'"))
    login = {"host": HOST, "port": min(stage.cluster.routers.values()), "user": name, "password": stage.cluster.password, "database": name}
    with Session(**login, client_flag=CLIENT.MULTI_STATEMENTS, local_infile=True) as administrator, cases.case("an upload"), fails("send it separately"):
        administrator.run("SET @s = 'DO 1'", "LOAD DATA LOCAL INFILE '/dev/null' INTO TABLE t; PREPARE s FROM @s")
    cases.finish()


@scenario()
def a_program_that_no_router_has_checked_is_a_finding(stage: Stage) -> None:
    name, admin = stage.keyspace(), stage.admin()
    stage.application(name).run("CREATE TABLE t (id INT PRIMARY KEY, third DOUBLE AS (id / 3) STORED)", "CREATE PROCEDURE harmless() DELETE FROM t")
    admin.run(f"CREATE PROCEDURE {name}.p() BEGIN SET div_precision_increment = 9; INSERT INTO t (id) VALUES (1); END")

    def doctor() -> str:
        return stage.cluster.run_vtctl("doctor").stdout

    until("there is a finding", lambda: "program-unsafe" in doctor())
    contains(doctor(), f"{name}.p ", "div_precision_increment")
    equal("harmless" in doctor(), False, "whether the other procedure is named")
    admin.run(f"DROP PROCEDURE {name}.p")
    until("the finding has ended", lambda: "program-unsafe" not in doctor())


@scenario()
def a_program_that_no_router_has_checked_does_not_run(stage: Stage) -> None:
    cases, name, other, admin = Cases(), stage.keyspace(), stage.keyspace(), stage.admin()
    stage.application(name).run("CREATE EVENT e ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO CALL p()")
    stage.callback(admin.run, f"DROP TABLE {name}.c, {name}.t, {name}.log")
    admin.run(
        f"USE {name}",
        "CREATE TABLE t (id INT PRIMARY KEY)",
        "CREATE TABLE c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE)",
        "CREATE TABLE log (id INT PRIMARY KEY)",
        "CREATE PROCEDURE p() DELETE t, c FROM t JOIN c USING (id)",
        "CREATE FUNCTION f() RETURNS INT DETERMINISTIC BEGIN CALL p(); RETURN 1; END",
        "CREATE VIEW v AS SELECT f()",
        "CREATE TRIGGER gone AFTER DELETE ON log FOR EACH ROW CALL p()",
        f"CREATE PROCEDURE {other}.far() CALL {name}.p()",
    )
    # That is a new revision, as a migration or restore would bring.
    stage.keyspace()
    event = f"SELECT definer, status FROM information_schema.events WHERE event_schema = '{name}'"
    [(definer, _)] = admin.rows(event)
    session = connect(stage, name, client_flag=CLIENT.MULTI_STATEMENTS)
    for sql in ("SELECT * FROM v", "CALL p()", "DO f()", "SET @a = f()", "DELETE FROM log", "ALTER EVENT e ENABLE", f"CALL {other}.far()"):
        with cases.case(sql):
            for statements in ([sql], [sql], [f"DO 1; {sql}", "DO 2"], [f"SET @s = '{sql}'", "PREPARE s FROM @s", "EXECUTE s"]):
                with fails("would run procedure p"):
                    session.run(*statements)
    with cases.case("prepared"), fails("would run procedure p"):
        run_prepared(session, "DELETE FROM log")
    with cases.case("from another keyspace"), fails("would run procedure p"):
        stage.application(other).run("CALL far()")
    equal(admin.rows(event), [(definer, "DISABLED")], "the event")
    session.run("INSERT INTO log VALUES (1)", "UPDATE log SET id = 2", "DELETE FROM t")
    admin.run("DROP PROCEDURE p")
    session.run("CREATE PROCEDURE p() DELETE FROM t", "CALL p()", "DELETE FROM log", "ALTER EVENT e ENABLE", "DROP EVENT e")
    cases.finish()


@scenario()
def a_table_that_came_with_local_times_admits_only_writers_in_the_zone_of_the_server(stage: Stage) -> None:
    """A migration or an earlier release can bring such a table."""
    cases, name, other, admin = Cases(), stage.keyspace(), stage.keyspace(), stage.admin()
    admin.run(f"CREATE TABLE {name}.sale (id INT PRIMARY KEY, at TIMESTAMP, day DATE AS (DATE(at)) STORED)")
    stage.callback(admin.run, f"DROP TABLE {name}.sale")
    stage.application(other).run("CREATE TABLE log (id INT AUTO_INCREMENT PRIMARY KEY, at DATETIME)")
    insert, own, foreign = "INSERT INTO log (at) VALUES (NOW())", "SET time_zone = 'SYSTEM'", "SET time_zone = '+09:17'"
    for statements in ((foreign, insert), (f"{foreign}; {insert}",), (own, insert, insert, foreign, insert), (foreign, f"PREPARE s FROM '{insert}'", "EXECUTE s")):
        with cases.case(str(statements)), connect(stage, other, client_flag=CLIENT.MULTI_STATEMENTS) as session, fails(f"table {name}.sale"):
            session.run(*statements)
    cases.finish()
    session = stage.application(other)
    session.run(foreign, "BEGIN")
    equal(session.value("SELECT COUNT(*) FROM log"), 2, "the rows that were written in the server's zone")
    session.run("COMMIT")
    stage.application(name).run("ALTER TABLE sale MODIFY day DATE AS (DATE(CAST(at AT TIME ZONE '+00:00' AS DATETIME))) STORED")

    def can_write() -> bool:
        with suppress(pymysql.MySQLError):
            return session.run(insert) == 1
        return False

    until("the router has seen the change", can_write)


@scenario()
def every_server_opens_the_parent_of_a_new_table(stage: Stage) -> None:
    name = stage.keyspace()
    session, servers = stage.application(name), [stage.admin(alias) for alias, _ in stage.cluster.servers()]
    session.run("CREATE TABLE parent (id INT PRIMARY KEY)")
    until("all have the table", lambda: all(it.rows(f"SHOW TABLES FROM {name}") for it in servers))
    opened = "SELECT SUM(count_star) FROM performance_schema.events_statements_summary_global_by_event_name WHERE event_name = 'statement/sql/show_create_table'"
    before = [it.value(opened) for it in servers]
    session.run("CREATE TABLE child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE)")
    equal([it.value(opened) > count for it, count in zip(servers, before, strict=True)], [True] * len(servers), "which servers have opened the parent")
