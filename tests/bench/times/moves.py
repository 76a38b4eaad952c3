"""Measures a move by a clone beside one by a copy, and the pause of a switch. `tests/scripts/python bench.times moves MIB` starts it."""

import threading
import time
from statistics import median

from kit.cluster import SECOND
from kit.session import Session
from kit.stage import Stage

ROWS_PER_MIB, ROWS_PER_INSERT = 4096, 8192
SWITCHES = 20


def fill(session: Session, mib: int) -> None:
    session.run("CREATE TABLE t (id BIGINT PRIMARY KEY, n INT NOT NULL, k INT NOT NULL, pad VARBINARY(200), KEY (k))")
    session.run(f"SET cte_max_recursion_depth = {ROWS_PER_INSERT}")
    for first in range(0, mib * ROWS_PER_MIB, ROWS_PER_INSERT):
        numbers = f"WITH RECURSIVE s (i) AS (SELECT {first} UNION ALL SELECT i + 1 FROM s WHERE i + 1 < {first + ROWS_PER_INSERT})"
        session.run(f"INSERT INTO t {numbers} SELECT i, 0, CRC32(i) >> 1, RANDOM_BYTES(200) FROM s")


def seconds_until_ready(stage: Stage, keyspace: str, method: str) -> float:
    began = time.monotonic()
    stage.cluster.vtctl("shard", "move", keyspace, f"--to={SECOND}", f"--method={method}", "--postpone")
    return time.monotonic() - began


def pauses_ms(stage: Stage, keyspace: str) -> list[float]:
    """The longest write around each switch, forth and back in turn, of a client that writes every 10 ms."""
    session, longest, is_over = stage.application(keyspace), [0.0], threading.Event()

    def write() -> None:
        while not is_over.wait(0.01):
            began = time.monotonic()
            session.run("UPDATE t SET n = n + 1 WHERE id = 1")
            longest[-1] = max(longest[-1], (time.monotonic() - began) * 1000)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for command in ("switch", "back") * (SWITCHES // 2):
            longest.append(0.0)
            stage.cluster.vtctl("workflow", command, keyspace)
            time.sleep(1)
        if not writer.is_alive():
            raise RuntimeError("the writer has got an error")
    finally:
        is_over.set()
        writer.join()
    return longest[1:]


def measure(stage: Stage, mib: int) -> None:
    keyspace = stage.keyspace()
    fill(stage.application(keyspace), mib)
    stage.cluster.heal()
    cloned = seconds_until_ready(stage, keyspace, "clone")
    pauses = pauses_ms(stage, keyspace)
    for name, times in (("switch", pauses[::2]), ("back", pauses[1::2])):
        print(f"longest write of {len(times)} x {name}: median {median(times):.0f} ms, maximum {max(times):.0f} ms (goal: 500)", flush=True)
    stage.cluster.vtctl("workflow", "cancel", keyspace)
    copied = seconds_until_ready(stage, keyspace, "copy")
    print(f"{mib} MiB until ready: clone {cloned:.0f} s, copy {copied:.0f} s, ratio {copied / cloned:.1f} (goal: 5)")
