"""The two kinds of client. Each runs in a process of its own, so that neither waits for the other's interpreter."""

import multiprocessing
import random
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from typing import Any, Self

import pymysql
from kit.expect import PATIENCE_SECONDS, expect
from kit.session import Session

Address = dict[str, Any]
# One round of a client, which is given its number.
Step = Callable[[Session, int], object]
ITEMS = 3000
STEADY_CLIENTS = 4
STEADY_PAUSE = 0.005
# As an application's user who loads the page again.
RETRY_PAUSE = 1.0
# The codes with which the client library reports a lost connection.
LOST = (0, 2003, 2006, 2013)
# What applications do after an error, before their next round.
Recovery = Callable[[Session], object]
RECOVERIES: dict[str, Recovery] = {
    "roll back": lambda it: it.run("ROLLBACK"),
    "begin anew": lambda _: None,
    "commit": lambda it: it.run("COMMIT"),
    "reconnect": lambda it: it.connection.close(),
    "switch autocommit": lambda it: it.run(f"SET autocommit = {random.randrange(2)}"),
    "ping": lambda it: it.connection.ping(reconnect=False),
    "send a cheap statement": lambda it: it.run("SELECT 1"),
    "read as everyone does": lambda it: point_read(it, 0),
}


@dataclass
class Outcome:
    # When each successful round began, and how long it took.
    rounds: list[tuple[float, float]] = field(default_factory=list)
    errors: Counter[int] = field(default_factory=Counter)
    messages: dict[int, str] = field(default_factory=dict)

    def between(self, start: float, end: float) -> tuple[float, float]:
        """The 99th percentile in milliseconds and the rate, of the rounds that were under way in this time."""
        times = sorted(took for began, took in self.rounds if start <= began + took and began < end)
        return (times[len(times) * 99 // 100] * 1000 if times else float("inf")), len(times) / (end - start)


class Clients:
    """Each repeats its step until `stop`, and draws what it does after an error. They are spread over the addresses, and have all logged in before `start`."""

    def __init__(self, addresses: list[Address], count: int, step: Step, pause: float = 0) -> None:
        self.pipe, theirs = multiprocessing.Pipe()
        self.process = multiprocessing.get_context("fork").Process(target=serve, args=(theirs, addresses, count, step, pause))
        self.process.start()
        self.receive()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.join()

    def receive(self) -> Any:
        expect(self.pipe.poll(PATIENCE_SECONDS), "the clients do not answer")
        return self.pipe.recv()

    def start(self) -> Self:
        self.pipe.send(None)
        return self

    def stop(self, patience: float = 0) -> Outcome:
        """Rounds that are under way get so many seconds to end. Their clients then disconnect."""
        self.pipe.send(patience)
        outcome = self.receive()
        self.__exit__()
        return outcome


def serve(pipe: Connection, addresses: list[Address], count: int, step: Step, pause: float) -> None:
    outcome, started, stopped = Outcome(), threading.Event(), threading.Event()

    def repeat(number: int, session: Session | None) -> None:
        started.wait()
        while not stopped.is_set():
            began = time.monotonic()
            try:
                session = session or Session(**addresses[number % len(addresses)])
                step(session, number)
            except pymysql.MySQLError as error:
                code = error.args[0]
                outcome.errors[code] += 1
                outcome.messages[code] = str(error)
                with suppress(pymysql.MySQLError):
                    if session and code not in LOST:
                        random.choice(list(RECOVERIES.values()))(session)
                session = session if session and session.connection.open else None
                stopped.wait(RETRY_PAUSE * random.uniform(0.5, 1.5))
            else:
                outcome.rounds.append((began, time.monotonic() - began))
                time.sleep(pause)

    sessions = [Session(**addresses[it % len(addresses)]) for it in range(count)]
    threads = [threading.Thread(target=repeat, args=it, daemon=True) for it in enumerate(sessions)]
    for thread in threads:
        thread.start()
    pipe.send(None)
    pipe.recv()
    started.set()
    deadline = pipe.recv() + time.monotonic()
    stopped.set()
    for thread in threads:
        thread.join(max(0, deadline - time.monotonic()))
    pipe.send(Outcome(list(outcome.rounds), Counter(outcome.errors), dict(outcome.messages)))


def point_read(session: Session, _: int) -> None:
    session.rows(f"SELECT price FROM items WHERE id = {random.randint(1, ITEMS)}")


def steady_step(session: Session, number: int) -> None:
    """A point read, or now and then a short transaction on a row of this client."""
    if random.random() < 0.9:
        point_read(session, number)
    else:
        session.run("BEGIN", f"UPDATE carts SET total = total + 1 WHERE id = {number + 1}", "COMMIT")


def steady(addresses: list[Address]) -> Clients:
    step = point_read if addresses[0]["database"].endswith("@replica") else steady_step
    return Clients(addresses, max(STEADY_CLIENTS, len(addresses)), step, STEADY_PAUSE).start()


def send_only(session: Session, sql: str) -> socket.socket:
    """Sends a statement without waiting for its answer."""
    session.connection._execute_command(pymysql.constants.COMMAND.COM_QUERY, sql)
    return session.connection._sock
