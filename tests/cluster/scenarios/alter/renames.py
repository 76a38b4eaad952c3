"""Tables whose names are longer on disk than in SQL. Renaming them carelessly crashes mysqld."""

import re

import pymysql
from kit.cluster import MAIN, SECOND, Cluster
from kit.expect import equal, fails
from kit.names import quoted
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario
from cluster.scenarios.moves.splits import start
from cluster.scenarios.replicas.restarts import restart_replicas


def processes(cluster: Cluster) -> list[str]:
    return [(cluster.local / "data" / it / "mysqld.pid").read_text() for it in cluster.routers]


def create_tables(stage: Stage, keyspace: str, table: str) -> None:
    # The functional index makes InnoDB read the memory that would be overwritten.
    stage.application(keyspace).run(
        "CREATE TABLE top (id INT PRIMARY KEY)",
        f"CREATE TABLE {quoted(table)} (id INT PRIMARY KEY, n INT, KEY ((n + 1)), FOREIGN KEY (id) REFERENCES top (id) ON DELETE CASCADE)",
        f"CREATE TABLE bottom (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES {quoted(table)} (id) ON DELETE CASCADE)",
        *(f"INSERT INTO {quoted(it)} (id) VALUES (1), (2), (3), (4)" for it in ("top", table, "bottom")),
    )


@scenario(own_cluster=(2, 2))
def a_child_with_special_characters_in_its_name_is_switched_without_a_crash(stage: Stage) -> None:
    cluster = stage.cluster
    # What is overrun depends on the lengths of the table's and the keyspace's name.
    for kind, prefix, table in (
        ("alter", "ks", "a b c"),
        ("alter", "k" * 24, "a-b-c-d-e-f-g"),
        ("alter", "ks", "注文表"),
        ("move", "ks", "a b c d e"),
        ("move tables", "ks", "заказчики"),
    ):
        home = name = stage.keyspace(prefix=prefix)
        create_tables(stage, name, table)
        # A server that has not opened the tables yet must keep their keys through both steps of a rename.
        restart_replicas(stage, MAIN)
        before, show = processes(cluster), f"SHOW CREATE TABLE {quoted(table)}"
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
            equal(processes(cluster), before, f"the processes of mysqld {what}")
        workflow.do("complete")


@scenario(own_cluster=(2, 2))
def a_sharded_child_with_spaces_in_its_name_is_switched_without_a_crash(stage: Stage) -> None:
    name, table, before = stage.keyspace(), "a b c d", processes(stage.cluster)
    create_tables(stage, name, table)
    starts = {
        "sharding": lambda: stage.shard(name, vschema_of(**dict.fromkeys(("top", table, "bottom"), ("id", "xxhash")))),
        "schema change": lambda: stage.alter(name, quoted(table), "FORCE"),
        "split": lambda: start(stage, "shard", "split", f"{name}/-40"),
        "move": lambda: stage.move(f"{name}/80-", SECOND, "--method=copy"),
    }
    session, show = stage.application(name), f"SHOW CREATE TABLE {quoted(table)}"
    definition, ids = session.rows(show), ", ".join(f"({it})" for it in range(5, 65))
    for kind, begin in starts.items():
        workflow = begin()
        for command in ("switch", "back", "switch"):
            what = f"after {command} of the {kind}"
            session.run(*(f"INSERT INTO {quoted(it)} (id) VALUES {ids}" for it in ("top", table, "bottom")))
            workflow.do(command)
            session.run("DELETE FROM top WHERE id > 4")
            equal(session.value("SELECT COUNT(*) FROM bottom"), 4, f"the grandchildren {what}")
            equal(session.rows(show), definition, f"the definition {what}")
        workflow.do("complete")
        # A replica crashes only when it applies the rename.
        for replica_set in (MAIN, SECOND):
            list(stage.cluster.servers(replica_set))
        equal(processes(stage.cluster), before, f"the processes of mysqld after the {kind}")


@scenario(own_cluster=(1, 2))
def a_rename_that_would_crash_mysqld_is_refused_with_a_way_that_works(stage: Stage) -> None:
    cluster, before = stage.cluster, processes(stage.cluster)
    for table, wanted in (("a b c", "abcdefghijkl"), ("a-b-c-d-e-f-g", "a" * 36), ("注文表", "order_lines_old"), ("заказчики", "customers_of_the_old_shop")):
        name = stage.keyspace()
        create_tables(stage, name, table)
        session, rename = stage.application(name), f"RENAME TABLE {quoted(table)} TO {wanted}"
        for sql in (rename, f"ALTER TABLE {name}.{quoted(table)} RENAME TO {name}.{wanted}", f"PREPARE s FROM '{rename}'"):
            with fails("1235", "can crash MySQL"):
                session.run(sql, "EXECUTE s")
        with fails("can crash MySQL"):
            stage.apply(name, rename)
        try:
            session.run(rename)
        except pymysql.MySQLError as refusal:
            interim = re.findall("Rename it to (`.*`) first", refusal.args[1])[0]
        session.run(f"RENAME TABLE {quoted(table)} TO {interim}, {interim} TO {wanted}", "DELETE FROM top WHERE id = 1")
        for alias, server in cluster.servers():
            equal(server.value(f"SELECT COUNT(*) FROM {name}.bottom"), 3, f"the grandchildren on {alias}")
        # Without such a key, the same rename is harmless.
        session.run(f"DROP TABLE bottom, {wanted}", f"CREATE TABLE {quoted(table)} (id INT PRIMARY KEY)", rename)
    equal(processes(cluster), before, "the processes of mysqld")
