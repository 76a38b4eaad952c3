"""Foreign keys hold on a mysqld that has just started, and has not been asked for their tables yet."""

import threading
from concurrent.futures import ThreadPoolExecutor

from ..cluster import MAIN
from ..copies import back_up
from ..expect import equal
from ..names import quoted
from ..session import Session
from ..stage import Stage, scenario
from .restarts import filled_keyspace, restart_replicas
from .restores import restored

CHAINS, LEVELS = 40, 4
# A server that has not opened `z` loses the key of `m` by this.
CHILD_FIRST = "RENAME TABLE m TO m2, z TO z2"


def chain_table(chain: int, level: int) -> str:
    return quoted(f"t{chain} `ä{level}")


def create_chains(session: Session) -> None:
    for chain in range(CHAINS):
        for level in range(LEVELS):
            key = f", FOREIGN KEY (id) REFERENCES {chain_table(chain, level - 1)} (id) ON DELETE CASCADE" if level else ""
            session.run(f"CREATE TABLE {chain_table(chain, level)} (id INT PRIMARY KEY{key})", f"INSERT INTO {chain_table(chain, level)} VALUES (1)")


@scenario(273, own_cluster=(1, 2))
def a_restarted_server_cascades_while_other_sessions_first_read_the_tables(stage: Stage) -> None:
    cluster, name = stage.cluster, stage.keyspace()
    create_chains(stage.application(name))
    list(cluster.servers())
    restart_replicas(stage, MAIN)
    cluster.vtctl("replica-set", "switchover", MAIN)
    # Without a router, whose own queries about a table could open it earlier.
    writer, reader, together = stage.admin(), stage.admin(), threading.Barrier(2, timeout=60)

    def send(session: Session, statements: list[str]) -> None:
        session.run(f"USE {name}")
        for sql in statements:
            together.wait()
            session.run(sql)

    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(send, reader, [f"SELECT * FROM {chain_table(it, it % 2)}" for it in range(CHAINS)])
        send(writer, [f"DELETE FROM {chain_table(it, 0)}" for it in range(CHAINS)])
        reading.result()
    for alias, server in cluster.servers():
        orphans = [it for it in range(CHAINS) if server.rows(f"SELECT 1 FROM {name}.{chain_table(it, LEVELS - 1)}")]
        equal(orphans, [], f"the chains with an orphan on {alias}")


@scenario(273, own_cluster=(1, 2))
def a_restarted_replica_keeps_a_key_whose_child_is_renamed_before_its_parent(stage: Stage) -> None:
    cluster, name = stage.cluster, filled_keyspace(stage)
    session = stage.application(name)
    # A key without its parent must not keep the replica from applying.
    session.run("SET foreign_key_checks = 0", "CREATE TABLE b (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES absent (id))", "SET foreign_key_checks = 1")
    list(cluster.servers())
    restart_replicas(stage, MAIN)
    session.run(CHILD_FIRST, "DELETE FROM z2 WHERE id = 1")
    for alias, server in cluster.servers():
        equal(server.column(f"SELECT id FROM {name}.a ORDER BY id"), [2, 3, 4], f"the grandchildren on {alias}")


@scenario(273, own_cluster=(1, 2))
def a_restore_keeps_a_key_whose_child_is_renamed_before_its_parent(stage: Stage) -> None:
    name = filled_keyspace(stage)
    back_up(stage.cluster, MAIN)
    stage.application(name).run(CHILD_FIRST, "DELETE FROM z2 WHERE id = 1")
    copy = stage.application(restored(stage, name))
    equal(copy.column("SELECT id FROM a ORDER BY id"), [2, 3, 4], "the restored grandchildren")
