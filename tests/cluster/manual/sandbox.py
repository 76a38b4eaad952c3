"""A reader's machine: an empty home directory, the programs on the PATH, and a shell with a time limit."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from blocks import Command
from kit.local import free_base_port

# Far more than any command needs, even on a machine that is busy with other work.
COMMAND_SECONDS = 600
PASSWORD = "typed-at-the-prompt"
ROUTER_OFFSET = 306


class Failure(Exception):
    """A command that failed, with its output."""


def wait_until(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + COMMAND_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            raise Failure(f"waited {COMMAND_SECONDS} s in vain until {what}")
        time.sleep(0.2)


class Sandbox:
    def __init__(self, home: Path, repository: Path, programs: Path, mysql: Path) -> None:
        self.home = home
        self.cluster = home / ".local/state/vitrail/local"
        # The pages name the default ports, which a developer's own cluster may be using.
        self.base_port = free_base_port()
        # Variables that name another cluster or server must not reach the pages' commands.
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("VT_", "MYSQL_", "XDG_"))}
        self.environment = inherited | {
            "HOME": str(home),
            "XDG_CACHE_HOME": os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache"),
            "PATH": f"{programs}:{mysql}/bin:{mysql}/sbin:{os.environ['PATH']}",
            "VT_MYSQL_PREFIX": str(mysql),
            "MYSQL_HOME": str(home),
        }
        # A bare `mysql` must reach the suite's old server, never one that is installed on this machine.
        (home / "my.cnf").write_text(f"[client]\nhost=localhost\nuser=root\nsocket={home}/old.sock\n")
        shutil.copytree(repository / "docs/examples", home / "docs/examples", dirs_exist_ok=True)

    def shell(self, text: str, typed: str = "") -> str:
        """Runs a command in a shell of its own, and returns its output."""
        # A file, because a daemon that the command leaves behind could keep a pipe open.
        with tempfile.TemporaryFile("w+", errors="replace") as output:
            process = subprocess.Popen(
                ["bash", "-e", "-o", "pipefail", "-c", text],
                cwd=self.home,
                env=self.environment,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                text=True,
                start_new_session=True,
            )
            try:
                process.communicate(typed, timeout=COMMAND_SECONDS)
                problem = f"exit code {process.returncode}" if process.returncode else None
            except subprocess.TimeoutExpired:
                problem = f"still running after {COMMAND_SECONDS} s"
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
                    process.wait()
            output.seek(0)
            printed = output.read()
        if problem:
            raise Failure(f"{problem}\n{printed}")
        return printed

    def run(self, command: Command, keyspace: str) -> str:
        """Runs a command of a page, and fills in what a reader would."""
        client_file = shlex.quote(str(self.cluster / "client.cnf"))
        if command.is_sql:
            return self.shell(f"mysql --defaults-extra-file={client_file} --comments {keyspace}", command.text)
        replacements: dict[str, Callable[[], str]] = {
            r"\bCLIENT_FILE\b": lambda: client_file,
            r"\bREPLICA\b": self.replica,
            r"(?<==)PASSWORD\b": lambda: PASSWORD,
            r"(?<=-h )HOST\b": lambda: "127.0.0.1",
            r"\b15306\b": lambda: str(self.base_port + ROUTER_OFFSET),
            r"(?<= )-p(?= )": lambda: f"-p{PASSWORD}",
            # Other pages have spread a keyspace over two replica sets, which the reader of this one need not have done.
            r"^vtctl restore replica-set\b": lambda: "vtctl restore replica-set --accept-partial-keyspaces",
            r"^vtctl local up\b": lambda: f"vtctl local up --base-port {self.base_port} --timeout {COMMAND_SECONDS - 30}",
        }
        text = command.text
        for pattern, replacement in replacements.items():
            if re.search(pattern, text):
                text = re.sub(pattern, replacement(), text)
        return self.shell(text, PASSWORD + "\n" if text.startswith("vtctl user create") else "")

    def replica(self) -> str:
        shown = json.loads(self.shell("vtctl -o json replica-set show main"))
        return min(str(it["alias"]) for it in shown["tablets"] if it["alias"] != shown["primary"])

    @contextmanager
    def old_server(self) -> Iterator[None]:
        """The plain MySQL server that a reader moves away from, with the database `oldshop`."""
        data = self.home / "old"
        mysqld = ["mysqld", "--no-defaults", f"--datadir={data}", f"--log-error={self.home}/old.log"]
        mysqld += ["--user=root"] if os.geteuid() == 0 else []
        self.shell(shlex.join([*mysqld, "--initialize-insecure"]))
        mysqld += ["--skip-networking", "--mysqlx=OFF", "--secure-file-priv=NULL", f"--socket={self.home}/old.sock"]
        server = subprocess.Popen(mysqld, env=self.environment, stdin=subprocess.DEVNULL)

        def answers() -> bool:
            if server.poll() is not None:
                raise Failure(f"the old server has exited\n{(self.home / 'old.log').read_text()}")
            with suppress(Failure):
                return bool(self.shell("mysqladmin ping"))
            return False

        try:
            wait_until("the old server answers", answers)
            self.shell("mysql -e 'CREATE DATABASE oldshop' && mysql oldshop < docs/examples/old-shop.sql")
            yield
        finally:
            server.kill()
            server.wait()
            shutil.rmtree(data)

    def keep_logs(self, folder: Path) -> None:
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        for log in self.cluster.glob("log/*"):
            shutil.copy(log, folder)
        for log in self.cluster.glob("data/*/mysqld.log"):
            shutil.copy(log, folder / f"mysqld-{log.parent.name}.log")


@contextmanager
def sandbox(repository: Path, programs: Path, mysql: Path) -> Iterator[Sandbox]:
    """Removes its cluster at the end. The data are in memory if there is room, because that is much faster."""
    has_room = Path("/dev/shm").is_dir() and shutil.disk_usage("/dev/shm").free > 8 << 30
    with tempfile.TemporaryDirectory(prefix="vt-manual-", dir="/dev/shm" if has_room else None) as home:
        made = Sandbox(Path(home), repository, programs, mysql)
        try:
            yield made
        finally:
            made.shell("vtctl local down --purge")
