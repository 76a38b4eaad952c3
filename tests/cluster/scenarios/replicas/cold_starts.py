"""Foreign keys hold on a mysqld that has just started, and has not been asked for their tables yet."""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

from kit.cluster import MAIN
from kit.expect import equal, until
from kit.faults import frozen
from kit.names import quoted
from kit.session import Session
from kit.stage import Stage

from cluster.fixtures.copies import back_up
from cluster.scenarios import scenario
from cluster.scenarios.restores.restores import mysqld_of, restored

from .restarts import filled_keyspace, restart_replicas

CHAINS, LEVELS = 40, 4
ROOT_PAGE_OFFSET = 4 * 16384
# A server that has not opened `z` loses the key of `m` by this.
CHILD_FIRST = "RENAME TABLE m TO m2, z TO z2"
LONE_TABLE = ("CREATE TABLE lone (id INT PRIMARY KEY)", "INSERT INTO lone VALUES (1), (2)")
# As in a dump, nothing opens the parent before the RENAME.
FIRST_CHILD = (
    "SET foreign_key_checks = 0",
    "CREATE TABLE late (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES lone (id) ON DELETE CASCADE)",
    "INSERT INTO late VALUES (1), (2)",
    "SET foreign_key_checks = 1",
    "RENAME TABLE late TO late2, lone TO lone2",
    "DELETE FROM lone2 WHERE id = 1",
)


def chain_table(chain: int, level: int) -> str:
    return quoted(f"t{chain} `ä{level}")


def create_chains(session: Session) -> None:
    for chain in range(CHAINS):
        for level in range(LEVELS):
            key = f", FOREIGN KEY (id) REFERENCES {chain_table(chain, level - 1)} (id) ON DELETE CASCADE" if level else ""
            session.run(f"CREATE TABLE {chain_table(chain, level)} (id INT PRIMARY KEY{key})", f"INSERT INTO {chain_table(chain, level)} VALUES (1)")


@scenario(own_cluster=(1, 2))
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


@scenario(own_cluster=(1, 2))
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


@scenario(own_cluster=(1, 2))
def a_restore_keeps_a_key_whose_child_is_renamed_before_its_parent(stage: Stage) -> None:
    name = filled_keyspace(stage)
    stage.application(name).run(*LONE_TABLE)
    back_up(stage.cluster, MAIN)
    stage.application(name).run(CHILD_FIRST, "DELETE FROM z2 WHERE id = 1")
    stage.application(name).run(*FIRST_CHILD)
    copy = stage.application(restored(stage, name))
    equal(copy.column("SELECT id FROM a ORDER BY id"), [2, 3, 4], "the restored grandchildren")
    equal(copy.column("SELECT id FROM late2"), [2], "the restored rows of a child that is newer than the backup")


@scenario(own_cluster=(1, 2))
def a_restarted_replica_cascades_from_a_table_that_gets_its_first_child(stage: Stage) -> None:
    cluster, name = stage.cluster, stage.keyspace()
    session = stage.application(name)
    session.run(*LONE_TABLE)
    list(cluster.servers())
    restart_replicas(stage, MAIN)
    session.run(*FIRST_CHILD)
    for alias, server in cluster.servers():
        equal(server.column(f"SELECT id FROM {name}.late2"), [2], f"the children on {alias}")


@scenario(own_cluster=(1, 2))
def a_replica_starts_despite_a_damaged_table_and_a_slow_view_in_place_of_a_parent(stage: Stage) -> None:
    cluster, name = stage.cluster, filled_keyspace(stage)
    session, [replica] = stage.application(name), cluster.replicas()
    session.run(
        "CREATE TABLE damaged (id INT PRIMARY KEY) STATS_PERSISTENT = 0",
        "SET foreign_key_checks = 0",
        "CREATE TABLE b (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES absent (id))",
        "SET foreign_key_checks = 1",
        "CREATE VIEW absent AS SELECT MAX(id + SLEEP(3600)) AS id FROM z",
    )
    list(cluster.servers())
    with frozen([cluster.pid(f"agent-{replica}")]):
        # After a crash, recovery would rewrite the page.
        os.kill(mysqld_of(cluster, replica), signal.SIGTERM)
        until("mysqld has shut down", lambda: not (cluster.local / "data" / replica / "mysqld.pid").exists())
        [path] = (cluster.local / "data" / replica).glob(f"*/{name}/damaged.ibd")
        with path.open("r+b") as file:
            file.seek(ROOT_PAGE_OFFSET + 200)
            file.write(b"U" * 64)
    log = cluster.local / "log" / f"agent-{replica}.log"
    until("the agent leaves the table out", lambda: any("not opening" in it and "`damaged`" in it for it in log.read_text().splitlines()))
    session.run("DELETE FROM z WHERE id = 1")
    for alias, server in cluster.servers():
        equal(server.column(f"SELECT id FROM {name}.a ORDER BY id"), [2, 3, 4], f"the grandchildren on {alias}")
