"""Shards and keyspaces move to an empty replica set, by a clone. Each scenario has a new cluster."""

import itertools
import os
import time
from contextlib import suppress
from datetime import UTC, datetime

from kit.cluster import MAIN, SECOND, SET_NAMES, USER, Cluster
from kit.expect import CommandError, equal, expect, fails, same_rows, until
from kit.faults import kill
from kit.stage import Stage
from kit.workflow import Move

from cluster.fixtures.consumer import Consumer
from cluster.fixtures.copies import back_up
from cluster.fixtures.shop import Shop
from cluster.fixtures.writers import COLUMNS
from cluster.scenarios import scenario

OBJECTS = (
    "CREATE TABLE trail (id BIGINT AUTO_INCREMENT PRIMARY KEY, serial BIGINT)",
    "CREATE TRIGGER noted AFTER INSERT ON ledger FOR EACH ROW INSERT INTO trail (serial) VALUES (NEW.serial)",
    "CREATE VIEW counted AS SELECT (SELECT COUNT(*) FROM trail) - (SELECT COUNT(*) FROM ledger) AS surplus",
    "CREATE PROCEDURE surplus () SELECT surplus FROM counted",
)


def user_schemas(cluster: Cluster, replica_set: str) -> set[str]:
    return {it for _, server in cluster.servers(replica_set) for it in server.column("SHOW DATABASES") if it.startswith(("ks", "vitrail$"))}


@scenario(own_cluster=(2, 3))
def a_clone_brings_stored_programs_and_prepared_transactions(stage: Stage) -> None:
    cluster, shop, neighbour = stage.cluster, Shop(stage), Shop(stage)
    shop.run(*OBJECTS)
    stage.move(shop.name, SECOND).finish("cancel")
    equal(user_schemas(cluster, SECOND), set(), "schemas after a move that was cancelled at once")
    kept, dropped, foreign = (stage.application(it.name) for it in (shop, shop, neighbour))
    for name, session, sql in [("a", kept, shop.change(100, n=7)), ("b", dropped, "DELETE FROM item WHERE id = 200"), ("c", foreign, neighbour.change(100, n=8))]:
        session.run(f"XA START '{name}'", sql, f"XA END '{name}'", f"XA PREPARE '{name}'")
    with shop.load(pause_seconds=0.2) as load, neighbour.load(pause_seconds=0.2):
        move = stage.move(shop.name, SECOND)
        equal(move.method, "clone", "the method")
        with fails("is being filled"):
            stage.keyspace("--replica-set", SECOND)
        move.wait_for_words("waits_for", "prepared during the clone")
        for session, sql in [(kept, "XA COMMIT 'a'"), (dropped, "XA ROLLBACK 'b'"), (foreign, "XA COMMIT 'c'")]:
            session.run(sql)
        move.wait("ready")
        move.do("diff")
        for command in ("switch", "back", "switch"):
            move.do(command)
            load.goes_on()
        move.finish("complete")
    equal(user_schemas(cluster, SECOND), {shop.name}, "the schemas of the new replica set")
    equal(stage.application(shop.name).value("CALL surplus()"), 0, "rows of the trigger beyond those of its table")
    shop.check_places()
    neighbour.check_places()
    # Routers forget the move with its keyspace, but the new replica set still has the old one's server in its GTID set.
    cluster.vtctl("keyspace", "delete", shop.name, "--force")
    spread = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}")
    consumer = Consumer(stage, f"{spread}@keyspace", "*")
    consumer.position.append(stage.admin(cluster.primary(SECOND)).value("SELECT @@GLOBAL.gtid_executed"))
    equal(consumer.read(), "", "the error of a stream from both replica sets")


@scenario(own_cluster=(2, 3))
def the_past_of_moved_shards_can_be_restored(stage: Stage) -> None:
    cluster, shop = stage.cluster, Shop(stage).sharded()
    back_up(cluster, MAIN)
    moments = []

    def note_moment() -> None:
        shop.run(*(shop.change(key, n=len(moments) + 1) for key in (*range(1, 20), 100)))
        time.sleep(1)
        moments.append((datetime.now(UTC).strftime("%Y-%m-%d %H:%M:%S.%f"), list(shop.books.items.values())))
        time.sleep(1)

    note_moment()
    move = stage.move(f"{shop.name}/80-", SECOND)
    move.wait("ready")
    note_moment()
    move.do("switch")
    with fails("moves shards to or from"):
        cluster.vtctl("restore", "replica-set", MAIN, "--replace")
    move.finish("complete")
    expect(any(it["replica_set"] == SECOND and it["state"] == "verified" for it in cluster.vtctl("backup", "list")), "second has no verified backup")
    note_moment()
    for number, (moment, rows) in enumerate(moments):
        copy = f"{shop.name}_{number}"
        cluster.vtctl("restore", "keyspace", shop.name, f"--as={copy}", f"--to={moment}")
        cluster.vtctl("user", "grant", USER, "read", copy)
        until("routers serve the copy", lambda copy=copy: stage.serves(copy, min(cluster.routers)))
        same_rows(stage.application(copy).rows(f"SELECT {COLUMNS} FROM item"), rows, f"the restore to moment {number}")


def fail(cluster: Cluster, kind: str, replica_set: str) -> None:
    """A replica set that is being cloned has no primary, so one of its tablets fails."""
    if cluster.primary(replica_set) or kind == "coordinator":
        kill(cluster.victims(kind, replica_set if cluster.primary(replica_set) else MAIN))
    else:
        alias = cluster.replicas(replica_set)[0]
        with suppress(FileNotFoundError, ProcessLookupError, ValueError):
            kill([cluster.pid(f"agent-{alias}") if kind == "agent" else int((cluster.local / "data" / alias / "mysqld.pid").read_text())])
    cluster.vtctl("local", "up", "--no-wait")


def insist(move: Move, command: str, *options: str) -> None:
    """A request is refused while a router is away, or during an attempt to switch."""

    def is_accepted() -> bool:
        with suppress(CommandError):
            return bool(move.do(command, *options))
        return False

    until(f"`workflow {command}` is accepted", is_accepted, pause=0.5)


def move_under_faults(stage: Stage, shards: str, to: str, victims: "itertools.cycle[tuple[str, int]]", end: str) -> None:
    """Kills one process while the data is copied, one while it is followed, one in each switch, and one at the end."""
    cluster, move = stage.cluster, stage.move(shards, to)

    def strike() -> None:
        kind, side = next(victims)
        print(f"    {move.show()['state']}: {kind} of {move.sides[side]}", flush=True)
        fail(cluster, kind, move.sides[side])

    strike()
    move.wait("ready")
    strike()
    cluster.heal()
    for command, state in [("switch", "switched"), *([("back", "switched back")] if end == "cancel" else [])]:
        insist(move, command, "--no-wait")
        until("the switch begins", lambda state=state: move.show()["state"] in ("switching", state), pause=0)
        strike()
        move.wait(state)
        cluster.heal()
    with suppress(CommandError):
        move.do(end, "--timeout=0.05")
    strike()
    cluster.heal()
    move.finish(end)


def victims() -> "itertools.cycle[tuple[str, int]]":
    """Five, so that each meets every step in turn."""
    return itertools.cycle([("mysqld", 0), ("agent", 1), ("mysqld", 1), ("coordinator", 0), ("agent", 0)])


@scenario(own_cluster=(1, 2))
def a_keyspace_grows_from_one_replica_set_to_four_under_faults(stage: Stage) -> None:
    cluster, shop, turns = stage.cluster, Shop(stage).sharded(), victims()
    shop.fill(int(os.environ.get("SCENARIO_ROWS", "5000")))
    with shop.load(expects_faults=True, writers=8, pause_seconds=0.2) as load:
        for count, shards in [(2, "80-"), (3, "c0-"), (4, "40-80")]:
            cluster.grow(count)
            move_under_faults(stage, f"{shop.name}/{shards}", SET_NAMES[count - 1], turns, "complete")
            load.goes_on()
    equal(sorted(it["replica_set"] for it in cluster.vtctl("shard", "list", shop.name)), sorted(SET_NAMES), "where the shards are")
    shop.check_places()


@scenario(own_cluster=(2, 3))
def primaries_fail_over_at_each_step_of_a_move(stage: Stage) -> None:
    """With three tablets, a killed primary is replaced. Each round ends with the way back, and must leave nothing."""
    cluster, shop = stage.cluster, Shop(stage).sharded()
    with shop.load(expects_faults=True, writers=8, pause_seconds=0.2):
        for side in (0, 1):
            move_under_faults(stage, f"{shop.name}/-80", SECOND, itertools.cycle([("mysqld", side)]), "cancel")
            equal(user_schemas(cluster, SECOND), set(), "schemas after the move was cancelled")
    shop.check_places()
