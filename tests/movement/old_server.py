"""The server from which applications move in, and which replicates from Vitrail afterwards."""

import os
import socket
import subprocess
from typing import Any

from .cluster import MAIN, USER
from .copies import catch_up, plain_server
from .expect import PATIENCE_SECONDS, until
from .session import HOST, Session
from .stage import Stage

WITH_GTIDS = ("--gtid-mode=ON", "--enforce-gtid-consistency", "--server-id=78", "--loose-innodb-native-foreign-keys=ON")


class OldServer:
    def __init__(self, stage: Stage, database: str, *settings: str, options: str = "") -> None:
        self.stage, self.cluster, self.database = stage, stage.cluster, database
        with socket.create_server((HOST, 0)) as free:
            self.port = free.getsockname()[1]
        self.socket = stage.enter_context(plain_server(self.cluster, *settings, *WITH_GTIDS, port=self.port))
        self.root = stage.enter_context(Session(unix_socket=self.socket, user="root"))
        self.root.run(
            f"CREATE USER mover IDENTIFIED BY '{self.cluster.password}'",
            "GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT, BACKUP_ADMIN ON *.* TO mover",
            f"CREATE DATABASE {database} {options}",
            f"USE {database}",
        )
        self.password_file = self.cluster.folder / "mover.password"
        self.password_file.touch(mode=0o600)
        self.password_file.write_text(self.cluster.password)

    def vtctl(self, command: str, *options: str) -> Any:
        return self.cluster.vtctl("replica-set", command, MAIN, f"--source-password-file={self.password_file}", *options)

    def follow(self, by_clone: bool) -> None:
        options = [f"--follow={HOST}:{self.port}", "--source-user=mover", f"--database={self.database}"]
        if by_clone:
            self.root.run("INSTALL PLUGIN clone SONAME 'mysql_clone.so'")
        else:
            dump = self.cluster.folder / "old.sql"
            program = [f"{os.environ['VT_MYSQL_PREFIX']}/bin/mysqldump", "--no-defaults", f"--socket={self.socket}", "--user=root"]
            flags = ["--single-transaction", "--source-data=2", "--routines", "--events", f"--result-file={dump}"]
            subprocess.run([*program, *flags, self.database], check=True, capture_output=True, timeout=PATIENCE_SECONDS)
            options.append(f"--dump={dump}")
        self.vtctl("create", *options)

    def open(self) -> None:
        """The cutover, after which this server replicates from a router."""
        self.root.run("SET GLOBAL super_read_only = ON")
        self.root.run(*self.vtctl("open", "--replicate-back")["statements"])
        self.cluster.vtctl("user", "grant", USER, "read,write,ddl", self.database)
        self.cluster.heal()
        for router in self.cluster.routers:
            until(f"router {router} serves {self.database}", lambda router=router: self.stage.serves(self.database, router))
        self.await_replication()

    def await_replication(self) -> None:
        until("the old server replicates", lambda: not self.vtctl("show")["way_back"]["in_the_way"], pause=0.2)

    def catch_up(self) -> None:
        self.await_replication()
        catch_up(self.cluster, self.root)

    def take_back(self) -> None:
        self.root.run(*self.vtctl("return")["statements"])
