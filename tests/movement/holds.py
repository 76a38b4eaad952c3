"""Holds the engine at a chosen point with MySQL's own locks, so that a fault hits that point on a machine of any speed."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

import pymysql

from .cluster import MAIN, Cluster
from .expect import expect, until
from .session import Session
from .workflow import Workflow
from .writers import COLUMNS

UNKNOWN_THREAD = 1094


def running(admin: Session, pattern: str) -> list[int]:
    """The other connections whose present statement matches a LIKE pattern."""
    return admin.column(
        f"SELECT processlist_id FROM performance_schema.threads WHERE processlist_info LIKE '{pattern}' "
        "AND processlist_command = 'Query' AND processlist_id <> CONNECTION_ID()"
    )


def end(admin: Session, what: str, connections: list[int]) -> None:
    """KILL QUERY or KILL CONNECTION, for connections that may have ended by themselves."""
    for connection in connections:
        try:
            admin.run(f"KILL {what} {connection}")
        except pymysql.MySQLError as error:
            if error.args[0] != UNKNOWN_THREAD:
                raise


@contextmanager
def before_preparation(cluster: Cluster) -> Iterator[Session]:
    """The next workflow cannot begin, because its engine takes this session for an earlier one of its own."""
    number = 1 + max((it["id"] for it in cluster.vtctl("workflow", "list", "--all")), default=0)
    with cluster.admin() as admin:
        expect(admin.value(f"SELECT GET_LOCK('vitrail$w{number}', 0)"), "the lock of the next workflow is taken")
        yield admin


def interrupt_until_told(admin: Session, workflow: Workflow, waiting: Callable[[], list[int]]) -> None:
    """Interrupts the engine's waiting statements until it has reported on the newest order."""

    def has_reported() -> bool:
        end(admin, "QUERY", waiting())
        return "not reported" not in (workflow.show()["waits_for"] or "")

    until(f"the engine of {workflow.name} has its order", has_reported)


def start_paused(cluster: Cluster, start: Callable[[], Workflow]) -> Workflow:
    """A workflow whose copies are still empty."""
    with before_preparation(cluster) as admin:
        workflow = start()
        workflow.do("pace", "paused")
        interrupt_until_told(admin, workflow, lambda: running(admin, f"SELECT GET_LOCK(%{workflow.control}%"))
    workflow.wait("copying")
    return workflow


def waiting_in_copy(admin: Session, workflow: Workflow) -> list[int]:
    return admin.column(
        "SELECT processlist_id FROM performance_schema.data_locks JOIN performance_schema.threads USING (thread_id) "
        f"WHERE lock_status = 'WAITING' AND object_schema IN ({', '.join(map(repr, workflow.copies))})"
    )


@contextmanager
def inside_chunk(workflow: Workflow, key: int) -> Iterator[Session]:
    """Lets a paused copy of `item` run until it waits, in the middle of a chunk, to insert the row with this key."""
    with workflow.cluster.admin() as holder:
        holder.run("BEGIN", *(f"INSERT INTO `{it}`.item ({COLUMNS}) VALUES ({key}, 0, {-key}, 0)" for it in workflow.copies))
        workflow.do("pace", "fast")
        until(f"the copy of {workflow.name} reaches row {key}", lambda: waiting_in_copy(holder, workflow))
        yield holder


def give_up_chunk(admin: Session, workflow: Workflow) -> None:
    """An engine that waits inside a chunk sees the order to pause only once that chunk has failed."""
    interrupt_until_told(admin, workflow, lambda: waiting_in_copy(admin, workflow))


def pause_before(workflow: Workflow, key: int) -> int:
    """Copies a part of `item` and pauses. Changes of that part are still copied. Returns the last copied id."""
    with inside_chunk(workflow, key) as holder:
        workflow.do("pace", "paused")
        give_up_chunk(holder, workflow)
        holder.run("ROLLBACK")
        workflow.wait_for_words("waits_for", "paused")
        last = max(holder.value(f"SELECT IFNULL(MAX(id), 0) FROM `{it}`.item") for it in workflow.copies)
    expect(0 < last < key, f"the copy has paused after row {last}")
    return last


@contextmanager
def table_in_use(cluster: Cluster, schema: str, table: str, replica_set: str = MAIN) -> Iterator[Session]:
    """An open transaction whose metadata lock blocks LOCK TABLES and DROP DATABASE."""
    with cluster.admin(cluster.primary(replica_set)) as holder:
        holder.run("BEGIN", f"SELECT 1 FROM `{schema}`.{table} LIMIT 1")
        yield holder


@contextmanager
def global_setting(admin: Session, name: str, value: object) -> Iterator[None]:
    before = admin.value(f"SELECT @@GLOBAL.{name}")
    admin.run(f"SET GLOBAL {name} = {value!r}")
    try:
        yield
    finally:
        # A server that was killed has forgotten the setting.
        with suppress(pymysql.OperationalError, pymysql.InterfaceError):
            admin.run(f"SET GLOBAL {name} = {before!r}")


def is_switched(admin: Session, workflow: Workflow) -> bool:
    """What the primary's tables say. The coordinator learns it later."""
    return bool(admin.value(f"SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{workflow.parked_old}'"))


@contextmanager
def inside_switch(workflow: Workflow, step: str) -> Iterator[None]:
    """Asks for a switch to the other side, and returns when it has reached the step, or has just passed it."""
    with ExitStack() as holds:
        admin = holds.enter_context(workflow.cluster.admin())
        was_switched = is_switched(admin, workflow)
        if step == "LOCK TABLES":
            home = workflow.copies[0] if was_switched and workflow.is_sharding else workflow.keyspace
            holds.enter_context(table_in_use(workflow.cluster, home, "item"))
        else:
            # Each commit now stays for 30 ms in the primary's binary log before a replica gets it.
            holds.enter_context(global_setting(admin, "binlog_group_commit_sync_delay", 30_000))
        workflow.do("back" if was_switched else "switch", "--no-wait")
        pattern = f"%{step} %{workflow.control}%"
        until(f"the switch reaches {step}", lambda: running(admin, pattern) or is_switched(admin, workflow) != was_switched, pause=0.002)
        yield
