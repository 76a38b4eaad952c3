"""An online ALTER TABLE gives what MySQL's own gives, whatever the table and the change look like."""

import pymysql

from ..expect import Cases, equal, expect
from ..names import quoted
from ..stage import Stage, scenario
from ..twins import Twins

# The old type, the new one, and values that the new one can hold.
CONVERSIONS = [
    ("ENUM('b', 'a', '1')", "ENUM('1', 'a', 'b', 'c')", ["'b'", "'a'", "'1'"]),
    ("ENUM('5', '7')", "INT", ["'5'", "'7'"]),
    ("ENUM('b', 'a')", "VARCHAR(5)", ["'b'", "'a'"]),
    ("INT", "ENUM('2', '1')", ["1", "2"]),
    ("VARCHAR(5)", "ENUM('2', 'x')", ["'2'", "'X'"]),
    ("SET('a', 'b')", "SET('c', 'b', 'a')", ["''", "'a'", "'a,b'"]),
    ("FLOAT", "DOUBLE", ["0.1", "16777217", "1.0000001"]),
    ("FLOAT", "DECIMAL(20, 10)", ["0.1", "1234567.9"]),
    ("FLOAT", "VARCHAR(40)", ["0.1", "1234567.9"]),
    ("DOUBLE", "FLOAT", ["0.1", "1e-50"]),
    ("DOUBLE", "BIGINT", ["2.5", "3.5", "-2.5"]),
    ("DECIMAL(10, 4)", "DECIMAL(8, 1)", ["1.25", "-1.35"]),
    ("DECIMAL(10, 4)", "INT", ["2.5", "-2.5"]),
    ("BIGINT UNSIGNED", "DECIMAL(20, 0)", ["18446744073709551615"]),
    ("INT(5) ZEROFILL", "VARCHAR(9)", ["7"]),
    ("BIT(8)", "INT", ["200", "49"]),
    ("BIT(8)", "BIT(20)", ["200"]),
    ("INT", "BIT(16)", ["49", "300"]),
    ("YEAR", "INT", ["0", "2026"]),
    ("INT", "YEAR", ["0", "69", "2026"]),
    ("DATETIME(6)", "DATETIME", ["'2026-12-31 23:59:59.5'"]),
    ("DATETIME", "DATE", ["'2026-12-31 00:00:00'"]),
    ("DATE", "INT", ["'2026-12-31'"]),
    ("DATE", "BIGINT", ["'2026-12-31'"]),
    ("TIME(3)", "TIME", ["'-00:00:01.5'"]),
    ("VARCHAR(9) CHARSET latin1", "VARCHAR(9) CHARSET utf8mb4", ["'é€'", "_latin1 x'81'"]),
    ("VARCHAR(9) CHARSET latin1", "VARBINARY(9)", ["'é '"]),
    ("VARBINARY(9)", "VARCHAR(9) CHARSET utf8mb4", ["x'c3a9'"]),
    ("VARCHAR(9)", "CHAR(9)", ["'a  '"]),
    ("CHAR(9)", "VARCHAR(9)", ["'a  '"]),
    ("CHAR(4)", "BINARY(6)", ["'a'"]),
    ("BINARY(4)", "BINARY(6)", ["'a'"]),
    ("BINARY(4)", "VARBINARY(6)", ["'a'"]),
    ("VARCHAR(9)", "INT", ["'007'", "' 5'"]),
    ("TEXT", "JSON", ["'{\"b\": 1.0, \"a\": 1}'"]),
    ("JSON", "TEXT", ["'\"a\"'", "'[1.0]'"]),
    ("JSON", "INT", ["'5'"]),
    ("GEOMETRY", "POINT", ["POINT(1, 2)"]),
]

# The old type, the new one, and a value that the new one cannot hold.
LOSSES = [
    ("INT", "TINYINT", "128"),
    ("INT", "INT UNSIGNED", "-1"),
    ("INT", "INT NOT NULL", "NULL"),
    ("DECIMAL(6, 2)", "DECIMAL(4, 2)", "100"),
    ("VARCHAR(9)", "VARCHAR(2)", "'abc'"),
    ("TEXT", "TINYTEXT", "REPEAT('a', 300)"),
    ("BLOB", "TINYBLOB", "REPEAT('a', 300)"),
    ("VARCHAR(9) CHARSET utf8mb4", "VARCHAR(9) CHARSET latin1", "'😀'"),
    ("VARBINARY(9)", "VARCHAR(9) CHARSET utf8mb4", "x'ff'"),
    ("VARCHAR(9)", "INT", "'1x'"),
    ("ENUM('a', 'b')", "ENUM('a', 'c')", "'b'"),
    ("SET('a', 'b')", "SET('a', 'c')", "'a,b'"),
    ("DATETIME", "TIMESTAMP NULL", "'1960-01-01'"),
    ("INT", "INT, ADD CHECK (v > 0)", "0"),
]

# The columns and options of a table that has `id` and `n`, and a change of it.
SHAPES = {
    "swapped names": ("(id INT PRIMARY KEY, n INT, a INT DEFAULT 1, b INT DEFAULT 2)", "CHANGE a b BIGINT, CHANGE b a BIGINT"),
    "dropped and added": ("(id INT PRIMARY KEY, n INT, a INT DEFAULT 1)", "DROP a, ADD a INT NOT NULL, ADD e ENUM('x') NOT NULL"),
    "moved key": ("(a INT DEFAULT 1, n INT, id INT PRIMARY KEY)", "MODIFY id BIGINT UNSIGNED FIRST, RENAME COLUMN a TO `A`"),
    "wider key": ("(id INT PRIMARY KEY, n INT, a INT NOT NULL DEFAULT 1)", "DROP PRIMARY KEY, ADD PRIMARY KEY (id, a)"),
    "partitions": ("(id INT PRIMARY KEY, n INT) PARTITION BY HASH (id) PARTITIONS 3", "MODIFY n BIGINT"),
    "expression indexes": (
        "(j JSON DEFAULT (JSON_ARRAY(1, 2)), n INT, KEY ((n + 1)), KEY ((CAST(j AS UNSIGNED ARRAY))), id INT PRIMARY KEY)",
        "ADD a INT FIRST, ADD b INT, MODIFY id BIGINT AFTER b",
    ),
    "fulltext": ("(id INT PRIMARY KEY, n INT, t VARCHAR(20) DEFAULT 'some words', FULLTEXT (t))", "MODIFY n BIGINT"),
    "generated": ("(v INT AS (n + 1), s INT AS (n + 2) STORED, n INT, id INT PRIMARY KEY)", "MODIFY s INT, ADD w INT AS (n + 3) STORED"),
    "odd `name`.é": ("(id INT PRIMARY KEY, n INT, `a, ``b``` INT DEFAULT 1, CONSTRAINT `c é` CHECK (n >= 0))", "MODIFY n BIGINT"),
    "compressed": ("(id INT PRIMARY KEY, n INT) ROW_FORMAT = COMPRESSED COMMENT 'kept' STATS_PERSISTENT = 0", "MODIFY n BIGINT"),
    "default of a key": ("(id INT PRIMARY KEY, n INT)", "ADD a INT NOT NULL DEFAULT (id + 1)"),
}


def create(twins: Twins, table: str, old: str, values: list[str]) -> None:
    rows = ", ".join(f"({at}, {it}, 0)" for at, it in enumerate(values))
    twins.run(f"CREATE TABLE {table} (id INT PRIMARY KEY, v {old}, n INT)", f"INSERT INTO {table} VALUES {rows}")


@scenario(63)
def conversions_give_the_values_of_a_direct_alter_table(stage: Stage) -> None:
    """One table has a column for each conversion. Half of its rows are copied again because of a change."""
    twins, cases = Twins(stage, is_lenient=False), Cases()
    columns = ", ".join(f"c{at} {it[0]}" for at, it in enumerate(CONVERSIONS))
    rows = ", ".join(f"({key}, 0, {', '.join([*it[2], 'NULL'][key % (len(it[2]) + 1)] for it in CONVERSIONS)})" for key in range(24))
    clauses = ", ".join(f"MODIFY c{at} {it[1]}" for at, it in enumerate(CONVERSIONS))
    twins.run(f"CREATE TABLE t (id INT PRIMARY KEY, n INT, {columns})", f"INSERT INTO t VALUES {rows}")
    workflow = twins.alter("t", clauses)
    workflow.wait("ready")
    twins.run("UPDATE t SET n = 1 WHERE id < 12")
    workflow.switch_and_complete()
    twins.alter_twin("t", clauses)
    for at, (old, new, _) in enumerate(CONVERSIONS):
        with cases.case(f"{old} to {new}"):
            sql = f"SELECT DISTINCT CAST(c{at} AS BINARY) FROM t ORDER BY 1"
            equal(twins.session.column(sql), twins.twin_session.column(sql), "values")
    cases.finish()
    twins.check("t")


@scenario(63)
def a_value_that_does_not_fit_stops_the_copy(stage: Stage) -> None:
    twins, cases, workflows = Twins(stage, is_lenient=False), Cases(), []
    for number, (old, new, value) in enumerate(LOSSES):
        create(twins, f"t{number}", old, [value])
        try:
            twins.alter_twin(f"t{number}", f"MODIFY v {new}")
        except pymysql.MySQLError:
            workflows.append((number, twins.alter(f"t{number}", f"MODIFY v {new}")))
    equal([LOSSES[it] for it, _ in workflows], LOSSES, "changes that MySQL refuses")
    for number, workflow in workflows:
        with cases.case(" to ".join(LOSSES[number][:2])):
            shown = workflow.wait("stopped", "ready")
            expect("row id = 0" in (shown["error"] or ""), f"{LOSSES[number][2]} was not refused by name: {shown['error']}")
            twins.check(f"t{number}")
    cases.finish()


@scenario(64)
def unusual_tables_change_as_with_a_direct_alter_table(stage: Stage) -> None:
    twins, cases, workflows = Twins(stage, is_lenient=False), Cases(), {}
    for name, (shape, clauses) in SHAPES.items():
        with cases.case(name):
            rows = ", ".join(f"({it}, {it})" for it in range(1, 60))
            twins.run(f"CREATE TABLE {quoted(name)} {shape}", f"INSERT INTO {quoted(name)} (id, n) VALUES {rows}")
            workflows[name] = twins.alter(name, clauses)
    for name, workflow in workflows.items():
        with cases.case(name):
            table = quoted(name)
            workflow.wait("ready")
            twins.run(f"UPDATE {table} SET n = n + 1, id = id + 100 WHERE id % 3 = 0", f"DELETE FROM {table} WHERE id % 5 = 0")
            workflow.do("switch")
            twins.alter_twin(name, SHAPES[name][1])
            twins.run(f"UPDATE {table} SET n = n + 1 WHERE id % 2 = 0")
            workflow.do("diff")
            twins.check(name)
    cases.finish()


@scenario(58)
def the_65th_instant_change_rebuilds_nothing_unasked(stage: Stage) -> None:
    """MySQL 8.0.29 to 9.0 allow 64 instant changes, and then rebuild the table. That must be left to a workflow."""
    keyspace, admin = stage.keyspace(), stage.admin()
    session = stage.application(keyspace)
    session.run("CREATE TABLE t (id INT PRIMARY KEY)", f"INSERT INTO t VALUES {', '.join(f'({it})' for it in range(21_000))}")
    session.run(*(f"ALTER TABLE t ADD c{it} INT DEFAULT {it}, ALGORITHM = INSTANT" for it in range(64)))
    space = f"SELECT space FROM information_schema.innodb_tables WHERE name = '{keyspace}/t'"
    before = admin.value(space)
    applied = stage.apply(keyspace, "ALTER TABLE t ADD last INT DEFAULT 64")
    expect(applied.get("workflows") or admin.value(space) == before, "MySQL has rebuilt the table")
    equal(session.rows("SELECT COUNT(*), SUM(c63), SUM(last) FROM t"), [(21_000, 63 * 21_000, 64 * 21_000)], "the table")
