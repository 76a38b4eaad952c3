"""Measures what keys cost a write, alternately with the same write without them. `run --time-keys` starts it."""

import itertools
import json
import time
from pathlib import Path
from statistics import median

from .cluster import MAIN, SECOND, USER
from .expect import equal
from .session import HOST, Session
from .stage import Stage, vschema_of

INSERTS, PARENTS, CASCADE_ROWS = 500, 200, 1_000_000
CASCADE_SECONDS_MAX = 1800
# Each table's further definitions, its sharding column, and the goal on one replica set and on two.
TABLES = {
    "plain": ("KEY (parent), KEY (code)", "id", ""),
    "within_shard": ("KEY (code), FOREIGN KEY (parent) REFERENCES parent (id)", "parent", "1 and 1"),
    "foreign_key": ("KEY (code), FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE", "id", "2 and 3"),
    "unique_key": ("KEY (parent), UNIQUE (code)", "id", "2 and 3"),
}


def create(stage: Stage, sets: tuple[str, ...]) -> Session:
    name = stage.keyspace("--sharded", "--shards=16", *(f"--replica-set={it}" for it in sets))
    vschema = vschema_of(parent=("id", "hash"), leaf=("id", "hash"), **{table: (it[1], "hash") for table, it in TABLES.items()})
    stage.cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema))
    session = stage.application(name, stage.cluster.primary())
    session.run("CREATE TABLE parent (id INT PRIMARY KEY)", f"INSERT INTO parent VALUES {', '.join(f'({it})' for it in range(PARENTS))}")
    for table, (keys, column, _) in TABLES.items():
        session.run(f"CREATE TABLE {table} (id INT, parent INT NOT NULL, code INT, PRIMARY KEY ({'parent, ' * (column == 'parent')}id), {keys})")
    return session


def insert_ms(session: Session) -> dict[str, float]:
    times: dict[str, list[float]] = {it: [] for it in TABLES}
    for number, table in itertools.product(range(INSERTS), TABLES):
        began = time.monotonic()
        session.run(f"INSERT INTO {table} VALUES ({number}, {number * 7 % PARENTS}, {number})")
        times[table].append(time.monotonic() - began)
    return {table: median(it) * 1000 for table, it in times.items()}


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
    print(f"a cascade over {CASCADE_ROWS} rows: {time.monotonic() - began:.0f} s, {peak_mib(agent) - before} MiB more in the agent; goal 64")


def measure(stage: Stage) -> None:
    sessions = [create(stage, it) for it in ((MAIN,), (MAIN, SECOND))]
    one, two = (insert_ms(it) for it in sessions)
    print(f"{'INSERT':<14}{'one set':>10}{'ratio':>7}{'two sets':>11}{'ratio':>7}  goal")
    for table, (*_, goal) in TABLES.items():
        print(f"{table:<14}{one[table]:>7.2f} ms{one[table] / one['plain']:>7.2f}{two[table]:>8.2f} ms{two[table] / two['plain']:>7.2f}  {goal}", flush=True)
    cascade(stage, sessions[1])
