"""The scenarios with a forced move."""

import json
import os
import subprocess
import time
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from typing import Any

import pymysql
from kit.cluster import MAIN, SECOND, Cluster, port_of
from kit.expect import contains, equal, expect, fails, until
from kit.faults import frozen, kill
from kit.session import HOST
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario

from .setting import (
    SIDES,
    Ledger,
    agents,
    prepare,
    servers,
    stream_of,
    tablets,
    wait_until_whole,
)


def new_order(ledger: Ledger, router: str) -> int:
    session = ledger.stage.application(ledger.keyspace, router)
    session.run(f"INSERT INTO orders (side) VALUES ({SIDES[1]})")
    return session.value("SELECT LAST_INSERT_ID()")


def let_standbys_fall_behind(cluster: Cluster, ledger: Ledger, between: str = "DO 0") -> None:
    """Those of one replica set by two seconds and a statement more. They stay down until their agents are thawed."""
    with ledger.transfers(tablets(cluster, "east")[0]):
        for name in (SECOND, MAIN):
            kill(servers(cluster, "west", name))
            if name == SECOND:
                ledger.stage.application(ledger.keyspace).run(between)
            # The lost transactions are then in several files.
            with cluster.admin(cluster.primary(name)) as admin:
                time.sleep(2)
                admin.run("FLUSH LOCAL BINARY LOGS")


def rejoin(cluster: Cluster) -> None:
    until("all tablets are released", lambda: cluster.run_vtctl("region", "rejoin", "east").returncode == 0, pause=1)


def force(stage: Stage) -> dict[str, Any]:
    cluster = stage.cluster
    # Without this the cluster could not be healed after a failure.
    stage.callback(lambda: rejoin(cluster) if stage.cleans_up else None)

    def can_move() -> bool:
        preview = cluster.run_vtctl("region", "failover", "--to=west")
        return preview.returncode == 0 and all(it["standby"] and not it["lacks_ackers"] for it in json.loads(preview.stdout)["replica_sets"])

    def standbys_run() -> bool:
        return all(it["connected"] and (it["report"] or {}).get("mysqld") == "running" for it in cluster.vtctl("tablet", "list") if it["alias"].startswith("west"))

    until("the standbys run, and the old region counts as silent", lambda: standbys_run() and can_move(), pause=0.3)
    began = time.monotonic()
    report = cluster.vtctl("region", "failover", "--to=west", "--accept-loss")
    print(f"    the forced move took {time.monotonic() - began:.1f} s", flush=True)
    return report


def move_by_force(cluster: Cluster, ledger: Ledger) -> list[set[int]]:
    """Checks the report against the rows, and returns those."""
    report = force(ledger.stage)["replica_sets"]
    for name in cluster.sets:
        with cluster.admin(cluster.primary(name)) as admin:
            until("the prepared branches have ended", lambda: not admin.rows("XA RECOVER"), pause=0.3)
    stored = ledger.stored(tablets(cluster, "west")[0])
    # A branch is rolled back if its decision is lost, so the earlier time holds for atomic commits.
    bound = min(it["kept_until_unix_ms"] for it in report) / 1000
    lost = set(ledger.acknowledged) - (stored[0] & stored[1])
    expect(lost and bound > 0 and all(ledger.acknowledged[it] >= bound for it in lost), f"the report {report} does not fit the lost transfers")
    # The list may begin with those of the previous scenario's move.
    torn = [it for it in cluster.vtctl("region", "torn")["commits"] if it["committed_unix_ms"] / 1000 >= ledger.began]
    found = [sum(it["lost_on"] == [name] for it in torn) for name in (SECOND, MAIN)]
    equal(found, [len(stored[0] - stored[1]), len(stored[1] - stored[0])], "the numbers of torn transfers")
    expect(torn, "no transfer is torn, so the list was not tested")
    print(f"    {len(lost)} of {len(ledger.acknowledged)} transfers are lost, {len(torn)} of them in part", flush=True)
    return stored


def take_back(cluster: Cluster, ledger: Ledger, old_primary: str, stored: list[set[int]]) -> None:
    def files() -> list[dict]:
        kept = [it for it in cluster.vtctl("lost", "list")["kept"] if it["tablet"] == old_primary]
        return [it for it in kept if it["directory"].endswith("forced-move") and datetime.fromisoformat(it["cut_at"]).timestamp() >= ledger.began]

    [saved] = until("the old primary has saved its writes", files, pause=0.5)
    contains(cluster.findings(), "stranded", "vtctl region rejoin east")
    # It is read-only or, if a commit was waiting, killed.
    with fails(), cluster.admin(old_primary) as admin:
        admin.run(f"INSERT INTO {ledger.tables[0]} VALUES (1, 1000003)")
    lost = set(ledger.acknowledged) - stored[0]
    shown = json.dumps(cluster.vtctl("lost", "show", old_primary, Path(saved["directory"]).name, "--transactions=100000", "--rows=100000"))
    # A branch that was prepared in time, and then rolled back, is in the standby's own binary log.
    missing = [it for it in lost if f'"id": {it}' not in shown and f'"id": "{it}"' not in shown]
    expect(len(missing) <= 1 < len(lost), f"the rows {missing} of {len(lost)} are not saved")
    with fails("region rejoin"):
        cluster.vtctl("region", "switchover", "--to=east")
    rejoin(cluster)
    wait_until_whole(cluster, "west")
    ledger.check_all_servers(stored)
    kept = [it for it in cluster.vtctl("lost", "list")["kept"] if it["tablet"] == old_primary]
    kept = [it["directory"] for it in kept if datetime.fromisoformat(it["cut_at"]).timestamp() >= ledger.began]
    equal(kept, [saved["directory"]], "the old primary's directories of lost transactions")


def check_differing_shards(ledger: Ledger, router: str) -> None:
    """Repairs them as the manual says."""
    cluster, session = ledger.stage.cluster, ledger.stage.application(ledger.keyspace, router)
    until("it is a finding", lambda: "its columns differ between shards -80 and 80-" in cluster.run_vtctl("doctor").stdout, pause=0.5)
    session.run(f"INSERT INTO orders (side, a, b) VALUES ({SIDES[0]}, 1, 2), ({SIDES[1]}, 1, 2)")
    for order in ("", "ORDER BY id", "LIMIT 5"):
        try:
            equal({it[2:] for it in session.rows(f"SELECT * FROM orders WHERE a = 1 {order}")}, {(2, 1)}, "the rows of shards that differ")
        except pymysql.MySQLError as error:
            contains(error, "columns differ")
    session.run(f"USE `{ledger.keyspace}:80-`", "ALTER TABLE orders MODIFY b INT AFTER side")
    until("the finding has ended", lambda: "shards-differ" not in cluster.run_vtctl("doctor").stdout, pause=0.5)


@scenario()
def a_forced_move_reports_its_loss_and_the_old_region_saves_it(stage: Stage) -> None:
    cluster, ledger = prepare(stage), Ledger(stage)
    old_primary, (east, west) = cluster.primary(), (tablets(cluster, it)[0] for it in ("east", "west"))
    consumer = stream_of(stage, ledger.keyspace)
    new_order(ledger, east)
    with ExitStack() as east_agents, ExitStack() as east_servers:
        with frozen(agents(cluster, "west")):
            let_standbys_fall_behind(cluster, ledger, "ALTER TABLE orders MODIFY b INT AFTER side, ALGORITHM = INPLACE")
            lost_id = max(new_order(ledger, east) for _ in range(5))
            equal(consumer.read(), "", "the stream's error")
            east_agents.enter_context(frozen(agents(cluster, "east")))
            east_servers.enter_context(frozen(servers(cluster, "east")))
        stored = move_by_force(cluster, ledger)
        expect(new_order(ledger, west) > lost_id, "the id of a lost row is used again")
        contains(consumer.read(cluster.routers[west]), "lacks transactions that you have")
        check_differing_shards(ledger, west)
        east_servers.close()
        with cluster.admin(old_primary) as admin:
            admin.run(f"INSERT INTO {ledger.tables[0]} VALUES (1, 1000001), (1, 1000002)")
        ledger.acknowledged.update(dict.fromkeys((1000001, 1000002), time.time()))
    take_back(cluster, ledger, old_primary, stored)


def lose_a_switch(stage: Stage, behind: str) -> None:
    """A shard moves to the second replica set while the standbys of one side are down."""
    cluster, keyspace = prepare(stage), stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}")
    cluster.vtctl("vschema", "apply", f"--keyspace={keyspace}", "-", stdin=json.dumps(vschema_of(notes=("side", "hash"))))
    session = stage.application(keyspace)
    session.run("CREATE TABLE notes (side INT, id INT, PRIMARY KEY (side, id))", "INSERT INTO notes VALUES (1, 1), (4, 1)")
    move = stage.move(f"{keyspace}/80-", SECOND, "--method=copy")
    move.wait("ready")
    for name in cluster.sets:
        list(cluster.servers(name))
    with ExitStack() as east:
        gone = tablets(cluster, "west", behind)
        kill([cluster.pid(f"agent-{it}") for it in gone] + servers(cluster, "west", behind))
        until("the leader has noticed", lambda: not any(it["connected"] for it in cluster.vtctl("tablet", "list") if it["alias"] in gone))
        session.run("INSERT INTO notes VALUES (4, 2)")
        move.do("switch")
        time.sleep(1)
        east.enter_context(frozen(agents(cluster, "east") + servers(cluster, "east")))
        cluster.vtctl("local", "up", "--no-wait")
        equal(force(stage)["lost_switches"], [move.id], "the lost switches")
        until("it is a finding", lambda: "switch-unverified" in cluster.findings(), pause=0.3)
        with fails("--force"):
            move.do("complete")
        session = stage.application(keyspace, tablets(cluster, "west")[0])
        session.run("INSERT INTO notes VALUES (4, 3)")
        equal(session.column("SELECT id FROM notes WHERE side = 4 ORDER BY id"), [1, 3] if behind == SECOND else [1, 2, 3], "the rows of the shard")
        with cluster.admin(cluster.primary(SECOND)) as admin:
            equal(admin.column(f"SELECT id FROM `{move.schemas[0]}`.notes WHERE id = 3"), [3], "the row at the shard's owner")
    rejoin(cluster)
    wait_until_whole(cluster, "west")
    move.do("complete", "--force")


@scenario()
def the_new_owner_of_a_shard_loses_the_switch(stage: Stage) -> None:
    lose_a_switch(stage, SECOND)


@scenario()
def the_old_owner_of_a_shard_loses_the_switch(stage: Stage) -> None:
    lose_a_switch(stage, MAIN)


@scenario()
def one_replica_set_loses_the_switch_of_a_schema_change(stage: Stage) -> None:
    cluster, ledger = prepare(stage), Ledger(stage)
    consumer, west = stream_of(stage, ledger.keyspace), tablets(cluster, "west")[0]
    stage.application(ledger.keyspace).run("INSERT INTO ledger VALUES (1, 1), (4, 1)")
    change = stage.alter(ledger.keyspace, "ledger", "MODIFY id BIGINT", (MAIN, SECOND))
    change.wait("ready")
    list(cluster.servers(SECOND))
    with ExitStack() as east:
        with frozen([cluster.pid(f"agent-{it}") for it in tablets(cluster, "west", SECOND)]):
            kill(servers(cluster, "west", SECOND))
            change.do("switch")
            stage.application(ledger.keyspace).run("INSERT INTO ledger (side, id) VALUES (1, 2)")
            list(cluster.servers(MAIN))
            east.enter_context(frozen(agents(cluster, "east") + servers(cluster, "east")))
        equal(force(stage)["workflows"], [change.id], "the workflows")
        change.wait("ready")
        equal(stage.application(ledger.keyspace, west).rows("SELECT * FROM ledger ORDER BY side, id"), [(1, 1), (1, 2), (4, 1)], "the rows")
        contains(consumer.read(cluster.routers[west]), f"the rows of {MAIN} are held back")
    rejoin(cluster)
    wait_until_whole(cluster, "west")
    change.do("cancel")


def add_coordinator_without_vote(cluster: Cluster) -> None:
    port = max(port_of(it["address"]) for it in cluster.vtctl("coordinator", "list")["members"]) + 10
    cluster.vtctl("coordinator", "add", f"{HOST}:{port}", "--no-vote", "--no-wait")
    cluster.vtctl("local", "up")
    equal([it["part"] for it in cluster.vtctl("coordinator", "list")["members"]], ["voter"] * 3 + ["non-voter"], "the coordinators")
    with fails():
        cluster.vtctl("coordinator", "transfer", "--to=4")
    # The agents read the new address at their start.
    kill(agents(cluster, ""))


@scenario(comes_last=True)
def the_coordinator_without_a_vote_is_behind_and_moves_by_force(stage: Stage) -> None:
    add_coordinator_without_vote(stage.cluster)
    cluster, ledger = prepare(stage), Ledger(stage)
    program = [str(Path(os.environ["VT_BIN_DIR"]) / "vt-coordinator"), "--config", str(cluster.local / "config" / "coordinator-4.toml")]
    stage.cleans_up = False
    kill([cluster.pid("coordinator-4")])
    for _ in range(3):
        cluster.vtctl("replica-set", "switchover", MAIN)
        wait_until_whole(cluster, "east")
    old_primary, processes = cluster.primary(), agents(cluster, "east") + servers(cluster, "east")
    with ExitStack() as east:
        with frozen(agents(cluster, "west")):
            let_standbys_fall_behind(cluster, ledger)
            east.enter_context(frozen(processes))
            kill([cluster.pid(f"coordinator-{it}") for it in "123"])
        subprocess.run([*program, "recover", "--yes"], check=True, capture_output=True, timeout=60)
        with (cluster.local / "log" / "coordinator-4.log").open("a") as log:
            survivor = subprocess.Popen(program, stdout=log, stderr=log)
        try:
            stored = move_by_force(cluster, ledger)
            east.close()
            take_back(cluster, ledger, old_primary, stored)
        finally:
            survivor.kill()
            survivor.wait()
