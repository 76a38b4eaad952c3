"""Measures checked reads beside unchecked ones, alternately on one cluster. `tests/scripts/python bench.times reads` starts it."""

import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import mean, median

from cluster.fixtures.bank import (
    SETS,
    TRANSFERS,
    Bank,
    require_atomic_commits,
    transfer,
)
from kit.cluster import MAIN, SECOND
from kit.metrics import snapshot_counts
from kit.session import Session
from kit.stage import Stage

MODES = ("off", "strict")
TOTAL = "SELECT SUM(balance) FROM accounts"
WRITERS, COMMITS_PER_SECOND, TURN_SECONDS = 4, 250, 4


def timed(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return (time.perf_counter() - began) * 1000


def quiet_ms(stage: Stage, bank: Bank, *statements: str) -> list[float]:
    sessions, times = [stage.application(bank.keyspace) for _ in MODES], ([], [])
    for session, mode in zip(sessions, MODES, strict=True):
        session.run(f"SET vitrail_snapshot = '{mode}'")
    for side in (0, 1) * 2000:
        times[side].append(timed(lambda side=side: sessions[side].run(*statements)))
    return [median(it) for it in times]


def router_ms(stage: Stage, bank: Bank, *statements: str) -> list[float]:
    """The CPU time of the router's threads for a hundred rounds."""
    tasks = Path(f"/proc/{stage.cluster.pid(f'agent-{min(stage.cluster.routers)}')}/task")
    threads = [it / "schedstat" for it in tasks.iterdir() if (it / "comm").read_text().startswith("router")]
    session, times = stage.application(bank.keyspace), ([], [])
    for side in (0, 1) * 200:
        session.run(f"SET vitrail_snapshot = '{MODES[side]}'")
        before = sum(int(it.read_text().split()[0]) for it in threads)
        session.run(*statements * 100)
        times[side].append((sum(int(it.read_text().split()[0]) for it in threads) - before) / 1e6)
    return [median(it) for it in times]


def commit_ms(stage: Stage, bank: Bank) -> list[float]:
    """Without their table, the statement for the marks fails at once, and the commit goes on."""
    session, admins, times = stage.application(bank.keyspace), [stage.admin(stage.cluster.primary(it)) for it in SETS], ([], [])
    names = ("vitrail.commit_marks", "vitrail.hidden_marks")
    for side in (0, 1) * 20:
        for admin in admins:
            admin.run(f"RENAME TABLE {names[side]} TO {names[1 - side]}")
        for _ in range(50):
            session.run("BEGIN", *transfer(next(TRANSFERS), bank.ids[MAIN][0], bank.ids[SECOND][0]))
            times[side].append(timed(lambda: session.run("COMMIT")))
    return [median(it) for it in times]


def write(session: Session, accounts: list[list[int]], is_over: threading.Event) -> list[float]:
    """Commits at its share of the rate, at random moments, as long as it can keep up."""
    times, due = [], time.monotonic()
    while not is_over.wait(max(0, due - time.monotonic())):
        due += random.expovariate(COMMITS_PER_SECOND / WRITERS)
        session.run("BEGIN", *(f"UPDATE accounts SET balance = balance {sign} 1 WHERE id = {random.choice(it)}" for sign, it in zip("+-", accounts, strict=True)))
        times.append(timed(lambda: session.run("COMMIT")))
    return times


def beside_commits(stage: Stage, bank: Bank) -> list[tuple[float, float, float]]:
    """For each mode, the mean time of a read and of a commit, and the commits in a second."""
    reader, writers = stage.application(bank.keyspace), [stage.application(bank.keyspace) for _ in range(WRITERS)]
    reads, commits = ([], []), ([], [])
    for side in (0, 1) * 4:
        reader.run(f"SET vitrail_snapshot = '{MODES[side]}'")
        is_over, end = threading.Event(), time.monotonic() + TURN_SECONDS
        with ThreadPoolExecutor(WRITERS) as pool:
            running = [pool.submit(write, it, [ids[at::WRITERS] for ids in bank.ids.values()], is_over) for at, it in enumerate(writers)]
            while time.monotonic() < end:
                reads[side].append(timed(lambda: reader.run(TOTAL)))
                time.sleep(random.expovariate(100))
            is_over.set()
        commits[side].extend(ms for it in running for ms in it.result())
    return [(mean(reads[it]), mean(commits[it]), len(commits[it]) / (4 * TURN_SECONDS)) for it in (0, 1)]


def measure(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage)
    point = f"SELECT balance FROM accounts WHERE id = {bank.ids[MAIN][0]}"

    def show(title: str, unit: str, figures: list[float], ratio: float | None = None, goal: str = "-") -> None:
        print(f"{title:<62}{figures[0]:>8.2f} {unit}{figures[1]:>8.2f} {unit}{figures[1] / figures[0] if ratio is None else ratio:>7.2f}  {goal}", flush=True)

    print(f"{'':<62}{'unchecked':>11}{'checked':>11}{'ratio':>7}  goal")
    show("a trusted transaction on one replica set", "ms", quiet_ms(stage, bank, "BEGIN", point, "COMMIT"))
    show("the router's CPU time for 100 trusted transactions", "ms", router_ms(stage, bank, "BEGIN", point, "COMMIT"), goal="<=1.01")
    show("a sum over two replica sets", "ms", quiet_ms(stage, bank, TOTAL))
    show("a transaction with that sum", "ms", quiet_ms(stage, bank, "BEGIN", TOTAL, "COMMIT"))
    show("an atomic commit, without and with marks", "ms", commit_ms(stage, bank), goal="<=1.05")
    before = snapshot_counts(stage.cluster)
    reads, commits, rates = map(list, zip(*beside_commits(stage, bank), strict=True))
    show("the sum beside conflicting commits; its wait, in commit times", "ms", reads, (reads[1] - reads[0]) / commits[0], "<=0.5")
    show("the time of those commits", "ms", commits)
    show("their rate", "/s", rates, goal=">=0.8")
    counts = snapshot_counts(stage.cluster) - before
    print("For each check of those sums:", ", ".join(f"{count / counts['checks']:.2f} {name}" for name, count in sorted(counts.items())))
