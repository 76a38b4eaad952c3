"""What one statement leaves for the next must reach it, also if the two run on different replica sets."""

from kit.expect import equal, fails
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario
from cluster.scenarios.alter.alters import run_prepared

from .sessions import EVERYWHERE, HERE, MEANWHILE, THERE, compare, sharded

WRITES = (HERE, THERE, EVERYWHERE)
READS = ("SELECT * FROM purse WHERE id = 1", "SELECT * FROM purse WHERE id = 4", "SELECT * FROM purse", "SELECT SUM(n) FROM purse")


@scenario()
def set_transaction_applies_to_the_next_statement_under_autocommit(stage: Stage) -> None:
    read_only, warns = "SET TRANSACTION READ ONLY", "SELECT 1 / n FROM purse WHERE id = 4"
    keeping = [*WRITES, "SELECT 1 FROM DUAL", "SELECT nothing FROM purse WHERE id = 4", f"{READS[1]} FOR UPDATE"]
    ending = [*READS, "COMMIT", "ROLLBACK", "SET SESSION TRANSACTION READ WRITE", "SHOW TABLES LIKE 'purse'", "DROP TABLE IF EXISTS nothing"]
    keeping += ["SELECT EXTRACT(YEAR FROM '2020-01-01')", "SELECT id FROM purse, member"]
    ending += ["SELECT n INTO @n FROM purse WHERE id = 4", "SET @n = (SELECT n FROM purse WHERE id = 1)"]
    scripts = [[read_only, it, THERE, *WRITES] for it in keeping + ending]
    scripts += [[read_only, THERE, it, THERE, *WRITES] for it in ending]
    scripts += [[read_only, it, "BEGIN", *WRITES, "COMMIT", *WRITES] for it in (*WRITES, *READS)]
    # After DDL the router reads the table's columns again, which must not use up the setting.
    scripts += [["ALTER TABLE purse COMMENT ''", read_only, it, "BEGIN", HERE] for it in WRITES]
    scripts += [[read_only, warns, "SHOW WARNINGS", *WRITES]]
    scripts += [["SET SESSION TRANSACTION READ ONLY", "SET TRANSACTION READ WRITE", it, "SELECT ROW_COUNT()", *WRITES] for it in WRITES]
    level = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"
    scripts += [[level, it, "BEGIN", READS[2], MEANWHILE, READS[2], "COMMIT"] for it in (*WRITES, *READS, "SELECT 1")]
    scripts += [[f"{level}, READ ONLY", "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE", *WRITES]]
    scripts += [["SET @v = 1", "SET @@transaction_read_only = @v, @runs = IFNULL(@runs, 0) + 1", "SET @v = 0", *WRITES, "SELECT @runs"]]
    compare(stage, [[first, *it] for it in scripts for first in (READS[0], READS[1], "SET @pinned = 1")])


@scenario()
def a_pending_set_transaction_can_be_prepared_and_replaced(stage: Stage) -> None:
    name = sharded(stage, vschema_of(purse=("id", "hash")))
    session, writer = stage.application(name), stage.application(name)
    writer.run("CREATE TABLE purse (id INT PRIMARY KEY, n INT)", "INSERT INTO purse VALUES (1, 0), (4, 0)")
    run_prepared(session, "SET TRANSACTION READ ONLY")
    for write in WRITES:
        with fails("1792"):
            session.run(write)
    writer.run("BEGIN", EVERYWHERE)
    for then, wanted in (("DO 1", [1, 1]), ("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED", [0, 0])):
        session.run("SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED", then)
        equal(session.column("SELECT n FROM purse"), wanted, f"the rows after {then}")


@scenario()
def a_statement_gets_the_counts_of_the_previous_one(stage: Stage) -> None:
    users = [
        *(f"UPDATE purse SET n = 10 + ROW_COUNT() WHERE {it}" for it in ("id = 1", "id = 4", "TRUE")),
        "INSERT INTO member (id, login) VALUES (4, ROW_COUNT())",
        "INSERT INTO purse VALUES (20 + ROW_COUNT(), 0)",
        "SELECT id, ROW_COUNT() FROM purse",
        "SELECT ROW_COUNT(), @a",
        "SET @a = ROW_COUNT()",
    ]
    pairs = [[first, it] for first in (*WRITES, READS[1]) for it in users]
    pairs += [[it, "INSERT INTO purse VALUES (2, FOUND_ROWS()), (6, FOUND_ROWS())"] for it in READS]
    starts = (["DO 1"], ["SET @a = 7"], ["BEGIN", HERE], ["SET autocommit = 0", THERE])
    compare(stage, [[*start, *it, "SELECT @a", "COMMIT"] for it in pairs for start in starts])
