"""The ways to start a schema change, the method that it gets, and the rows that stop it."""

from kit.expect import contains, equal, expect, fails, until
from kit.session import Session
from kit.stage import Stage
from kit.workflow import Workflow

from cluster.fixtures.consumer import Consumer
from cluster.scenarios import scenario


def large_table(stage: Stage) -> tuple[str, Session]:
    """`item` has just enough rows to count as large."""
    name = stage.keyspace()
    session = stage.application(name)
    session.run(
        "CREATE TABLE item (id BIGINT PRIMARY KEY, owner INT NOT NULL, n INT DEFAULT 0, note VARCHAR(40) CHARSET latin1, KEY (n))",
        "CREATE TABLE small (id INT PRIMARY KEY, n INT)",
        "INSERT INTO item (id, owner, note) VALUES " + ", ".join(f"({it}, {it % 997}, 'René {it}')" for it in range(1, 21_001)),
        "ANALYZE TABLE item",
    )
    return name, session


def definition(session: Session) -> str:
    return session.rows("SHOW CREATE TABLE item")[0][1]


@scenario()
def each_change_gets_its_method_and_a_bad_row_stops_the_copy(stage: Stage) -> None:
    name, session = large_table(stage)
    methods = {
        "ALTER TABLE item ALTER n SET DEFAULT 1": "instant",
        "DROP INDEX n ON item": "inplace",
        "CREATE INDEX by_note ON item (note)": "online",
        "ALTER TABLE item MODIFY owner BIGINT NOT NULL": "online",
        "ALTER TABLE item FORCE, RENAME TO other": "blocking",
        "ALTER TABLE item MODIFY nothing INT": "blocking",
        "ALTER TABLE small MODIFY n BIGINT": "direct",
        "CREATE TABLE other (id INT)": "direct",
    }
    before = definition(session)
    equal([it["method"] for it in stage.apply(name, ";".join(methods), "--dry-run")], list(methods.values()), "the methods")
    with fails("cannot run online", "renames"):
        stage.apply(name, "ALTER TABLE item FORCE, RENAME TO other", "--strategy=online")
    for clause, *words in [("MODIFY note VARCHAR(8)", "row id = 1000", "too long"), ("ADD UNIQUE KEY (owner)", "row id = 998", "Duplicate entry '1'")]:
        with fails(*words):
            stage.apply(name, f"ALTER TABLE item {clause}")
        workflow = Workflow(stage.cluster, f"{name}.item")
        with fails(f"workflow {name}.item"):
            stage.apply(name, "DROP TABLE item", "--strategy=direct")
        with fails("has stopped"):
            workflow.do("switch")
        workflow.finish("cancel")
    session.run("CREATE TABLE day (id INT PRIMARY KEY, d VARCHAR(10))", "INSERT INTO day VALUES (1, '2020-02-29'), (2, '2020-02-31')")
    for clause, row in [("MODIFY d DATE", 2), ("ADD e DATE NOT NULL", 1)]:
        workflow = stage.alter(name, "day", clause)
        contains(workflow.stopped(), f"row id = {row}", "Incorrect date value")
        workflow.finish("cancel")
    equal(definition(session), before, "the definition")


@scenario()
def a_switch_waits_for_a_snapshot_that_is_older_than_the_copy(stage: Stage) -> None:
    name = stage.keyspace()
    idle, older = stage.application(name), stage.application(name)
    idle.run("CREATE TABLE t (id INT PRIMARY KEY)")
    # MySQL still lists this transaction as active, and the lock keeps its connection. It must not block the switch.
    idle.run("DO GET_LOCK('idle', 0)", "XA START 'i'", "INSERT INTO t VALUES (1)", "XA END 'i'", "XA PREPARE 'i'", "XA COMMIT 'i'")
    older.run("START TRANSACTION WITH CONSISTENT SNAPSHOT")
    workflow = stage.alter(name, "t", "FORCE")
    workflow.do("switch", "--no-wait")
    workflow.wait_for_words("switch_failure", "before the copy was complete", unless="switched")
    older.run("COMMIT")
    workflow.wait("switched")
    workflow.finish("complete")


@scenario()
def the_sql_of_migration_tools_and_of_vitess_steers_workflows(stage: Stage) -> None:
    name, session = large_table(stage)
    stage.cluster.vtctl("keyspace", "set", name, "--ddl-strategy=online")
    with fails("1062", "row id = 998"):
        session.run("ALTER TABLE item ADD UNIQUE KEY (owner)")
    consumer = Consumer(stage, name, "*")
    session.run("BEGIN", "SELECT 1 FROM item LIMIT 1", "CREATE INDEX by_note ON item (note)")
    contains(definition(session), "by_note")
    workflow = Workflow(stage.cluster, f"{name}.item")
    workflow.wait("switched")
    equal(consumer.read(), "", "the error of the stream")
    expect("by_note" in consumer.text and "vitrail$" not in consumer.text, f"the stream has {consumer.text[-2000:]}")
    # After a further change there is no way back.
    session.run("DROP INDEX by_note ON item")
    workflow.wait("completed")

    session.run("SET @@ddl_strategy = 'vitess --postpone-completion'")
    uuid = session.value("ALTER TABLE small ADD extra INT")
    workflow = Workflow(stage.cluster, f"{name}.small")
    for state, status, sql in [
        ("ready", "running", f"ALTER VITESS_MIGRATION '{uuid}' COMPLETE"),
        ("switched", "complete", f"REVERT VITESS_MIGRATION '{uuid}'"),
        ("ready", "cancelled", f"ALTER VITESS_MIGRATION '{uuid}' CANCEL"),
    ]:
        workflow.wait(state)
        until(f"the migration is {status}", lambda status=status: status in session.rows(f"SHOW VITESS_MIGRATIONS LIKE '{uuid}'")[0])
        session.run(sql)
    workflow.wait("cancelled")
