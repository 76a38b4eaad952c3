"""Unique keys, foreign keys and stored programs in a keyspace on two replica sets. A plain keyspace says what is right."""

from concurrent.futures import ThreadPoolExecutor

import pymysql

from ..expect import Cases, contains, equal, fails, same_rows, until
from ..session import Session
from ..stage import Stage, scenario, vschema_of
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


@scenario(294)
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
                "DELETE IGNORE FROM album WHERE id = 4",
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


@scenario(295)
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


@scenario(296)
def migrations_add_drop_and_rename_keys_of_filled_tables(stage: Stage) -> None:
    plain_photo = "CREATE TABLE photo (id INT PRIMARY KEY, album_id INT, code CHAR(4), low CHAR(4) AS (LOWER(code)))"
    rows = f"INSERT INTO photo (id, album_id, code) SELECT i, 1 + i % 9, i FROM {numbers(900)}"
    pair = Pair(stage, VSCHEMA, MEMBER, ALBUM, plain_photo, *ROWS[:2], rows)
    session, key = pair.session, "ALTER TABLE photo ADD CONSTRAINT of_album FOREIGN KEY (album_id) REFERENCES album (id)"
    for sql, error in ((key, "1452"), ("ALTER TABLE photo ADD other INT DEFAULT 77, ADD FOREIGN KEY (other) REFERENCES album (id)", "1452")):
        with fails(error):
            session.run(sql)
        equal(session.value("SELECT COUNT(*) FROM information_schema.referential_constraints WHERE constraint_schema = DATABASE()"), 1, "keys")
    session.run("ALTER TABLE photo DROP other")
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


@scenario(297)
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
    pair.session.run("TRUNCATE history")
    with fails("1235", "history"):
        pair.session.run("ALTER VSCHEMA ON history ADD VINDEX hash(n)")


@scenario(298)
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
