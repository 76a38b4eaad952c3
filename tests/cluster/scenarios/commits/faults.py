"""Atomic commits while primaries, routers and coordinators fail."""

import os
import random
import secrets
import time
import tomllib

from kit.cluster import MAIN, SECOND, Cluster
from kit.expect import equal, expect, fails, until
from kit.faults import frozen, kill
from kit.session import Session
from kit.stage import Stage

from cluster.fixtures.bank import SETS, Bank, Tellers, prepared, require_atomic_commits
from cluster.scenarios import scenario

FORMAT = 5657682


def as_router(stage: Stage, replica_set: str) -> Session:
    """Directly at a primary, with the routers' account."""
    cluster = stage.cluster
    credentials = tomllib.loads((cluster.local / "config" / "credentials.toml").read_text())
    path = cluster.local / "data" / cluster.primary(replica_set) / "mysqld.sock"
    return stage.enter_context(Session(unix_socket=str(path), user="vt_app", password=credentials["app"]["password"]))


def half_commit(stage: Stage, keyspace: str, row: int) -> Session:
    """Does what a router does up to the decider's COMMIT. Returns the decider."""
    commit, decider, branch = secrets.token_hex(16), as_router(stage, MAIN), as_router(stage, SECOND)
    xid = f"'{commit}-1', '{MAIN}', {FORMAT}"
    decider.run("BEGIN", f"INSERT INTO vitrail.commit_decisions (id, participants) VALUES ('{commit}', '{SECOND}')")
    branch.run(f"XA START {xid}", f"INSERT INTO {keyspace}.t VALUES ({row})", f"XA END {xid}", f"XA PREPARE {xid}")
    return decider


def keyspace_with_table(stage: Stage) -> tuple[str, Session]:
    require_atomic_commits(stage.cluster)
    keyspace = stage.keyspace("--replica-set", SECOND)
    session = stage.application(keyspace)
    session.run("CREATE TABLE t (i INT PRIMARY KEY)")
    return keyspace, session


@scenario()
def agents_end_what_a_router_has_left_without_a_coordinator(stage: Stage) -> None:
    (keyspace, session), cluster = keyspace_with_table(stage), stage.cluster
    admin, reader = stage.admin(cluster.primary(SECOND)), stage.application(Bank(stage).keyspace)
    committing, dying, slow = (half_commit(stage, keyspace, row) for row in (1, 2, 3))
    equal(session.rows("XA RECOVER"), [], "the branches that an application sees")
    with fails("1205", "vtctl xa list"):
        reader.run("START TRANSACTION WITH CONSISTENT SNAPSHOT")
    with frozen([cluster.pid(it.stem) for it in (cluster.local / "run").glob("coordinator-*.json")]):
        committing.run("COMMIT")
        dying.close()
        until("only the undecided branch is left", lambda: len(admin.rows("XA RECOVER")) == 1)
        equal(session.column("SELECT i FROM t"), [1], "the rows")
        slow.run("COMMIT")
        until("no branch is left", lambda: not admin.rows("XA RECOVER"))
    equal(session.column("SELECT i FROM t"), [1, 3], "the rows")


@scenario()
def the_commit_of_a_router_that_hangs_is_rolled_back(stage: Stage) -> None:
    keyspace, session = keyspace_with_table(stage)
    decider = half_commit(stage, keyspace, 1)
    until("no branch is left", lambda: not prepared(stage.cluster), pause=1)
    with fails():
        decider.run("COMMIT")
    equal(session.column("SELECT i FROM t"), [], "the rows")


@scenario()
def set_timestamp_does_not_change_how_long_a_router_may_be_silent(stage: Stage) -> None:
    keyspace, session = keyspace_with_table(stage)
    hanging, healthy = half_commit(stage, keyspace, 1), half_commit(stage, keyspace, 2)
    hanging.run("SET timestamp = 2147483647", "DO 0")
    healthy.run("SET timestamp = 1700000000")

    def only_one_is_left() -> bool:
        healthy.run("DO 0")
        return all(len(it) == 1 for it in prepared(stage.cluster).values())

    until("both branches are prepared", lambda: not only_one_is_left())
    until("the silent commit is rolled back", only_one_is_left, pause=1)
    healthy.run("COMMIT")
    until("no branch is left", lambda: not prepared(stage.cluster), pause=1)
    equal(session.column("SELECT i FROM t"), [2], "the rows")


def strike(cluster: Cluster, kind: str, replica_set: str) -> None:
    routers = [cluster.pid(f"agent-{it}") for it in random.sample(sorted(cluster.routers), 3)]
    match kind:
        case "primary":
            kill(cluster.victims("mysqld", replica_set))
        case "both primaries":
            kill([pid for it in SETS for pid in cluster.victims("mysqld", it)])
        case "primary and its agent":
            kill(cluster.victims("mysqld", replica_set) + cluster.victims("agent", replica_set))
        case "primary that hangs":
            before = cluster.primary(replica_set)
            with frozen(cluster.victims("mysqld", replica_set)):
                until("another tablet is primary", lambda: cluster.primary(replica_set) not in (before, None, ""), pause=0.2)
        case "routers":
            kill(routers)
        case "coordinator and routers":
            kill(cluster.victims("coordinator") + routers[:1])
        case "coordinator and primary":
            kill(cluster.victims("mysqld", replica_set) + cluster.victims("coordinator"))


KINDS = ("primary", "routers", "coordinator and primary", "primary that hangs", "both primaries", "primary and its agent", "coordinator and routers")


@scenario()
def transfers_stay_whole_through_failures(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    cluster, faults = stage.cluster, int(os.environ.get("SCENARIO_FAULTS", len(KINDS)))
    bank = Bank(stage, int(os.environ.get("SCENARIO_ROWS", "2000")))
    with Tellers(bank, 8, pause=0.02) as tellers:
        tellers.start(lambda session: (tellers.audit(session), time.sleep(1)))
        for number in range(faults):
            tellers.go_on()
            strike(cluster, KINDS[number % len(KINDS)], random.choice(SETS))
            cluster.heal()
            if number % 10 == 9:
                print(f"    {number + 1} failures, {len(tellers.committed)} commits", flush=True)
        tellers.go_on()
    tellers.check()
    expect(tellers.snapshots, "no snapshot was opened")
    logs = "".join(it.read_text() for it in (cluster.local / "log").glob("agent-*"))
    print(
        f"    {faults} failures; {len(tellers.committed)} commits, {len(tellers.unknown)} of unknown outcome, {len(tellers.snapshots)} snapshots; "
        f"agents ended {logs.count('that its router had left')} branches; errors: {dict(tellers.errors)}",
        flush=True,
    )


@scenario()
def a_switchover_lets_atomic_commits_finish(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    with Tellers(Bank(stage, 2000), 4) as tellers:
        for name in SETS * 2:
            tellers.go_on()
            stage.cluster.vtctl("replica-set", "switchover", name)
            stage.cluster.heal()
    tellers.check()
    print(f"    {len(tellers.committed)} commits; errors: {dict(tellers.errors)}", flush=True)


@scenario()
def commits_are_atomic_again_after_every_program_has_restarted(stage: Stage) -> None:
    """A router keeps what it knew through one restart, so only the second shows whether the primaries report again."""
    cluster = stage.cluster
    require_atomic_commits(cluster)
    Bank(stage)
    for _ in range(2):
        kill([cluster.pid(it.stem) for it in (cluster.local / "run").glob("*.json") if it.stem.startswith(("agent-", "coordinator-"))])
        cluster.heal()
        # This waits until every router commits atomically.
        Bank(stage)


@scenario()
def a_table_is_altered_under_atomic_commits(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage, 20_000)
    with Tellers(bank, 6) as tellers:
        workflow = stage.alter(bank.keyspace, "accounts", "MODIFY balance DECIMAL(20, 0) NOT NULL DEFAULT 0", SETS)
        workflow.wait("ready")
        for command in ("switch", "back", "switch"):
            tellers.go_on()
            workflow.do(command)
        tellers.go_on()
        workflow.do("diff")
        workflow.finish("complete")
    tellers.check()
    print(f"    {len(tellers.committed)} commits; errors: {dict(tellers.errors)}", flush=True)
