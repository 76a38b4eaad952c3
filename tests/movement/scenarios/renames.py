"""Tables whose names are longer on disk than in SQL. Renaming them carelessly crashes mysqld."""

from ..cluster import MAIN, SECOND
from ..expect import equal
from ..names import quoted
from ..stage import Stage, scenario
from .restarts import restart_replicas
from .splits import start


@scenario(266, own_cluster=(2, 2))
def a_child_with_special_characters_in_its_name_is_switched_without_a_crash(stage: Stage) -> None:
    cluster = stage.cluster

    def processes() -> list[str]:
        return [(cluster.local / "data" / it / "mysqld.pid").read_text() for it in cluster.routers]

    # What is overrun depends on the lengths of the table's and the keyspace's name.
    for kind, prefix, table in (
        ("alter", "ks", "a b c"),
        ("alter", "k" * 24, "a-b-c-d-e-f-g"),
        ("alter", "ks", "注文表"),
        ("move", "ks", "a b c d e"),
        ("move tables", "ks", "заказчики"),
    ):
        home = name = stage.keyspace(prefix=prefix)
        # The functional index makes InnoDB read the memory that would be overwritten.
        stage.application(name).run(
            "CREATE TABLE top (id INT PRIMARY KEY)",
            f"CREATE TABLE {quoted(table)} (id INT PRIMARY KEY, n INT, KEY ((n + 1)), FOREIGN KEY (id) REFERENCES top (id) ON DELETE CASCADE)",
            f"CREATE TABLE bottom (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES {quoted(table)} (id) ON DELETE CASCADE)",
            *(f"INSERT INTO {quoted(it)} (id) VALUES (1), (2), (3), (4)" for it in ("top", table, "bottom")),
        )
        # A server that has not opened the tables yet must keep their keys through both steps of a rename.
        restart_replicas(stage, MAIN)
        before, show = processes(), f"SHOW CREATE TABLE {quoted(table)}"
        definition = stage.application(name).rows(show)
        if kind == "alter":
            workflow = stage.alter(name, quoted(table), "FORCE")
        elif kind == "move":
            workflow = stage.move(name, SECOND, "--method=copy")
        else:
            home = stage.keyspace("--replica-set", SECOND)
            workflow = start(stage, "tables", "move", "top", table, "bottom", f"--from={name}", f"--to={home}")
        for number, (command, keyspace) in enumerate((("switch", home), ("back", name), ("switch", home)), 1):
            workflow.do(command)
            session, what = stage.application(keyspace), f"after {command} of {table}"
            session.run(f"DELETE FROM top WHERE id = {number}")
            equal(session.rows(show), definition, f"the definition {what}")
            for alias, server in cluster.servers(MAIN if kind == "alter" or command == "back" else SECOND):
                equal(server.value(f"SELECT COUNT(*) FROM {keyspace}.bottom"), 4 - number, f"the grandchildren on {alias} {what}")
            equal(processes(), before, f"the processes of mysqld {what}")
        workflow.do("complete")
