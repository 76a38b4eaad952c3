"""All coordinators are lost, and their topology is restored from a backup that is older than the agents' routing."""

import os
import shutil
import subprocess
import tomllib
from collections.abc import Callable
from pathlib import Path

from kit.cluster import MAIN, SECOND, Cluster
from kit.expect import PATIENCE_SECONDS, contains, equal, expect, fails, until
from kit.faults import kill
from kit.session import HOST, Session
from kit.stage import Stage

from cluster.scenarios import scenario
from cluster.scenarios.moves.moves import COPY

Restore = Callable[[Stage, Path], None]


def coordinator(cluster: Cluster) -> tuple[list[str], dict]:
    """The command of the first coordinator, and its settings."""
    config = cluster.local / "config" / "coordinator-1.toml"
    return [str(Path(os.environ["VT_BIN_DIR"]) / "vt-coordinator"), "--config", str(config)], tomllib.loads(config.read_text())


def start_coordinator(stage: Stage) -> None:
    process = stage.enter_context(subprocess.Popen(coordinator(stage.cluster)[0], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    stage.callback(process.kill)


def while_running(stage: Stage, backup: Path) -> None:
    start_coordinator(stage)
    address = coordinator(stage.cluster)[1]["listen"]
    until("it is restored", lambda: stage.cluster.run_vtctl("coordinator", "restore", str(backup), f"--to={address}").returncode == 0)


def while_stopped(stage: Stage, backup: Path) -> None:
    program, *config = coordinator(stage.cluster)[0]
    subprocess.run([program, "restore", *config, backup], check=True, capture_output=True, timeout=PATIENCE_SECONDS)
    start_coordinator(stage)


def changes_since_the_backup_stay(stage: Stage, restore: Restore) -> None:
    cluster, backup = stage.cluster, stage.cluster.folder / f"{restore.__name__}.vtb"
    moved, sharded = stage.keyspace("--replica-set", MAIN), stage.keyspace("--sharded", "--shards=4", "--replica-set", MAIN)
    stage.application(moved).run("CREATE TABLE item (id INT PRIMARY KEY)")
    for name in ("gone", "limited"):
        cluster.vtctl("user", "create", name, "--grant=read,write:*", stdin=cluster.password + "\n")
    move = stage.move(moved, SECOND, COPY)
    move.wait("ready")
    cluster.vtctl("coordinator", "backup", str(backup))

    move.switch_and_complete()
    stage.application(moved).run("INSERT INTO item VALUES (1)")
    visits = ("CREATE TABLE visit (id BIGINT PRIMARY KEY)", "ALTER VSCHEMA ON visit ADD VINDEX hash(id) USING hash")
    stage.application(sharded).run(*visits, "INSERT INTO visit VALUES (1), (2), (3), (4), (5), (6)")
    cluster.vtctl("user", "drop", "gone")
    cluster.vtctl("user", "revoke", "limited", "write", "*")
    new = stage.keyspace("--replica-set", SECOND)
    stage.application(new).run("CREATE TABLE item (id INT PRIMARY KEY)")
    users = [(it["name"], it["grants"]) for it in cluster.vtctl("user", "list")]

    kill([cluster.pid(f"coordinator-{it}") for it in (1, 2, 3)])
    shutil.rmtree(coordinator(cluster)[1]["data_dir"])
    restore(stage, backup)
    until("the replica sets are whole", lambda: cluster.run_vtctl("user", "list").returncode == 0 and all(map(cluster.is_whole, cluster.sets)))

    equal([(it["name"], it["grants"]) for it in cluster.vtctl("user", "list")], users, "the users")
    with fails("1045"):
        Session(host=HOST, port=min(cluster.routers.values()), user="gone", password=cluster.password)
    equal(stage.application(moved).column("SELECT id FROM item"), [1], "the rows of the moved keyspace")
    expect(all(it["state"] in ("completed", "cancelled") for it in cluster.vtctl("workflow", "list")), "the move goes on")
    session = stage.application(sharded)
    equal([session.value(f"SELECT id FROM visit WHERE id = {it}") for it in range(1, 7)], list(range(1, 7)), "the rows by their key")
    stage.application(new).run("INSERT INTO item VALUES (1)")
    contains(cluster.run_vtctl("events", "--limit=200").stdout, "newer than the backup")
    equal(cluster.run_vtctl("topology", "validate").returncode, 0, "the exit code of `topology validate`")


@scenario(own_cluster=(2, 2))
def a_running_coordinator_restores_what_the_agents_know(stage: Stage) -> None:
    changes_since_the_backup_stay(stage, while_running)


@scenario(own_cluster=(2, 2))
def a_stopped_coordinator_restores_what_the_agents_know(stage: Stage) -> None:
    changes_since_the_backup_stay(stage, while_stopped)
