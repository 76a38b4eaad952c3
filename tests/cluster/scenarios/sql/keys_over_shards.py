"""Unique keys, foreign keys and stored programs in a keyspace on two replica sets. A plain keyspace says what is right."""

from concurrent.futures import ThreadPoolExecutor

import pymysql
from kit.cluster import SECOND, USER
from kit.expect import Cases, contains, equal, fails, same_rows, until
from kit.faults import frozen
from kit.session import Session
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario

from .random_keys import spread_keyspace

MEMBER = "CREATE TABLE member (id INT AUTO_INCREMENT PRIMARY KEY, nick VARCHAR(20), UNIQUE KEY one_nick (nick))"
ALBUM = (
    "CREATE TABLE album (id INT AUTO_INCREMENT PRIMARY KEY, member_id INT NOT NULL, "
    "CONSTRAINT of_member FOREIGN KEY (member_id) REFERENCES member (id) ON DELETE CASCADE)"
)
PHOTO = (
    "CREATE TABLE photo (id INT AUTO_INCREMENT PRIMARY KEY, album_id INT, seen TIMESTAMP DEFAULT '2020-01-01' ON UPDATE CURRENT_TIMESTAMP, "
    "CONSTRAINT of_album FOREIGN KEY (album_id) REFERENCES album (id) {})"
)
VSCHEMA = vschema_of(member=("id", "hash"), album=("member_id", "hash"), photo=("id", "hash"))


def numbers(count: int) -> str:
    return f"(WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count}) SELECT i FROM n) AS n"


ROWS = (
    f"INSERT INTO member SELECT i, CONCAT('m', i) FROM {numbers(8)}",
    f"INSERT INTO album SELECT i, 9 - i FROM {numbers(8)}",
    f"INSERT INTO photo (id, album_id) SELECT i, 1 + i % 4 FROM {numbers(16)}",
)


class Pair:
    """A sharded and a plain keyspace, which must answer alike."""

    def __init__(self, stage: Stage, vschema: dict[str, object], *statements: str) -> None:
        self.name, self.twin = spread_keyspace(stage, vschema), stage.keyspace()
        self.session, self.plain = stage.application(self.name), stage.application(self.twin)
        for session in (self.session, self.plain):
            session.run(*statements)

    def same(self, *statements: str) -> None:
        for sql in statements:
            equal(self.answer(self.session, sql), self.answer(self.plain, sql), sql)

    def answer(self, session: Session, sql: str) -> object:
        try:
            with session.connection.cursor() as cursor:
                answer = (cursor.execute(sql), sorted(cursor.fetchall(), key=repr))
        except pymysql.MySQLError as error:
            answer = error.args
        return repr(answer).replace(self.name, "ks").replace(self.twin, "ks")


@scenario()
def errors_and_cascades_over_shards_are_those_of_mysql(stage: Stage) -> None:
    cases = Cases()
    for action in ("", "ON DELETE CASCADE ON UPDATE CASCADE", "ON DELETE SET NULL ON UPDATE SET NULL"):
        with cases.case(action or "no action"):
            pair = Pair(stage, VSCHEMA, MEMBER, ALBUM, PHOTO.format(action), *ROWS)
            for sql in (
                "INSERT INTO photo (id, album_id) VALUES (50, 99)",
                "INSERT IGNORE INTO photo (id, album_id) VALUES (51, 99), (52, 2), (53, NULL)",
                "UPDATE photo SET album_id = 99 WHERE id = 1",
                *(f"INSERT INTO member VALUES ({it}, 'M1')" for it in range(20, 24)),
                *(f"INSERT INTO album VALUES (1, {it})" for it in range(1, 5)),
                *(f"UPDATE member SET nick = 'm8' WHERE id = {it}" for it in range(1, 5)),
                "UPDATE album SET member_id = 1 WHERE id IN (2, 3)",
                "UPDATE album SET id = id + 100 WHERE id < 3",
                "DELETE FROM album WHERE id = 4" if action else "DELETE IGNORE FROM album WHERE id = 4",
                "DELETE FROM member WHERE id = 1",
                "REPLACE INTO album VALUES (101, 2)",
                "TRUNCATE album",
                "DROP TABLE album",
            ):
                if not sql.startswith("TRUNCATE"):
                    pair.same(sql)
                else:
                    with fails("1701"):
                        pair.session.run(sql)
                pair.same("TABLE member", "TABLE album", "SELECT id, album_id, seen > '2021-01-01' FROM photo")
            pair.same("SHOW CREATE TABLE photo", "SET foreign_key_checks = 0", "DELETE FROM album", "SELECT id, album_id FROM photo")
    cases.finish()


@scenario()
def a_child_and_the_deletion_of_its_parent_wait_for_each_other(stage: Stage) -> None:
    name = spread_keyspace(stage, VSCHEMA)
    one, other = (stage.application(name, it) for it in list(stage.cluster.routers)[:2])
    one.run(MEMBER, ALBUM, PHOTO.format(""), *ROWS)
    watcher = stage.application(name)
    pairs = [(f"INSERT INTO photo (album_id) VALUES ({it})", f"DELETE FROM album WHERE id = {it}", "1451") for it in (5, 6)]
    pairs += [(f"DELETE FROM album WHERE id = {it}", f"INSERT INTO photo (album_id) VALUES ({it})", "1452") for it in (7, 8)]
    pairs += [(f"INSERT INTO member (nick) VALUES ('n{it}')",) * 2 + ("1062",) for it in range(4)]
    for number, (first, second, error) in enumerate(pairs):
        level = ("READ COMMITTED", "REPEATABLE READ")[number % 2]
        for session in (one, other):
            session.run(f"SET SESSION TRANSACTION ISOLATION LEVEL {level}")
        one.run("BEGIN", first)
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(other.run, second)
            until("the second statement waits for a lock", lambda: has_lock_wait(stage))
            one.run("COMMIT")
            with fails(error):
                waiting.result()
    # Children of one parent, and new unique values, wait for nothing.
    writes = ("INSERT INTO photo (album_id) VALUES (1)", "INSERT INTO member (nick) VALUES (LEFT(UUID(), 18))")
    for session in (one, other, watcher) * 3:
        session.run("SET autocommit = 0, innodb_lock_wait_timeout = 1", *writes, "INSERT INTO album (member_id) VALUES (LAST_INSERT_ID())")
        session.run("INSERT INTO photo (album_id) VALUES (LAST_INSERT_ID())")


def has_lock_wait(stage: Stage) -> bool:
    def waits(replica_set: str) -> bool:
        with stage.cluster.admin(stage.cluster.primary(replica_set)) as admin:
            return bool(admin.value("SELECT COUNT(*) FROM performance_schema.data_lock_waits"))

    return any(waits(it) for it in stage.cluster.sets)


@scenario()
def migrations_add_drop_and_rename_keys_of_filled_tables(stage: Stage) -> None:
    plain_photo = "CREATE TABLE photo (id INT PRIMARY KEY, album_id INT, code CHAR(4), low CHAR(4) AS (LOWER(code)))"
    rows = f"INSERT INTO photo (id, album_id, code) SELECT i, 1 + i % 9, i FROM {numbers(900)}"
    pair = Pair(stage, VSCHEMA, MEMBER, ALBUM, plain_photo, *ROWS[:2], rows)
    session, key = pair.session, "ALTER TABLE photo ADD CONSTRAINT of_album FOREIGN KEY (album_id) REFERENCES album (id)"
    for sql, error in ((key, "1452"), ("ALTER TABLE photo ADD other INT DEFAULT 77, ADD FOREIGN KEY (other) REFERENCES album (id)", "1452")):
        with fails(error):
            session.run(sql)
        equal(session.value("SELECT COUNT(*) FROM information_schema.referential_constraints WHERE constraint_schema = DATABASE()"), 1, "keys")
    pair.same("SHOW COLUMNS FROM photo")
    pair.same("DELETE FROM photo WHERE album_id = 9")
    for sql in (key, "ALTER TABLE photo ADD UNIQUE one_low (low)", "ALTER TABLE photo FORCE, ALGORITHM = COPY"):
        session.run(sql)
        pair.plain.run(sql)
    pair.same("SHOW CREATE TABLE photo", "INSERT INTO photo (id, code) VALUES (1000, 'a')", "DELETE FROM album WHERE id = 1")
    pair.same(*(f"INSERT INTO photo (id, code) VALUES ({it}, 'A')" for it in range(1001, 1005)))
    with fails("1235", "ADD UNENFORCED KEY"):
        session.run("ALTER TABLE photo ADD UNIQUE short (code(3), album_id)")
    session.run("ALTER VSCHEMA ON photo ADD UNENFORCED KEY short", "ALTER TABLE photo ADD UNIQUE short (code(3), album_id)")
    pair.same("ALTER TABLE album RENAME COLUMN member_id TO owner_id", "INSERT INTO album VALUES (20, 3)", "DELETE FROM member WHERE id = 3")
    pair.same("SELECT id FROM album WHERE owner_id = 3", "UPDATE album SET owner_id = 4 WHERE id = 20", "SELECT id FROM album WHERE owner_id = 4")
    # A new child is sharded like its parent.
    pair.same("CREATE TABLE reply (id INT PRIMARY KEY, member_id INT NOT NULL, FOREIGN KEY (member_id) REFERENCES member (id))")
    pair.same("INSERT INTO reply SELECT id, id FROM member", "TABLE reply")
    contains(stage.cluster.vtctl("vschema", "show", "--keyspace", pair.name), "reply")
    pair.same("SET information_schema_stats_expiry = 0", "SELECT table_name, auto_increment FROM information_schema.tables WHERE table_schema = DATABASE()")
    pair.same("CREATE TABLE copy LIKE reply", "INSERT INTO copy TABLE reply", "RENAME TABLE reply TO old, copy TO reply", "TABLE reply", "TABLE old")
    pair.same("SET foreign_key_checks = 0", "DROP TABLE member, album, photo, reply, old", "SHOW TABLES")


@scenario()
def programs_run_with_the_tables_of_the_first_shard(stage: Stage) -> None:
    pair = Pair(
        stage,
        VSCHEMA,
        MEMBER,
        ROWS[0],
        "CREATE TABLE setting (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
        "CREATE TABLE history (n INT PRIMARY KEY)",
        "CREATE TRIGGER logs AFTER INSERT ON setting FOR EACH ROW INSERT INTO history VALUES (NEW.n)",
        "CREATE FUNCTION total() RETURNS INT READS SQL DATA RETURN (SELECT SUM(n) FROM history)",
        "CREATE PROCEDURE store(n INT, OUT sum INT) BEGIN INSERT INTO setting (n) VALUES (n); SET sum = total(); TABLE history; END",
    )
    pair.same("CALL store(3, @sum)", "CALL store(4, @sum)", "SELECT @sum", "SELECT id, total() FROM setting", "SELECT total()")
    pair.same("BEGIN", "DELETE FROM member", "INSERT INTO setting (n) VALUES (total())", "ROLLBACK", "TABLE history")
    for sql in (
        "CREATE PROCEDURE forget() DELETE FROM member",
        "CREATE TRIGGER spread AFTER INSERT ON member FOR EACH ROW DELETE FROM history",
        "SELECT total() FROM member",
        "CALL store((SELECT COUNT(*) FROM member), @sum)",
        "INSERT INTO member (nick) VALUES (total())",
        "ALTER TABLE history ADD FOREIGN KEY (n) REFERENCES member (id)",
    ):
        with fails("1235", "member"):
            pair.session.run(sql)
    pair.session.run("CREATE PROCEDURE finish() COMMIT", "CALL finish()", "BEGIN", "DELETE FROM member")
    with fails("1235", "may commit"):
        pair.session.run("CALL finish()")
    pair.session.run("ROLLBACK", "TRUNCATE history")
    with fails("1235", "history"):
        pair.session.run("ALTER VSCHEMA ON history ADD VINDEX hash(n)")


@scenario()
def a_long_cascade_runs_in_batches_and_a_deep_one_stops_as_in_mysql(stage: Stage) -> None:
    tag = "CREATE TABLE tag (photo_id INT PRIMARY KEY, FOREIGN KEY (photo_id) REFERENCES photo (id) ON DELETE CASCADE)"
    node = "CREATE TABLE node (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES node (id) ON DELETE CASCADE)"
    vschema = vschema_of(member=("id", "hash"), album=("member_id", "hash"), photo=("id", "hash"), node=("id", "hash"))
    vschema["tables"]["tag"] = {"pinned": "00"}
    photos = f"INSERT INTO photo (id, album_id) SELECT i, 1 FROM {numbers(12000)}"
    schema = (MEMBER, ALBUM, PHOTO.format("ON DELETE CASCADE"), tag, node, "SET cte_max_recursion_depth = 20000")
    pair = Pair(stage, vschema, *schema, *ROWS[:2], photos, "INSERT INTO tag SELECT id FROM photo")
    pair.same("DELETE FROM member WHERE id = 8", "SELECT COUNT(*) FROM photo", "SELECT COUNT(*) FROM tag")
    pair.same(f"INSERT INTO node SELECT i, NULLIF(i - 1, 0) FROM {numbers(17)}")
    pair.same(*(f"DELETE FROM node WHERE id = {it}" for it in (1, 2, 3)))
    same_rows(pair.session.rows("TABLE node"), pair.plain.rows("TABLE node"), "the nodes that are left")


@scenario()
def unusual_values_and_keys_are_right_or_refused(stage: Stage) -> None:
    pair = Pair(
        stage,
        vschema_of(pair=("a", "hash"), word=("id", "hash"), photo=("id", "hash")),
        "CREATE TABLE album (id INT AUTO_INCREMENT PRIMARY KEY, name CHAR(3), low CHAR(3) AS (LOWER(name)) UNIQUE)",
        PHOTO.format("ON DELETE CASCADE ON UPDATE CASCADE"),
        "CREATE TABLE pair (id INT PRIMARY KEY, a INT, b INT, FOREIGN KEY (a) REFERENCES album (id) ON UPDATE CASCADE, "
        "FOREIGN KEY (b) REFERENCES album (id) ON UPDATE CASCADE)",
        "CREATE TABLE word (id INT AUTO_INCREMENT PRIMARY KEY, text CHAR(3) UNIQUE, n INT)",
        "INSERT INTO album (id, name) VALUES (1, 'a'), (2, 'b')",
        "CREATE PROCEDURE four(OUT n INT) SET n = 4",
    )
    pair.same("insert into photo (id, album_id) values (1, null), (4, 1e0), (6, 2)", "INSERT INTO pair VALUES (1, 1, 1)")
    pair.same("UPDATE album SET id = 11 WHERE id = 1", "UPDATE album SET id = 0 WHERE id = 2", "REPLACE INTO album (id, name) VALUES (0, 'c')")
    for sql in (
        "REPLACE INTO album (id, name) VALUES (50, 'B')",
        "CREATE TRIGGER sets BEFORE INSERT ON photo FOR EACH ROW CALL four(NEW.id)",
    ):
        with fails("1235"):
            pair.session.run(sql)
    pair.same("DELETE IGNORE FROM album WHERE id = 0")
    pair.same("SELECT id, album_id FROM photo", "TABLE pair", "SELECT name FROM album", "INSERT INTO word VALUES (7, 'a', 0)")
    for _ in range(4):
        equal(pair.session.insert("INSERT INTO word (text) VALUES ('a') ON DUPLICATE KEY UPDATE n = n + 1"), 7, "the id of the updated row")
    child = "CREATE TABLE use_of (id INT PRIMARY KEY, word INT NOT NULL, CONSTRAINT w FOREIGN KEY (word) REFERENCES word (id))"
    pair.same(child, "DROP TABLE use_of", "CREATE TABLE use_of (id INT)", "DROP TABLE use_of", child)
    pair.same("ALTER TABLE use_of MODIFY word INT", "INSERT INTO use_of VALUES (1, NULL), (2, 7)", "TABLE use_of")


@scenario()
def a_lookup_is_hidden_checked_recreated_and_dropped_with_its_key(stage: Stage) -> None:
    pair = Pair(stage, VSCHEMA, MEMBER)
    session, lookup = pair.session, "by_nick_vitrail_lookup"
    session.run("ALTER VSCHEMA ON member ADD VINDEX by_nick(nick) USING consistent_lookup_unique", f"DROP TABLE member, {lookup}", MEMBER)
    pair.same(ROWS[0], "SHOW FULL TABLES", "SELECT table_name FROM information_schema.columns WHERE table_schema = DATABASE()")
    pair.same("INSERT INTO member VALUES (20, 'm1')")
    stage.cluster.vtctl("vschema", "check-lookups", pair.name, f"--user={USER}", variables={"VT_PASSWORD": stage.cluster.password})
    equal(session.column(f"SHOW TABLES LIKE '{lookup}'"), [lookup], "the lookup table by its name")
    pair.same("DROP INDEX one_nick ON member", "INSERT INTO member VALUES (20, 'm1')", "SELECT id FROM member WHERE nick = 'm1'")
    equal(session.column(f"SHOW TABLES LIKE '{lookup}'"), [], "the lookup table of a dropped key")


@scenario()
def the_checks_of_mysql_are_on_again_after_a_session_or_the_router_turned_them_off(stage: Stage) -> None:
    local = "CREATE TABLE node (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES node (id))"
    pair = Pair(stage, VSCHEMA, MEMBER, ALBUM, PHOTO.format(""), local, *ROWS)
    orphan = "INSERT INTO node VALUES (1, 99)"
    pair.same("BEGIN", *(it for number in range(1, 9) for it in (f"INSERT INTO photo (id, album_id) VALUES ({number}, 1)", orphan)), "COMMIT")
    for name in (pair.name, pair.twin):
        one, other = stage.application(name), stage.application(name)
        for _ in range(5):
            one.run("SET foreign_key_checks = 0, unique_checks = 0", "SELECT 1 FROM node")
            equal(other.rows("SELECT @@foreign_key_checks, @@unique_checks FROM node RIGHT JOIN (SELECT 1) AS t ON TRUE"), [(1, 1)], "the checks")


@scenario()
def joins_swaps_composite_keys_and_other_spellings_act_as_on_one_server(stage: Stage) -> None:
    pair = Pair(
        stage,
        {**VSCHEMA, "tables": {**VSCHEMA["tables"], **vschema_of(spot=("id", "hash"), pin=("id", "hash"))["tables"]}},
        MEMBER.replace("VARCHAR(20)", "VARCHAR(20) COLLATE utf8mb4_general_ci"),
        ALBUM,
        PHOTO.format("ON DELETE CASCADE"),
        "CREATE TABLE spot (id INT PRIMARY KEY, x DECIMAL(4, 1), y INT, UNIQUE (x, y))",
        "CREATE TABLE pin (id INT PRIMARY KEY, x DECIMAL(4, 1), y INT, FOREIGN KEY (x, y) REFERENCES spot (x, y) ON UPDATE CASCADE)",
        *ROWS,
    )
    tables = ("TABLE member", "TABLE album", "SELECT id, album_id FROM photo", "TABLE spot", "TABLE pin")
    for sql in (
        *(f"INSERT INTO member VALUES ({it}, {nick})" for it in range(20, 24) for nick in ("'M2  '", "NULL")),
        "UPDATE member SET nick = IF(id = 1, 'm4', 'm4 ') WHERE id IN (1, 4)",
        *(f"UPDATE member SET nick = {nick} WHERE id = {it}" for it, nick in ((1, "NULL"), (4, "'m1'"), (1, "'m4'"))),
        "INSERT INTO spot VALUES (1, 0, 1), (4, 1.5, 1), (6, NULL, 1), (2, NULL, 1)",
        "INSERT INTO pin VALUES (4, -0.0, 1), (1, 1.50, 1), (2, 9, NULL), (6, NULL, 9)",
        "INSERT INTO pin VALUES (7, 9, 9)",
        "UPDATE spot SET x = x * -1 WHERE id = 1",
        "UPDATE spot SET x = x, y = y",
        "UPDATE spot SET y = 2 WHERE id = 4",
        "DELETE album FROM album JOIN member ON member.id = album.member_id WHERE member.nick = 'm8'",
        "DELETE member, album FROM member JOIN album ON member.id = album.member_id WHERE member.id = 2",
    ):
        pair.same(sql, *tables)


@scenario()
def a_hundred_children_of_one_parent_do_not_wait_for_each_other(stage: Stage) -> None:
    pair = Pair(stage, VSCHEMA, MEMBER, ALBUM, PHOTO.format(""), *ROWS[:2])
    # Each open transaction keeps its connections, so they are spread over the routers.
    routers = list(stage.cluster.routers)
    sessions = [stage.application(pair.name, routers[it % len(routers)]) for it in range(100)]
    for session in sessions:
        session.run("SET innodb_lock_wait_timeout = 1", "BEGIN", "INSERT INTO photo (album_id) VALUES (1)")
    for session in sessions:
        session.run("COMMIT")
    equal(pair.session.value("SELECT COUNT(*) FROM photo"), 100, "the children")


@scenario(own_cluster=(2, 2))
def a_primary_without_its_replicas_vouches_for_no_key(stage: Stage) -> None:
    """A primary that was cut off and replaced is such a one. The rows go to the first replica set, and the second only checks."""
    vschema = vschema_of(member=("id", "hash"), album=("id", "hash"), photo=("id", "hash"))
    # The counter of an AUTO_INCREMENT column is on the second replica set, and its write would wait before any check.
    tables = [it.replace(" AUTO_INCREMENT", "") for it in (MEMBER, "CREATE TABLE album (id INT PRIMARY KEY)", PHOTO.format(""))]
    pair = Pair(stage, vschema, *tables, "INSERT INTO album VALUES (4)")
    cluster = stage.cluster
    replicas = [int((cluster.local / "data" / it / "mysqld.pid").read_text()) for it in cluster.replicas(SECOND)]
    for table, values in (("member", "(1, 'ann')"), ("photo (id, album_id)", "(1, 4)")):
        with ThreadPoolExecutor() as pool, frozen(replicas) as thaw, cluster.admin(cluster.primary(SECOND)) as admin:
            writing = pool.submit(pair.session.run, f"INSERT INTO {table} VALUES {values}")
            waiting = "SELECT COUNT(*) FROM performance_schema.processlist WHERE user = 'shopper' AND info RLIKE '^(COMMIT|XA PREPARE)' AND time > 0"
            until("the second replica set waits for its replica", lambda admin=admin, waiting=waiting: admin.value(waiting))
            with cluster.admin() as first:
                equal(first.value(f"SELECT COUNT(*) FROM `{pair.name}$_40`.{table.split()[0]}"), 0, "the committed rows")
            thaw()
            equal(writing.result(), 1, "the inserted rows")


@scenario()
def a_client_is_told_the_ids_that_one_server_would_report(stage: Stage) -> None:
    pair = Pair(stage, VSCHEMA, MEMBER.replace("nick VARCHAR(20)", "nick INT"))
    cases = Cases()
    for sql in (
        "INSERT INTO member VALUES (4, 1), (1, 2), (6, 3), (2, 4)",
        "INSERT INTO member VALUES (3, 5), (7, 6)",
        "INSERT INTO member VALUES (8, 7), (5, 8), (11, 9)",
        "UPDATE member SET nick = LAST_INSERT_ID(nick + 100) WHERE id = 4",
        "UPDATE member SET nick = LAST_INSERT_ID(nick + 100) WHERE id = 1",
    ):
        with cases.case(sql):
            equal(pair.session.insert(sql), pair.plain.insert(sql), "the reported id")
            pair.same("SELECT LAST_INSERT_ID()")
    cases.finish()


@scenario()
def a_row_that_refers_to_itself_is_its_own_child(stage: Stage) -> None:
    table = "CREATE TABLE node (id INT PRIMARY KEY, owner INT NOT NULL, up INT, CONSTRAINT of_node FOREIGN KEY (up) REFERENCES node (id))"
    pair = Pair(stage, vschema_of(node=("owner", "hash")), table, "INSERT INTO node VALUES (5, 1, 5)")
    for sql in ("UPDATE node SET up = NULL, id = 6", "UPDATE node SET up = 6, id = 6", "DELETE FROM node", "DELETE IGNORE FROM node"):
        pair.same(f"{sql} WHERE id = 5", "TABLE node")
    pair.same("UPDATE node SET up = NULL", "DELETE FROM node", "ALTER TABLE node DROP FOREIGN KEY of_node, ADD name INT UNIQUE")
    pair.same("ALTER TABLE node ADD FOREIGN KEY (up) REFERENCES node (id) ON DELETE CASCADE", "INSERT INTO node VALUES (1, 1, NULL, 1), (2, 4, 1, 2)")
    pair.same("REPLACE INTO node VALUES (1, 1, NULL, 2)", "TABLE node")


@scenario()
def a_row_that_ignore_skips_leaves_no_lookup_entry(stage: Stage) -> None:
    for kind in ("lookup_unique", "consistent_lookup_unique"):
        table = "CREATE TABLE t (id INT PRIMARY KEY, member_id INT NOT NULL, name CHAR(3) UNIQUE, CHECK (id > 0), FOREIGN KEY (member_id) REFERENCES member (id))"
        pair = Pair(stage, vschema_of(member=("id", "hash"), t=("member_id", "hash")), MEMBER, table, ROWS[0])
        pair.session.run(f"ALTER VSCHEMA ON t ADD VINDEX names(name) USING {kind}")
        pair.same("INSERT IGNORE INTO t VALUES (1, 99, 'ann'), (2, 2, 'bob'), (-3, 3, 'cy')", "INSERT INTO t VALUES (4, 4, 'ann'), (5, 5, 'cy')")
        pair.same(*(f"SELECT * FROM t WHERE name = '{it}'" for it in ("ann", "bob", "cy")))
