"""Keys of text in each common collation, cascades over very many rows, and events that wait for their status."""

from kit.expect import Cases, equal, until
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario

from .keys_over_shards import Pair, numbers

COLLATIONS = ("utf8mb4_0900_ai_ci", "utf8mb4_unicode_520_ci", "utf8mb4_unicode_ci", "utf8mb4_general_ci", "latin1_swedish_ci")
LATIN1 = [chr(it) for it in (*range(0x28, 0x5C), *range(0xC0, 0x100))]
LETTERS = [*LATIN1, *(chr(it) for it in range(0x100, 0x530)), "\N{SUSHI}", "\N{BEER MUG}"]


@scenario()
def texts_that_are_equal_in_the_collation_are_one_sharding_key(stage: Stage) -> None:
    pair, cases = Pair(stage, vschema_of(word=("w", "text_xxhash")), "DO 0"), Cases()
    for collation in COLLATIONS:
        with cases.case(collation):
            letters = [*(LATIN1 if collation.startswith("latin1") else LETTERS), "ss", "ae"]
            for session in (pair.session, pair.plain):
                session.run("DROP TABLE IF EXISTS word", f"CREATE TABLE word (w VARCHAR(9) COLLATE {collation} PRIMARY KEY)")
            rows = ", ".join(f"('x{it}1')" for it in letters)
            pair.same(f"INSERT IGNORE INTO word VALUES {rows}", "TABLE word")
            pair.same(*(f"SELECT w FROM word WHERE w = 'X{it}1'" for it in "\N{LATIN SMALL LETTER SHARP S}üæö"))
    cases.finish()


@scenario()
def a_cascade_reaches_more_children_than_the_router_holds_at_once(stage: Stage) -> None:
    # So long a key makes the pages of children short.
    pair = Pair(
        stage,
        vschema_of(top=("id", "hash"), child=("owner", "hash"), leaf=("id", "hash")),
        "CREATE TABLE top (id INT PRIMARY KEY)",
        "CREATE TABLE child (id INT NOT NULL UNIQUE, name VARCHAR(700) PRIMARY KEY, owner INT NOT NULL, top INT, "
        "FOREIGN KEY (top) REFERENCES top (id) ON DELETE CASCADE)",
        "CREATE TABLE leaf (id INT PRIMARY KEY, child INT, FOREIGN KEY (child) REFERENCES child (id) ON DELETE SET NULL)",
        "INSERT INTO top VALUES (1), (2)",
        "SET cte_max_recursion_depth = 20000",
        f"INSERT INTO child SELECT i, CONCAT('child ', i), i % 5, 1 + (i % 20 = 0) FROM {numbers(12000)}",
        f"INSERT INTO leaf SELECT i, i * 7 FROM {numbers(900)}",
    )
    for end, size in (("ROLLBACK", 1), ("COMMIT", "DEFAULT")):
        pair.same(f"SET max_join_size = {size}", "BEGIN", "INSERT INTO child VALUES (0, '', 1, 2)", "DELETE FROM top WHERE id = 1", end)
        pair.same("SET max_join_size = DEFAULT", "SELECT id FROM child", "TABLE leaf")


@scenario()
def a_cascade_that_meets_a_duplicate_fails_as_in_mysql(stage: Stage) -> None:
    pair = Pair(
        stage,
        vschema_of(top=("id", "hash"), child=("id", "hash")),
        "CREATE TABLE top (id INT PRIMARY KEY, code INT UNIQUE)",
        "CREATE TABLE child (id INT PRIMARY KEY, top INT UNIQUE, FOREIGN KEY (top) REFERENCES top (code) ON UPDATE CASCADE)",
        "INSERT INTO top VALUES (7, 1)",
        "SET foreign_key_checks = 0",
        "INSERT INTO child VALUES (1, 1), (2, 2), (4, 3)",
        "SET foreign_key_checks = 1",
    )
    pair.same("UPDATE top SET code = 2", "UPDATE top SET code = 3, id = 8", "TABLE top", "TABLE child")


@scenario()
def an_event_that_waits_for_its_status_gets_it_when_it_moves(stage: Stage) -> None:
    name, admin = stage.keyspace(), stage.admin()
    statuses = f"SELECT status FROM information_schema.events WHERE SUBSTRING_INDEX(event_schema, '$', 1) = '{name}' ORDER BY event_name"
    pending = "DISABLE ON REPLICA" if stage.cluster.version >= (8, 2) else "DISABLE ON SLAVE"
    stage.application(name).run("CREATE TABLE spread (id INT PRIMARY KEY)", f"CREATE EVENT c ON SCHEDULE EVERY 1 DAY {pending} DO DO 1")
    # The agent cannot log in as this definer, so the events stay as they are just after a failover.
    admin.run(*(f"CREATE EVENT {name}.{event} ON SCHEDULE EVERY 1 DAY {status} DO DO 1" for event, status in (("a", "ENABLE"), ("b", "DISABLE"))))
    until("the statuses are recorded", lambda: admin.value(f"SELECT COUNT(*) FROM vitrail.events WHERE schema_name = '{name}'") == 3)
    admin.run(*(f"ALTER EVENT {name}.{it} {pending}" for it in "ab"))
    stage.shard(name, vschema_of(spread=("id", "hash"))).switch_and_complete()
    equal(admin.column(statuses), ["ENABLED", "DISABLED", "DISABLED"], "the statuses")
