"""What comes before and after the sharding of a running keyspace: the advice, the refusals, open sessions and restores."""

import json
from concurrent.futures import ThreadPoolExecutor

from kit.expect import contains, equal, expect, fails, same_rows, until
from kit.stage import Stage, vschema_of

from cluster.fixtures.copies import back_up, position
from cluster.fixtures.shop import LARGE, Shop
from cluster.fixtures.writers import COLUMNS
from cluster.scenarios import scenario


@scenario()
def a_recording_without_values_leads_to_a_vschema_that_can_be_used(stage: Stage) -> None:
    shop, cluster = Shop(stage, LARGE), stage.cluster
    session, load, file = stage.application(shop.name), cluster.folder / f"{shop.name}.load", cluster.folder / "suggested.json"
    shop.fill(5000)
    queries = "SELECT id FROM item WHERE owner = 987654321 AND n LIKE 'private'", "DO (SELECT COUNT(*) FROM item WHERE n = 'private')"
    with ThreadPoolExecutor() as pool:
        recording = pool.submit(cluster.vtctl, "queries", "record", shop.name, str(load), "--for=3s")
        until("the recording has ended", lambda: (session.run(*queries), recording.done())[1], pause=0)
    text = load.read_text()
    expect("WHERE owner =" in text and "private" not in text and "987654321" not in text, text[:2000])
    best = cluster.vtctl("vschema", "suggest", shop.name, f"--load={load}")[0]
    contains(best["tables"]["item"], "by owner")
    equal(best["report"]["refused"][0]["text"], "DO(SELECT COUNT(*)FROM item WHERE n=?)", "the refused statement")
    file.write_text(json.dumps(best["vschema"]))
    cluster.vtctl("keyspace", "shard", shop.name, "--shards=4", f"--vschema={file}", "--dry-run")
    with fails("refused statements: 1, problems of the vschema: 0"):
        cluster.vtctl("vschema", "check", shop.name, str(file), f"--load={load}")


@scenario()
def all_that_prevents_a_sharding_is_listed_at_once(stage: Stage) -> None:
    name, vschema = stage.keyspace(), vschema_of(keyless=("a", "hash"), holey=("a", "hash"))
    session = stage.application(name)
    session.run("CREATE TABLE keyless (a INT)", "CREATE TABLE holey (id INT PRIMARY KEY, a INT)", "INSERT INTO holey VALUES (5, NULL)")
    session.run("CREATE PROCEDURE few() DELETE FROM holey")
    with fails("table keyless has no primary", "table holey, row id = 5", "procedure few"):
        stage.shard(name, vschema)
    session.run("DROP PROCEDURE few", "DROP TABLE keyless", "UPDATE holey SET a = 1")
    workflow = stage.shard(name, vschema_of(holey=("a", "hash")))
    workflow.wait("ready")
    with fails(f"workflow {name}"):
        stage.cluster.vtctl("keyspace", "delete", name)
    workflow.finish("cancel")


@scenario(own_cluster=(1, 2))
def sessions_and_restores_outlast_a_sharding_and_a_change_of_keys(stage: Stage) -> None:
    shop, cluster = Shop(stage), stage.cluster
    back_up(cluster, "main")
    unsharded, rows = position(cluster, ""), list(shop.books.items.values())
    workflow, session, older = shop.ready("shard"), stage.application(shop.name), stage.application(shop.name)
    older.run("START TRANSACTION WITH CONSISTENT SNAPSHOT")
    for command in ("switch", "back", "switch"):
        session.run("SELECT SQL_CALC_FOUND_ROWS 1 FROM item LIMIT 1")
        workflow.do(command)
        equal(session.value("SELECT FOUND_ROWS()"), len(rows), f"FOUND_ROWS() after `{command}`")
        if older:
            with fails("1213"):
                older.run("SELECT COUNT(*) FROM item")
            older = None
    workflow.finish("complete")
    with shop.load():
        stage.shard(shop.name, vschema_of(item=("id", "xxhash"), ledger=("owner", "xxhash"))).switch_and_complete()
    for name, options, wanted in (("past", [f"--to={unsharded}"], rows), ("present", [], shop.books.items.values())):
        cluster.vtctl("restore", "keyspace", shop.name, f"--as={name}", *options)
        cluster.vtctl("user", "grant", "shopper", "read", name)
        until(f"the router serves {name}", lambda name=name: stage.serves(name, min(cluster.routers)))
        same_rows(stage.application(name).rows(f"SELECT {COLUMNS} FROM item"), wanted, f"the rows of the {name}")
    with fails("had other shards"):
        cluster.vtctl("restore", "replica-set", "main", "--replace", f"--to={unsharded}")
