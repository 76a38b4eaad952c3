"""The local cluster: its processes, and the ways to its routers and servers."""

import json
import os
import secrets
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from . import local
from .expect import PATIENCE_SECONDS, CommandError, equal, until
from .session import HOST, Session

SET_NAMES = ("main", "second", "third", "fourth", "fifth", "sixth")
MAIN, SECOND = SET_NAMES[:2]
USER = "shopper"
# vtctl says itself what it waits for. This is for when it does not.
VTCTL_SECONDS_MAX = 600
# The servers' time zone has daylight saving time. As a POSIX rule it needs no time zone files.
TIME_ZONE = "CET-1CEST,M3.5.0,M10.5.0/3"


def port_of(address: str) -> int:
    return int(address.rsplit(":", 1)[1])


class Cluster:
    def __init__(self, folder: Path, has_own_mount: bool) -> None:
        self.folder = folder
        self.local = folder / "cluster"
        self.has_own_mount = has_own_mount
        self.password = secrets.token_hex(12)
        # By the alias of their tablet.
        self.routers: dict[str, int] = {}
        self.version: tuple[int, ...] = ()
        self.sets: tuple[str, ...] = ()
        self.base_port: int | None = None
        self.programs = Path(os.environ["VT_BIN_DIR"])

    def run_vtctl(self, *arguments: str, stdin: str = "", variables: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        command = [str(self.programs / "vtctl"), "--dir", str(self.local), "-o", "json", *arguments]
        environment = {name: value for name, value in os.environ.items() if name not in ("VT_COORDINATORS", "VT_TLS_DIR")}
        environment.update({"TZ": TIME_ZONE, "VT_BIN_DIR": str(self.programs), **(variables or {})})
        return subprocess.run(command, env=environment, input=stdin, capture_output=True, text=True, check=False, timeout=VTCTL_SECONDS_MAX)

    def vtctl(self, *arguments: str, stdin: str = "", variables: dict[str, str] | None = None) -> Any:
        done = self.run_vtctl(*arguments, stdin=stdin, variables=variables)
        if done.returncode != 0:
            raise CommandError(f"vtctl {' '.join(arguments):.200}: {done.stderr.strip()[-1500:]}")
        return json.loads(done.stdout or "null")

    def findings(self) -> str:
        """What `vtctl status` says. Its exit code depends on the findings."""
        return self.run_vtctl("status").stdout

    def start(self, replica_sets: int, tablets: int, my_cnf: tuple[str, ...] = (), cells: str = "zone1") -> None:
        shape = (f"--replica-sets={replica_sets}", f"--tablets={tablets}", f"--cell={cells}")
        self.base_port = local.start(self.vtctl, self.local, *shape, my_cnf=my_cnf)
        self.find_routers(replica_sets)
        self.create_user()

    def attach(self, running: Path) -> None:
        """Uses a running cluster of two replica sets."""
        self.local = running
        self.grow(2)
        self.create_user()

    def create_user(self) -> None:
        self.vtctl("user", "create", USER, stdin=self.password + "\n")
        with self.admin() as admin:
            self.version = tuple(int(it) for it in admin.value("SELECT VERSION()").split("-")[0].split("."))

    def grow(self, replica_sets: int, *options: str) -> None:
        self.vtctl("local", "up", f"--replica-sets={replica_sets}", *options)
        self.find_routers(replica_sets)

    def find_routers(self, replica_sets: int) -> None:
        self.sets = SET_NAMES[:replica_sets]
        self.routers = {it["alias"]: port_of(it["router"]) for it in self.vtctl("tablet", "list")}

    def remove(self) -> None:
        if self.local.exists():
            self.vtctl("local", "down", "--purge")
        if self.base_port:
            local.release(self.base_port)
            self.base_port = None

    def heal(self, variables: dict[str, str] | None = None) -> None:
        """Starts what was killed, with these environment variables, and waits until every replica acknowledges again."""
        self.vtctl("local", "up", variables=variables)
        until("all replica sets are whole", lambda: all(map(self.is_whole, self.sets)), pause=0.1)

    def is_intact(self) -> bool:
        with suppress(CommandError):
            self.vtctl("local", "status")
            return all(map(self.is_whole, self.sets))
        return False

    def is_whole(self, name: str) -> bool:
        shown = self.vtctl("replica-set", "show", name)
        tablets = shown["tablets"]
        is_up = all(it["connected"] and it["report"] and it["report"]["mysqld"] == "running" for it in tablets)
        if len({it["alias"].split("-")[0] for it in tablets}) > 1:
            excluded = {it["name"] for it in self.vtctl("cell", "list") if it["is_excluded"]}
            tablets = [it for it in tablets if it["alias"].split("-")[0] not in excluded]
        is_stable = is_up and shown["serving"] and shown["phase"] == "stable" and len(shown["ackers"]) == len(tablets) - 1
        return is_stable and all(it["report"]["semi_sync_replica"] for it in tablets if it["alias"] != shown["primary"])

    def primary(self, replica_set: str = MAIN) -> str:
        return self.vtctl("replica-set", "show", replica_set)["primary"]

    def replicas(self, replica_set: str = MAIN) -> list[str]:
        shown = self.vtctl("replica-set", "show", replica_set)
        return [it["alias"] for it in shown["tablets"] if it["alias"] != shown["primary"]]

    def application(self, keyspace: str, router: str | None = None) -> Session:
        port = self.routers[router or min(self.routers)]
        return Session(host=HOST, port=port, user=USER, password=self.password, database=keyspace)

    def admin(self, alias: str | None = None) -> Session:
        """Directly at a mysqld, by default the primary of `main`."""
        credentials = tomllib.loads((self.local / "config" / "credentials.toml").read_text())
        path = self.local / "data" / (alias or self.primary()) / "mysqld.sock"
        return Session(unix_socket=str(path), user="vt_admin", password=credentials["admin"]["password"])

    def servers(self, replica_set: str = MAIN) -> Iterator[tuple[str, Session]]:
        """The primary, and then each replica once it has applied what the primary has."""
        primary = self.primary(replica_set)
        with self.admin(primary) as admin:
            executed = admin.value("SELECT @@GLOBAL.gtid_executed")
            yield primary, admin
        for alias in self.replicas(replica_set):
            with self.admin(alias) as admin:
                waited = admin.value(f"SELECT WAIT_FOR_EXECUTED_GTID_SET('{executed}', {PATIENCE_SECONDS - 5})")
                equal(waited, 0, f"waiting for replica {alias}")
                yield alias, admin

    def pid(self, process: str) -> int:
        return json.loads((self.local / "run" / f"{process}.json").read_text())["pid"]

    def leader(self) -> str:
        return f"coordinator-{self.vtctl('cluster', 'show')['leader_id']}"

    def engines(self, alias: str) -> list[int]:
        """The agent's child processes that run workflows."""
        found = []
        for task in Path(f"/proc/{self.pid(f'agent-{alias}')}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                children = (task / "children").read_text().split()
                found += [int(it) for it in children if b"\0workflow\0" in Path(f"/proc/{it}/cmdline").read_bytes()]
        return found

    def victims(self, kind: str, replica_set: str = MAIN) -> list[int]:
        """The process ids of the leading coordinator, or of the primary's mysqld, agent or engines."""
        primary = self.primary(replica_set)
        match kind:
            case "mysqld":
                return [int((self.local / "data" / primary / "mysqld.pid").read_text())]
            case "agent":
                return [self.pid(f"agent-{primary}")]
            case "engine":
                return until("an engine runs", lambda: self.engines(primary))
            case "coordinator":
                return [self.pid(self.leader())]
        raise ValueError(kind)


def are_connected(one: int, other: int) -> bool:
    """Whether two processes have a TCP connection with each other."""

    def connections(pid: int) -> set[tuple[str, str]]:
        files = set()
        for link in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                files.add(str(link.readlink()))
        rows = [it.split() for it in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]]
        return {(it[1], it[2]) for it in rows if f"socket:[{it[9]}]" in files}

    return bool(connections(one) & {(remote, local) for local, remote in connections(other)})
