"""A local cluster of two replica sets that can be kept between runs.

A local replica set needs two tablets. To halve the time of loading, the tables are written to the primaries alone,
without the binary log. The primaries must therefore stay the same, so failovers are put on hold.
"""

import json
import math
import os
import secrets
import subprocess
import time
import tomllib
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import place

from .model import REPLICA_SETS, BenchError
from .session import Session

USER = "bench"
BUFFER_POOL_CHUNK = 128 << 20
# At scale 1. The first replica set holds two and a half copies of both workloads.
BUFFER_POOL_CHUNKS = 16
SETTLE_SECONDS_MAX = 120


@dataclass
class State:
    """What a kept cluster holds."""

    scale: float
    password: str = field(default_factory=lambda: secrets.token_hex(12))
    # The alias of each replica set's primary.
    primaries: dict[str, str] = field(default_factory=dict)
    # The fingerprint of each workload that was loaded completely.
    loaded: dict[str, str] = field(default_factory=dict)


class Cluster:
    def __init__(self, folder: Path, scale: float | None) -> None:
        self.folder = folder
        self.local = folder / "cluster"
        self.state_file = folder / "state.json"
        self.client_file = folder / "bench.cnf"
        self.state = State(**json.loads(self.state_file.read_text())) if self.state_file.exists() else State(scale or 1.0)
        if scale not in (None, self.state.scale):
            raise BenchError(f"{folder} was loaded at scale {self.state.scale:g}; use another BENCH_DIR for scale {scale:g}")

    def save(self) -> None:
        write_private(self.state_file, json.dumps(asdict(self.state), indent=2) + "\n")

    def vtctl(self, *arguments: str) -> str:
        try:
            return place.vtctl(self.local, *arguments)
        except RuntimeError as error:
            raise BenchError(str(error)) from error

    def ask(self, *arguments: str) -> Any:
        return json.loads(self.vtctl(*arguments, "-o", "json"))

    def start(self) -> None:
        """Creates the cluster, or starts whatever part of it is not running."""
        self.folder.mkdir(parents=True, exist_ok=True)
        if self.local.exists():
            self.vtctl("local", "up")
        else:
            size = ("--coordinators=1", "--replica-sets=2", "--tablets=2")
            place.local.start(self.vtctl, self.local, *size)
        for name in REPLICA_SETS:
            self.vtctl("hold", name, "--for=24h", "--reason=only the primary has the benchmark's tables")
        if self.runs_old_programs():
            print(f"queries: restarting with the programs in {os.environ['VT_BIN_DIR']}", flush=True)
            self.vtctl("local", "restart")
        primaries = {it["replica_set"]: it["alias"] for it in self.ask("tablet", "list") if it["role"] == "primary"}
        if not self.state.primaries:
            self.state.primaries = primaries
            self.configure_servers()
            self.create_user()
            self.save()
        for name, alias in self.state.primaries.items():
            if primaries.get(name) != alias:
                self.vtctl("replica-set", "switchover", name, f"--to={alias}")
            self.wait_for_buffer_pool(name)

    def stop(self) -> None:
        if self.local.exists():
            self.vtctl("local", "down")

    def runs_old_programs(self) -> bool:
        programs = Path(os.environ["VT_BIN_DIR"])
        return any(
            not Path(f"/proc/{process['pid']}/exe").samefile(programs / ("vt-agent" if process["tablet"] else "vt-coordinator"))
            for process in self.ask("local", "status")["processes"]
        )

    def configure_servers(self) -> None:
        """Sizes the primaries for the data, now and for later starts. All other settings keep Vitrail's defaults."""
        pool_bytes = max(2, math.ceil(BUFFER_POOL_CHUNKS * self.state.scale)) * BUFFER_POOL_CHUNK
        settings = {
            "innodb_buffer_pool_size": pool_bytes,
            "innodb_redo_log_capacity": pool_bytes // 2,
            # A server that starts again then reads all its pages back.
            "innodb_buffer_pool_dump_pct": 100,
        }
        include = self.folder / "mysqld.cnf"
        include.write_text("[mysqld]\n" + "".join(f"{key}={value}\n" for key, value in settings.items()))
        for name in REPLICA_SETS:
            config = self.agent_config(name)
            if "include" not in tomllib.loads(config.read_text())["mysqld"]:
                config.write_text(config.read_text().replace("[mysqld]\n", f"[mysqld]\ninclude = {json.dumps(str(include))}\n"))
            self.at_primary(name, "".join(f"SET GLOBAL {key} = {value};" for key, value in settings.items()))

    def wait_for_buffer_pool(self, replica_set: str) -> None:
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while time.monotonic() < deadline:
            lines = self.at_primary(replica_set, r"SHOW GLOBAL STATUS LIKE 'Innodb\_buffer\_pool\_%status%'").splitlines()
            status = dict(line.split("\t") for line in lines)
            resizing = status.get("Innodb_buffer_pool_resize_status_code", "0") != "0"
            if not resizing and not status["Innodb_buffer_pool_load_status"].startswith(("Loading", "Loaded")):
                return
            time.sleep(0.2)
        raise BenchError(f"the buffer pool of replica set {replica_set} is not ready after {SETTLE_SECONDS_MAX} s")

    def create_user(self) -> None:
        password_file = self.folder / "password"
        write_private(password_file, self.state.password + "\n")
        exists = any(user["name"] == USER for user in self.ask("user", "list"))
        self.vtctl("user", "password" if exists else "create", USER, f"--password-file={password_file}")
        password_file.unlink()
        options = f"user={USER}\npassword={self.state.password}\nhost={place.HOST}\nport={self.router_port()}\nprotocol=tcp\n"
        write_private(self.client_file, "[client]\n" + options)

    def agent_config(self, replica_set: str) -> Path:
        return self.local / "config" / f"agent-{self.state.primaries[replica_set]}.toml"

    def router_port(self) -> int:
        """The benchmark uses the router beside the first replica set's primary."""
        config = tomllib.loads(self.agent_config(REPLICA_SETS[0]).read_text())
        return int(config["router"]["listen"].rsplit(":", 1)[1])

    def router_pid(self) -> int:
        mark = self.local / "run" / f"agent-{self.state.primaries[REPLICA_SETS[0]]}.json"
        return json.loads(mark.read_text())["pid"]

    def session(self, keyspace: str) -> Session:
        return Session(place.Path("Vitrail", self.router_port(), USER, self.state.password, keyspace, []))

    def at_primary(self, replica_set: str, script: str) -> str:
        """Runs statements directly on a primary, without the binary log. Returns their rows and warnings."""
        credentials = tomllib.loads((self.local / "config" / "credentials.toml").read_text())
        socket = self.local / "data" / self.state.primaries[replica_set] / "mysqld.sock"
        options = ["--no-defaults", f"--socket={socket}", "--user=vt_admin", "--local-infile", "--skip-column-names", "--show-warnings"]
        done = subprocess.run(
            [mysql_program(), *options],
            input=f"SET sql_log_bin = 0;\n{script}",
            env=dict(os.environ, MYSQL_PWD=credentials["admin"]["password"]),
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode != 0:
            raise BenchError(f"on the primary of {replica_set}: {done.stderr.strip()}")
        return done.stdout


def mysql_program() -> Path:
    return Path(os.environ["VT_MYSQL_PREFIX"]) / "bin" / "mysql"


def write_private(path: Path, text: str) -> None:
    path.touch(mode=0o600)
    path.write_text(text)
