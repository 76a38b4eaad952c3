"""Random graphs of keys over two replica sets. KEY_STATEMENTS is the number of statements, and KEY_SEED the first seed."""

import json
import os
import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pymysql
from kit.cluster import MAIN
from kit.expect import Failure, equal, expect, same_rows
from kit.session import Session
from kit.stage import Stage

from cluster.fixtures.key_graphs import Graph
from cluster.scenarios import scenario

STATEMENTS = int(os.environ.get("KEY_STATEMENTS", "3000"))
STATEMENTS_PER_GRAPH = 1000
# One graph alone mostly waits for answers.
GRAPHS_AT_ONCE, GRAPHS_PER_REPORT = 3, 10
# Each statement's outcome is compared, but all rows only after so many. 1 finds the statement that has caused a difference.
COMPARE_EVERY = int(os.environ.get("KEY_COMPARE_EVERY", "10"))
# If a statement breaks several keys, which error comes first depends on MySQL's order of indexes.
BROKEN_KEY = {1062, 1451, 1452, 1761, 1762}
UNSUPPORTED, LOCK_WAIT, DEADLOCK = 1235, 1205, 1213
FAILED_GRAPHS = "failed graphs"


def seeds() -> range:
    first = int(os.environ.get("KEY_SEED") or random.randrange(1 << 30))
    print(f"    seeds from {first}", flush=True)
    return range(first, first + max(1, STATEMENTS // STATEMENTS_PER_GRAPH))


def spread_keyspace(stage: Stage, vschema: dict[str, object]) -> str:
    """Four shards on two replica sets."""
    name = stage.keyspace("--sharded", "--shards=4", "--replica-set", MAIN, "--replica-set", "second")
    stage.cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema))
    return name


def create(stage: Stage, graph: Graph) -> tuple[str, list[Session]]:
    """Returns the keyspace, and a session at each of two routers."""
    name = spread_keyspace(stage, graph.vschema())
    sessions = [stage.application(name, it) for it in list(stage.cluster.routers)[:2]]
    sessions[0].run(*graph.definitions(), *graph.lookups())
    return name, sessions


def outcome(session: Session, sql: str) -> tuple[str, object]:
    try:
        return "changed", session.run(sql)
    except pymysql.MySQLError as error:
        return ("broken key", None) if error.args[0] in BROKEN_KEY else ("error", error.args)


def compare(graph: Graph, session: Session, plain: Session, subject: str) -> None:
    sql = " UNION ALL ".join(f"SELECT '{it.name}', t.* FROM {it.name} t" for it in graph.tables)
    same_rows(session.rows(sql), plain.rows(sql), subject)


def play_graph(stage: Stage, seed: int) -> Counter[str]:
    """Returns how many statements had each outcome."""
    graph, counts = Graph(seed), Counter[str]()
    (name, sessions), twin = create(stage, graph), stage.keyspace()
    plain, session, is_open = stage.application(twin), sessions[0], False
    plain.run(*graph.definitions())
    for number in range(STATEMENTS_PER_GRAPH):
        draw = graph.dice.random()
        if not is_open:
            session = graph.dice.choice(sessions)
        if draw < 0.05:
            compare(graph, session, plain, f"statement {number} of seed {seed}, in {graph.tables}")
            sql, is_open = (graph.dice.choice(["COMMIT", "COMMIT", "ROLLBACK"]) if is_open else "BEGIN"), not is_open
            session.run(sql)
            plain.run(sql)
            continue
        is_ddl = draw > 0.99 and not is_open
        sql, table = graph.alter() if is_ddl else graph.write()
        subject = f"statement {number} of seed {seed}, {sql}, in {graph.tables}"
        found = outcome(session, sql)
        if found[0] == "error" and found[1][0] == UNSUPPORTED:
            counts[f"refused: {found[1][1][:110]}"] += 1
        else:
            wanted = outcome(plain, sql)
            equal(found[: 2 - is_ddl], wanted[: 2 - is_ddl], subject)
            counts[found[0]] += 1
            counts["of these were DDL"] += is_ddl
            if is_ddl and found[0] == "changed":
                graph.replace(table)
        if number % COMPARE_EVERY == 0:
            compare(graph, session, plain, subject)
    session.run("COMMIT")
    plain.run("COMMIT")
    compare(graph, sessions[0], plain, f"the end of seed {seed}")
    check_keys(graph, sessions[1], seed)
    for keyspace in (name, twin):
        stage.cluster.vtctl("keyspace", "delete", keyspace, "--force", "--purge")
    return counts


def check_keys(graph: Graph, session: Session, seed: int) -> None:
    rows = {it.name: session.rows(f"SELECT id, name, a, b FROM {it.name}") for it in graph.tables}
    for table in graph.tables:
        own, subject = rows[table.name], f"{table} with seed {seed}"
        names = [it[1].lower() for it in own if it[1] and table.is_name_unique]
        equal((len({it[0] for it in own}), len(set(names))), (len(own), len(names)), f"distinct ids and names in {subject}")
        for key in table.keys.values():
            values = {it[2 if key.column == "a" else 3] for it in own}
            equal(values - {None} - {it[0] for it in rows[key.parent]}, set(), f"orphans by column {key.column} in {subject}")
        for name in names:
            equal(len(session.rows(f"SELECT 1 FROM {table.name} WHERE name = '{name}'")), 1, f"rows found by '{name}' in {subject}")


@scenario(own_cluster=(2, 2))
def random_keys_over_shards_act_as_on_one_server(stage: Stage) -> None:
    def play(seed: int) -> Counter[str]:
        try:
            with Stage(stage.cluster) as own:
                return play_graph(own, seed)
        except (Failure, pymysql.MySQLError) as failure:
            print(f"    seed {seed} FAILED: {failure}", flush=True)
            return Counter([FAILED_GRAPHS])

    counts: Counter[str] = Counter()
    with ThreadPoolExecutor(GRAPHS_AT_ONCE) as pool:
        for done, its_counts in enumerate(pool.map(play, seeds()), 1):
            counts += its_counts
            if done % GRAPHS_PER_REPORT == 0:
                print(f"    {done} graphs, of which {counts[FAILED_GRAPHS]} have failed", flush=True)
    print("".join(f"    {count} {what}\n" for what, count in counts.most_common()), end="", flush=True)
    equal(counts[FAILED_GRAPHS], 0, FAILED_GRAPHS)
    expect(counts["changed"] and counts["broken key"], "statements must both succeed and fail")
    stage.cluster.heal()
    expect(stage.cluster.is_intact(), "all replicas must have applied the writes")


def write_at_random(session: Session, statements: list[str]) -> None:
    for number, sql in enumerate(statements):
        if number % 6 == 0:
            session.run("COMMIT", "BEGIN")
        elif number % 6 == 3:
            session.run("COMMIT")
        found = outcome(session, sql)
        expect(found[0] != "error" or found[1][0] in (UNSUPPORTED, LOCK_WAIT, DEADLOCK), f"{sql}: {found}")
    session.run("COMMIT")


@scenario(own_cluster=(2, 2))
def concurrent_sessions_leave_no_orphan_and_no_duplicate(stage: Stage) -> None:
    for seed in seeds():
        graph = Graph(seed)
        with Stage(stage.cluster) as own:
            name, sessions = create(own, graph)
            sessions.append(own.application(name))
            for session in sessions:
                session.run(f"SET SESSION TRANSACTION ISOLATION LEVEL {graph.dice.choice(['READ COMMITTED', 'REPEATABLE READ'])}")
            for _ in range(4):
                work = [[graph.write()[0] for _ in range(STATEMENTS_PER_GRAPH // 12)] for _ in sessions]
                with ThreadPoolExecutor() as pool:
                    list(pool.map(write_at_random, sessions, work))
                check_keys(graph, sessions[0], seed)
            stage.cluster.vtctl("keyspace", "delete", name, "--force", "--purge")
