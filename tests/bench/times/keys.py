"""Measures what keys cost a write, alternately with the same write without them. `tests/scripts/python bench.times keys` starts it."""

import itertools
import json
import time
from pathlib import Path
from statistics import median

from kit.cluster import MAIN, SECOND, USER
from kit.expect import equal
from kit.session import HOST, Session
from kit.stage import Stage, vschema_of

INSERTS, RUN, PARENTS, CASCADE_ROWS = 1000, 50, 200, 1_000_000
CASCADE_SECONDS_MAX = 1800
# Each table's further definitions, its sharding column, and the goal on one replica set and on two.
TABLES = {
    "plain": ("KEY (parent), KEY (code)", "id", (1, 1)),
    "within_shard": ("KEY (code), FOREIGN KEY (parent) REFERENCES parent (id)", "parent", (1, 1)),
    "foreign_key": ("KEY (code), FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE", "id", (2, 3)),
    "unique_key": ("KEY (parent), UNIQUE (code)", "id", (2, 3)),
}


def create(stage: Stage, sets: tuple[str, ...], shards: int) -> Session:
    name = stage.keyspace("--sharded", f"--shards={shards}", *(f"--replica-set={it}" for it in sets))
    vschema = vschema_of(parent=("id", "hash"), leaf=("id", "hash"), **{table: (it[1], "hash") for table, it in TABLES.items()})
    stage.cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema))
    session = stage.application(name, stage.cluster.primary())
    session.run("CREATE TABLE parent (id INT PRIMARY KEY)", f"INSERT INTO parent VALUES {', '.join(f'({it})' for it in range(PARENTS))}")
    for table, (keys, column, _) in TABLES.items():
        session.run(f"CREATE TABLE {table} (id INT, parent INT NOT NULL, code INT, PRIMARY KEY ({'parent, ' * (column == 'parent')}id), {keys})")
    return session


def insert_ms(session: Session) -> dict[tuple[str, bool], float]:
    """The time by table, and by whether the row's parent is in the other half of the shards, as a second replica set has."""
    times: dict[tuple[str, bool], list[float]] = {it: [] for it in itertools.product(TABLES, (False, True))}
    is_high = [session.value(f"SELECT keyspace_id FROM hash WHERE id = {it}")[0] >= 0x80 for it in range(INSERTS)]
    parents = {half: [it for it in range(PARENTS) if is_high[it] == half] for half in (False, True)}
    # The tables take turns in runs, because what the router does after an answer delays the next statement.
    for first, table in itertools.product(range(0, INSERTS, RUN), TABLES):
        for number in range(first, first + RUN):
            is_far = number % 2 == 0
            choice, began = parents[is_high[number] != is_far], time.monotonic()
            session.run(f"INSERT INTO {table} VALUES ({number}, {choice[number % len(choice)]}, {number})")
            times[table, is_far].append(time.monotonic() - began)
    return {kind: median(it) * 1000 for kind, it in times.items()}


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def cascade(stage: Stage, session: Session) -> None:
    """The children have a key of their own that spans shards, so the router has to read them all."""
    session.run("CREATE TABLE leaf (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES foreign_key (id) ON DELETE CASCADE)")
    for first in range(INSERTS, INSERTS + CASCADE_ROWS, 5000):
        session.run(f"INSERT INTO foreign_key VALUES {', '.join(f'({it}, 0, 0)' for it in range(first, first + 5000))}")
    agent = stage.cluster.pid(f"agent-{stage.cluster.primary()}")
    # This resets the peak of the process's memory to its present use.
    Path(f"/proc/{agent}/clear_refs").write_text("5")
    before, began = peak_mib(agent), time.monotonic()
    cluster = stage.cluster
    address = {"host": HOST, "port": cluster.routers[cluster.primary()], "user": USER, "password": cluster.password}
    with Session(**address, database=session.value("SELECT DATABASE()"), read_timeout=CASCADE_SECONDS_MAX) as patient:
        patient.run("DELETE FROM within_shard", "DELETE FROM parent WHERE id = 0")
    equal(session.value("SELECT COUNT(*) FROM foreign_key WHERE parent = 0"), 0, "the children that are left")
    print(f"a cascade over {CASCADE_ROWS} rows: {time.monotonic() - began:.0f} s, the agent's memory grew from {before} to {peak_mib(agent)} MiB; goal 64 more")


def measure(stage: Stage) -> None:
    print(f"{'INSERT':<14}{'shards':>7}{'sets':>5}{'time':>10}{'ratio':>7}{'near parent':>13}{'far parent':>12}  goal")
    for shards, sets in itertools.product((4, 16), ((MAIN,), (MAIN, SECOND))):
        session = create(stage, sets, shards)
        times = insert_ms(session)
        means = {it: (times[it, False] + times[it, True]) / 2 for it in TABLES}
        for table, (*_, goals) in TABLES.items():
            ratio, near, far = (it / means["plain"] for it in (means[table], times[table, False], times[table, True]))
            print(f"{table:<14}{shards:>7}{len(sets):>5}{means[table]:>7.2f} ms{ratio:>7.2f}{near:>13.2f}{far:>12.2f}  {goals[len(sets) - 1]}", flush=True)
    cascade(stage, session)
