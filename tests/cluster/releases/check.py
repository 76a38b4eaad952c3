"""Today's programs take over what `add` has had a release store."""

import json
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pymysql
from kit.cluster import MAIN, SET_NAMES, Cluster
from kit.expect import (
    PATIENCE_SECONDS,
    contains,
    equal,
    expect,
    fails,
    same_rows,
    until,
)
from kit.session import HOST, Session
from kit.stage import vschema_of
from kit.workflow import Workflow

from cluster.fixtures.bank import prepared

from .sample import BASE_PORT, Sample

# The lines of an export that an upgrade changes. A restore also makes a new group, which asks the agents for the primaries.
UPGRADED = ("format:", "formats:", "revision:")
RESTORED = (*UPGRADED, "cluster_id:", "address:", "directory_id:", "phase:", "primary:", "writer:")


def take_over(sample: Sample, is_whole: bool) -> None:
    sample.cluster.vtctl("topology", "validate", str(sample.export))
    restored = restore_topology(sample)
    with ThreadPoolExecutor() as pool:
        # A restored group first waits for agents, which never find this one.
        of_backup = pool.submit(compare_topology, sample, restored, RESTORED)
        compare_topology(sample, sample.coordinator, UPGRADED)
        start_agents_alone(sample)
        start(sample)
        check_contents(sample)
        if sample.facts.workflows:
            check_unfinished(sample, is_whole)
    of_backup.result()
    if is_whole:
        change_and_restore(sample)


def restore_topology(sample: Sample) -> Path:
    """Returns the configuration of a further coordinator, which has the contents of the backup."""
    config, settings = sample.folder / "restored.toml", sample.coordinator.read_text()
    config.write_text(settings.replace("coordinator-1", "restored").replace(f":{BASE_PORT + 100}", f":{BASE_PORT}").replace(f":{BASE_PORT + 101}", f":{BASE_PORT + 1}"))
    restore = [sample.cluster.programs / "vt-coordinator", "restore", "--config", config, sample.backup]
    subprocess.run(restore, check=True, stdout=subprocess.DEVNULL, timeout=PATIENCE_SECONDS)
    return config


def compare_topology(sample: Sample, config: Path, changing: tuple[str, ...]) -> None:
    with sample.coordinator_alone(config) as export:
        lost = Counter(sample.export.read_text().splitlines()) - Counter(export.splitlines())
    equal([it for it in lost if not it.strip().startswith(changing)], [], f"the lines of the release's export that {config.stem} lacks")


def start_agents_alone(sample: Sample) -> None:
    """Without a coordinator, only the order that its agent has saved lets a replica's mysqld start."""
    cluster, settings = sample.cluster, sample.coordinator.read_text()
    sample.coordinator.write_text(f"stays_down = true\n{settings}")
    cluster.vtctl("local", "up", "--no-wait")

    def answers(alias: str) -> bool:
        with suppress(pymysql.MySQLError), cluster.admin(alias):
            return True
        return False

    until("a replica of each replica set runs", lambda: sum(map(answers, sample.facts.server_uuids)) >= sample.facts.replica_sets)
    sample.coordinator.write_text(settings)


def start(sample: Sample) -> None:
    sample.cluster.sets = SET_NAMES[: sample.facts.replica_sets]
    sample.cluster.heal()
    sample.cluster.find_routers(sample.facts.replica_sets)


def clerk(cluster: Cluster) -> Session:
    return Session(host=HOST, port=min(cluster.routers.values()), user="clerk", password=cluster.password, database="shop")


def check_contents(sample: Sample) -> None:
    cluster = sample.cluster
    for alias, uuid in sample.facts.server_uuids.items():
        with cluster.admin(alias) as admin:
            equal(admin.value("SELECT @@server_uuid"), uuid, f"the server of {alias}")
    with clerk(cluster) as reader, cluster.application("shop") as writer:
        equal((reader.value("SELECT SUM(v) FROM a"), writer.value("CALL p()")), (42, 42), "the sum of table a")
        with fails("1142"):
            reader.run("DELETE FROM a")
        if sample.facts.has_backups:
            equal(writer.rows("SELECT id, v FROM spread.b ORDER BY id"), [(it, it) for it in range(1, 5)], "the rows of the shards")
            cluster.vtctl("store", "check", "--read-all")
            contains(cluster.vtctl("restore", "table", "spread.b", "--as=none", "--dry-run"), "spread")
    if sample.facts.workflows:
        vschema = sample.folder / "vschema.json"
        vschema.write_text(json.dumps(vschema_of(a=("id", "hash"))))
        report = json.loads(cluster.run_vtctl("vschema", "check", "shop", str(vschema), f"--load={sample.recording}").stdout)
        equal(report["transactions"]["one_shard"], 1, "the share of the recorded queries that need one shard")


def check_unfinished(sample: Sample, is_whole: bool) -> None:
    cluster, rounds = sample.cluster, iter(range(1, 100))
    until("no branch is prepared", lambda: not prepared(cluster), pause=0.3)
    with cluster.application("bank") as session:
        same_rows(session.rows("SELECT id, v FROM entry"), [(1, 1), (4, 1)], "the rows of the prepared commits")
    workflows = {name: Workflow(cluster, number) for name, (number, _) in sample.facts.workflows.items()}

    def write_and_compare(names: list[str]) -> None:
        number, rows = next(rounds), []
        for name in ("plain", *names):
            with cluster.application(name) as session:
                changes = f"UPDATE item SET n = n + 1 WHERE id % 100 = {number}", f"DELETE FROM item WHERE id IN ({number}, {1100 + number})"
                session.run(*changes, f"INSERT INTO item VALUES (-{number}, 0, 0, 0), ({2000 + number}, 0, 0, 0)")
                rows.append(session.rows("SELECT id, owner, token, n FROM item"))
            same_rows(rows[-1], rows[0], f"{name} after {number} rounds of writes")

    write_and_compare(list(workflows))
    for name, (_, state) in sample.facts.workflows.items():
        workflows[name].wait(state)
    workflows["alter_copying"].do("pace", "fast")
    workflows["alter_copying"].wait("ready")
    # After its switch, a move has nothing to compare.
    for name in workflows.keys() - {"move_switched", "tables_switched"}:
        workflows[name].do("diff")
    if is_whole:
        for command, which in (("switch", ("ready", "copying")), ("back", ""), ("switch", "")):
            for name in [it for it in workflows if it.endswith(which)]:
                workflows[name].do(command)
            write_and_compare(list(workflows))
        for workflow in workflows.values():
            workflow.do("complete")
        write_and_compare([it.replace("tables_", "target_of_tables_") for it in workflows])


def change_and_restore(sample: Sample) -> None:
    cluster = sample.cluster
    cluster.vtctl("schema", "apply", "--keyspace=shop", "--sql=DROP PROCEDURE p; CREATE PROCEDURE p() SELECT SUM(v) FROM a; ALTER TABLE a ADD w INT")
    if sample.facts.has_backups:
        with cluster.application("spread") as session:
            expect(session.insert("INSERT INTO b (v) VALUES (5)") > 4, "the sequence has given an id again")
            # From the release's backup, and the archive of both.
            cluster.vtctl("restore", "table", "spread.b", "--as=rescued")
            session.run("DELETE FROM b WHERE v = 5")
        contains(cluster.vtctl("sql", "--keyspace=rescued", "-e", "SELECT COUNT(*) * 100 + SUM(v) FROM b"), "515")
        if sample.facts.workflows:
            cluster.vtctl("restore", "keyspace", "bank", "--as=bank_again")
            contains(cluster.vtctl("sql", "--keyspace=bank_again", "-e", "SELECT COUNT(*) * 100 + SUM(v) FROM entry"), "202")
        cluster.vtctl("backup", "create", MAIN)
        cluster.vtctl("store", "check", "--read-all")


def roll(sample: Sample, released: Path) -> None:
    """The programs are replaced one after another. Meanwhile no write is lost, and a user keeps its own account."""
    cluster, today, accounts = sample.cluster, sample.cluster.programs, Counter[str]()
    cluster.programs = released
    start(sample)
    cluster.vtctl("sql", "--keyspace=shop", "-e", "CREATE FUNCTION who() RETURNS TEXT NO SQL RETURN USER()")
    cluster.programs = today
    with ThreadPoolExecutor() as pool:
        writers = pool.submit(cluster.vtctl, "local", "write", "--keyspace=shop", "--seconds=25")
        upgrade = pool.submit(lambda: [cluster.vtctl(*it) for it in (("local", "restart"), ("replica-set", "switchover", MAIN))])
        while not (upgrade.done() and writers.done()):
            with cluster.application("shop") as session:
                accounts[session.value("SELECT who()").split("@")[0]] += 1
    upgrade.result()
    print(writers.result())
    equal(list(accounts), ["shopper"], f"the accounts of {accounts.total()} statements")
    check_contents(sample)
    check_unfinished(sample, is_whole=True)
    change_and_restore(sample)
    cluster.vtctl("local", "down")
    cluster.programs = released
    start(sample)
    cluster.vtctl("schema", "apply", "--keyspace=shop", "--sql=ALTER TABLE a ADD x INT")
    check_contents(sample)
    cluster.vtctl("restore", "table", "shop.a", "--as=back")
    contains(cluster.vtctl("sql", "--keyspace=back", "-e", "SELECT SUM(v) FROM a"), "42")
