"""A replica that has not used the tables since its restart keeps their foreign keys through a switch."""

from contextlib import suppress

import pymysql
from kit.cluster import MAIN, SECOND, Cluster
from kit.expect import equal, until
from kit.faults import kill
from kit.stage import Stage, vschema_of
from kit.workflow import Workflow

from cluster.scenarios import scenario
from cluster.scenarios.moves.moves import COPY
from cluster.scenarios.moves.splits import start
from cluster.scenarios.restores.restores import mysqld_of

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
    """The agent waits longer after each crash, a minute after the seventh. So a caller needs a cluster of its own."""
    cluster = stage.cluster
    for alias, _ in list(cluster.servers(replica_set))[1:]:
        kill([mysqld_of(cluster, alias)])
        until(f"{alias} runs again", lambda alias=alias: answers(cluster, alias))
    cluster.heal()


def filled_keyspace(stage: Stage, *, has_triggers: bool = False) -> str:
    name = stage.keyspace()
    stage.application(name).run(*(it for it in SCHEMA if has_triggers or "TRIGGER" not in it))
    return name


def switch_after_restarts(stage: Stage, workflow: Workflow, old_keyspace: str, new_keyspace: str, new_replica_set: str) -> None:
    """Each switch is followed by a DELETE of one parent, so the tables have one row left."""
    workflow.wait("ready")
    for number, command in enumerate(("switch", "back", "switch"), 1):
        replica_set, keyspace = (MAIN, old_keyspace) if command == "back" else (new_replica_set, new_keyspace)
        restart_replicas(stage, replica_set)
        workflow.do(command)
        stage.application(keyspace).run(f"DELETE FROM z WHERE id = {number}")
        for alias, server in stage.cluster.servers(replica_set):
            schemas = server.column(f"SELECT table_schema FROM information_schema.tables WHERE table_name = 'a' AND table_schema REGEXP '^{keyspace}([$]|$)'")
            rows = sum(server.value(f"SELECT COUNT(*) FROM `{it}`.a") for it in schemas if "$" in it or len(schemas) == 1)
            equal(rows, 4 - number, f"the grandchildren on {alias} after {command}")
    workflow.do("complete")


@scenario(own_cluster=(2, 2))
def a_restarted_replica_cascades_after_tables_have_moved(stage: Stage) -> None:
    old, new = filled_keyspace(stage), stage.keyspace("--replica-set", SECOND)
    workflow = start(stage, "tables", "move", "a", "m", "z", f"--from={old}", f"--to={new}")
    switch_after_restarts(stage, workflow, old, new, SECOND)


@scenario(own_cluster=(2, 2))
def a_restarted_replica_cascades_after_a_keyspace_has_moved(stage: Stage) -> None:
    name = filled_keyspace(stage)
    switch_after_restarts(stage, stage.move(name, SECOND, COPY), name, name, SECOND)


@scenario(own_cluster=(1, 2))
def a_restarted_replica_cascades_after_an_id_was_widened(stage: Stage) -> None:
    name = filled_keyspace(stage, has_triggers=True)
    switch_after_restarts(stage, stage.alter(name, "a", "MODIFY id BIGINT NOT NULL"), name, name, MAIN)


@scenario(own_cluster=(1, 2))
def a_restarted_replica_cascades_after_a_sharding(stage: Stage) -> None:
    name = filled_keyspace(stage)
    workflow = stage.shard(name, vschema_of(**dict.fromkeys("amz", ("id", "xxhash"))))
    switch_after_restarts(stage, workflow, name, name, MAIN)
