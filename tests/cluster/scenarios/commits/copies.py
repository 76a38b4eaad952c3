"""What streams and restores make of XA transactions and atomic commits."""

import os
import random
import time
from datetime import UTC, datetime

from kit.cluster import MAIN, USER
from kit.expect import equal, expect, until
from kit.session import Session
from kit.stage import Stage

from cluster.fixtures.bank import SETS, Bank, Tellers, require_atomic_commits
from cluster.fixtures.copies import back_up, catch_up, plain_replica
from cluster.fixtures.samples import Samples
from cluster.scenarios import scenario


def prepare(stage: Stage, keyspace: str, name: str, *statements: str) -> Session:
    session = stage.application(keyspace)
    session.run("SET sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+00:00'", f"XA START '{name}'", *statements, f"XA END '{name}'", f"XA PREPARE '{name}'")
    return session


@scenario()
def a_stream_has_the_rows_of_xa_transactions_at_their_commit(stage: Stage) -> None:
    cluster, samples = stage.cluster, Samples(stage.cluster.version)
    replica = stage.enter_context(plain_replica(cluster, stage.keyspace()))
    keyspace = stage.keyspace()
    session = stage.application(keyspace)
    session.run(samples.create("t"), "CREATE TABLE large (id INT PRIMARY KEY, b LONGBLOB)")

    def has_same_rows(*tables: str) -> None:
        catch_up(cluster, replica)
        with cluster.admin() as admin:
            query = f"CHECKSUM TABLE {', '.join(tables or (f'{keyspace}.t', f'{keyspace}.large'))}"
            equal(replica.rows(query), admin.rows(query), "the checksums")
        equal(replica.rows("XA RECOVER"), [], "prepared transactions on the replica")

    def large(first: int) -> list[str]:
        return [f"INSERT INTO large VALUES ({it}, REPEAT('x', 1 << 20))" for it in range(first, first + 18)]

    names = ("kept", "dropped", "resumed", "also resumed")
    branches = {name: prepare(stage, keyspace, name, samples.insert("t", range(at * 20 + 1, at * 20 + 21))) for at, name in enumerate(names)}
    branches["large"] = prepare(stage, keyspace, "large", *large(0))
    has_same_rows()
    for name, verb in [("dropped", "ROLLBACK"), ("large", "COMMIT"), ("kept", "COMMIT")]:
        branches[name].run(f"XA {verb} '{name}'")
    for statements in (["DELETE FROM t WHERE id = 1"], large(100)):
        session.run("XA START 'one'", *statements, "XA END 'one'", "XA COMMIT 'one' ONE PHASE")
    session.run(*[f"INSERT INTO large VALUES ({it}, '')" for it in range(1000, 1200)])
    has_same_rows()
    # The new stream begins behind these prepares.
    replica.run("STOP REPLICA", "START REPLICA")
    for name in names[2:]:
        branches[name].run(f"XA COMMIT '{name}'")
    has_same_rows()
    equal(replica.value(f"SELECT COUNT(*) FROM {keyspace}.t"), 59, "the rows")
    bank = Bank(stage)
    with Tellers(bank, 4, pause=0.05) as tellers:
        for _ in range(3):
            tellers.go_on(30)
            replica.run("STOP REPLICA", "START REPLICA")
        cluster.vtctl("replica-set", "switchover", MAIN)
        tellers.go_on(30)
    bank.check_servers()
    has_same_rows(*[f"`{schema}`.{table}" for schema in bank.schemas(replica) for table in ("accounts", "entries")])


@scenario()
def a_stream_finds_a_prepare_in_the_archive(stage: Stage) -> None:
    cluster = stage.cluster
    back_up(cluster, *SETS)
    replica, keyspace = stage.enter_context(plain_replica(cluster, stage.keyspace())), stage.keyspace()
    stage.application(keyspace).run("CREATE TABLE t (i INT PRIMARY KEY)")
    branch, admin = prepare(stage, keyspace, "old", "INSERT INTO t VALUES (1)"), stage.admin()
    catch_up(cluster, replica)
    replica.run("STOP REPLICA")
    admin.run("FLUSH LOCAL BINARY LOGS")
    # A plan waits until the archive has everything.
    cluster.vtctl("restore", "keyspace", keyspace, "--as=none", "--dry-run")

    def has_purged() -> bool:
        logs = admin.column("SHOW BINARY LOGS")
        admin.run(f"PURGE BINARY LOGS TO '{logs[-1]}'")
        return len(logs) == 1

    until("the primary has purged its binary log", has_purged)
    branch.run("XA COMMIT 'old'")
    replica.run("START REPLICA")
    catch_up(cluster, replica)
    equal(replica.column(f"SELECT i FROM {keyspace}.t"), [1], "the rows")


def busy_moments(bank: Bank, count: int) -> list[tuple[str, set[int], set[int]]]:
    """Moments amid transfers, each with those that were confirmed well before it, and those that began well after it."""
    moments = []
    with Tellers(bank, 8) as tellers:
        for _ in range(count):
            tellers.go_on(50)
            before = set(tellers.committed)
            time.sleep(0.3 + random.random() / 10)
            moment = datetime.now(UTC).strftime("%Y-%m-%d %H:%M:%S.%f")
            time.sleep(0.3)
            moments.append((moment, before, max(tellers.committed) + 50))
    tellers.check()
    return [(moment, before, {it for it in tellers.committed if it > last}) for moment, before, last in moments]


@scenario()
def a_restore_to_any_moment_has_whole_transfers(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    cluster, bank = stage.cluster, Bank(stage, 2000)
    back_up(cluster, *SETS)
    *of_copies, of_sets = busy_moments(bank, 1 + int(os.environ.get("SCENARIO_RESTORES", "2")))
    for number, (moment, before, after) in enumerate(of_copies):
        copy = f"{bank.keyspace}_{number}"
        cluster.vtctl("restore", "keyspace", bank.keyspace, f"--as={copy}", f"--to={moment}")
        cluster.vtctl("user", "grant", USER, "read", copy)
        until("routers serve the copy", lambda copy=copy: stage.serves(copy, min(cluster.routers)))
        found = bank.check(copy)
        expect(before <= found and not after & found, f"the restore to {moment} has the transfers of another time")
    # One replica set after the other: the second is planned when the first has gone back already.
    moment, before, after = of_sets
    for name in SETS:
        cluster.vtctl("restore", "replica-set", name, f"--to={moment}", "--replace", "--accept-partial-keyspaces")
    cluster.heal()
    bank.check_servers()
    found = bank.check()
    expect(before <= found and not after & found, f"the restore to {moment} has the transfers of another time")
    with Tellers(bank, 2) as tellers:
        tellers.go_on()
    bank.check()
