"""The table of long suites, the record of their passes, and which suite is due first. Nothing here does I/O."""

import shlex
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, field

HEADER = "# suite\tcommit\ttime\tseed of its last pass; `make long` writes this file\n"
BUILDS = {"quick": [], "release": [["tests/scripts/build"]], "tools": [["tests/scripts/build", "--all"]]}


@dataclass(frozen=True)
class Suite:
    name: str
    about: str
    minutes: int
    run: list[str]
    covers: list[str]
    build: str = "quick"
    needs: list[str] = field(default_factory=list)
    variables: dict[str, str] = field(default_factory=dict)

    def commands(self, given: Mapping[str, str], is_built: bool = False) -> list[list[str]]:
        """A variable's value is split into words, and never reaches a shell."""
        values = {"SEED": given["SEED"]}
        for name, default in self.variables.items():
            values[name] = given.get(name) or default.format(SEED=given["SEED"])
        quoted = {name: shlex.join(value.split()) for name, value in values.items()}
        return ([] if is_built else BUILDS[self.build]) + [shlex.split(line.format(**quoted)) for line in self.run]

    def is_whole(self, given: Mapping[str, str]) -> bool:
        """A run of some scenarios, or of other programs than this commit's, is no pass of the suite."""
        return not any(given.get(name) for name in [*self.variables, "VT_BIN_DIR"])


@dataclass(frozen=True)
class Pass:
    commit: str
    time: str
    seed: str


def read_suites(text: str) -> dict[str, Suite]:
    return {name: Suite(name, **fields) for name, fields in tomllib.loads(text).items()}


def read_passes(text: str) -> dict[str, Pass]:
    rows = (line.split("\t") for line in text.splitlines() if line and not line.startswith("#"))
    return {name: Pass(*rest) for name, *rest in rows}


def write_passes(passes: Mapping[str, Pass]) -> str:
    return HEADER + "".join(f"{name}\t{it.commit}\t{it.time}\t{it.seed}\n" for name, it in sorted(passes.items()))


def due_first(suites: Mapping[str, Suite], passes: Mapping[str, Pass], changed: set[str]) -> list[Suite]:
    """Changed suites come first. Within each group the oldest pass leads, and then the order of the table."""
    return sorted(suites.values(), key=lambda it: (it.name not in changed, passes[it.name].time if it.name in passes else ""))
