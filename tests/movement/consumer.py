"""A client of the binary log."""

import os
import re
import subprocess
from pathlib import Path

from .expect import PATIENCE_SECONDS, until
from .session import HOST
from .stage import SERIALS, Stage

GTID = r"[0-9a-f-]{36}:\d+"


class Consumer:
    """mysqlbinlog at a router. It begins at the present end of the log, and keeps its position between reads."""

    output_options: tuple[str, ...] = ("--verbose", "--base64-output=DECODE-ROWS")

    def __init__(self, stage: Stage, keyspace: str, scope: str) -> None:
        self.cluster, name = stage.cluster, f"cdc{next(SERIALS)}"
        self.user = f"{name}|{keyspace}"
        self.cluster.vtctl("user", "create", name, "--grant", f"read,stream:{scope}", stdin=self.cluster.password + "\n")
        with self.cluster.admin() as admin:
            until(f"the primary has user {name}", lambda: admin.value(f"SELECT COUNT(*) FROM mysql.user WHERE user LIKE '%{name}'"))
            self.position: list[str] = [admin.value("SELECT @@GLOBAL.gtid_executed").replace("\n", "")]
        self.text = ""

    def read(self, port: int | None = None) -> str:
        """Reads to the end of the log, or to an error, which it returns. `port` is that of another router than the first."""
        command = [
            str(Path(os.environ["VT_MYSQL_PREFIX"]) / "bin" / "mysqlbinlog"), "--no-defaults", f"--host={HOST}",
            f"--port={port or self.cluster.routers[min(self.cluster.routers)]}", f"--user={self.user}",
            "--read-from-remote-master=BINLOG-DUMP-GTIDS" if self.cluster.version < (8, 4) else "--read-from-remote-source=BINLOG-DUMP-GTIDS",
            "--to-last-log", *self.output_options, f"--exclude-gtids={self.gtid_set()}", "any",
        ]
        environment = {**os.environ, "MYSQL_PWD": self.cluster.password}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, errors="replace", check=False, timeout=PATIENCE_SECONDS)
        self.text += done.stdout
        self.position += re.findall(f"GTID_NEXT= '({GTID})'", done.stdout)
        return done.stderr if "ERROR" in done.stderr else ""

    def gtid_set(self) -> str:
        with self.cluster.admin() as admin:
            return admin.value(f"SELECT GTID_SUBTRACT('{','.join(self.position)}', '')").replace("\n", "")
