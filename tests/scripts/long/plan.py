"""The table of long suites, the record of their results, and which suite is due first. Nothing here does I/O."""

import shlex
import tomllib
from collections.abc import Mapping
from dataclasses import astuple, dataclass, field
from datetime import datetime, timedelta

HEADER = "# suite\tresult\tcommit\ttime\tseed\tminutes; `make long` keeps the last pass of each suite, and a later failure\n"
PASSED, FAILED = "passed", "failed"
# `covers` names only the code that a suite is about. Other changes can break it too, so a pass lasts no longer than this.
PASS_LASTS = timedelta(days=30)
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

    @property
    def paths(self) -> list[str]:
        """A folder of Rust modules has its root file beside it."""
        return [path for it in self.covers for path in (it, f"{it}.rs")]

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
class Run:
    commit: str
    time: str
    seed: str
    minutes: str


# By the suite and the result.
Runs = Mapping[tuple[str, str], Run]


def read_suites(text: str) -> dict[str, Suite]:
    return {name: Suite(name, **fields) for name, fields in tomllib.loads(text).items()}


def read_runs(text: str) -> Runs:
    rows = (line.split("\t") for line in text.splitlines() if line and not line.startswith("#"))
    return {(name, result): Run(*rest) for name, result, *rest in rows}


def write_runs(runs: Runs) -> str:
    return HEADER + "".join("\t".join((*key, *astuple(it))) + "\n" for key, it in sorted(runs.items()))


def with_run(runs: Runs, name: str, result: str, run: Run) -> Runs:
    return {key: it for key, it in runs.items() if key != (name, FAILED)} | {(name, result): run}


def why_due(name: str, runs: Runs, has_changed: bool, now: datetime) -> str:
    """Empty if it is not due. `has_changed` is about its code since its last pass."""
    if (name, FAILED) in runs:
        return "failed"
    if (name, PASSED) not in runs:
        return "never run"
    return "changed" if has_changed else "old" if now - datetime.fromisoformat(runs[name, PASSED].time) > PASS_LASTS else ""


def most_overdue_first(suites: Mapping[str, Suite], runs: Runs) -> list[Suite]:
    """Failures come first, then the oldest pass. Among equals the shorter suite leads, so that more of them fit."""

    def order(suite: Suite) -> tuple[bool, str, int]:
        passed = runs.get((suite.name, PASSED))
        return (suite.name, FAILED) not in runs, passed.time if passed else "", suite.minutes

    return sorted(suites.values(), key=order)
