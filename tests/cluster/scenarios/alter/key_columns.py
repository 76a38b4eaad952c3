"""Changes of the columns at either end of a foreign key, which MySQL restricts or gets wrong."""

from kit.cluster import MAIN, SECOND
from kit.expect import Cases, contains, equal, fails
from kit.stage import Stage

from cluster.fixtures.consumer import Consumer
from cluster.scenarios import scenario

TABLES = (
    "CREATE TABLE parent (id INT, code INT UNIQUE, n INT, PRIMARY KEY (id))",
    "CREATE TABLE child (id INT PRIMARY KEY, code INT NOT NULL, n INT, FOREIGN KEY (code) REFERENCES parent (code) ON DELETE CASCADE)",
)
ROWS = ("INSERT INTO parent VALUES (1, 7, 0)", "INSERT INTO child VALUES (1, 7, 0)")


@scenario()
def a_renamed_column_keeps_its_cascades(stage: Stage) -> None:
    cases = Cases()
    for options in ((), ("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")):
        name = stage.keyspace(*options)
        session = stage.application(name)
        session.run("SET ddl_strategy = 'direct'")
        for clauses in ("RENAME COLUMN code TO c, FORCE", "RENAME COLUMN CODE TO c, DROP n", "CHANGE code c INT NOT NULL", "CHANGE code c INT FIRST"):
            with cases.case(f"{clauses} {options}"):
                session.run("DROP TABLE IF EXISTS child, parent", *TABLES)
                with fails("a statement of its own"):
                    session.run(f"ALTER TABLE parent {clauses}")
                for option in ("--strategy=direct", "--postpone"):
                    with fails("a statement of its own"):
                        stage.apply(name, f"ALTER TABLE parent {clauses}", option)
        for clauses in ("RENAME COLUMN code TO c, ADD KEY (n)", "CHANGE code c INT DEFAULT 3, MODIFY id INT", "RENAME COLUMN n TO m, FORCE"):
            with cases.case(f"{clauses} {options}"):
                session.run("DROP TABLE child, parent", *TABLES, *ROWS, f"ALTER TABLE parent {clauses}", "DELETE FROM parent")
                equal(session.rows("SELECT * FROM child"), [], "the children of the deleted row")
    cases.finish()


@scenario()
def a_stream_ends_where_a_replica_would_refuse_the_way_back(stage: Stage) -> None:
    cases = Cases()
    for table, clauses in (
        ("parent", "CHANGE code c INT, ADD KEY (n)"),
        ("child", "RENAME COLUMN code TO c, ADD KEY (n)"),
        ("child", "MODIFY code INT NULL, MODIFY n BIGINT"),
    ):
        with cases.case(clauses):
            name = stage.keyspace()
            session = stage.application(name)
            session.run(*TABLES, *ROWS)
            consumer, workflow = Consumer(stage, name, "*"), stage.alter(name, table, clauses)
            workflow.do("switch")
            equal(consumer.read(), "", "the consumer's error at the switch")
            workflow.do("back")
            contains(consumer.read(), "switch")
            session.run("DELETE FROM parent")
            equal(session.rows("SELECT * FROM child"), [], "the children of the deleted row")
    cases.finish()
