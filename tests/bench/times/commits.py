"""Measures atomic commits beside commits in turn, alternately on one cluster. `tests/scripts/python bench.times commits` starts it."""

import itertools
import time
from statistics import median

from cluster.fixtures.bank import (
    SETS,
    TRANSFERS,
    Bank,
    Tellers,
    require_atomic_commits,
    transfer,
)
from kit.cluster import MAIN, SECOND
from kit.stage import Stage

MODES = ("multi", "twopc")
COMMITS, SWITCHOVERS = 500, 10


def commit_ms(stage: Stage, bank: Bank, ends: tuple[int, int], reads: list[str]) -> dict[str, float]:
    """The median time of COMMIT for one client."""
    session, times = stage.application(bank.keyspace), {mode: [] for mode in MODES}
    for mode in MODES * COMMITS:
        session.run(f"SET transaction_mode = '{mode}'", "BEGIN", *transfer(next(TRANSFERS), *ends), *reads)
        began = time.monotonic()
        session.run("COMMIT")
        times[mode].append(time.monotonic() - began)
    return {mode: median(it) * 1000 for mode, it in times.items()}


def pause_ms(stage: Stage, bank: Bank) -> dict[str, float]:
    """The longest time without a commit of four clients, as the median of several switchovers."""
    pauses = {mode: [] for mode in MODES}
    for name, mode in itertools.product(SETS * (SWITCHOVERS // 2), MODES):
        with Tellers(bank, 4, pause=0.005, mode=mode) as tellers:
            tellers.go_on(100)
            first = len(tellers.times)
            stage.cluster.vtctl("replica-set", "switchover", name)
            tellers.go_on()
        ends = sorted(it[0] for it in tellers.times[first - 1 :])
        pauses[mode].append(max(later - earlier for earlier, later in itertools.pairwise(ends)))
        stage.cluster.heal()
    return {mode: median(it) * 1000 for mode, it in pauses.items()}


def measure(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage, 20_000)
    here, there = bank.ids[MAIN], bank.ids[SECOND]
    print(f"{'':<52}{'multi':>10}{'twopc':>10}{'ratio':>7}  goal")
    for title, goal, measured in [
        ("COMMIT, writes to two replica sets", 2.2, lambda: commit_ms(stage, bank, (here[0], there[0]), [])),
        ("COMMIT, writes to one and reads from both", 1.0, lambda: commit_ms(stage, bank, (here[0], here[1]), [f"SELECT * FROM accounts WHERE id = {there[0]}"])),
        ("pause of a switchover under such commits", 1.2, lambda: pause_ms(stage, bank)),
    ]:
        multi, twopc = measured().values()
        print(f"{title:<52}{multi:>7.2f} ms{twopc:>7.2f} ms{twopc / multi:>7.2f}  {goal}", flush=True)
