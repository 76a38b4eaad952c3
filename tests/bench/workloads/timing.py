"""Runs a statement in each layout, compares the answers, and judges the times."""

import contextlib
import statistics
import time
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import zip_longest
from pathlib import Path

from .cluster import Cluster
from .model import LAYOUTS, UNSHARDED, Layout, Statement, Workload
from .session import Answer, QueryError, Session, TimeLimitError, fields

# Each round allows a layout this much time for repeating a statement.
ROUND_SECONDS = 0.03
MEMORY_GOAL_MIB = 64
# The client stops reading for this long, so that a router which does not slow the servers down has to hold the rows.
STREAM_PAUSE_SECONDS = 1.0


class Verdict(StrEnum):
    HOLDS = "holds"
    SLOW = "slow"
    MISS = "miss"
    REFUSED = "REFUSED"
    WRONG = "WRONG"
    # The statement failed in the unsharded keyspace, so there is nothing to compare with.
    UNCHECKED = "UNCHECKED"

    @property
    def fails(self) -> bool:
        return self in (Verdict.REFUSED, Verdict.WRONG, Verdict.UNCHECKED)


@dataclass
class Outcome:
    """How a statement fared in one layout."""

    # The median of the repetitions, or the first run if there were none. None if the statement did not finish.
    ms: float | None = None
    # Every run. The first one includes planning.
    runs_ms: list[float] = field(default_factory=list)
    # None for an unsharded statement that worked.
    verdict: Verdict | None = None
    detail: str = ""
    # For the streamed answer only: the growth of the agent's resident memory.
    growth_mib: float | None = None

    def fail(self, error: QueryError | TimeLimitError) -> None:
        self.verdict = Verdict.MISS if isinstance(error, TimeLimitError) else Verdict.REFUSED
        self.ms, self.detail = None, str(error)

    def add_run(self, seconds: float) -> None:
        self.runs_ms.append(round(seconds * 1000, 3))
        self.ms = statistics.median(self.runs_ms[1:] or self.runs_ms)

    def compare(self, answers: list[Answer], expected: list[Answer]) -> None:
        for answer, wanted in zip(answers, expected, strict=False):
            if answer != wanted:
                self.verdict, self.detail = Verdict.WRONG, difference(answer, wanted)
                return

    def wants_run(self, rounds: int) -> bool:
        if self.verdict or len(self.runs_ms) > rounds:
            return False
        allowed_ms = rounds * ROUND_SECONDS * 1000
        if len(self.runs_ms) == 1:
            # The first run may be slow only because caches were cold.
            return self.runs_ms[0] < 2 * allowed_ms
        return not self.runs_ms or sum(self.runs_ms[1:]) + self.runs_ms[-1] < allowed_ms


@dataclass
class Result:
    name: str
    sql: tuple[str, ...]
    # Returned or affected in the unsharded keyspace.
    rows: int = 0
    size: int = 0
    layouts: dict[str, Outcome] = field(default_factory=lambda: {layout.name: Outcome() for layout in LAYOUTS})

    @property
    def baseline(self) -> Outcome:
        return self.layouts[UNSHARDED.name]

    @property
    def fails(self) -> bool:
        return any(outcome.verdict and outcome.verdict.fails for outcome in self.layouts.values())

    def mark_unchecked(self) -> None:
        for outcome in self.layouts.values():
            if outcome is not self.baseline:
                outcome.verdict = Verdict.UNCHECKED


def judge(ms: float, unsharded_ms: float) -> Verdict:
    if ms <= 3 * unsharded_ms + 5:
        return Verdict.HOLDS
    return Verdict.SLOW if ms <= 10 * unsharded_ms + 20 else Verdict.MISS


def difference(answer: Answer, expected: Answer) -> str:
    def show(row: bytes | None) -> str:
        if row is None:
            return "missing"
        return "(" + ", ".join("NULL" if value is None else repr(value)[2:-1] for value in fields(row)) + ")"

    counts = f"{answer.count} rows instead of {expected.count}" if answer.count != expected.count else "the rows differ"
    for number, (row, wanted) in enumerate(zip_longest(answer.rows, expected.rows), 1):
        if row != wanted:
            return f"{counts}; row {number} is {show(row)}, unsharded {show(wanted)}"
    return counts


class Runner:
    """Holds the sessions of one workload."""

    def __init__(self, cluster: Cluster, workload: Workload, rounds: int, limit_s: float) -> None:
        self.cluster, self.rounds, self.limit_s = cluster, rounds, limit_s
        self.sessions = {layout: cluster.session(workload.keyspace(layout)) for layout in LAYOUTS}

    def close(self) -> None:
        for session in self.sessions.values():
            session.close()

    def measure(self, statement: Statement) -> Result:
        """The layouts take turns, so that a change in the machine's load affects them alike."""
        result = Result(statement.name, statement.sql)
        expected: list[Answer] = []
        while due := [layout for layout in LAYOUTS if result.layouts[layout.name].wants_run(self.rounds)]:
            for layout in due:
                outcome = result.layouts[layout.name]
                try:
                    answers = self.run_once(layout, statement, with_check=not outcome.runs_ms)
                except (QueryError, TimeLimitError) as error:
                    outcome.fail(error)
                else:
                    expected = expected or answers
                    outcome.add_run(sum(answer.seconds for answer in answers[: len(statement.sql)]))
                    outcome.compare(answers, expected)
                if result.baseline.verdict:
                    result.mark_unchecked()
                    return result
        result.rows, result.size = expected[0].count, expected[0].size
        for outcome in result.layouts.values():
            if outcome is not result.baseline and not outcome.verdict and outcome.ms and result.baseline.ms:
                outcome.verdict = judge(outcome.ms, result.baseline.ms)
        return result

    def run_once(self, layout: Layout, statement: Statement, with_check: bool) -> list[Answer]:
        """Returns the answers of the timed statements, then those of the rival and the check."""
        session = self.sessions[layout]
        with contextlib.ExitStack() as stack:
            untimed = []
            if statement.rival:
                rival = stack.enter_context(contextlib.closing(Session(session.path)))
                begin(rival, stack)
                untimed += [rival.run(sql, self.limit_s) for sql in statement.rival]
            if statement.writes:
                begin(session, stack)
            timed = [session.run(sql, self.limit_s) for sql in statement.sql]
            if with_check:
                untimed += [session.run(sql, self.limit_s) for sql in statement.check]
            return timed + untimed

    def measure_memory(self, statement: Statement) -> Result:
        """Streams one answer in each layout. The verdict is about the agent's memory, not the time."""
        result = Result(statement.name, statement.sql)
        expected: list[Answer] = []
        for layout in LAYOUTS:
            outcome = result.layouts[layout.name]
            try:
                answer, outcome.growth_mib = self.stream(self.sessions[layout], statement.sql[0])
            except (QueryError, TimeLimitError) as error:
                outcome.fail(error)
                if layout == UNSHARDED:
                    result.mark_unchecked()
                    return result
                continue
            expected = expected or [answer]
            outcome.add_run(answer.seconds)
            outcome.verdict = Verdict.HOLDS if outcome.growth_mib <= MEMORY_GOAL_MIB else Verdict.MISS
            outcome.compare([answer], expected)
        result.rows, result.size = expected[0].count, expected[0].size
        return result

    def stream(self, session: Session, sql: str) -> tuple[Answer, float]:
        pauses = iter([STREAM_PAUSE_SECONDS])

        def pause_once() -> None:
            for seconds in pauses:
                time.sleep(seconds)

        session.connect()
        process = Path(f"/proc/{self.cluster.router_pid()}")
        # Resets the peak to the present size; see proc(5).
        (process / "clear_refs").write_text("5")
        before = peak_memory_mib(process)
        answer = session.run(sql, 3 * self.limit_s + STREAM_PAUSE_SECONDS, pause_once)
        return answer, max(0.0, peak_memory_mib(process) - before)


def begin(session: Session, stack: contextlib.ExitStack) -> None:
    """Begins a transaction that is rolled back when the stack unwinds."""
    session.run("BEGIN")
    stack.callback(session.run, "ROLLBACK")


def peak_memory_mib(process: Path) -> float:
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    return int(status["VmHWM"].split()[0]) / 1024
