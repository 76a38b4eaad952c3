"""Kills and freezes processes. `network` has the faults of links."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from .expect import expect


def send(name: str, pids: list[int]) -> subprocess.CompletedProcess[str]:
    return subprocess.run([Path(__file__).with_name("send-signal"), name, *map(str, pids)], capture_output=True, text=True, check=False, timeout=90)


def deliver(name: str, pids: list[int]) -> None:
    if pids:
        done = send(name, pids)
        expect(done.returncode == 0, done.stderr)


def kill(pids: list[int]) -> None:
    """Returns once the processes have ended."""
    deliver("KILL", pids)


@contextmanager
def frozen(pids: list[int]) -> Iterator[Callable[[], object]]:
    """Yields the function that lets the processes go on early. They may have been killed by then."""
    try:
        deliver("STOP", pids)
        yield lambda: send("CONT", pids)
    finally:
        send("CONT", pids)
