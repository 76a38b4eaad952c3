"""Every type of column and key comes through a copy unchanged, both in the first copy and by way of the binary log."""

import hashlib
import os
from concurrent.futures import ThreadPoolExecutor
from threading import Event

from kit.expect import Cases, equal, expect, fails, same_rows
from kit.stage import Stage, vschema_of
from kit.workflow import shard_schemas

from cluster.fixtures.samples import KEYS, Samples
from cluster.fixtures.shop import keyspace_id, shard_of
from cluster.fixtures.twins import Twins
from cluster.scenarios import scenario


@scenario()
def keys_of_every_type_and_collation_find_their_rows(stage: Stage) -> None:
    """Each key has a second column, so that chunks end between rows with the same first one. One workflow copies all tables."""
    twins, cases = Twins(stage), Cases()
    tables = {f"t{at}": kind for at, kind in enumerate(KEYS)}
    for table, kind in tables.items():
        pairs = ", ".join(f"({value}, {at}, {at})" for value in KEYS[kind] for at in range(13))
        twins.run(
            f"CREATE TABLE {table} (k {kind} NOT NULL, part INT, owner INT, n INT DEFAULT 0, PRIMARY KEY (k, part DESC))",
            f"INSERT INTO {table} (k, part, owner) VALUES {pairs}",
            f"CREATE TABLE {table}_alone (k {kind} NOT NULL UNIQUE, n INT DEFAULT 0)",
            f"INSERT INTO {table}_alone (k) VALUES {', '.join(f'({it})' for it in KEYS[kind])}",
        )
    workflow = stage.shard(twins.name, vschema_of(**dict.fromkeys(tables, ("owner", "hash"))))

    def change(number: int) -> None:
        for table in tables:
            twins.run(f"UPDATE {table} SET n = n + 1", f"DELETE FROM {table} WHERE part = {number}", f"UPDATE {table}_alone SET n = n + 1")

    workflow.wait("ready")
    change(1)
    workflow.do("switch")
    for table, kind in tables.items():
        with cases.case(f"{kind:.40} in the shards"):
            twins.check_shards(table)
            twins.check_shards(f"{table}_alone")
    change(2)
    workflow.do("back")
    for table, kind in tables.items():
        with cases.case(f"{kind:.40} on the way back"):
            twins.check(table)
            twins.check(f"{table}_alone")
    cases.finish()
    workflow.finish("cancel")


@scenario()
def keys_change_only_in_case_or_accent(stage: Stage) -> None:
    """To the primary key, `a`, `A` and `á` are one value. To the binary log they are three."""
    twins = Twins(stage)
    twins.run(
        "CREATE TABLE word (k VARCHAR(9) COLLATE utf8mb4_0900_ai_ci PRIMARY KEY, n INT)",
        f"INSERT INTO word VALUES {', '.join(f'''('{'aAábB'[it % 5]}{it}', {it})''' for it in range(3000))}",
    )
    changes = ("UPDATE word SET k = UPPER(k)", "UPDATE word SET k = REPLACE(k, 'A', 'á'), n = n + 1", "DELETE FROM word WHERE n % 7 = 0")
    workflow = twins.alter("word", "MODIFY k VARCHAR(99) COLLATE utf8mb4_0900_ai_ci, ADD fresh INT")
    twins.run(*changes)
    workflow.wait("ready")
    twins.run("BEGIN", "UPDATE word SET k = LOWER(k)", *changes, "COMMIT")
    workflow.switch_and_complete()
    twins.alter_twin("word", "MODIFY k VARCHAR(99) COLLATE utf8mb4_0900_ai_ci, ADD fresh INT")
    twins.check("word")

    workflow = stage.shard(twins.name, vschema_of(word=("k", "unicode_loose_xxhash")))
    workflow.wait("ready")
    twins.run(*changes)
    workflow.switch_and_complete()
    expect(all(twins.check_shards("word")), "a shard is empty")
    for number in range(0, 3000, 29):
        sql = f"SELECT k, n FROM word WHERE k = '{'aaabb'[number % 5]}{number}'"
        equal(twins.session.rows(sql), twins.twin_session.rows(sql), sql)


@scenario()
def binary_sharding_keys_end_in_zeros(stage: Stage) -> None:
    """The binary log cuts the zeros off a BINARY(16), but the vindex has to hash all 16 bytes."""
    twins = Twins(stage)

    def insert(numbers: range) -> str:
        return f"INSERT INTO device (k) VALUES {', '.join(f'''(x'{it:02x}{'ff' * (it % 16)}')''' for it in numbers)}"

    twins.run("CREATE TABLE device (k BINARY(16) PRIMARY KEY, n INT DEFAULT 0)", insert(range(80)))
    workflow = stage.shard(twins.name, vschema_of(device=("k", "binary_md5")))
    workflow.wait("ready")
    twins.run(insert(range(80, 160)), "UPDATE device SET n = 1 WHERE k < x'20'", "DELETE FROM device WHERE k > x'90'")
    workflow.do("switch")
    twins.run(insert(range(160, 240)))
    for number, rows in enumerate(twins.check_shards("device")):
        for key, _ in rows:
            equal(shard_of(hashlib.md5(key, usedforsecurity=False).digest()), number, f"the shard of {key.hex()}")
            equal(twins.session.column(f"SELECT k FROM device WHERE k = x'{key.hex()}'"), [key], "the router's answer")
    workflow.back_and_cancel()
    twins.check("device")


@scenario()
def every_column_type_survives_both_ways(stage: Stage) -> None:
    twins, samples = Twins(stage), Samples(stage.cluster.version)
    tables = ("sample", "everywhere")
    for table in tables:
        twins.run(samples.create(table), samples.insert(table, range(40)))

    def change(first: int) -> None:
        for table in tables:
            twins.run(samples.insert(table, range(first, first + 20)), f"UPDATE {table} SET n = n + 1 WHERE id % 2 = 0")

    workflow = twins.alter("sample", "MODIFY n BIGINT NOT NULL DEFAULT 0, ADD fresh INT FIRST")
    workflow.wait("ready")
    change(100)
    workflow.do("switch")
    change(200)
    workflow.do("diff")
    workflow.back_and_cancel()
    twins.check("sample")

    vschema = vschema_of(sample=("id", "hash"))
    vschema["tables"]["everywhere"] = {"type": "reference"}
    workflow = stage.shard(twins.name, vschema)
    workflow.wait("ready")
    change(300)
    workflow.do("switch")
    twins.check_shards("sample")
    twins.check_shards("everywhere", is_reference=True)
    change(400)
    workflow.do("diff")
    workflow.back_and_cancel()
    for table in tables:
        twins.check(table)


@scenario()
def times_survive_the_night_when_the_clocks_go_back(stage: Stage) -> None:
    """The servers are in Central Europe, where 02:30 comes twice in October and never in March."""
    twins, cases = Twins(stage), Cases()
    equal(twins.admin.value("SELECT HOUR(FROM_UNIXTIME(0))"), 1, "the servers' offset from UTC")
    times = ["2026-10-25 00:30:00", "2026-10-25 01:30:00", "2026-03-29 00:59:59", "2026-03-29 01:00:00", "2026-07-01 12:00:00"]
    changes = ("MODIFY a TIMESTAMP(6) NULL", "MODIFY a DATETIME", "MODIFY b TIMESTAMP NULL", "MODIFY a VARCHAR(30)", "MODIFY a BIGINT")
    for number, clauses in enumerate(changes):
        table = f"t{number}"
        with cases.case(clauses):
            rows = ", ".join(f"({at}, '{it}', '{it}', '{it}', 0)" for at, it in enumerate(times * 2))
            twins.run(
                f"CREATE TABLE {table} (id INT PRIMARY KEY, a TIMESTAMP NULL, b DATETIME, untouched TIMESTAMP(2) NULL, n INT)",
                f"INSERT INTO {table} VALUES {rows}",
            )
            if number > 0:
                # The conversion needs the server's zone, in which the other TIMESTAMP columns would move.
                with fails("daylight saving time"):
                    twins.alter(table, clauses)
                twins.run(f"ALTER TABLE {table} DROP untouched" + (", DROP a" if "MODIFY b" in clauses else ""))
            workflow = twins.alter(table, clauses)
            workflow.wait("ready")
            twins.run(f"UPDATE {table} SET n = 1 WHERE id < 5")
            workflow.do("switch")
            # A TIMESTAMP that stays one keeps its instant. ALTER TABLE does that only in UTC.
            zone = "+00:00" if number == 0 else "SYSTEM"
            twins.twin_session.run(f"SET time_zone = '{zone}'", f"ALTER TABLE {table} {clauses}", "SET time_zone = '+00:00'")
            twins.check(table)
    cases.finish()


@scenario()
def a_large_table_of_every_type_is_altered_and_sharded(stage: Stage) -> None:
    twins, samples = Twins(stage), Samples(stage.cluster.version)
    rows, count = int(os.environ.get("SCENARIO_ROWS", "200000")), 100
    twins.run(samples.create("sample"), samples.insert("sample", range(count)))
    while count < rows:
        more = min(count, rows - count, 25_000)
        twins.run(f"INSERT INTO sample (id, {samples.columns}) SELECT id + {count}, {samples.columns} FROM sample WHERE id < {more}")
        count += more
    is_over = Event()

    def write() -> int:
        rounds = 0
        while not is_over.wait(0.05):
            key, rounds = rounds * 7919 % rows, rounds + 1
            twins.run(
                f"UPDATE sample SET n = n + 1 WHERE id IN ({key}, {rows - key})",
                f"DELETE FROM sample WHERE id = {key + 1}",
                samples.insert("sample", range(rows + rounds, rows + rounds + 1)),
            )
        return rounds

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        try:
            # The table is large enough for a workflow without being told.
            name = stage.apply(twins.name, "ALTER TABLE sample MODIFY n BIGINT NOT NULL DEFAULT 0")["workflows"][0]
            stage.cluster.vtctl("workflow", "complete", name)
            workflow = stage.shard(twins.name, vschema_of(sample=("id", "hash")))
            workflow.do("pace", "fast")
            workflow.wait("ready")
            workflow.switch_and_complete()
        finally:
            is_over.set()
        expect(writing.result() > 0, "nothing was written")
    twins.alter_twin("sample", "MODIFY n BIGINT NOT NULL DEFAULT 0")
    twins.check_shards("sample", is_digested=True)
    for number, schema in enumerate(shard_schemas(twins.name)):
        sampled = twins.admin.rows(f"SELECT id FROM `{schema}`.sample WHERE id % 10 = 0 OR id > {rows}")
        same_rows(sampled, [it for it in sampled if shard_of(keyspace_id(it[0])) == number], f"the rows that belong in {schema}")
    twins.run("DROP TABLE sample")
