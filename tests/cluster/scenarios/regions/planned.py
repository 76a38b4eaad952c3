"""The scenarios in which no write may be lost."""

import itertools
import os
import re
import shutil
import time
from contextlib import suppress

import pymysql
from kit.cluster import MAIN, Cluster, port_of
from kit.expect import equal, expect, fails, until
from kit.faults import frozen, kill
from kit.stage import Stage

from cluster.scenarios import scenario

from .setting import (
    FAR_ROUND_TRIP_MS,
    ROUND_TRIP_MS,
    SIDES,
    Ledger,
    agents,
    divide,
    prepare,
    servers,
    stream_of,
    tablets,
    wait_until_whole,
)


def server_uuids(cluster: Cluster) -> list[str]:
    """A clone gives a server a new one."""
    return [(cluster.local / "data" / it / "mysql" / "auto.cnf").read_text() for it in sorted(cluster.routers)]


def epochs(cluster: Cluster) -> list[int]:
    return [it["epoch"] for it in cluster.vtctl("replica-set", "list")]


@scenario()
def a_new_leader_that_has_never_heard_the_primary_promotes_no_standby(stage: Stage) -> None:
    cluster = prepare(stage)
    with frozen(cluster.victims("agent") + cluster.victims("mysqld")):
        cluster.vtctl("coordinator", "transfer", "--to=3")
        for _ in range(12):
            time.sleep(1)
            shown = cluster.vtctl("replica-set", "show", MAIN)
            expect("west" not in str([shown["primary"], shown["ackers"]]), f"a standby has a role: {shown}")
    wait_until_whole(cluster, "east")


@scenario()
def nothing_moves_while_the_regions_are_apart_with_most_coordinators_in_the_standby(stage: Stage) -> None:
    cluster, ledger = prepare(stage, is_divided=False), Ledger(stage)
    network, before = divide(stage, in_the_west="12"), epochs(cluster)
    with ledger.transfers(tablets(cluster, "east")[0]):
        network.degrade(loss=1)
        time.sleep(43)
        network.degrade(ROUND_TRIP_MS)
        wait_until_whole(cluster, "east")
    equal((epochs(cluster), dict(ledger.errors)), (before, {}), "the epochs and the errors")
    ledger.check_all_servers([set(ledger.acknowledged)] * 2)


@scenario()
def a_link_that_loses_packets_causes_no_election_or_failover(stage: Stage) -> None:
    cluster, ledger = prepare(stage, is_divided=False), Ledger(stage)
    divide(stage).degrade(ROUND_TRIP_MS, loss=0.01)
    before = epochs(cluster), cluster.vtctl("coordinator", "list")["term"]
    with ledger.transfers(tablets(cluster, "east")[0]):
        time.sleep(60 * float(os.environ.get("REGIONS_MINUTES", "1")))
        equal((epochs(cluster), cluster.vtctl("coordinator", "list")["term"]), before, "the epochs and the term")
        equal(dict(ledger.errors), {}, "the errors")
        for region in ("west", "east"):
            cluster.vtctl("region", "switchover", f"--to={region}")
            wait_until_whole(cluster, region)
    ledger.check_all_servers([set(ledger.acknowledged)] * 2)


@scenario()
def agents_reach_a_leader_on_another_continent(stage: Stage) -> None:
    """A TLS connection needs three round trips, which is longer than an agent waits for one coordinator."""
    cluster, ledger = prepare(stage, is_divided=False), Ledger(stage)
    divide(stage).degrade(FAR_ROUND_TRIP_MS)
    cluster.vtctl("coordinator", "transfer", "--to=2")
    until("all tablets report to it", lambda: all(it["report"] for it in cluster.vtctl("tablet", "list")), pause=0.2)
    with ledger.transfers(tablets(cluster, "east")[0]):
        for region in ("west", "east"):
            cluster.vtctl("region", "switchover", f"--to={region}")
            wait_until_whole(cluster, region)
    ledger.check_all_servers([set(ledger.acknowledged)] * 2)


@scenario()
def no_standby_is_promoted_while_the_home_region_is_away(stage: Stage) -> None:
    cluster, ledger = prepare(stage), Ledger(stage)
    before = epochs(cluster)
    with fails("use `vtctl region switchover`"):
        cluster.vtctl("region", "failover", "--to=west", "--accept-loss")
    with frozen(agents(cluster, "east")):
        # Longer than the pause of a quiet tablet.
        time.sleep(7)
        with fails("still replicates"):
            cluster.vtctl("region", "failover", "--to=west", "--accept-loss")
    with frozen(agents(cluster, "east") + servers(cluster, "east")):
        time.sleep(15)
        equal(epochs(cluster), before, "the epochs")
    wait_until_whole(cluster, "east")
    with ledger.transfers(tablets(cluster, "west")[0]):
        equal(dict(ledger.errors), {}, "the errors once the region is back")


@scenario()
def a_planned_move_and_the_way_back_lose_nothing(stage: Stage) -> None:
    cluster, ledger = prepare(stage), Ledger(stage)
    before, router = server_uuids(cluster), tablets(cluster, "west")[0]
    consumer = stream_of(stage, ledger.keyspace)
    with ledger.transfers(router):
        for region in ("west", "east"):
            began = time.monotonic()
            cluster.vtctl("region", "switchover", f"--to={region}")
            print(f"    to the {region} in {time.monotonic() - began:.1f} s", flush=True)
            wait_until_whole(cluster, region)
            equal(consumer.read(), "", "the stream's error")
    pause = max(later - earlier for earlier, later in itertools.pairwise(ledger.acknowledged.values()))
    print(f"    {len(ledger.acknowledged)} transfers; longest pause {pause * 1000:.0f} ms; errors {dict(ledger.errors)}")
    ledger.check_all_servers([set(ledger.acknowledged)] * 2)
    equal(server_uuids(cluster), before, "the servers' UUIDs")
    equal(consumer.read(), "", "the stream's error")
    inserts = re.findall(r"INSERT INTO \S+`ledger`\n### SET\n### +@1=(\d+)\n### +@2=(\d+)", consumer.text)
    equal(sorted((int(side), int(number)) for side, number in inserts), sorted(itertools.product(SIDES, ledger.acknowledged)), "the rows in the stream")


@scenario()
def a_tablet_is_cloned_although_its_applier_waits_inside_a_transaction(stage: Stage) -> None:
    cluster, keyspace = prepare(stage), stage.keyspace()
    stage.apply(keyspace, "CREATE TABLE wide (id INT AUTO_INCREMENT PRIMARY KEY, filler MEDIUMBLOB)")
    standby = tablets(cluster, "west", MAIN)[0]
    wait_until_whole(cluster, "east")
    with frozen([cluster.pid(f"agent-{standby}")]), cluster.admin(standby) as admin:
        admin.run("STOP REPLICA IO_THREAD", "SET GLOBAL read_only = OFF", "CREATE DATABASE errant", "SET GLOBAL super_read_only = ON")
        stage.application(keyspace).run("INSERT INTO wide (filler) VALUES " + ",".join(["(REPEAT('x', 100000))"] * 1000))
        [before] = admin.column("SELECT @@server_uuid")
        admin.run("START REPLICA IO_THREAD")
        queueing = "SELECT 1 FROM performance_schema.replication_connection_status WHERE queueing_transaction <> ''"
        until("the transaction arrives", lambda: admin.rows(queueing), pause=0)
        time.sleep(0.02)
        admin.run("STOP REPLICA IO_THREAD")
        expect(admin.rows(queueing), "the whole transaction has arrived, so nothing was tested")
        until("the applier has begun it", lambda: admin.rows("SELECT 1 FROM information_schema.innodb_trx WHERE trx_rows_modified > 0"), pause=0.2)

    def is_cloned() -> bool:
        [report] = [it["report"] or {} for it in cluster.vtctl("tablet", "list") if it["alias"] == standby]
        return report.get("server_uuid") not in (None, "", before)

    until("the standby is cloned", is_cloned, pause=1)
    wait_until_whole(cluster, "east")


@scenario()
def a_new_standby_is_cloned_within_its_region_and_replicates_with_compression(stage: Stage) -> None:
    cluster, keyspace = prepare(stage, is_divided=False), stage.keyspace()
    network, (new, neighbour) = divide(stage), tablets(cluster, "west", MAIN)
    stage.apply(keyspace, "CREATE TABLE wide (id INT AUTO_INCREMENT PRIMARY KEY, filler MEDIUMBLOB)")
    before = network.crossed_bytes.value
    stage.application(keyspace).run(*["INSERT INTO wide (filler) VALUES (REPEAT(UUID(), 30000))"] * 40)
    for _, admin in cluster.servers():
        admin.run("FLUSH LOCAL BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
    with frozen([cluster.pid(f"agent-{new}")]):
        kill(servers(cluster, "west", MAIN)[:1])
        shutil.rmtree(cluster.local / "data" / new / "mysql")
        (cluster.local / "data" / new / "data-given-up").touch()

    def donors() -> list[str]:
        with suppress(pymysql.MySQLError), cluster.admin(new) as admin:
            return admin.column("SELECT source FROM performance_schema.clone_status WHERE state = 'Completed'")
        return []

    [donor] = until("the standby is cloned", donors, pause=1)
    wait_until_whole(cluster, "east")
    with cluster.admin(neighbour) as admin:
        equal(port_of(donor), admin.value("SELECT @@port"), "the donor's port")
    stage.application(keyspace).run("INSERT INTO wide (filler) VALUES ('')")
    for alias, admin in cluster.servers():
        equal(admin.value(f"SELECT COUNT(*) FROM {keyspace}.wide"), 41, f"the rows on {alias}")
    crossed = network.crossed_bytes.value - before
    print(f"    {crossed >> 10} KiB have crossed for 42,000 KiB of rows", flush=True)
    expect(crossed < 10 << 20, f"{crossed} bytes have crossed")
