"""Has the programs of a release store something of every kind. What it stores must stay the same, because `check` knows it."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from kit.cluster import MAIN, SECOND, USER, Cluster
from kit.expect import equal, until
from kit.faults import frozen, kill
from kit.session import HOST
from kit.stage import Stage, vschema_of
from kit.workflow import Workflow

from cluster.fixtures.holds import pause_before, start_paused
from cluster.fixtures.shop import LARGE

from .sample import BASE_PORT, Sample

KINDS = ("alter", "shard", "split", "move", "tables")
VSCHEMA = vschema_of(item=("id", "hash"))
TABLE = "CREATE TABLE item (id BIGINT PRIMARY KEY, owner INT NOT NULL, token INT NOT NULL, n INT NOT NULL, KEY (token))"
WAITING = f"SELECT 1 FROM performance_schema.processlist WHERE user = '{USER}' AND info REGEXP"


def create(stage: Stage, name: str, *sets: str, vschema: dict | None = None) -> None:
    cluster = stage.cluster
    cluster.vtctl("keyspace", "create", name, *["--sharded", "--shards=2"] * bool(vschema), *(f"--replica-set={it}" for it in sets))
    if vschema:
        cluster.vtctl("vschema", "apply", f"--keyspace={name}", "-", stdin=json.dumps(vschema))
    cluster.vtctl("user", "grant", USER, "read,write,ddl", name)
    until(f"the router serves {name}", lambda: stage.serves(name, min(cluster.routers)))


def fill(sample: Sample, programs: Path) -> None:
    cluster, facts = sample.cluster, sample.facts
    cluster.programs, facts.password, stage = programs, cluster.password, Stage(cluster)
    stage.cleans_up = False
    facts.has_backups, has_workflows = (cluster.run_vtctl("help", it).returncode == 0 for it in ("backup", "workflow"))
    facts.replica_sets = 1 + has_workflows
    # Certificates would expire.
    cluster.vtctl("local", "up", f"--base-port={BASE_PORT}", "--plaintext", "--coordinators=1", "--tablets=2", *["--replica-sets=2"] * has_workflows)
    cluster.find_routers(facts.replica_sets)
    cluster.create_user()
    with stage:
        fill_shop(stage)
        if cluster.run_vtctl("help", "queries", "limit").returncode == 0:
            add_rules(cluster)
        if facts.has_backups:
            back_up(sample, stage)
        facts.server_uuids = {it: stage.admin(it).value("SELECT @@server_uuid") for it in cluster.routers}
        saved = cluster.local / "data" / cluster.replicas()[0] / "last-order"
        until("the replica has saved whom it follows", lambda: HOST.encode() in saved.read_bytes())
        if has_workflows:
            record(sample, stage)
            begin_workflows(sample, stage)
            leave_commits(stage)
    cluster.vtctl("local", "down")
    with sample.coordinator_alone(sample.coordinator) as export:
        sample.export.write_text(export)
        cluster.vtctl("coordinator", "backup", str(sample.backup))
    sample.pack()


def fill_shop(stage: Stage) -> None:
    create(stage, "shop", MAIN)
    stage.apply("shop", "CREATE TABLE a (id INT PRIMARY KEY, v INT); CREATE TABLE ids (id INT PRIMARY KEY, next_id BIGINT, cache BIGINT)")
    stage.apply("shop", "CREATE PROCEDURE p() SELECT SUM(v) FROM a")
    stage.application("shop").run("INSERT INTO a VALUES (1, 40), (2, 2)", "INSERT INTO ids VALUES (0, 1, 10)")
    stage.cluster.vtctl("vschema", "apply", "--keyspace=shop", "-", stdin=json.dumps({"tables": {"ids": {"type": "sequence"}}}))
    stage.cluster.vtctl("user", "create", "clerk", "--grant=read:shop", stdin=stage.cluster.password + "\n")


def add_rules(cluster: Cluster) -> None:
    cluster.vtctl("user", "grant", "clerk", "write", "shop.ids")
    cluster.vtctl("queries", "limit", "--user=clerk", "--concurrency=8")
    cluster.vtctl("keyspace", "set", "shop", "--statement-timeout=10m")


def back_up(sample: Sample, stage: Stage) -> None:
    """Two rows are in the backup, and two only in the archive."""
    vschema, cluster = vschema_of(b=("id", "hash")), stage.cluster
    vschema["tables"]["b"]["auto_increment"] = {"column": "id", "sequence": "shop.ids"}
    create(stage, "spread", MAIN, vschema=vschema)
    session = stage.application("spread")
    session.run("CREATE TABLE b (id BIGINT PRIMARY KEY, v INT)", "INSERT INTO b (v) VALUES (1), (2)")
    (sample.folder / "store").mkdir()
    cluster.vtctl("store", "add", "main", str(sample.folder / "store"), "--no-encryption")
    cluster.vtctl("backup", "create", MAIN)
    session.run("INSERT INTO b (v) VALUES (3), (4)")
    # It waits until the archive has them.
    cluster.vtctl("restore", "table", "spread.b", "--as=none", "--dry-run")


def record(sample: Sample, stage: Stage) -> None:
    session = stage.application("shop")
    with ThreadPoolExecutor() as pool:
        recording = pool.submit(stage.cluster.vtctl, "queries", "record", "shop", str(sample.recording), "--for=1s")
        until("the recording has ended", lambda: session.rows("SELECT v FROM a WHERE id = 1") and recording.done())
    recording.result()


def start(stage: Stage, name: str) -> Workflow:
    cluster, later = stage.cluster, ("--postpone", "--no-wait")
    match name.split("_")[0]:
        case "alter":
            return stage.alter(name, "item", "MODIFY n BIGINT NOT NULL")
        case "shard":
            return stage.shard(name, VSCHEMA)
        case "move":
            return stage.move(f"{name}/80-", SECOND, "--method=copy")
        case "split":
            cluster.vtctl("shard", "split", name, *later)
        case "tables":
            create(stage, f"target_of_{name}", SECOND)
            cluster.vtctl("tables", "move", f"--from={name}", f"--to=target_of_{name}", "item", f"--name={name}_move", *later)
            name += "_move"
    return Workflow(cluster, name)


def begin_workflows(sample: Sample, stage: Stage) -> None:
    """Each kind is left ready and left switched, and one copy is paused halfway. The keyspace `plain` has the same rows."""
    names = [f"{kind}_{state}" for kind in KINDS for state in ("ready", "switched")]
    for name in ("plain", "alter_copying", *names):
        create(stage, name, MAIN, vschema=VSCHEMA if name.startswith(("split", "move")) else None)
        stage.application(name).run(TABLE, f"INSERT INTO item VALUES {', '.join(str((it, it, it, 0)) for it in LARGE)}")
    workflows = {"alter_copying": start_paused(stage.cluster, lambda: start(stage, "alter_copying"))}
    pause_before(workflows["alter_copying"], 700)
    for name in names:
        workflows[name] = start(stage, name)
        workflows[name].wait("ready")
        if name.endswith("switched"):
            workflows[name].do("switch")
    sample.facts.workflows = {name: (str(it.id), name.split("_")[1]) for name, it in workflows.items()}


def leave_commits(stage: Stage) -> None:
    """Kills the routers between the two phases of two commits. That with the value 1 is decided, and that with 2 is not."""
    cluster = stage.cluster
    create(stage, "bank", MAIN, SECOND, vschema=vschema_of(entry=("id", "hash")))
    sessions = [stage.application("bank") for _ in range(2)]
    sessions[0].run("CREATE TABLE entry (id BIGINT, v INT, PRIMARY KEY (id, v))")
    until("commits are atomic", lambda: sessions[0].value("SELECT @@transaction_mode") == "TWOPC")
    for value, session in enumerate(sessions, 1):
        # The first row is on `main`, which thus decides.
        session.run("BEGIN", f"INSERT INTO entry VALUES (1, {value})", f"INSERT INTO entry VALUES (4, {value})")
    primaries = [stage.admin(cluster.primary(it)) for it in cluster.sets]
    ackers = [int((cluster.local / "data" / cluster.replicas(it)[0] / "mysqld.pid").read_text()) for it in cluster.sets]
    kill([cluster.pid("coordinator-1")])
    with ThreadPoolExecutor() as pool, ExitStack() as holds:
        for session, primary, acker, step in zip(sessions, primaries, ackers, ("COMMIT", "XA PREPARE"), strict=True):
            holds.enter_context(frozen([acker]))
            pool.submit(session.run, "COMMIT")
            until(f"{step} waits for its acker", lambda primary=primary, step=step: primary.rows(f"{WAITING} '^{step}'"))
        kill([cluster.pid(f"agent-{it}") for it in cluster.routers])
    for primary in primaries:
        until("no commit waits", lambda primary=primary: not primary.rows(f"{WAITING} '.'"))
    equal(len(primaries[1].rows("XA RECOVER")), 2, "the prepared branches")
