"""After a switch the old tables get every write, or the workflow says why they cannot."""

from kit.expect import Cases, CommandError, contains, equal, fails, until
from kit.stage import Stage, vschema_of

from cluster.fixtures.shop import Shop
from cluster.fixtures.twins import Twins, dump
from cluster.scenarios import scenario

# The old type, the new one, and a value that only the new one can hold.
WIDENINGS = [
    ("INT", "BIGINT", "3000000000"),
    ("INT NOT NULL", "INT", "NULL"),
    ("INT", "DECIMAL(12, 2)", "1.5"),
    ("INT", "VARCHAR(20)", "'1.5'"),
    ("FLOAT", "DOUBLE", "0.123456789012"),
    ("FLOAT", "DECIMAL(12, 2)", "1234567.89"),
    ("DOUBLE", "BIGINT", "9007199254740993"),
    ("FLOAT(7, 2)", "DOUBLE", "1.125"),
    ("DATE", "DATETIME", "'2026-01-01 10:00:00'"),
    ("DECIMAL(10, 2)", "DECIMAL(12, 4)", "1.2345"),
    ("DATETIME", "DATETIME(6)", "'2026-01-01 00:00:00.5'"),
    ("TIME", "TIME(3)", "'10:00:00.5'"),
    ("VARCHAR(2)", "VARCHAR(99)", "'ab  '"),
    ("CHAR(9)", "VARCHAR(9)", "'ab  '"),
    ("VARCHAR(9) CHARSET latin1", "VARCHAR(9) CHARSET utf8mb4", "'😀'"),
    ("FLOAT", "VARCHAR(20)", "'0.1234567'"),
    ("FLOAT", "DOUBLE", "1.0000001e-44"),
    ("FLOAT", "BIGINT", "16777217"),
    ("TINYTEXT", "TEXT", "REPEAT('a', 300)"),
    ("ENUM('a')", "ENUM('b', 'a')", "'b'"),
]


@scenario()
def the_old_table_cannot_hold_a_new_value(stage: Stage) -> None:
    """`back` names the row and changes nothing. It never returns with another value than was written."""
    cases = Cases()
    # At most 16 workflows run at a time.
    for widenings in (WIDENINGS[::2], WIDENINGS[1::2]):
        go_back(stage, cases, widenings)
        stage.end_workflows()
    cases.finish()


def go_back(stage: Stage, cases: Cases, widenings: list[tuple[str, str, str]]) -> None:
    twins, workflows = Twins(stage, is_lenient=False), []
    for number, (old, new, _) in enumerate(widenings):
        twins.session.run(f"CREATE TABLE t{number} (id INT PRIMARY KEY, v {old})")
        workflows.append(twins.alter(f"t{number}", f"MODIFY v {new}"))
        workflows[-1].do("switch", "--no-wait")
    for number, ((old, new, value), workflow) in enumerate(zip(widenings, workflows, strict=True)):
        with cases.case(f"{old} to {new}"):
            workflow.wait("switched")
            twins.session.run(f"INSERT INTO t{number} VALUES (7, {value})")
            written = dump(twins.admin, twins.name, f"t{number}")
            try:
                workflow.do("back")
            except CommandError as error:
                contains(error, "has stopped", "row id = 7")
            equal(dump(twins.admin, twins.name, f"t{number}"), written, "the row after `back`")


@scenario()
def values_that_a_float_can_hold_come_back(stage: Stage) -> None:
    twins = Twins(stage, is_lenient=False)
    exact = ["0, 0, '0'", "0.5, 0.10, '0.1'", "-POW(2, 127), -1234.56, '-123456000'", "POW(2, -149), 16777216, '1.5e3'", "16777215, NULL, NULL"]
    twins.run("CREATE TABLE t (id INT PRIMARY KEY, a FLOAT, b FLOAT, c FLOAT)")
    workflow = twins.alter("t", "MODIFY a DOUBLE, MODIFY b DECIMAL(12, 2), MODIFY c VARCHAR(20)")
    workflow.do("switch")
    twins.run(*(f"INSERT INTO t VALUES ({at}, {it})" for at, it in enumerate(exact)))
    workflow.back_and_cancel()
    twins.check("t")


@scenario()
def a_stopped_way_back_raises_an_alarm_and_resumes(stage: Stage) -> None:
    shop = Shop(stage)
    with shop.load() as load:
        workflow = shop.ready("alter")
        workflow.do("switch")
        shop.run(shop.change(100, n=1 << 40))
        contains(workflow.stopped(), "row id = 100", "Out of range")
        until("`vtctl status` names the workflow", lambda: workflow.name in stage.cluster.findings(), pause=0.2)
        contains(stage.cluster.run_vtctl("doctor").stdout, "workflow-stopped")
        load.goes_on(10)
        shop.run(shop.change(100, n=1))
        workflow.do("resume")
        workflow.back_and_cancel()
    shop.check()


@scenario()
def shards_accept_a_duplicate_that_the_old_table_cannot_hold(stage: Stage) -> None:
    """Two shards get the same primary key. The way back must not merge the two rows into one."""
    twins = Twins(stage)
    twins.run("CREATE TABLE t (id INT PRIMARY KEY, owner INT)", "INSERT INTO t VALUES (1, 1)")
    vschema = vschema_of(t=("owner", "hash"))
    vschema["tables"]["t"]["unenforced_keys"] = ["PRIMARY"]
    workflow = stage.shard(twins.name, vschema)
    workflow.do("switch")
    twins.session.run("INSERT INTO t VALUES (1, 4)")
    with fails("row id = 1", "Duplicate"):
        workflow.do("back")
    equal(twins.session.column("SELECT owner FROM t ORDER BY owner"), [1, 4], "the rows in the shards")
    twins.session.run("DELETE FROM t WHERE owner = 4")
    workflow.do("resume")
    workflow.back_and_cancel()
    twins.check("t")


@scenario()
def a_schema_change_is_reverted_with_its_later_writes(stage: Stage) -> None:
    """The added column goes. The dropped one returns with its values, and with its default in rows that are new."""
    twins = Twins(stage, is_lenient=False)
    twins.run(
        "CREATE TABLE t (id INT PRIMARY KEY, n INT, secret VARCHAR(20) NOT NULL DEFAULT 'none')",
        f"INSERT INTO t VALUES {', '.join(f'''({it}, 0, 'of {it}')''' for it in range(5000))}",
    )
    workflow = twins.alter("t", "DROP secret, ADD fresh INT DEFAULT 7")
    workflow.do("switch")
    twins.session.run("UPDATE t SET fresh = id")
    twins.run("UPDATE t SET n = n + 1 WHERE id % 2 = 0", "DELETE FROM t WHERE id % 9 = 0", "INSERT INTO t (id, n) VALUES (6000, 1)")
    workflow.do("back")
    twins.check("t")
    twins.run("UPDATE t SET n = n + 1")
    workflow.do("switch")
    equal(twins.session.rows("SELECT id, fresh FROM t WHERE NOT fresh <=> id"), [(6000, 7)], "rows whose added column was not kept")
    workflow.back_and_cancel()
    twins.check("t")


@scenario()
def a_new_row_does_not_inherit_from_a_deleted_one(stage: Stage) -> None:
    """It has the key of the deleted row, but not its value in a dropped column."""
    twins = Twins(stage, is_lenient=False)
    twins.run("CREATE TABLE t (id INT PRIMARY KEY, name CHAR(3), secret CHAR(9))", "INSERT INTO t VALUES (1, 'Ann', 'of Ann')")
    workflow = twins.alter("t", "DROP secret")
    workflow.do("switch")
    twins.run("BEGIN", "DELETE FROM t WHERE id = 1", "INSERT INTO t (id, name) VALUES (1, 'Bob')", "COMMIT")
    workflow.back_and_cancel()
    twins.check("t")
