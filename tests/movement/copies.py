"""Copies outside the replica sets: a plain MySQL replica that reads through a router, a router's old routing, and backups."""

import os
import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pymysql

from .cluster import MAIN, TIME_ZONE, Cluster
from .expect import equal, until
from .session import HOST, Session


def position(cluster: Cluster, keyspace: str) -> str:
    """Of the keyspace's log; without a keyspace, of `main`."""
    if not keyspace:
        with cluster.admin() as admin:
            return admin.value("SELECT @@GLOBAL.gtid_executed")
    with Session(host=HOST, port=min(cluster.routers.values()), user=f"cdc_{keyspace}|{keyspace}@keyspace", password=cluster.password) as session:
        return session.rows("SHOW BINARY LOG STATUS")[0][4]


@contextmanager
def plain_server(cluster: Cluster, *settings: str, port: int = 0) -> Iterator[str]:
    """A mysqld outside the cluster, in the same time zone, perhaps with a port. Yields its socket, where root has no password."""
    with tempfile.TemporaryDirectory(dir=cluster.folder) as folder:
        mysqld = [f"{os.environ['VT_MYSQL_PREFIX']}/bin/mysqld", "--no-defaults", "--user=root", f"--datadir={folder}/data", *settings]
        subprocess.run([*mysqld, "--initialize-insecure"], check=True, capture_output=True, timeout=120)
        network = [f"--port={port}", f"--bind-address={HOST}"] if port else ["--skip-networking"]
        options = [*network, "--loose-mysqlx=0", "--secure-file-priv=NULL", f"--socket={folder}/socket"]
        # With the cluster's logs, it is kept after a failure.
        options.append(f"--log-error={cluster.local}/log/plain-mysqld.log")
        with subprocess.Popen([*mysqld, *options], env={**os.environ, "TZ": TIME_ZONE}, stderr=subprocess.DEVNULL) as server:
            try:

                def answers() -> bool:
                    with suppress(pymysql.MySQLError), Session(unix_socket=f"{folder}/socket", user="root"):
                        return True
                    return False

                until("the plain server has started", answers)
                yield f"{folder}/socket"
            finally:
                server.kill()


@contextmanager
def plain_replica(cluster: Cluster, keyspace: str, is_of_keyspace: bool = False) -> Iterator[Session]:
    """A mysqld outside the cluster that follows `main`, or the log of the keyspace, through a router from now on."""
    cluster.vtctl("user", "create", f"cdc_{keyspace}", "--grant=read,stream:*", stdin=cluster.password + "\n")
    settings = ("--gtid-mode=ON", "--enforce-gtid-consistency", "--server-id=77")
    with plain_server(cluster, *settings) as path, Session(unix_socket=path, user="root") as replica:
        replica.run(
            f"SET GLOBAL gtid_purged = '{position(cluster, keyspace if is_of_keyspace else '')}'",
            f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{HOST}', SOURCE_PORT = {min(cluster.routers.values())}, "
            f"SOURCE_USER = 'cdc_{keyspace}|{keyspace}{'@keyspace' * is_of_keyspace}', SOURCE_PASSWORD = '{cluster.password}', "
            "SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1, SOURCE_HEARTBEAT_PERIOD = 0.05, SOURCE_CONNECT_RETRY = 1",
            "START REPLICA",
        )
        yield replica


@contextmanager
def cut_off_router(cluster: Cluster, user: str) -> Iterator[int]:
    """Yields the port of a router that knows the present routing, with this user, and never reaches a coordinator."""
    saved = cluster.local / "data" / min(cluster.routers) / "routing-snapshot"
    until("the routing is saved", lambda: user.encode() in saved.read_bytes())
    with tempfile.TemporaryDirectory(dir=cluster.folder) as folder, socket.socket() as nobody:
        nobody.bind((HOST, 0))
        with socket.create_server((HOST, 0)) as router, socket.create_server((HOST, 0)) as http:
            port, http_port = router.getsockname()[1], http.getsockname()[1]
        shutil.copy(saved, folder)
        config = Path(folder) / "agent.toml"
        config.write_text(
            f'coordinators = ["{HOST}:{nobody.getsockname()[1]}"]\ndata_dir = "{folder}"\nhttp_listen = "{HOST}:{http_port}"\n'
            f'plaintext = true\ncredentials_file = "{cluster.local}/config/credentials.toml"\n'
            f'[router]\nlisten = "{HOST}:{port}"\nusers_file = "{cluster.local}/config/users.toml"\n'
        )
        with subprocess.Popen([Path(os.environ["VT_BIN_DIR"]) / "vt-agent", "run", "--config", config], stdout=subprocess.DEVNULL) as agent:
            try:

                def listens() -> bool:
                    with socket.socket() as client:
                        return client.connect_ex((HOST, port)) == 0

                until("the router has started", listens)
                yield port
            finally:
                agent.kill()


def catch_up(cluster: Cluster, replica: Session, replica_sets: tuple[str, ...] = (MAIN,)) -> None:
    """Waits for the newest transaction of each primary."""
    newest = []
    for name in replica_sets:
        with cluster.admin(cluster.primary(name)) as admin:
            uuid, executed = admin.rows("SELECT @@server_uuid, @@GLOBAL.gtid_executed")[0]
        newest.append(uuid + ":" + re.findall(rf"{uuid}[\d:-]*?(\d+)(?:,|$)", executed)[0])
    executed = ",".join(newest)

    def has_applied() -> bool:
        errors = replica.column(
            "SELECT last_error_message FROM performance_schema.replication_applier_status_by_worker WHERE last_error_number "
            "UNION ALL SELECT last_error_message FROM performance_schema.replication_applier_status_by_coordinator WHERE last_error_number "
            "UNION ALL SELECT last_error_message FROM performance_schema.replication_connection_status WHERE service_state = 'OFF' OR last_error_number"
        )
        equal(errors, [], "the replica's errors")
        return replica.value(f"SELECT WAIT_FOR_EXECUTED_GTID_SET('{executed}', 0.5)") == 0

    until("the replica has caught up", has_applied)


def await_backups(cluster: Cluster) -> None:
    """A replica set that has been cloned or restored takes a backup by itself."""
    ended = ("verified", "stored", "failed", "damaged")
    until("no backup is under way", lambda: all(it["state"] in ended for it in cluster.vtctl("backup", "list")), pause=0.5)


def back_up(cluster: Cluster, *replica_sets: str) -> None:
    store, key = cluster.folder / "store", cluster.folder / "backup.key"
    if not store.exists():
        store.mkdir()
        cluster.vtctl("backup", "key", "new", str(key))
        cluster.vtctl("store", "add", "main", str(store), f"--key-file={key}", f"--confirm={key.read_text().strip()[-8:]}")
    for name in replica_sets:
        await_backups(cluster)
        cluster.vtctl("backup", "create", name)
