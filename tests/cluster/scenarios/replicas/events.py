"""Scheduled events across a failover."""

import time

from kit.expect import equal, until
from kit.faults import frozen, kill
from kit.stage import Stage

from cluster.scenarios import scenario


@scenario(own_cluster=(1, 3))
def events_that_are_due_in_a_failover_run_as_after_a_restart_of_mysql(stage: Stage) -> None:
    """A server that was down runs a one-time event late, and leaves out the runs of a recurring one."""
    cluster, name, old = stage.cluster, stage.keyspace(), stage.cluster.primary()
    victims, others = cluster.victims("agent") + cluster.victims("mysqld"), [cluster.pid(f"agent-{it}") for it in cluster.replicas()]
    session, due = stage.application(name), time.monotonic() + 6
    session.run("CREATE TABLE run (name VARCHAR(9))")
    at = f"'{session.value('SELECT NOW() + INTERVAL 5 SECOND')}'"
    for event, schedule in (("once", f"AT {at}"), ("kept", f"AT {at} ON COMPLETION PRESERVE"), ("daily", f"EVERY 1 DAY STARTS {at}")):
        session.run(f"CREATE EVENT {event} ON SCHEDULE {schedule} DO INSERT INTO run VALUES ('{event}')")
    equal(session.rows("TABLE run"), [], "the runs before the failure")
    with frozen(others):
        kill(victims)
        time.sleep(due + 1 - time.monotonic())
    until("another tablet is the primary", lambda: cluster.primary() not in (old, "", None))
    admin = stage.admin()
    until("two events have run", lambda: len(admin.rows(f"TABLE {name}.run")) >= 2)
    equal(sorted(admin.column(f"TABLE {name}.run")), ["kept", "once"], "the events that have run")
