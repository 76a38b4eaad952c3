"""Assertions whose messages say what was found."""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TypeVar

import pymysql

# Only ends a wait for something that never happens.
PATIENCE_SECONDS = 60
T = TypeVar("T")


class Failure(Exception):
    """The product did not do what the scenario expects."""


class CommandError(Failure):
    """vtctl has failed."""


class NotPlayed(Exception):
    """This machine or this MySQL release cannot play the scenario."""


def expect(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def equal(found: object, wanted: object, subject: str) -> None:
    expect(found == wanted, f"{subject}: expected {wanted!r:.600}, found {found!r:.600}")


def same_rows(found: Iterable[tuple], wanted: Iterable[tuple], subject: str) -> None:
    have, want = Counter(found), Counter(wanted)
    missing, extra = list((want - have).elements()), list((have - want).elements())
    expect(
        not missing and not extra,
        f"{subject}: {len(missing)} rows are missing, such as {missing[:3]!r:.500}; {len(extra)} are extra, such as {extra[:3]!r:.500}",
    )


def contains(text: object, *words: str) -> None:
    expect(all(word in str(text) for word in words), f"{words} are not all in: {text}")


@contextmanager
def fails(*words: str) -> Iterator[None]:
    """Expects an error of vtctl or of a statement, with these words."""
    try:
        yield
    except (CommandError, pymysql.MySQLError) as error:
        contains(error, *words)
    else:
        raise Failure(f"expected an error with {words}, but there was none")


def until(what: str, probe: Callable[[], T], pause: float = 0.05) -> T:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (found := probe()):
        expect(time.monotonic() < deadline, f"timed out waiting until {what}")
        time.sleep(pause)
    return found


class Cases:
    """Plays all cases of a scenario, and fails at the end with every one that has failed."""

    def __init__(self) -> None:
        self.failures: list[str] = []

    @contextmanager
    def case(self, name: str) -> Iterator[None]:
        try:
            yield
        except (Failure, pymysql.MySQLError) as error:
            self.failures.append(f"{name}: {error}")

    def finish(self) -> None:
        expect(not self.failures, "\n".join(self.failures))
