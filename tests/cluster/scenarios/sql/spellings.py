"""A name finds its vschema entry, or is refused, in any case and character set."""

import json
import time

from kit.cluster import MAIN, USER
from kit.expect import Cases, contains, equal, fails, until
from kit.session import HOST
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario

from .sessions import add_lookup, answer, sharded, succeeds_as_on_one_server

ROWS = "(1, 1), (3, 3), (4, 4), (11, 11)"
COLUMNS = "(id INT AUTO_INCREMENT PRIMARY KEY, n INT)"
# A little longer than a router keeps the columns of a table.
COLUMNS_KEPT_SECONDS = 5.5
DOUBLING_TRIGGER = "CREATE TRIGGER doubled BEFORE INSERT ON notes FOR EACH ROW SET NEW.n = NEW.n * 2"
IN_ANY_CASE = (
    "CREATE TABLE BY_N (n INT PRIMARY KEY, place VARBINARY(8))",
    *(f"CREATE TABLE {it} {COLUMNS}" for it in ("orders", "CAFÉ", "land", "Plain")),
    *(f"INSERT INTO {it} VALUES {ROWS}" for it in ("ORDERS", "cafÉ", "LAND", "PLAIN")),
    *(f"SELECT * FROM {it} WHERE id = {key}" for it in ("Orders", "orders", "café", "CAFÉ") for key in (1, 4)),
    "SELECT id FROM orders WHERE n = 4",
    "SELECT ORDERS.*, Land.n FROM orders JOIN land USING (id) JOIN plain ON PLAIN.id = oRders.n ORDER BY 2 DESC LIMIT 3",
    "SELECT orders.* FROM ORDERS ORDER BY n DESC LIMIT 2",
    "UPDATE orders SET ORDERS.id = 2, n = 2 WHERE id = 4",
    "SELECT * FROM Orders WHERE n = 2",
    "DELETE orders FROM ORDERS JOIN Café USING (id) WHERE CAFÉ.n = 11",
    "CREATE VIEW Recent AS SELECT * FROM Orders",
    "SELECT * FROM RECENT",
    "TRUNCATE ORDERS",
    "SELECT n FROM by_n",
    "INSERT INTO orders SELECT CAFÉ.* FROM Café",
    "RENAME TABLE CAFÉ TO Step, STEP TO Bar",
    "SELECT * FROM BAR",
    "CREATE TEMPORARY TABLE Notes (id INT PRIMARY KEY)",
    "INSERT INTO NOTES SELECT id FROM orders",
    "SELECT * FROM notes",
    "DROP TABLE noTes",
    "PREPARE one FROM 'SELECT * FROM orDers WHERE id = 4'",
    "EXECUTE one",
)


@scenario()
def names_outside_ascii_hide_no_rows(stage: Stage) -> None:
    keyspace = sharded(stage, vschema_of(größe=("id", "hash"), box=("höhe", "hash")))
    session = stage.application(keyspace)
    session.run(f"CREATE TABLE größe {COLUMNS}", "CREATE TABLE box (höhe INT PRIMARY KEY, s TEXT)", "CREATE VIEW körbe AS SELECT s FROM box")
    for key, charset in ((4, "latin1"), (11, "cp1257")):
        other = stage.application(keyspace)
        other.connection.set_character_set(charset)
        for sql in (
            f"INSERT INTO größe VALUES {ROWS}",
            "UPDATE box SET `höhe` = 1",
            "SELECT * FROM körbe",
            "SET @n = (SELECT COUNT(*) FROM größe)",
            "RENAME TABLE größe TO size",
            "LOAD DATA LOCAL INFILE 'rows' INTO TABLE größe",
            # These bytes are also valid UTF-8, for another name.
            "ALTER VSCHEMA ON `Ä©` ADD VINDEX hash(id)",
        ):
            with fails("1235", charset, "utf8mb4"):
                other.run(sql)
        # The router adds the list of columns in UTF-8, which the server rejects.
        with fails("1054"):
            other.run(f"INSERT INTO box VALUES ({key}, '')")
        session.run(f"INSERT INTO box VALUES ({key}, '')")
        other.run("UPDATE box SET s = 'süß' /* ä */")
        equal(other.value("SELECT s AS wört FROM box"), "süß", "a value under an alias")
        equal(session.value(f"SELECT s FROM box WHERE höhe = {key}"), "süß", "the row by its key")
    with fails("1235", "spell it höhe"):
        session.run("UPDATE box SET HÖHE = 1 WHERE höhe = 4")


@scenario(own_cluster=(2, 2), my_cnf=("lower_case_table_names=1",))
def any_spelling_finds_a_table_where_servers_ignore_case(stage: Stage) -> None:
    vschema = vschema_of(Orders=("id", "hash"), café=("id", "hash"), By_n=("n", "hash"))
    vschema["tables"]["Land"] = {"type": "reference"}
    add_lookup(vschema, "Orders", "n", "consistent_lookup_unique", "by_N")
    cluster, keyspace, cases = stage.cluster, sharded(stage, vschema), Cases()
    session, plain = stage.application(keyspace), stage.application(stage.keyspace())
    for sql in IN_ANY_CASE:
        with cases.case(sql):
            succeeds_as_on_one_server(session, plain, sql)
    with cases.case("all spellings share a counter"):
        ids = [session.insert(f"INSERT INTO {it} (n) VALUES (0)") for it in ("bar", "Bar", "BAR") * 3]
        equal(len(set(ids)), len(ids), "different ids")
    for sql, reason in (
        ("ALTER VSCHEMA ON orders ADD VINDEX hash(n)", "are one table"),
        ("ALTER VSCHEMA ON PLAIN ADD VINDEX hash(id)", "rows"),
        ("ALTER TABLE ORDERS DROP id", "vindex"),
    ):
        with cases.case(sql), fails(reason):
            session.run(sql)
    with cases.case("schema apply"), fails("vindex"):
        stage.apply(keyspace, "ALTER TABLE BAR MODIFY id VARCHAR(9)")
    with cases.case("export"):
        file, login = cluster.folder / f"{keyspace}.sql", (f"--router={HOST}:{min(cluster.routers.values())}", f"--user={USER}")
        cluster.vtctl("backup", "export", keyspace, str(file), *login, variables={"VT_PASSWORD": cluster.password})
        dumped = file.read_text().partition("INSERT INTO `orders`")[2].partition(";")[0]
        contains(dumped.replace(" ", ""), "(1,1)", "(3,3)", "(4,4)", "(11,11)")
    with cases.case("routing rules"):
        rule = {"from_table": f"{keyspace}.bar", "to_tables": [f"{keyspace}.Orders"]}
        cluster.vtctl("vschema", "apply-rules", "-", stdin=json.dumps({"rules": [rule]}))
        until("the rule applies", lambda: session.value("SELECT COUNT(*) AS BAR FROM bar") == len(plain.rows("TABLE orders")))
        with fails("1235", "routing rule"):
            session.run("DELETE FROM BAR")
    cases.finish()


@scenario(own_cluster=(2, 2), my_cnf=("lower_case_table_names=1",))
def a_keyspace_may_have_capitals_where_servers_ignore_case(stage: Stage) -> None:
    cases, names = Cases(), [stage.keyspace(prefix="Shop"), stage.keyspace("--sharded", "--shards=4", f"--replica-set={MAIN}", prefix="Shop")]
    stage.cluster.vtctl("vschema", "apply", "--keyspace", names[1], "-", stdin=json.dumps(vschema_of(t=("id", "hash"))))
    sessions = [stage.application(it) for it in names]
    for sql in (
        f"CREATE TABLE t {COLUMNS}",
        f"INSERT INTO t VALUES {ROWS}",
        "CREATE VIEW v AS SELECT id, n FROM t",
        "CREATE VIEW total AS SELECT SUM(n) AS n FROM v",
        "SELECT * FROM v",
        "SELECT * FROM total",
        "UPDATE v SET n = n + 1",
        "SELECT * FROM t",
        "SELECT table_schema, table_name FROM information_schema.tables WHERE table_schema = DATABASE()",
        "SELECT table_schema, table_name FROM information_schema.tables WHERE table_schema = 'KEYSPACE'",
        "SELECT view_definition FROM information_schema.views WHERE table_schema = DATABASE()",
        "SHOW FULL TABLES FROM KEYSPACE",
        "CHECK TABLE t",
    ):
        with cases.case(sql):
            # A real server has the name in lower case, and a router may give it either way.
            wanted, found = (
                repr(answer(session, sql.replace("KEYSPACE", name))).lower().replace(name.lower(), "shop")
                for session, name in zip(sessions, names, strict=True)
            )
            equal(found, wanted, "the answer")
    cases.finish()


@scenario(own_cluster=(2, 2), my_cnf=("lower_case_table_names=1",))
def a_table_keeps_its_entry_when_the_router_reads_expired_columns_together(stage: Stage) -> None:
    others = [f"a{it}" for it in range(8)]
    session = stage.application(sharded(stage, vschema_of(**dict.fromkeys(["Orders", *others], ("id", "hash")))))
    session.run(*(f"CREATE TABLE {it} {COLUMNS}" for it in [*others, "Orders"]))
    session.run(*(f"SELECT * FROM {it}" for it in ["Orders", *others]))
    time.sleep(COLUMNS_KEPT_SECONDS)
    session.run(*(f"SELECT * FROM {it}" for it in others), f"INSERT INTO orders VALUES {ROWS}")
    equal([session.value(f"SELECT COUNT(*) FROM Orders WHERE id = {it}") for it in (1, 3, 4, 11)], [1] * 4, "the rows that their keys find")


@scenario(own_cluster=(2, 2), my_cnf=("lower_case_table_names=1",))
def a_keyspace_with_capitals_is_measured_and_purged_where_servers_ignore_case(stage: Stage) -> None:
    cases, cluster = Cases(), stage.cluster
    for options in ((), ("--sharded", "--shards=2", f"--replica-set={MAIN}")):
        name = stage.keyspace(*options, prefix="Shop")
        if options:
            cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(t=("id", "hash"))))
        with cases.case(f"the usage of {name}"), cluster.application(name) as session:
            session.run(f"CREATE TABLE t {COLUMNS}", f"INSERT INTO t VALUES {ROWS}")

            def is_measured(name: str = name) -> bool:
                session.run(*["SELECT * FROM t"] * 20)
                return all(it["bytes"] and it["rows_read_per_s"] for it in cluster.vtctl("shard", "list", name))

            until("each shard has a size and a load", is_measured)
        with cases.case(f"the purge of {name}"):
            cluster.vtctl("keyspace", "delete", name, "--force", "--purge")
            equal(stage.admin().column("SHOW DATABASES LIKE 'shop%'"), [], "the schemas that are left")
    cases.finish()


@scenario()
def tables_that_differ_in_case_stay_apart(stage: Stage) -> None:
    session = stage.application(sharded(stage, vschema_of(Orders=("id", "hash"), ORDERS=("n", "hash"))))
    tables = list(enumerate(("Orders", "ORDERS", "orders")))
    for number, table in tables:
        session.run(f"CREATE TABLE {table} {COLUMNS}", f"INSERT INTO {table} VALUES (4, {number})")
    for number, table in tables:
        equal(session.rows(f"SELECT * FROM {table} WHERE id = 4"), [(4, number)], table)
    session.run("ALTER TABLE orders RENAME COLUMN id TO number")


@scenario()
def a_value_whose_bytes_look_like_utf8_finds_its_shard(stage: Stage) -> None:
    keyspace = sharded(stage, vschema_of(word=("text", "xxhash")))
    session, other = stage.application(keyspace), stage.application(keyspace)
    other.connection.set_character_set("gb2312")
    session.run("CREATE TABLE word (text VARCHAR(9) COLLATE utf8mb4_0900_bin PRIMARY KEY)")
    for word in "áâãäåæçè".encode().decode("gb2312"):
        session.run(f"INSERT INTO word VALUES ('{word}')")
        equal(other.column(f"SELECT text FROM word WHERE text = '{word}'"), [word], "the row by its key")


@scenario(own_cluster=(2, 2), my_cnf=("lower_case_table_names=1",))
def exports_and_imports_find_tables_where_servers_ignore_case(stage: Stage) -> None:
    cluster, cases = stage.cluster, Cases()
    source, target = (sharded(stage, vschema_of(Orders=("id", "hash"))) for _ in range(2))
    session, file = stage.application(source), cluster.folder / "dump.sql"
    session.run("CREATE TABLE Orders (id INT PRIMARY KEY, n INT INVISIBLE, j JSON)", f"INSERT INTO Orders (id, n) VALUES {ROWS}")
    with cases.case("the vindexes of a table"):
        equal(session.rows("SHOW VSCHEMA VINDEXES ON orders"), session.rows("SHOW VSCHEMA VINDEXES ON Orders"), "the vindexes")
    with cases.case("an export is imported"):
        cluster.vtctl("backup", "export", source, str(file))
        cluster.vtctl("keyspace", "import", target, str(file))
        equal(stage.application(target).value("SELECT n FROM orders WHERE id = 4"), 4, "an imported row")
    with cases.case("a dump that runs in order is counted"):
        file.write_text("CREATE TABLE Notes (n INT);\nINSERT INTO Notes VALUES (1), (2);\nDELETE FROM NOTES WHERE n = 1;\n")
        equal(cluster.vtctl("keyspace", "import", stage.keyspace(), str(file))["rows"], 1, "the imported rows")
        equal(cluster.vtctl("keyspace", "import", "counted", str(file), f"--replica-set={MAIN}")["rows"], 1, "the rows of a new keyspace")
    for sql in ("INSERT INTO notes VALUES (2)", "TRUNCATE notes", DOUBLING_TRIGGER):
        with cases.case(f"a dump with two spellings: {sql}"):
            file.write_text(f"CREATE TABLE Notes (n INT);\nINSERT INTO Notes VALUES (1);\n{sql};\nINSERT INTO Notes VALUES (3);\n")
            contains(cluster.run_vtctl("keyspace", "import", stage.keyspace(), str(file)).stdout, "use one spelling")
    for options in (["--dry-run"], []):
        with cases.case(f"two spellings for a new keyspace, with the options {options}"):
            contains(cluster.run_vtctl("keyspace", "import", "fresh", str(file), f"--replica-set={MAIN}", *options).stdout, "use one spelling")
    with cases.case("a refused import loads nothing"):
        equal(stage.admin().column("SHOW TABLES FROM fresh"), [], "the tables of the new keyspace")
    file.write_text("CREATE TABLE Notes (n INT);\nINSERT INTO Notes VALUES (1);\n")
    for sql, reason in (
        ("INSERT INTO notes VALUES (2)", "already has rows"),
        (DOUBLING_TRIGGER, "has triggers"),
        ("ALTER TABLE notes RENAME COLUMN n TO m", "other columns"),
    ):
        with cases.case(sql):
            name = stage.keyspace()
            stage.application(name).run("CREATE TABLE notes (n INT)", sql)
            said = cluster.run_vtctl("keyspace", "import", name, str(file))
            contains(said.stdout + said.stderr, reason)
    cases.finish()


@scenario()
def columns_are_read_over_shards_if_invisible_or_in_another_case(stage: Stage) -> None:
    session, plain = stage.application(sharded(stage, vschema_of(a=("id", "hash"), b=("id", "hash")))), stage.application(stage.keyspace())
    cases = Cases()
    for sql in (
        "CREATE TABLE a (id INT PRIMARY KEY, Ära INT, hidden INT INVISIBLE DEFAULT 7)",
        "CREATE TABLE b (id INT PRIMARY KEY, ära INT)",
        f"INSERT INTO a VALUES {ROWS}",
        "INSERT INTO b VALUES (1, 40), (3, 30), (4, 20), (11, 4)",
        "SELECT id, hidden, (SELECT SUM(v) FROM JSON_TABLE(JSON_ARRAY(id, 2), '$[*]' COLUMNS (v INT PATH '$')) j) FROM a",
        "SELECT id FROM a WHERE EXISTS (SELECT 1 FROM b WHERE Ära = 40)",
        "SELECT id, (SELECT MAX(Ära + b.id) FROM b WHERE b.id > a.id) FROM a",
        "SELECT a.ära, b.Ära FROM a JOIN b ON a.id = b.Ära",
        "SELECT a.id, b.id FROM a JOIN b USING (ära)",
        "SELECT b.Ära, COUNT(*) FROM b GROUP BY b.Ära ORDER BY b.Ära LIMIT 2",
        "SELECT id FROM b ORDER BY Ära LIMIT 2",
        "SELECT * FROM a JOIN b USING (ära) ORDER BY 2 LIMIT 2",
        "SELECT * FROM a LEFT JOIN b USING (id, ära) ORDER BY 1 LIMIT 2",
        "SELECT * FROM a NATURAL LEFT JOIN b ORDER BY 1 LIMIT 2",
        "SELECT id AS Ära FROM b ORDER BY ära LIMIT 2",
        "SELECT id % 2 AS Ära, COUNT(*) FROM b GROUP BY Ära, id % 2",
        "SELECT MAX(id) AS Ära FROM b GROUP BY id % 2 HAVING ära > 4",
        "SELECT AVG(b.Ära), COUNT(DISTINCT b.Ära), MIN(b.Ära) FROM b",
        "SELECT id FROM a WHERE EXISTS (SELECT 1 FROM (SELECT * FROM b) d WHERE Ära = 40)",
        "SELECT d.Ära FROM (SELECT * FROM b) d WHERE d.Ära > 4 ORDER BY 1 LIMIT 2",
        "CREATE VIEW v AS SELECT id, ära FROM b",
        "SELECT id FROM a WHERE EXISTS (SELECT 1 FROM v WHERE Ära = 40)",
        "SELECT v.Ära FROM v ORDER BY 1 LIMIT 2",
        "DELETE FROM a WHERE id * 10 IN (SELECT Ära FROM b)",
        "SELECT * FROM a",
        "DELETE FROM b ORDER BY Ära LIMIT 1",
        "SELECT * FROM b",
        "CREATE TABLE c (id INT PRIMARY KEY, ära INT UNIQUE, n INT)",
        f"INSERT INTO c (id, Ära) VALUES {ROWS}",
        "INSERT INTO c (id, Ära) VALUES (2, 4) ON DUPLICATE KEY UPDATE n = VALUES(Ära)",
        "INSERT IGNORE INTO c (id, Ära) VALUES (6, 1)",
        "SELECT * FROM c",
    ):
        with cases.case(sql):
            succeeds_as_on_one_server(session, plain, sql)
    cases.finish()
