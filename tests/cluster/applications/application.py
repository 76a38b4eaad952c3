"""What the suite needs of an application."""

import os
import subprocess
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from kit.expect import expect
from kit.session import HOST, Session

WORKLOADS = Path(__file__).parent / "workloads"
PROGRAM_SECONDS_MAX = 900


@dataclass(frozen=True)
class Database:
    title: str
    port: int
    user: str
    password: str
    name: str

    def session(self) -> Session:
        return Session(host=HOST, port=self.port, user=self.user, password=self.password, database=self.name)


class Application(ABC):
    """One installation, with its own folder and database."""

    # The tables that must have rows in several shards, on both replica sets.
    busiest: ClassVar[tuple[str, ...]]
    # Columns that are filled from a clock or in no defined order, as `table.column`. Only whether they are NULL is compared.
    unsteady: ClassVar[frozenset[str]] = frozenset()

    def __init__(self, folder: Path, database: Database) -> None:
        self.folder = folder
        self.database = database
        self.variables: dict[str, str] = {}
        folder.mkdir(parents=True)

    @abstractmethod
    def install(self) -> None:
        """Configures the application, and creates an old version of its schema."""

    @abstractmethod
    def use(self, turn: int) -> str:
        """Returns a line for each step. That of a step with an unexpected error begins with FAILED."""

    @abstractmethod
    def upgrade(self) -> None:
        """Runs the application's own migrations."""

    def run(self, *command: str | Path) -> str:
        # Nothing else is inherited, such as a proxy or another installation's settings.
        variables = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "LANG": "C.UTF-8", "TZ": "UTC", **self.variables}
        done = subprocess.run(command, cwd=self.folder, env=variables, capture_output=True, text=True, check=False, timeout=PROGRAM_SECONDS_MAX)
        with (self.folder / "programs.log").open("a") as log:
            print("$", *command, file=log)
            log.write(done.stdout + done.stderr)
        errors = "\n".join(it[:600] for it in done.stderr.splitlines() if not it.startswith(("/", " ", "\t")))
        expect(done.returncode == 0, f"{' '.join(map(str, command))} on {self.database.title}:\n{done.stdout[-400:]}\n{errors[-2000:]}")
        return done.stdout
