"""Schema changes, routed procedures and the rehearsal, in keyspaces on two replica sets."""

import itertools
import json
from concurrent.futures import ThreadPoolExecutor

from kit.cluster import SECOND, USER
from kit.expect import Cases, contains, equal, fails, same_rows, until
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario
from cluster.scenarios.moves.splits import start

from .keys_over_shards import Pair, numbers
from .random_keys import spread_keyspace


@scenario()
def an_alter_that_a_row_breaks_changes_no_shard(stage: Stage) -> None:
    columns = "(id INT PRIMARY KEY, owner INT NOT NULL, n INT, word VARCHAR(9), FULLTEXT (word))"
    pair = Pair(stage, vschema_of(spread=("owner", "hash")), f"CREATE TABLE spread {columns}", f"CREATE TABLE home {columns}")
    for table in ("spread", "home"):
        pair.same(f"INSERT INTO {table} SELECT i, i, 1, 'a' FROM {numbers(8)}")
        # The shards of these owners are the first, and one on the second replica set.
        for owner in (1, 4):
            pair.same(f"INSERT INTO {table} VALUES (20, {owner}, NULL, 'long'), (21, {owner}, 1, '\N{SNOWMAN}')")
            for sql, error in (
                ("ALTER TABLE {} MODIFY n INT NOT NULL, ADD more INT", "1265"),
                ("ALTER TABLE {} DROP n, MODIFY word VARCHAR(2)", "1265"),
                ("ALTER TABLE {} ADD CONSTRAINT few_{} CHECK (id < 20)", "3819"),
                ("ALTER TABLE {} CONVERT TO CHARACTER SET ascii", "1366"),
                ("CREATE UNIQUE INDEX one ON {} (owner, n)", f"'{table}.one'"),
            ):
                with fails(error):
                    pair.session.run(sql.format(table, table))
                for shard in ("-40", "40-80", "80-c0", "c0-"):
                    found = stage.application(f"{pair.name}:{shard}").rows(f"SHOW CREATE TABLE {table}")
                    equal(found, pair.plain.rows(f"SHOW CREATE TABLE {table}"), f"shard {shard} after {sql}")
            pair.same(f"DELETE FROM {table} WHERE id >= 20")
        pair.same(f"ALTER TABLE {table} MODIFY n TINYINT NOT NULL", f"SHOW CREATE TABLE {table}")


@scenario()
def a_migration_converts_the_columns_of_vindexes_to_utf8mb4(stage: Stage) -> None:
    vschema = vschema_of(visit=("token", "text_xxhash"), member=("id", "hash"))
    pair = Pair(
        stage,
        vschema,
        "CREATE TABLE visit (token VARCHAR(9) PRIMARY KEY) CHARSET utf8mb3",
        "CREATE TABLE member (id INT PRIMARY KEY, nick VARCHAR(9) BINARY NOT NULL UNIQUE) CHARSET utf8mb3",
    )
    pair.session.run("ALTER VSCHEMA ON member ADD VINDEX by_nick(nick) USING consistent_lookup_unique")
    pair.same(f"INSERT INTO visit SELECT CONCAT('é', i) FROM {numbers(9)}", f"INSERT INTO member SELECT i, CONCAT('é', i) FROM {numbers(9)}")
    for change in ("CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci", "MODIFY {} VARCHAR(20) BINARY NOT NULL"):
        for table, column in (("visit", "token"), ("member", "nick")):
            pair.same(f"ALTER TABLE {table} {change.format(column)}")
            pair.same(*(f"SELECT * FROM {table} WHERE {column} = '{it}{number}'" for it in "éE" for number in range(1, 10)))
        pair.same(*(f"INSERT INTO member VALUES ({20 + it}, 'E{it}')" for it in range(1, 5)))


@scenario()
def a_migration_turns_an_integer_sharding_column_into_text(stage: Stage) -> None:
    pair = Pair(stage, vschema_of(note=("subject", "hash")), "CREATE TABLE note (id INT PRIMARY KEY, subject INT NOT NULL)")
    pair.same(f"INSERT INTO note SELECT i, i - 3 FROM {numbers(9)}", "ALTER TABLE note MODIFY subject VARCHAR(40) NOT NULL")
    pair.same("INSERT INTO note VALUES (10, 'Ann'), (11, '04'), (12, ''), (13, 4)", "UPDATE note SET subject = 'b' WHERE id = 5")
    for value in ("4", "'4'", "'\N{FULLWIDTH DIGIT FOUR}'", "'04'", "'-2'", "'-1'", "'ann'", "''", "'B'"):
        pair.same(f"SELECT * FROM note WHERE subject = {value}")
    start(stage, "shard", "split", f"{pair.name}/-40").do("switch")
    pair.same(*(f"SELECT * FROM note WHERE subject = '{it}'" for it in pair.plain.column("SELECT subject FROM note")))


@scenario()
def an_empty_table_may_lose_its_sharding_column(stage: Stage) -> None:
    pair = Pair(stage, vschema_of(hit=("query", "hash")), "CREATE TABLE hit (id INT PRIMARY KEY, query INT)", "INSERT INTO hit VALUES (1, 4)")
    with fails("1235", "cannot be dropped"):
        pair.session.run("ALTER TABLE hit DROP query")
    pair.same("DELETE FROM hit", "ALTER TABLE hit DROP query")
    contains(pair.session.rows("SHOW WARNINGS"), "first shard")
    pair.same("INSERT INTO hit VALUES (1), (4)", "TABLE hit")


@scenario()
def a_table_without_a_key_stays_in_the_first_shard_through_all_workflows(stage: Stage) -> None:
    name, twin = stage.keyspace(), stage.keyspace()
    sessions, tables = [stage.application(it) for it in (name, twin)], ("link", "heap")

    def write_and_compare() -> None:
        for session, table in itertools.product(sessions, tables):
            session.run(f"INSERT INTO {table} SELECT i % 3, 1, NULLIF(i % 2, 0) FROM {numbers(12)}", f"DELETE FROM {table} WHERE a = 1 AND c = 1 LIMIT 1")
            session.run(f"UPDATE {table} SET b = b + 1 WHERE a = 2")
        for table in tables:
            same_rows(*(it.rows(f"TABLE {table}") for it in sessions), table)

    for session in sessions:
        session.run("CREATE TABLE link (a INT NOT NULL, b INT NOT NULL, c INT, KEY (a))", "CREATE TABLE heap (a INT NOT NULL, b INT, c INT)")
    write_and_compare()
    with fails("link has no primary"):
        stage.shard(name, vschema_of(link=("a", "hash")))
    for begin in (
        lambda: stage.shard(name, vschema_of()),
        lambda: start(stage, "shard", "split", f"{name}/-40", f"{name}/c0-"),
        lambda: stage.move(f"{name}/-20", SECOND),
    ):
        workflow = begin()
        workflow.wait("ready")
        for command in ("switch", "back", "switch", "complete"):
            write_and_compare()
            workflow.do(command)


@scenario()
def a_procedure_is_routed_by_its_argument_or_disabled(stage: Stage) -> None:
    vschema = vschema_of(account=("id", "hash"), entry=("account", "hash"))
    routed = {"table": "account", "argument": 2}
    vschema["routines"] = {"book": routed, "hand_over": routed, "total": {"disabled": True}}
    pair = Pair(
        stage,
        vschema,
        "CREATE TABLE account (id INT PRIMARY KEY, balance INT)",
        "CREATE TABLE entry (account INT, n INT, PRIMARY KEY (account, n), FOREIGN KEY (account) REFERENCES account (id))",
        f"INSERT INTO account SELECT i, 0 FROM {numbers(8)}",
        "CREATE PROCEDURE book(amount INT, owner INT) BEGIN INSERT INTO entry VALUES (owner, amount); "
        "UPDATE account SET balance = balance + amount WHERE id = owner; SELECT balance FROM account WHERE id = owner; END",
        "CREATE PROCEDURE hand_over(other INT, owner INT) UPDATE entry SET account = other WHERE account = owner",
        "CREATE FUNCTION total() RETURNS INT READS SQL DATA RETURN (SELECT SUM(balance) FROM account)",
    )
    pair.same(*(f"CALL book({it}, {it})" for it in range(1, 10)), "CALL Book(20, '4')")
    for end in ("ROLLBACK", "COMMIT"):
        pair.same("BEGIN", "CALL book(30, 1)", "CALL book(30, 4)", "UPDATE account SET balance = balance + 1", end, "TABLE account", "TABLE entry")
    for sql, words in (("CALL book(1, 2 + 2)", "argument 2"), ("CALL book(1, 3.6)", "argument 2"), ("CALL hand_over(1, 4)", "entry.account"), ("SELECT total()", "disabled")):
        with fails("1235", words):
            pair.session.run(sql)


@scenario()
def a_rehearsal_lists_the_reads_that_differ_or_are_refused(stage: Stage) -> None:
    cluster, name = stage.cluster, stage.keyspace()
    session, load, secret = stage.application(name), cluster.folder / f"{name}.load", {"VT_PASSWORD": stage.cluster.password}
    session.run(
        "CREATE TABLE post (id INT PRIMARY KEY, author VARCHAR(9), body TEXT, FULLTEXT (body))",
        f"INSERT INTO post SELECT i, CONCAT('a', i % 5), 'some words' FROM {numbers(40)}",
    )
    reads = (
        "SELECT * FROM post WHERE id = 3 AND author = 'a3'",
        "SELECT COUNT(*) FROM post WHERE author IN ('a1', 'a2')",
        "SELECT id FROM post LIMIT 5",
        "SELECT id FROM post WHERE MATCH (body) AGAINST ('words')",
    )
    with ThreadPoolExecutor() as pool:
        recording = pool.submit(cluster.vtctl, "queries", "record", name, f"--user={USER}", "--for=2s", str(load), variables=secret)
        while not recording.done():
            session.run(*reads)
        recording.result()
    with fails("no new shards"):
        stage.application(f"{name}@rehearsal").run("TABLE post")
    workflow = stage.shard(name, vschema_of(post=("id", "hash")))
    for is_split in (False, True):
        workflow.wait("ready")
        done = cluster.run_vtctl("workflow", "rehearse", workflow.name, f"--load={load}", f"--user={USER}", variables=secret)
        report, early = json.loads(done.stdout), stage.application(f"{name}@rehearsal")
        equal(early.value("SELECT COUNT(*) FROM post"), 40, "the rows in the new shards")
        with fails("1235", "rehearsal"):
            early.run("DELETE FROM post")
        if not is_split:
            equal((done.returncode, report["equal"] + len(report["slower"]), report["empty"]), (4, 2, 0), f"the rehearsal {report}")
            contains(report["differing"], "LIMIT")
            contains(report["refused"], "AGAINST")
            workflow.switch_and_complete()
            workflow = start(stage, "shard", "split", f"{name}/-40")
        else:
            equal((report["equal"] + len(report["slower"]) >= 2, report["refused"]), (True, []), f"the rehearsal {report}")


@scenario()
def events_run_once_in_the_first_shard_through_a_sharding_and_a_split(stage: Stage) -> None:
    name, admin = stage.keyspace(), stage.admin()
    stage.application(name).run(
        "CREATE TABLE spread (id INT PRIMARY KEY)",
        "CREATE TABLE tick (id INT AUTO_INCREMENT PRIMARY KEY, word VARCHAR(9))",
        "SET time_zone = '+05:30', sql_mode = 'PIPES_AS_CONCAT', NAMES latin1",
        f"CREATE EVENT beat ON SCHEDULE EVERY 1 SECOND DO BEGIN DO 1; INSERT INTO {name}.tick (word) VALUES ('a' || 'b'); END",
        "CREATE EVENT idle ON SCHEDULE EVERY 1 DAY DISABLE COMMENT 'off' DO DELETE FROM spread",
    )
    vschema = vschema_of(spread=("id", "hash"))
    with fails("event idle writes to table spread"):
        stage.shard(name, vschema)
    stage.application(name).run("ALTER EVENT idle DO DELETE FROM tick")
    listing = (
        "SELECT event_name, definer, time_zone, sql_mode, starts, status, event_comment, character_set_client "
        "FROM information_schema.events WHERE event_schema = DATABASE()"
    )
    before = stage.application(name).rows(listing)

    def check(schema: str) -> None:
        homes = f"SELECT event_schema FROM information_schema.events WHERE SUBSTRING_INDEX(event_schema, '$', 1) = '{name}'"
        until(f"the events are in {schema}", lambda: admin.column(homes) == [schema] * 2)
        session = stage.application(name)
        same_rows(session.rows(listing), before, "the events")
        ticks = session.value("SELECT COUNT(*) FROM tick")
        until(f"the event runs in {schema}", lambda: session.value("SELECT COUNT(*) FROM tick WHERE word = 'ab'") > ticks)

    workflow = stage.shard(name, vschema)
    for command, schema in (("switch", f"{name}$_40"), ("back", name), ("switch", f"{name}$_40")):
        workflow.do(command)
        check(schema)
    workflow.finish("complete")
    split = stage.cluster.vtctl("shard", "split", f"{name}/-40", "--postpone", "--no-wait")
    for command in ("switch", "complete"):
        stage.cluster.vtctl("workflow", command, str(split["id"]))
    check(f"{name}$_20")

    session = stage.application(name)
    session.run("CREATE TABLE calm (id INT PRIMARY KEY)", "ALTER EVENT idle DO DELETE FROM calm")
    for sql in (
        "CREATE EVENT late ON SCHEDULE EVERY 1 DAY DO DELETE FROM spread",
        "ALTER EVENT idle DO DELETE FROM spread",
        "ALTER VSCHEMA ON calm ADD VINDEX hash(id)",
    ):
        with fails("would see only one shard"):
            session.run(sql)
    session.run("DROP EVENT idle", "CREATE EVENT late ON SCHEDULE EVERY 1 DAY DO DELETE FROM tick", "ALTER EVENT late RENAME TO later")
    check_sql = f"SELECT event_schema FROM information_schema.events WHERE event_name = 'later' AND INSTR(event_schema, '{name}$')"
    equal(admin.column(check_sql), [f"{name}$_20"], "the schemas with the new event")
    equal([it[:2] for it in session.rows("SHOW EVENTS")], [(name, "beat"), (name, "later")], "SHOW EVENTS")
    session.run("DROP EVENT beat", "DROP EVENT later")


PARTITIONS = "PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (100), PARTITION high VALUES LESS THAN MAXVALUE)"
# The columns after the id, their values in the rows 1 and 4, which are in the first and the last shard, the ALTER, and its error.
FAILING_ALTERS = (
    ("v INT", "1", "NULL", "MODIFY v INT NOT NULL", 1138),
    ("v INT, CONSTRAINT positive CHECK (v > 0) NOT ENFORCED", "1", "-1", "ALTER CHECK positive ENFORCED", 3819),
    ("v INT", "1", "1", "PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (4))", 1526),
    ("v INT", "1", "1", "ADD w INT PARTITION BY LIST COLUMNS (id) (PARTITION low VALUES IN (4, NULL))", 1526),
    ("v INT", "1", "1", "PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (3), PARTITION lower VALUES LESS THAN (2))", 1493),
    ("v INT", "1", "1", "DROP PRIMARY KEY, RENAME COLUMN v TO w PARTITION BY RANGE (w) (PARTITION low VALUES LESS THAN (4))", 1235),
    ("v INT", "1", "1000", "ADD w TINYINT DEFAULT (v)", 1264),
    ("v INT, g TINYINT AS (v) INVISIBLE", "1", "10", "MODIFY g TINYINT AS (v * 20)", 1264),
    ("v GEOMETRY", "POINT(1, 1)", "ST_SRID(POINT(1, 1), 4326)", "MODIFY v GEOMETRY SRID 0", 3643),
    ("a INT, b INT, UNIQUE k (a, b)", "1, 1", "1, 2", "DROP b", 1062),
    ("a INT, g INT AS (a) STORED, UNIQUE k (g)", "1, DEFAULT", "2, DEFAULT", "MODIFY g INT AS (a DIV 10) STORED", 1235),
    ("a DOUBLE, g DOUBLE AS (a) STORED, UNIQUE k (g)", "1.1, DEFAULT", "1.2, DEFAULT", "MODIFY a INT", 1235),
    ("a INT, b INT, UNIQUE k (a, b)", "1, 1", "1, 2", "DROP KEY k, ADD c INT NOT NULL, ADD UNIQUE k (a, c)", 1235),
    ("a INT", "1", "2", "ADD c INT NOT NULL, ADD KEY i (a, c), ADD UNIQUE (c)", 1062),
    ("a INT", "1", "2", "ADD p DECIMAL(5, 2) DEFAULT 9, ADD FOREIGN KEY (p) REFERENCES parent (k)", 1452),
    ("a INT", "1", "2", "DROP a, ADD p DECIMAL(5, 2) DEFAULT 9, ADD FOREIGN KEY (p) REFERENCES parent (k)", 1235),
    ("p DECIMAL(5, 2), FOREIGN KEY (p) REFERENCES parent (k)", "1.25", "1.25", "MODIFY p DECIMAL(5, 1)", 1832),
    ("w VARCHAR(9), FOREIGN KEY (w) REFERENCES parent (word)", "'A'", "'a'", "MODIFY w VARCHAR(9) COLLATE utf8mb4_bin", 3780),
)


@scenario()
def an_alter_that_would_break_a_row_or_a_key_leaves_all_shards_as_they_were(stage: Stage) -> None:
    name, cases = spread_keyspace(stage, vschema_of(t=("id", "hash"), parent=("id", "hash"), parted=("id", "hash"))), Cases()
    session, shards = stage.application(name), [stage.application(f"{name}:{it}") for it in ("-40", "40-80", "80-c0", "c0-")]
    session.run("CREATE TABLE parent (id INT, k DECIMAL(5, 2) PRIMARY KEY, word VARCHAR(9) UNIQUE)", "INSERT INTO parent VALUES (3, 1.25, 'a')")

    def check(columns: str, first: str, last: str, clauses: str, error: int) -> None:
        session.run("DROP TABLE IF EXISTS t", f"CREATE TABLE t (id INT PRIMARY KEY, {columns})", f"INSERT INTO t VALUES (1, {first}), (4, {last})")
        before = session.rows("SHOW CREATE TABLE t")
        with cases.case(clauses):
            with fails(f"({error},"):
                session.run(f"ALTER TABLE t {clauses}")
            equal([it.rows("SHOW CREATE TABLE t") for it in shards], [before] * len(shards), "the definitions")

    for it in FAILING_ALTERS:
        check(*it)
    session.run("SET sql_mode = ''")
    check("a INT UNIQUE", "NULL", "NULL", "MODIFY a INT NOT NULL", 1235)
    check("p DECIMAL(5, 2), FOREIGN KEY (p) REFERENCES parent (k)", "1.25", "NULL", "MODIFY p DECIMAL(5, 2) NOT NULL", 1832)
    session.run("DROP TABLE t", "CREATE TABLE t (id INT PRIMARY KEY)", f"CREATE TABLE parted (id INT PRIMARY KEY) {PARTITIONS}")
    session.run("INSERT INTO t VALUES (101), (102), (103), (105), (4)")
    with fails("(1737,"):
        session.run("ALTER TABLE parted EXCHANGE PARTITION high WITH TABLE t")
    equal(session.rows("TABLE parted"), [], "the rows after a failed exchange")
    session.run("INSERT INTO parted VALUES (1), (101), (102), (103), (105)")
    session.run("ALTER TABLE parted PARTITION BY LIST (id) (PARTITION low VALUES IN (1), PARTITION high VALUES IN (101, 102, 103, 105))")
    session.run("CREATE TABLE bytes (id INT, b BINARY(3))", "ALTER VSCHEMA ON bytes ADD VINDEX hash(id)", "INSERT INTO bytes VALUES (1, 'a'), (4, 'a')")
    session.run("ALTER TABLE bytes PARTITION BY LIST COLUMNS (b) (PARTITION padded VALUES IN ('a'))")
    session.run("CREATE TABLE word (w VARCHAR(9) COLLATE utf8mb4_de_pb_0900_ai_ci PRIMARY KEY)")
    with fails("equal in utf8mb4_de_pb"):
        session.run("ALTER VSCHEMA ON word ADD VINDEX words(w) USING unicode_loose_xxhash")
    cases.finish()


@scenario()
def the_session_and_stored_programs_share_the_last_insert_id(stage: Stage) -> None:
    pair = Pair(
        stage,
        vschema_of(spread=("owner", "hash")),
        "CREATE TABLE spread (id INT AUTO_INCREMENT PRIMARY KEY, owner INT NOT NULL, note INT)",
        "CREATE TABLE home (id INT AUTO_INCREMENT PRIMARY KEY, note INT) AUTO_INCREMENT = 500",
        "CREATE TABLE noted (id INT PRIMARY KEY, note INT)",
        "CREATE PROCEDURE adds() INSERT INTO home (note) VALUES (LAST_INSERT_ID())",
        "CREATE TRIGGER notes BEFORE INSERT ON noted FOR EACH ROW SET NEW.note = LAST_INSERT_ID()",
    )
    ask, ids = "SELECT LAST_INSERT_ID()", itertools.count(1)
    pair.same("INSERT INTO spread (owner) VALUES (1), (2), (3), (4)", "ALTER TABLE spread MODIFY note SMALLINT", ask)
    pair.same("UPDATE spread SET owner = 4 WHERE id = 3", ask, "INSERT INTO home (note) VALUES (1)", ask, "INSERT INTO home (note) VALUES (2)", ask)
    for begin, owner in itertools.product(("BEGIN", "DO 0"), (1, 4)):
        insert = f"INSERT INTO spread (owner, note) VALUES ({owner}, LAST_INSERT_ID())"
        pair.same(begin, insert, f"INSERT INTO noted (id) VALUES ({next(ids)})", insert, "CALL adds()", insert, "CALL adds()", ask, "COMMIT")
        pair.same("TABLE spread", "TABLE home", "TABLE noted")


@scenario()
def a_recording_leaves_out_a_syntax_error_however_often_it_is_sent(stage: Stage) -> None:
    name = stage.keyspace()
    session, recorder = stage.application(name), stage.application(name)
    recorder.rows("SHOW VITRAIL RECORDING")
    for _ in range(5):
        for sql, error in (("select $$", "(1235,"), ("select from", "(1064,")):
            with fails(error):
                session.run(sql)
        session.run("DO 1")
    # A statement is recorded after its answer, so this one makes sure of the last.
    session.connection.ping()
    recorded = repr(recorder.rows("SHOW VITRAIL RECORDING"))
    equal((recorded.count("DO "), recorded.count("select")), (5, 0), "the recorded statements")
