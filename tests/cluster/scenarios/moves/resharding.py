"""A sharded keyspace gets other sharding keys, other lookups, or another number of shards."""

import json
import os
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any

from kit.cluster import MAIN, SECOND
from kit.expect import equal, expect, fails, same_rows, until
from kit.faults import kill
from kit.session import Session
from kit.stage import Stage, vschema_of
from kit.workflow import Workflow

from cluster.fixtures.holds import inside_switch
from cluster.fixtures.samples import Samples
from cluster.fixtures.shop import LARGE, Shop, keyspace_id, vschema
from cluster.fixtures.twins import Twins, dump
from cluster.fixtures.writers import COLUMNS
from cluster.scenarios import scenario

SHARDED = ("--sharded", "--shards=4", "--replica-set", MAIN)
# The sharding columns of `item` and `ledger`, and the columns of `item` that have a lookup.
Keys = tuple[str, str, tuple[str, ...]]
BY_OWNER: Keys = ("owner", "owner", ("id", "token"))
BY_ID: Keys = ("id", "serial", ("token", "owner"))


def vschema_by_id() -> dict[str, Any]:
    """The lookup on `id` goes, that on `token` stays, and one on `owner` is new."""
    document = vschema()
    document["vindexes"]["item_owners"] = {"type": "lookup", "owner": "item", "params": {"table": "item_owners", "from": "owner", "to": "place"}}
    del document["vindexes"]["item_ids"], document["tables"]["item_ids"]
    lookups = [{"column": it, "name": f"item_{it}s"} for it in BY_ID[2]]
    document["tables"] |= vschema_of(ledger=("serial", "hash"), item_owners=("owner", "hash"))["tables"]
    document["tables"]["item"] = {"column_vindexes": [{"column": "id", "name": "hash"}, *lookups]}
    return document


def shard(stage: Stage, keyspace: str, *options: str, document: dict[str, Any] | None = None) -> Workflow:
    options = (*options, "--vschema=-") if document else options
    stage.cluster.vtctl("keyspace", "shard", keyspace, "--no-wait", *options, stdin=json.dumps(document))
    workflow = Workflow(stage.cluster, keyspace)
    workflow.do("pace", "fast")
    return workflow


def schemas_of(server: Session, keyspace: str) -> list[str]:
    return [it for it in server.column("SHOW DATABASES") if it.split("$")[0] == keyspace]


def belonging(schema: str, rows: Iterable[tuple], at: int) -> list[tuple]:
    low, high = (bytes.fromhex(it) for it in schema.split("$")[1].split("_"))
    return [it for it in rows if low <= keyspace_id(it[at]) < (high or b"\xff" * 9)]


def check(shop: Shop, keys: Keys, bounds: list[str]) -> None:
    """On every tablet, the keyspace has just these shards, and each has just its rows and lookup entries."""
    items, names = list(shop.books.items.values()), COLUMNS.split(", ")
    with shop.cluster.application(shop.name) as session:
        same_rows(session.rows(f"SELECT {COLUMNS} FROM item"), items, "item")
        ledger = session.rows("SELECT id, owner, serial FROM ledger")
    shop.check_ledger(ledger)
    tables = {"item": (COLUMNS, items, names.index(keys[0])), "ledger": ("id, owner, serial", ledger, 1 if keys[1] == "owner" else 2)}
    for column in keys[2]:
        tables[f"item_{column}s"] = (f"{column}, place", [(getattr(it, column), keyspace_id(getattr(it, keys[0]))) for it in items], 0)
    schemas = [f"{shop.name}${low}_{high}" for low, high in zip(["", *bounds], [*bounds, ""], strict=True)]
    for alias, server in shop.cluster.servers():
        equal(set(schemas_of(server, shop.name)), set(schemas), f"the schemas on {alias}")
        for schema in schemas:
            equal(set(server.column(f"SHOW TABLES FROM `{schema}`")) - {"_vitrail_sequences"}, set(tables), f"the tables of {schema}")
            for table, (columns, rows, at) in tables.items():
                same_rows(server.rows(f"SELECT {columns} FROM `{schema}`.{table}"), belonging(schema, rows, at), f"{schema}.{table} on {alias}")


@scenario()
def keys_lookups_and_shards_change_under_load(stage: Stage) -> None:
    shop = Shop(stage, LARGE)
    shop.ready("shard").switch_and_complete()
    with shop.load() as load:
        workflow = shard(stage, shop.name, document=vschema_by_id())
        for command in ("switch", "diff", "back", "diff"):
            workflow.do(command)
            load.goes_on(15)
        workflow.do("cancel")
    check(shop, BY_OWNER, ["40", "80", "c0"])
    with shop.load(expects_faults=True) as load:
        workflow = shard(stage, shop.name, document=vschema_by_id())
        workflow.wait("ready")
        victims = stage.cluster.victims("mysqld")
        with inside_switch(workflow, "RENAME TABLE"):
            kill(victims)
        stage.cluster.heal()
        workflow.wait("switched")
        load.goes_on(15)
        workflow.do("complete")
    check(shop, BY_ID, ["400000", "800000", "c00000"])
    with shop.load() as load:
        workflow = shard(stage, shop.name, "--shards=2")
        workflow.do("switch")
        load.goes_on(15)
        workflow.do("complete")
    check(shop, BY_ID, ["80"])


@scenario()
def busy_routers_give_no_id_twice_in_two_layouts(stage: Stage) -> None:
    """They take ids in blocks, from a counter that each layout has for itself."""
    cluster, keyspace, is_over = stage.cluster, stage.keyspace(*SHARDED), Event()
    cluster.vtctl("vschema", "apply", "--keyspace", keyspace, "-", stdin=json.dumps(vschema_of(t=("a", "hash"))))
    stage.application(keyspace).run("CREATE TABLE t (id BIGINT AUTO_INCREMENT, a INT, b INT, PRIMARY KEY (id, a))")
    routers, given = cluster.replicas(SECOND), list[int]()

    def write(number: int) -> None:
        with cluster.application(keyspace, routers[number % 2]) as session:
            while not is_over.is_set():
                given.append(session.insert(f"INSERT INTO t (a, b) VALUES ({len(given)}, {-len(given)})"))

    def goes_on() -> None:
        wanted = len(given) + 600
        until("rows are inserted", lambda: len(given) > wanted or any(it.done() for it in writers))

    with ThreadPoolExecutor(8) as pool:
        writers = [pool.submit(write, it) for it in range(8)]
        try:
            workflow = shard(stage, keyspace, document=vschema_of(t=("b", "hash")))
            for command in ("switch", "back", "switch", "back"):
                workflow.do(command)
                goes_on()
            workflow.do("diff")
            workflow.do("cancel")
        finally:
            is_over.set()
        for writer in writers:
            writer.result()
    equal(len(set(given)), len(given), "different ids")
    equal(sorted(stage.application(keyspace).column("SELECT id FROM t")), sorted(given), "the ids in the table")


@scenario()
def tables_of_every_kind_and_type_change_their_places(stage: Stage) -> None:
    """The keyspace was created with shards, and a router has made its lookup table."""
    twins, samples = Twins(stage, options=SHARDED), Samples(stage.cluster.version)
    rows = int(os.environ.get("SCENARIO_ROWS", "3000"))
    before = vschema_of(sample=("id", "hash"), to_reference=("id", "hash"), to_pinned=("id", "hash"), twice=("a", "hash"), member=("id", "hash"))
    before["tables"] |= {"from_reference": {"type": "reference"}, "from_pinned": {"pinned": "c0"}}
    stage.cluster.vtctl("vschema", "apply", "--keyspace", twins.name, "-", stdin=json.dumps(before))
    small = ("to_reference", "to_pinned", "from_reference", "from_pinned", "unlisted")
    twins.run(*(f"CREATE TABLE {it} (id INT AUTO_INCREMENT PRIMARY KEY, a INT)" for it in small))
    twins.run(samples.create("sample"), "CREATE TABLE twice (id INT, a INT)", "CREATE TABLE member (id INT PRIMARY KEY, name CHAR(9), KEY (name))")
    twins.session.run("ALTER TABLE twice ADD PRIMARY KEY (id)", "ALTER VSCHEMA ON member ADD VINDEX by_name(name) USING consistent_lookup_unique")
    twins.run(*(f"INSERT INTO {it} VALUES {', '.join(f'({key}, 0)' for key in range(1, 90))}" for it in small))
    twins.run("INSERT INTO twice VALUES (1, 1), (1, 4)", "INSERT INTO member VALUES (1, 'Ann'), (4, 'Bob'), (5, NULL)")
    for first in range(0, rows, 1000):
        ids = range(first, min(first + 1000, rows))
        twins.run(samples.insert("sample", ids), f"UPDATE sample SET hidden = id * 7 WHERE id BETWEEN {first} AND {ids[-1]}")
    after = stage.cluster.vtctl("vschema", "show", twins.name)
    after["tables"] |= vschema_of(sample=("hidden", "hash"), from_reference=("id", "hash"), from_pinned=("id", "hash"))["tables"]
    after["tables"] |= {"to_reference": {"type": "reference"}, "to_pinned": {"pinned": "80"}}
    workflow = shard(stage, twins.name, "--shards=3", document=after)
    for turn, command in enumerate(("diff", "switch", "back", "switch", "complete"), 1):
        workflow.do(command)
        twins.run(f"UPDATE sample SET n = n + 1 WHERE id % 7 = {turn} AND id < 999", samples.insert("sample", range(rows + turn, rows + turn + 1)))
        twins.run(*(f"UPDATE {it} SET a = a + 1" for it in small), *(f"DELETE FROM {it} WHERE id = {turn}" for it in small))
        twins.run(f"UPDATE member SET name = 'Ann{turn}' WHERE id = 1", f"INSERT INTO member VALUES ({turn + 5}, 'Cy{turn}')")
        for sql in (*(f"SELECT * FROM {it}" for it in (*small, "twice")), *(f"SELECT id FROM member WHERE name = '{it}'" for it in ("bob", f"Ann{turn}", "Cy1"))):
            same_rows(twins.session.rows(sql), twins.twin_session.rows(sql), f"{sql} after {command}")
    schemas = schemas_of(twins.admin, twins.name)
    equal(len(schemas), 3, "schemas")
    same_rows([row for it in schemas for row in dump(twins.admin, it, "sample", True)], dump(twins.admin, twins.twin, "sample", True), "sample")
    for schema in schemas:
        keys = twins.admin.rows(f"SELECT DISTINCT hidden FROM `{schema}`.sample")
        same_rows(keys, belonging(schema, keys, 0), f"the rows that belong in {schema}")
    for table in small:
        expect(twins.session.insert(f"INSERT INTO {table} (a) VALUES (1)") >= 90, f"{table} gives an id again")
    twins.run("DROP TABLE sample")


@scenario()
def shards_that_differ_from_their_vschema_are_refused(stage: Stage) -> None:
    keyspace, admin = stage.keyspace(*SHARDED), stage.admin()
    stage.cluster.vtctl("vschema", "apply", "--keyspace", keyspace, "-", stdin=json.dumps(vschema_of(t=("a", "hash"))))
    session, last, by_id = stage.application(keyspace), f"`{keyspace}$c0_`", vschema_of(t=("id", "hash"))
    session.run("CREATE TABLE t (id INT PRIMARY KEY, a INT)", "CREATE TABLE whole (id INT PRIMARY KEY)", "INSERT INTO t VALUES (1, 1), (1, 4)")
    admin.run(f"ALTER TABLE {last}.t ADD b INT", f"INSERT INTO {last}.whole VALUES (1)")
    with fails("table t has different columns", "`whole` has rows"):
        shard(stage, keyspace, document=by_id)
    admin.run(f"ALTER TABLE {last}.t DROP b", f"DELETE FROM {last}.whole")
    stage.cluster.vtctl("keyspace", "shard", keyspace, "--no-wait", "--vschema=-", stdin=json.dumps(by_id))
    workflow = Workflow(stage.cluster, keyspace)
    expect("row id = 1" in workflow.stopped(), "two rows with one key have met in a shard, and neither is named")
    workflow.do("cancel")
    equal(len(schemas_of(admin, keyspace)), 4, "schemas after `cancel`")
    equal(session.column("SELECT a FROM t ORDER BY a"), [1, 4], "the rows")
    with fails("several replica sets"):
        shard(stage, Shop(stage, is_spread=True).name, "--shards=8")


@scenario()
def lookups_that_cannot_be_filled_anew_are_refused(stage: Stage) -> None:
    shop, other = Shop(stage), stage.keyspace(*SHARDED)
    shop.ready("shard").switch_and_complete()
    as_reference = vschema_by_id()
    as_reference["tables"]["item_owners"] = {"type": "reference"}
    with fails("must be sharded or pinned"):
        shard(stage, shop.name, document=as_reference)
    shop.run("ALTER TABLE item_tokens ADD note INT")
    with fails("item_tokens has columns", "would be lost"):
        shard(stage, shop.name, "--shards=2")
    reader = vschema_of(t=("item", "by_item"))
    reader["vindexes"]["by_item"] = {"type": "lookup_unique", "params": {"table": f"{shop.name}.item_ids", "from": "id", "to": "place"}}
    stage.cluster.vtctl("vschema", "apply", "--keyspace", other, "-", stdin=json.dumps(reader))
    with fails(f"keyspace {other} finds its rows", "item_ids"):
        shard(stage, shop.name, "--shards=2")


@scenario()
def a_table_keeps_its_sequence_table(stage: Stage) -> None:
    """Its new sharding column is NULL in one shard at first."""
    keyspace, home = stage.keyspace(*SHARDED), stage.keyspace()
    stage.application(home).run(
        "CREATE TABLE ids (id INT PRIMARY KEY, next_id BIGINT, cache BIGINT) COMMENT 'vitess_sequence'", "INSERT INTO ids VALUES (0, 500, 10)"
    )
    stage.cluster.vtctl("vschema", "apply", "--keyspace", home, "-", stdin=json.dumps({"tables": {"ids": {"type": "sequence"}}}))
    before, after = vschema_of(t=("a", "hash")), vschema_of(t=("b", "hash"))
    before["tables"]["t"]["auto_increment"] = {"column": "id", "sequence": f"{home}.ids"}
    stage.cluster.vtctl("vschema", "apply", "--keyspace", keyspace, "-", stdin=json.dumps(before))
    session = stage.application(keyspace)
    session.run("CREATE TABLE t (id BIGINT PRIMARY KEY, a INT, b INT)", "INSERT INTO t (a, b) VALUES (1, 4), (4, NULL)")
    with fails("must keep its `auto_increment`"):
        shard(stage, keyspace, document=after)
    after["tables"]["t"]["auto_increment"] = before["tables"]["t"]["auto_increment"]
    with fails("row id = 501", "NULL"):
        shard(stage, keyspace, document=after)
    session.run("UPDATE t SET b = 1 WHERE a = 4")
    workflow, given = shard(stage, keyspace, document=after), [500, 501]
    for command in ("switch", "back", "switch", "complete"):
        workflow.do(command)
        given.append(session.insert("INSERT INTO t (a, b) VALUES (2, 3)"))
    equal(session.column("SELECT id FROM t ORDER BY id"), sorted(set(given)), "the ids")
    equal(len(set(given)), 6, "different ids")
