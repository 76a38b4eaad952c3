"""An online change converts values as MySQL's own ALTER TABLE does."""

import pymysql
from kit.cluster import MAIN
from kit.expect import Cases, equal, same_rows
from kit.session import Session
from kit.stage import Stage
from kit.workflow import Workflow

from cluster.scenarios import scenario

STRINGS = ("'1'", "'0'", "'1999'")
# Values that a copy never has to cut, unless MySQL refuses them too.
VALUES = {
    "INT": ("0", "1", "69", "1999", "20200102", "-1"),
    "BIGINT UNSIGNED": ("1", "18446744073709551615"),
    "INT(5) ZEROFILL": ("0", "1"),
    "DECIMAL(10, 2)": ("1", "2.5", "1999.5"),
    "FLOAT": ("0.1", "2.5", "1999"),
    "DOUBLE": ("0.1", "2.5", "1"),
    "CHAR(20)": (*STRINGS, "'2.5'", "'2020-01-02'", "'a'"),
    "TEXT": STRINGS,
    "BINARY(4)": ("'1'", "'1999'"),
    "VARBINARY(30)": STRINGS,
    "ENUM('2', '1', 'a', '1999')": ("'1'", "'a'", "'1999'"),
    "SET('2', '1', 'a')": ("'1'", "'2,a'", "''"),
    "BIT(1)": ("0", "1"),
    "BIT(64)": ("0", "1", "49"),
    "YEAR": ("0", "1999", "2001"),
    "DATE": ("'2020-01-02'", "'0000-00-00'"),
    "TIME(1)": ("'00:00:01.5'", "'12:30:00'"),
    "DATETIME(1)": ("'2020-01-02 03:04:05.5'", "'2020-01-02'"),
    "JSON": ("'1'", "'2.5'", "'[1]'"),
}
# A type, a value, and another type from which the way back must give that value again.
ROUND_TRIPS = (
    ("CHAR(1)", "'1'", "BIT(8)"),
    ("BIT(8)", "49", "CHAR(2)"),
    ("JSON", "'1'", "BIT(8)"),
    ("DATE", "'0000-00-00'", "INT"),
    ("YEAR", "0", "VARCHAR(4)"),
    ("INT", "7", "JSON"),
    ("VARCHAR(2) CHARSET utf8mb4", "'😀😀'", "VARBINARY(8)"),
    ("VARCHAR(2) CHARSET utf16", "'ab'", "BLOB"),
    ("CHAR(2) CHARSET utf16", "'a†'", "VARBINARY(8)"),
)
MODE = "SET sql_mode = 'STRICT_ALL_TABLES'"


def is_accepted(admin: Session, old: str, value: str, new: str) -> bool:
    admin.run("DROP TEMPORARY TABLE IF EXISTS probe", f"CREATE TEMPORARY TABLE probe (a {old}) ENGINE = MyISAM", f"INSERT INTO probe VALUES ({value})")
    try:
        admin.run(f"ALTER TABLE probe MODIFY a {new}")
    except pymysql.MySQLError:
        return False
    return True


def create(session: Session, table: str, columns: list[tuple[str, str, str]]) -> str:
    """Makes a table with one row, and returns the clauses that change its types."""
    session.run(
        f"CREATE TABLE {table} (id INT PRIMARY KEY, n INT, {', '.join(f'c{at} {it[0]}' for at, it in enumerate(columns))})",
        f"INSERT INTO {table} VALUES (1, 0, {', '.join(it[1] for it in columns)})",
    )
    return ", ".join(f"MODIFY c{at} {it[2]}" for at, it in enumerate(columns))


def stored(session: Session, table: str, columns: list[tuple[str, str, str]]) -> list[tuple[object, ...]]:
    (row,) = session.rows(f"SELECT {', '.join(f'HEX(CONCAT(c{at}))' for at in range(len(columns)))} FROM {table}")
    return [(*column, value) for column, value in zip(columns, row, strict=True)]


@scenario()
def values_of_each_type_become_each_other_type_as_in_mysql(stage: Stage) -> None:
    cases, name, admin = Cases(), stage.keyspace(), stage.admin()
    session = stage.application(name)
    session.run(MODE, "SET @@ddl_strategy = 'direct'")
    admin.run(MODE, f"USE {name}", "SET sql_log_bin = 0")

    def switched(table: str, clauses: str) -> Workflow:
        started = stage.apply(name, f"{MODE}; ALTER TABLE {table} {clauses}", "--postpone", "--no-wait")
        workflow = Workflow(stage.cluster, started["workflows"][0], (MAIN,))
        workflow.do("switch")
        return workflow

    for number, (old, values) in enumerate(VALUES.items()):
        with cases.case(old):
            columns = [(old, value, new) for new in VALUES for value in values if is_accepted(admin, old, value, new)]
            session.run(f"ALTER TABLE plain{number} {create(session, f'plain{number}', columns)}")
            switched(f"t{number}", create(session, f"t{number}", columns)).finish("complete")
            same_rows(stored(session, f"t{number}", columns), stored(session, f"plain{number}", columns), "the converted values")
    columns = list(ROUND_TRIPS)
    clauses, before = create(session, "trip", columns), stored(session, "trip", columns)
    workflow = switched("trip", clauses)
    session.run("UPDATE trip SET n = 1")
    workflow.back_and_cancel()
    equal(stored(session, "trip", columns), before, "the values after the way back")
    cases.finish()
