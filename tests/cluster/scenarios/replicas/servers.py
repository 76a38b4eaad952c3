"""The settings of mysqld, and a power failure of a whole cluster."""

import fcntl
import json
import os
import struct
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

from kit.cluster import MAIN, Cluster
from kit.expect import NotPlayed, contains, equal, fails, same_rows, until
from kit.faults import kill
from kit.session import Session
from kit.stage import Stage, vschema_of

from cluster.scenarios import scenario

NATIVE = "innodb_native_foreign_keys"
FAMILY = (
    "CREATE TABLE author (id INT PRIMARY KEY, name VARCHAR(20))",
    (
        "CREATE TABLE post (id INT PRIMARY KEY, author INT NOT NULL, published DATE, KEY (author, published), "
        "FOREIGN KEY (author) REFERENCES author (id) ON DELETE CASCADE ON UPDATE CASCADE)"
    ),
    "CREATE TABLE remark (id INT PRIMARY KEY, post INT, FOREIGN KEY (post) REFERENCES post (id) ON DELETE SET NULL)",
    "INSERT INTO author (id) VALUES " + ", ".join(f"({it})" for it in range(40)),
    "INSERT INTO post SELECT id, id, '2026-01-01' FROM author",
    "INSERT INTO remark SELECT id, id FROM post",
)
# Each line of an include file, with the variable and the value that mysqld must have all the same.
UNSAFE = {
    "slave-skip-errors = all": ("replica_skip_errors", "OFF"),
    "replica_exec_mode = IDEMPOTENT": ("replica_exec_mode", "STRICT"),
    "replica_type_conversions = ALL_LOSSY": ("replica_type_conversions", ""),
    "init_replica = 'DO 1'": ("init_replica", ""),
    "skip-binlog-order-commits": ("binlog_order_commits", 1),
    "autocommit = 0": ("autocommit", 1),
    "innodb_rollback_on_timeout": ("innodb_rollback_on_timeout", 0),
    "default_storage_engine = MyISAM": ("default_storage_engine", "InnoDB"),
    "innodb_flush_method = nosync": ("innodb_flush_method", "fsync"),
    "binlog_checksum = NONE": ("binlog_checksum", "CRC32"),
    "tc-heuristic-recover = COMMIT": ("log_bin", 1),
}
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2


def mysqld_pid(cluster: Cluster, alias: str) -> int:
    return int((cluster.local / "data" / alias / "mysqld.pid").read_text())


def restart_with(cluster: Cluster, alias: str, *settings: str) -> None:
    if cluster.primary() == alias:
        cluster.vtctl("replica-set", "switchover", MAIN)
        cluster.heal()
    include, config = cluster.folder / f"{alias}.cnf", cluster.local / "config" / f"agent-{alias}.toml"
    if not include.exists():
        config.write_text(config.read_text().replace("[mysqld]\n", f'[mysqld]\ninclude = "{include}"\n'))
    include.write_text("\n".join(("[mysqld]", *settings, "")))
    pid = mysqld_pid(cluster, alias)
    kill([cluster.pid(f"agent-{alias}")])
    with cluster.admin(alias) as admin:
        admin.run("SHUTDOWN")
    until("mysqld has stopped", lambda: not Path(f"/proc/{pid}").exists())
    cluster.heal()


def doctor_says(cluster: Cluster, words: str) -> None:
    until(f"the doctor says {words}", lambda: words in cluster.run_vtctl("doctor").stdout, pause=1)


@scenario(own_cluster=(1, 3))
def cascades_replicate_while_the_foreign_key_setting_changes(stage: Stage) -> None:
    cluster = stage.cluster
    if cluster.version < (9, 6):
        raise NotPlayed(f"{NATIVE} needs MySQL 9.6")
    keyspace, authors = stage.keyspace(), iter(range(40))
    stage.application(keyspace).run(*FAMILY)

    def uuids() -> dict[str, str]:
        return {alias: admin.value("SELECT @@server_uuid") for alias, admin in cluster.servers()}

    def write_and_compare() -> None:
        # A connection that a router has reset uses InnoDB's foreign keys whatever the setting.
        with cluster.admin() as admin:
            admin.run(f"USE {keyspace}", f"DELETE FROM author WHERE id = {next(authors)}")
            admin.run(f"UPDATE author SET id = id + 100 WHERE id = {next(authors)}")
            if admin.value(f"SELECT @@{NATIVE}"):
                admin.run(f"REPLACE INTO author VALUES ({next(authors)}, 'new')")
                with fails("1452"):
                    admin.run("INSERT INTO post VALUES (999, 999, NULL)")
        for table in ("author", "post", "remark"):
            found = [(f"{alias} with {it.value(f'SELECT @@{NATIVE}')}", it.rows(f"TABLE {keyspace}.{table}")) for alias, it in cluster.servers()]
            for server, rows in found[1:]:
                same_rows(rows, found[0][1], f"{table} on {server}, against {found[0][0]}")
        equal(uuids(), before, "the servers' ids, which a clone would change")

    before = uuids()
    equal([it.value(f"SELECT @@{NATIVE}") for _, it in cluster.servers()], [1, 1, 1], "the default")
    for settings in ([f"{NATIVE} = OFF"], []):
        for alias in (*cluster.replicas(), cluster.primary()):
            restart_with(cluster, alias, *settings)
            write_and_compare()
        if settings:
            doctor_says(cluster, f"runs with unsafe values of {NATIVE}")


@scenario(own_cluster=(1, 2))
def unsafe_settings_are_overridden_and_reported(stage: Stage) -> None:
    cluster = stage.cluster
    [alias] = cluster.replicas()
    equal("mysqld-setting" in cluster.run_vtctl("doctor").stdout, False, "a finding about the defaults")
    restart_with(cluster, alias, *UNSAFE)
    admin = stage.admin(alias)
    for name, value in UNSAFE.values():
        equal(admin.value(f"SELECT @@GLOBAL.{name}"), value, name)
    doctor_says(cluster, "ignores its include file's unsafe values of autocommit")
    admin.run("SET GLOBAL time_zone = '+05:00'")
    doctor_says(cluster, f"{alias} differs from its primary in time_zone")


@scenario(own_cluster=(1, 2))
def table_caches_grow_with_the_tables_and_an_overflow_is_reported(stage: Stage) -> None:
    cluster, tables = stage.cluster, [f"t{it}" for it in range(40)]
    [replica] = cluster.replicas()
    restart_with(cluster, replica, "table_open_cache = 400")
    keyspace = stage.keyspace("--sharded", "--shards=16", f"--replica-set={MAIN}")
    cluster.vtctl("vschema", "apply", "--keyspace", keyspace, "-", stdin=json.dumps(vschema_of(**dict.fromkeys(tables, ("id", "hash")))))
    stage.application(keyspace).run(*(f"CREATE TABLE {it} (id INT PRIMARY KEY)" for it in tables))

    def overflows(admin: Session, session: Session) -> int:
        def count() -> int:
            return int(admin.rows("SHOW GLOBAL STATUS LIKE 'Table_open_cache_overflows'")[0][1])

        before = count()
        session.run(*(f"SELECT COUNT(*) FROM {it}" for it in tables))
        return count() - before

    primary, at_primary = stage.admin(), stage.application(keyspace)
    until("the cache holds all tables in each instance", lambda: primary.value("SELECT @@table_open_cache") >= 4 * 16 * len(tables))
    equal([overflows(primary, at_primary) for _ in range(2)], [0, 0], "overflows on the primary")
    admin, at_replica = stage.admin(replica), stage.application(f"{keyspace}@replica")
    until("the doctor reports the overflow", lambda: overflows(admin, at_replica) and "table-cache-short" in cluster.run_vtctl("doctor").stdout)
    equal(admin.value("SELECT @@table_open_cache"), 400, "the include file's setting")


class Disk:
    """ext4 in a file, which can lose all that was not flushed."""

    def __init__(self, folder: Path) -> None:
        self.image, self.path = folder / "disk.img", folder / "disk"
        self.path.mkdir()
        subprocess.run(["mkfs.ext4", "-q", self.image, "8G"], check=True, capture_output=True)

    def mount(self) -> bool:
        # ext4 must not flush by itself: neither its journal every few seconds, nor a file that is renamed.
        return subprocess.run(["mount", "-o", "loop,commit=600,noauto_da_alloc", self.image, self.path], check=False).returncode == 0

    def lose_power(self) -> None:
        equal(self.path.is_mount(), True, "the disk is mounted")
        handle = os.open(self.path, os.O_RDONLY)
        fcntl.ioctl(handle, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        os.close(handle)
        until("the disk is unused", lambda: subprocess.run(["umount", self.path], check=False, capture_output=True).returncode == 0)
        equal(self.mount(), True, "the disk is mounted again")


def kill_all(cluster: Cluster) -> None:
    servers = [mysqld_pid(cluster, it) for it in cluster.routers]
    guards = [int(Path(f"/proc/{it}/stat").read_text().rsplit(")", 1)[1].split()[1]) for it in servers]
    names = [it.stem for it in cluster.local.glob("config/*.toml") if it.stem.startswith(("coordinator-", "agent-"))]
    kill([*map(cluster.pid, names), *guards])
    for pid in servers:
        with suppress(ProcessLookupError):
            kill([pid])


def own_files(data: Path) -> dict[str, bytes]:
    """All but mysqld's files, locks, logs and half-written files. The Raft log has power failures in its own tests."""
    files = [*data.glob("*/*"), *data.glob("*/raft/**/*"), *data.glob("*/mysql/vitrail*")]
    files = [it for it in files if it.is_file() and not it.name.endswith(("lock", ".log", ".pid", ".new")) and "probe" not in it.name]
    return {str(it.relative_to(data)): it.read_bytes() for it in files}


@scenario(own_cluster=(1, 2))
def a_power_failure_of_all_hosts_loses_nothing(stage: Stage) -> None:
    cluster, disk = stage.cluster, Disk(stage.cluster.folder)
    if not cluster.has_own_mount or not disk.mount():
        raise NotPlayed("it needs root and loop devices")
    # Start again with empty data directories on that disk, so that every file there is written by the programs.
    cluster.vtctl("local", "down")
    data = cluster.local / "data"
    for folder in data.iterdir():
        (disk.path / folder.name).mkdir()
    subprocess.run(["umount", disk.path], check=True)
    disk.path = data
    equal(disk.mount(), True, "the disk is mounted")
    with ExitStack() as stack:
        stack.callback(subprocess.run, ["umount", "--lazy", data], check=False)
        stack.callback(cluster.vtctl, "local", "down")
        cluster.heal()
        cluster.create_user()
        survive_power_failure(stage, disk)


def survive_power_failure(stage: Stage, disk: Disk) -> None:
    cluster = stage.cluster
    vschema = json.dumps(vschema_of(**{f"table_{it}_{'x' * 50}": ("id", "hash") for it in range(300)}))
    for _ in range(10):
        cluster.vtctl("vschema", "apply", "--keyspace", stage.keyspace("--replica-set", MAIN, "--sharded", "--shards=2"), "-", stdin=vschema)
    keyspace = stage.keyspace()
    stage.application(keyspace).run(*FAMILY)
    # Agents cannot see this reboot, and would rely on relay logs. So the replica applies its own first.
    list(cluster.servers())
    identity, keyspaces = cluster.vtctl("cluster", "show")["cluster_id"], cluster.vtctl("keyspace", "list")
    # A restore writes a large snapshot at once. A running member would take thousands of entries to get there.
    backup, config = cluster.folder / "topology", cluster.folder / "restored.toml"
    cluster.vtctl("coordinator", "backup", str(backup))
    config.write_text(
        f'cluster = "local"\nmember_id = 1\ndata_dir = "{disk.path}/restored"\nplaintext = true\n'
        'listen = "127.0.0.1:1"\nhttp_listen = "127.0.0.1:2"\n[members]\n1 = "127.0.0.1:1"\n'
    )
    program = Path(os.environ["VT_BIN_DIR"]) / "vt-coordinator"
    kill_all(cluster)
    subprocess.run([program, "restore", "--config", config, backup], check=True, capture_output=True)
    (disk.path / "restored" / "unflushed").write_text("This shows that the disk does lose data.")
    before = own_files(disk.path)
    disk.lose_power()
    after = own_files(disk.path)
    equal(sorted(it for it in before if before[it] != after.get(it)), ["restored/unflushed"], "the files that have changed")
    recovered = subprocess.run([program, "recover", "--config", config, "--yes"], check=False, capture_output=True, text=True)
    contains(recovered.stdout + recovered.stderr, "done: start this coordinator")
    cluster.heal()
    equal(cluster.vtctl("cluster", "show")["cluster_id"], identity, "the cluster")
    equal([it["name"] for it in cluster.vtctl("keyspace", "list")], [it["name"] for it in keyspaces], "the keyspaces")
    for alias, admin in cluster.servers():
        equal(admin.value(f"SELECT COUNT(*) FROM {keyspace}.remark"), 40, f"rows on {alias}")
