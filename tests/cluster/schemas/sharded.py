"""Shards an application's schema in place with the suggested vschema, and moves half of the shards to a second replica set.

Every table has the few rows of `real_schemas`, and those of SCENARIO_LARGE have many. These must have rows in every shard.
Afterwards the application's writes must act as on a plain server.
"""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pymysql
from kit.cluster import SECOND, USER, VTCTL_SECONDS_MAX, Cluster
from kit.expect import Failure, equal, expect, same_rows
from kit.names import quoted
from kit.session import Session
from kit.stage import Stage
from kit.workflow import Workflow

from cluster.fixtures.copies import plain_server

from .altered import PLAIN_SETTINGS, ROWS, SESSION, Application, value

BROKEN_KEY, UNSUPPORTED = {1062, 1451, 1452, 1761, 1762}, 1235
WRITES = 400
# Magento's four shards have 1,400 tables, which take minutes to create.
PATIENT = f"--timeout={VTCTL_SECONDS_MAX - 10}"
LARGE_TABLES, LARGE_ROWS = os.environ.get("SCENARIO_LARGE", "").split(), 4000
SHARDS = ("-20", "20-40", "40-80", "80-c0", "c0-")
SUGGEST_OPTIONS = os.environ.get("SCENARIO_SUGGEST", "").split()


def outcome(session: Session, sql: str) -> object:
    try:
        return session.run(sql)
    except pymysql.MySQLError as error:
        return "broken key" if error.args[0] in BROKEN_KEY else error.args[: 1 + (error.args[0] == UNSUPPORTED)]


class ShardedApplication(Application):
    refusals = 0

    def run(self, sql: str) -> None:
        found = outcome(self.session, sql)
        if isinstance(found, tuple) and found[0] == UNSUPPORTED:
            self.refusals += 1
            print(f"    refused: {sql:.100}: {found[1]:.250}")
        else:
            equal(found, outcome(self.plain, sql), f"the outcome of {sql:.200}")


def compare(application: Application) -> None:
    for table in application.tables:
        sql = f"SELECT * FROM {quoted(table)}"
        same_rows(application.session.rows(sql), application.plain.rows(sql), f"table {table}")


def enlarge(application: Application, table: str) -> None:
    """Adds rows. Each refers to the row with its number in a large parent, and to one of the few in any other."""
    parents = dict(
        application.plain.rows(
            "SELECT column_name, referenced_table_name FROM information_schema.key_column_usage "
            f"WHERE table_schema = DATABASE() AND table_name = '{table}' AND referenced_table_name IS NOT NULL"
        )
    )
    few = {quoted(column) for column, parent in parents.items() if parent not in LARGE_TABLES}

    def cell(column: str, kind: str, number: int) -> str:
        if kind in ("datetime", "timestamp"):
            return f"'2020-01-01' + INTERVAL {number} SECOND"
        if column in few or kind in ("date", "time"):
            return value(kind, 1 + number % ROWS)
        return f"'{number}'" if kind.endswith(("char", "text", "binary", "blob")) else value(kind, number)

    columns = application.columns[table]
    rows = ", ".join(f"({', '.join(cell(*it, number) for it in columns)})" for number in range(100, 100 + LARGE_ROWS))
    application.run(f"INSERT IGNORE INTO {quoted(table)} ({', '.join(it for it, _ in columns)}) VALUES {rows}")
    application.session.rows(f"ANALYZE TABLE {quoted(table)}")


def check_spread(application: Application, large: list[str]) -> None:
    shards = [application.stage.application(f"{application.name}:{it}") for it in SHARDS]
    for table in large:
        sql = f"SELECT COUNT(*) FROM {quoted(table)}"
        counts = [it.value(sql) for it in shards]
        print(f"    rows of {table} in the shards: {counts}")
        expect(all(counts) and sum(counts) == application.plain.value(sql), f"table {table} must be spread over all shards")


def record(application: Application, file: Path) -> None:
    """The workload reads one row of each table by its first column."""
    cluster, columns = application.stage.cluster, application.columns
    arguments = ("queries", "record", application.name, f"--user={USER}", "--for=3s", str(file))
    with ThreadPoolExecutor() as pool:
        recording = pool.submit(cluster.vtctl, *arguments, variables={"VT_PASSWORD": cluster.password})
        while not recording.done():
            for table, ((column, kind), *_) in columns.items():
                application.session.rows(f"SELECT * FROM {quoted(table)} WHERE {column} = {value(kind, 1)}")
        recording.result()


def carry_out(workflow: Workflow) -> None:
    workflow.options = (PATIENT,)
    workflow.switch_and_complete()


def shard(application: Application) -> dict[str, dict]:
    """Returns the vschema's entries."""
    stage, name = application.stage, application.name
    record(application, load := stage.cluster.folder / f"{name}.load")
    options = (f"--user={USER}", f"--load={load}", "--shards=4", "--sets=2")
    best = stage.cluster.vtctl("vschema", "suggest", name, *options, *SUGGEST_OPTIONS, variables={"VT_PASSWORD": stage.cluster.password})[0]
    print("".join(f"    {it}\n" for it in best["report"]["hints"] if "cannot be sharded" in it), end="")
    stage.cluster.vtctl("keyspace", "shard", name, "--shards=4", "--vschema=-", "--no-wait", stdin=json.dumps(best["vschema"]))
    carry_out(Workflow(stage.cluster, name))
    # The first shard has the tables that are not spread, and their programs. It is split, and is among those that move.
    split = stage.cluster.vtctl("shard", "split", f"{name}/-40", "--postpone", "--no-wait")
    for command in ("switch", "complete"):
        stage.cluster.vtctl("workflow", command, str(split["id"]), PATIENT)
    carry_out(stage.move(f"{name}/-20 {name}/20-40 {name}/40-80", SECOND))
    return best["vschema"]["tables"]


def play_schema(stage: Stage, socket: str, file: Path) -> str:
    application = ShardedApplication(stage, socket, file)
    application.run("SET foreign_key_checks = 0")
    for table in application.tables:
        application.run(application.insertion(table, list(range(1, ROWS + 1))))
    large = [it for it in application.tables if it in LARGE_TABLES]
    for table in large:
        enlarge(application, table)
    application.run("SET foreign_key_checks = 1")
    entries = shard(application)
    # A session that has stopped its clock keeps its server connection, and loses it when the first shard moves.
    application.session = stage.application(application.name)
    application.session.run(SESSION)
    compare(application)
    check_spread(application, large)
    same_rows(application.session.rows("SHOW FULL TABLES"), application.plain.rows("SHOW FULL TABLES"), "the tables and views")
    for table in application.dice.choices(application.tables, k=WRITES):
        application.write(table, application.relatives(table))
    compare(application)
    spread = [it for it in application.tables if "column_vindexes" in entries.get(it, {})]
    print(f"    not spread: {', '.join(it for it in application.tables if it not in spread):.1500}")
    return f"{len(spread)} of {len(application.tables)} tables are spread; {application.refusals} of {WRITES} writes were refused"


def play(cluster: Cluster, files: list[Path]) -> bool:
    is_right = True
    with plain_server(cluster, *PLAIN_SETTINGS) as socket:
        for file in files:
            try:
                with Stage(cluster) as stage:
                    print(f"{file.name}: {play_schema(stage, socket, file)}", flush=True)
            except (Failure, pymysql.MySQLError) as failure:
                is_right = False
                print(f"{file.name}: FAILED: {failure!s:.1500}", flush=True)
    return is_right
