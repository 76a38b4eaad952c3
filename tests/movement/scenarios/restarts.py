"""A replica that has not used the tables since its restart keeps their foreign keys through a switch."""

from contextlib import suppress

import pymysql

from ..cluster import MAIN, SECOND, Cluster, kill
from ..expect import Cases, equal, until
from ..stage import Stage, scenario, vschema_of
from ..workflow import Workflow
from .moves import COPY
from .restores import mysqld_of
from .splits import start

# In the order of their names, each child comes before its parent.
SCHEMA = (
    "CREATE TABLE z (id INT PRIMARY KEY)",
    "CREATE TABLE m (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES z (id) ON DELETE CASCADE)",
    "CREATE TABLE a (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES m (id) ON DELETE CASCADE)",
    "CREATE TRIGGER kept BEFORE INSERT ON a FOR EACH ROW SET NEW.id = NEW.id",
    "CREATE TRIGGER kept_too BEFORE INSERT ON z FOR EACH ROW SET NEW.id = NEW.id",
    *(f"INSERT INTO {it} VALUES (1), (2), (3), (4)" for it in "zma"),
)


def answers(cluster: Cluster, alias: str) -> bool:
    with suppress(pymysql.MySQLError), cluster.admin(alias):
        return True
    return False


def restart_replicas(stage: Stage, replica_set: str) -> None:
    cluster = stage.cluster
    for alias, _ in list(cluster.servers(replica_set))[1:]:
        kill([mysqld_of(cluster, alias)])
        until(f"{alias} runs again", lambda alias=alias: answers(cluster, alias))
    cluster.heal()


@scenario(251, own_cluster=(2, 2))
def cascades_run_on_a_replica_that_was_restarted_before_a_switch(stage: Stage) -> None:
    cases = Cases()

    def play(name: str, workflow: Workflow, home: str, replica_sets: tuple[str, str]) -> None:
        """Each switch is followed by a DELETE of one parent, so the tables have one row left."""
        workflow.wait("ready")
        for number, command in enumerate(("switch", "back", "switch"), 1):
            replica_set, keyspace = (replica_sets[0], name) if command == "back" else (replica_sets[1], home)
            restart_replicas(stage, replica_set)
            workflow.do(command)
            stage.application(keyspace).run(f"DELETE FROM z WHERE id = {number}")
            for alias, server in stage.cluster.servers(replica_set):
                schemas = server.column(f"SELECT table_schema FROM information_schema.tables WHERE table_name = 'a' AND table_schema REGEXP '^{keyspace}([$]|$)'")
                rows = sum(server.value(f"SELECT COUNT(*) FROM `{it}`.a") for it in schemas if "$" in it or len(schemas) == 1)
                equal(rows, 4 - number, f"the grandchildren on {alias} after {command}")
        workflow.do("complete")

    for kind in ("move tables", "move", "widening", "sharding"):
        with cases.case(kind):
            home = name = stage.keyspace()
            stage.application(name).run(*(it for it in SCHEMA if kind == "widening" or "TRIGGER" not in it))
            if kind == "move tables":
                home = stage.keyspace("--replica-set", SECOND)
                workflow = start(stage, "tables", "move", "a", "m", "z", f"--from={name}", f"--to={home}")
            elif kind == "move":
                workflow = stage.move(name, SECOND, COPY)
            elif kind == "widening":
                workflow = stage.alter(name, "a", "MODIFY id BIGINT NOT NULL")
            else:
                workflow = stage.shard(name, vschema_of(**dict.fromkeys("amz", ("id", "xxhash"))))
            play(name, workflow, home, (MAIN, SECOND if "move" in kind else MAIN))
        stage.end_workflows()
    cases.finish()
