"""Names are compared by MySQL's rules for upper and lower case, which differ from Unicode's."""

from kit.cluster import MAIN
from kit.expect import Cases, contains, equal, fails
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario
from cluster.scenarios.sql.sessions import sharded, succeeds_as_on_one_server

ROWS = "(1, 1), (3, 3), (4, 4), (11, 11)"
SOURCE = "CREATE TABLE src (n INT); INSERT INTO src VALUES (1)"
# Each script ends with a table or view `t`.
SCRIPTS = (
    f"{SOURCE}; RENAME TABLE src TO T; DELETE FROM t",
    f"{SOURCE}; CREATE VIEW t AS SELECT * FROM src; ALTER TABLE SRC ADD secret INT DEFAULT 5",
    "CREATE TABLE t (n INT); CREATE TRIGGER Twice BEFORE INSERT ON t FOR EACH ROW SET NEW.n = 2; DROP TRIGGER twice; INSERT INTO t VALUES (1)",
    (
        f"{SOURCE}; CREATE FUNCTION Fn() RETURNS INT DETERMINISTIC RETURN 1; DROP FUNCTION fn; "
        "CREATE FUNCTION fn() RETURNS INT DETERMINISTIC RETURN 2; CREATE VIEW t AS SELECT fn() AS n"
    ),
)
REFUSED_SCRIPTS = (
    f"{SOURCE}; CREATE TABLE T AS SELECT * FROM src; TRUNCATE t",
    "CREATE TABLE T (id INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 100; TRUNCATE t; INSERT INTO T VALUES (NULL)",
    "CREATE TABLE T (n INT); DROP TABLE t; CREATE TABLE t (n DECIMAL(5, 2)); INSERT INTO t VALUES (1.25)",
    f"{SOURCE}; CREATE VIEW T AS SELECT 7 AS n; DROP VIEW t; CREATE VIEW t AS SELECT n FROM src",
)


@scenario()
def an_online_change_keeps_a_column_that_it_names_in_another_case(stage: Stage) -> None:
    name, cases = stage.keyspace(), Cases()
    session, plain = stage.application(name), stage.application(stage.keyspace())
    changes = (
        ("şehir", "b", "MODIFY ŞEHİR BIGINT NOT NULL"),
        ("İl", "ΟΔΟΣ", "RENAME COLUMN il TO city, MODIFY οδοσ BIGINT"),
        ("il", "İki", "CHANGE İL city BIGINT, DROP iki, ADD İki BIGINT"),
        ("ß", "ẞ", "MODIFY ẞ BIGINT"),
    )
    for number, (one, other, clauses) in enumerate(changes):
        with cases.case(clauses):
            table = f"t{number}"
            for it in (session, plain):
                it.run(f"CREATE TABLE {table} (İd INT PRIMARY KEY, {one} INT, {other} INT)", f"INSERT INTO {table} VALUES (1, 10, 11)")
            workflow = stage.alter(name, table, clauses)
            for it in (session, plain):
                it.run(f"INSERT INTO {table} VALUES (2, 20, 21)")
            before = plain.rows(f"TABLE {table}")
            plain.run(f"ALTER TABLE {table} {clauses}")
            workflow.do("switch")
            equal(session.rows(f"TABLE {table}"), plain.rows(f"TABLE {table}"), "the rows after the switch")
            workflow.do("back")
            equal(session.rows(f"TABLE {table}"), before, "the rows after going back")
    cases.finish()


@scenario()
def an_ascii_name_finds_a_column_that_is_not_ascii_over_shards(stage: Stage) -> None:
    vschema = vschema_of(a=("id", "hash"), b=("id", "hash"), u=("id", "hash"), k=("İl", "hash"))
    session, plain, cases = stage.application(sharded(stage, vschema)), stage.application(stage.keyspace()), Cases()
    for sql in (
        "CREATE TABLE a (id INT PRIMARY KEY, il INT)",
        "CREATE TABLE b (id INT PRIMARY KEY, İl INT)",
        "CREATE TABLE u (id INT PRIMARY KEY, İl DECIMAL(4, 1) UNIQUE)",
        "CREATE TABLE k (il INT PRIMARY KEY, n INT)",
        *(f"INSERT INTO {it} VALUES {ROWS}" for it in "ak"),
        "INSERT INTO b VALUES (1, 40), (4, 3)",
        "INSERT INTO u VALUES (1, 1.1), (4, 1.2)",
        "SELECT * FROM k WHERE İL = 4",
        "SELECT id FROM a WHERE il IN (SELECT il FROM b)",
        "SELECT id FROM a WHERE il IN (SELECT il FROM (SELECT İl FROM b) d)",
        "SELECT a.id, b.id FROM a JOIN b ON a.id = b.il",
        "SELECT * FROM a NATURAL LEFT JOIN b ORDER BY 1 LIMIT 2",
        "SELECT -id AS İl FROM a ORDER BY il LIMIT 2",
        "SELECT AVG(b.il), MAX(il) FROM b",
        "DELETE FROM a WHERE il IN (SELECT il FROM b)",
        "UPDATE b SET il = il + 1 ORDER BY il LIMIT 1",
        "UPDATE b JOIN u USING (id) SET b.il = u.il + b.il",
        *(f"SELECT * FROM {it}" for it in "ab"),
    ):
        with cases.case(sql):
            succeeds_as_on_one_server(session, plain, sql)
    for sql, reason in (
        ("ALTER TABLE u MODIFY il INT", "1062"),
        ("ALTER TABLE k MODIFY İL VARCHAR(9)", "vindex"),
        ("UPDATE k SET İL = 2 WHERE n = 4", "spell it il"),
    ):
        with cases.case(sql), fails(reason):
            session.run(sql)
    cases.finish()


@scenario(own_cluster=(2, 2), my_cnf=("lower_case_table_names=1",))
def an_import_drops_and_alters_objects_in_any_spelling_or_is_refused(stage: Stage) -> None:
    cluster, cases = stage.cluster, Cases()
    file = cluster.folder / "dump.sql"
    for script in SCRIPTS:
        with cases.case(script):
            name, plain = stage.keyspace(), stage.application(stage.keyspace())
            plain.run(*script.split("; "))
            file.write_text(f"{script};\n")
            cluster.vtctl("keyspace", "import", name, str(file))
            equal(stage.application(name).rows("TABLE t"), plain.rows("TABLE t"), "the rows")
    for script in REFUSED_SCRIPTS:
        with cases.case(script):
            file.write_text(f"{script};\n")
            contains(cluster.run_vtctl("keyspace", "import", stage.keyspace(), str(file)).stdout, '"imported": false', "use one spelling")
    with cases.case("two spellings of the database"):
        file.write_text(f"USE Shop; {SOURCE}; INSERT INTO shop.src VALUES (2);\n")
        said = cluster.run_vtctl("keyspace", "import", "shop", str(file), "--database=Shop", f"--replica-set={MAIN}")
        contains(said.stdout, "database shop are not imported")
    cases.finish()
