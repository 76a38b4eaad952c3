"""Single shards are split and merged, and tables move between keyspaces."""

import json
import os

from kit.cluster import MAIN, SECOND, USER
from kit.expect import equal, fails, same_rows, until
from kit.stage import Stage, vschema_of
from kit.workflow import SHARDS, Workflow

from cluster.fixtures.shop import Shop, keyspace_id, shard_of
from cluster.fixtures.writers import COLUMNS
from cluster.scenarios import scenario

ROWS = int(os.environ.get("SCENARIO_ROWS", "2000"))


def start(stage: Stage, *words: str) -> Workflow:
    started = stage.cluster.vtctl(*words, "--postpone", "--no-wait")
    workflow = Workflow(stage.cluster, str(started["id"]))
    workflow.do("pace", "fast")
    return workflow


@scenario()
def shards_of_a_spread_keyspace_are_split_and_merged_under_load(stage: Stage) -> None:
    cluster, shop = stage.cluster, Shop(stage)
    shop.fill(ROWS)
    name = shop.sharded().name
    stage.move(f"{name}/80-", SECOND, "--method=copy").switch_and_complete()
    for words, reason in [
        (("merge", f"{name}/40-c0"), "bring them to one replica set"),
        (("split", f"{name}/-40", "--into=-20,30-40"), "must cover exactly"),
        (("merge", f"{name}/-40"), "would stay as it is"),
    ]:
        with fails(reason):
            start(stage, "shard", *words)
    with shop.load() as load:
        for words, commands, ranges in [
            (("split", f"{name}/c0-"), ("switch", "back", "switch", "complete"), "-40 40-80 80-c0 c0-e0 e0-"),
            (("split", f"{name}/-40", "--parts=4"), ("switch", "back", "cancel"), "-40 40-80 80-c0 c0-e0 e0-"),
            (("merge", f"{name}/c0-"), ("switch", "complete"), "-40 40-80 80-c0 c000-"),
            (("merge", f"{name}/-80"), ("switch", "complete"), "-80 80-c0 c000-"),
        ]:
            workflow = start(stage, "shard", *words)
            workflow.wait("ready")
            for command in commands:
                workflow.do(command)
                load.goes_on()
            equal(" ".join(it["range"] for it in cluster.vtctl("shard", "list", name)), ranges, "the shards")
            if words == ("split", f"{name}/c0-"):
                equal(stage.admin(cluster.primary(SECOND)).column(f"SELECT name FROM `{name}$e0_`._vitrail_sequences"), [b"ledger"], "the counters")
    shop.check_places()
    session, items = stage.application(name), shop.books.items.values()
    same_rows(session.rows("SELECT token, place FROM item_tokens"), [(it.token, keyspace_id(it.owner)) for it in items], "the lookup")
    equal([it for it in stage.admin().column("SHOW DATABASES") if it.startswith((f"{name}$", "vitrail$w"))], [f"{name}$_80"], "schemas of main")


@scenario()
def ids_stay_unique_through_a_merge_into_one_shard_and_a_split(stage: Stage) -> None:
    name = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}")
    stage.cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(t=("owner", "hash"))))
    sessions = [stage.application(name, it) for it in sorted(stage.cluster.routers)[:2]]
    sessions[0].run("CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, owner INT)")

    def insert_and_check(moment: str) -> None:
        for session in sessions:
            session.run("INSERT INTO t (owner) VALUES (1), (4), (1), (4)")
            equal(session.column("SHOW TABLES"), ["t"], f"the tables after {moment}")
        equal(sessions[0].value("SELECT COUNT(*) - COUNT(DISTINCT id) FROM t"), 0, f"the repeated ids after {moment}")

    insert_and_check("the start")
    for verb, commands in (("merge", "switch back switch complete"), ("split", "switch back cancel"), ("split", "switch back switch complete")):
        workflow = start(stage, "shard", verb, f"{name}/-")
        for command in commands.split():
            workflow.do(command)
            insert_and_check(f"{command} of a {verb}")


@scenario()
def an_orphan_of_a_lookup_does_no_harm_after_shards_have_returned(stage: Stage) -> None:
    shop = Shop(stage).sharded()
    for to in (SECOND, MAIN):
        stage.move(f"{shop.name}/80-", to, "--method=copy").switch_and_complete()
    schema = f"{shop.name}${SHARDS[shard_of(keyspace_id(5000))]}"
    stage.admin().run(f"INSERT INTO `{schema}`.item_ids (id, place) VALUES (5000, x'{keyspace_id(1).hex()}')")
    shop.run("INSERT INTO item VALUES (5000, 4, 5000, 0)")
    equal(stage.application(shop.name).rows("SELECT owner FROM item WHERE id = 5000"), [(4,)], "the new row")


@scenario()
def the_first_generated_id_may_come_during_a_move(stage: Stage) -> None:
    shop = Shop(stage).sharded()
    move = stage.move(f"{shop.name}/80-", SECOND, "--method=copy")
    move.wait("ready")
    with shop.load() as load:
        for command in ("switch", "back"):
            move.do(command)
            load.goes_on()
    move.finish("cancel")
    shop.check_places()


@scenario()
def tables_move_to_another_keyspace_and_both_names_work_meanwhile(stage: Stage) -> None:
    cluster, shop = stage.cluster, Shop(stage)
    shop.fill(ROWS)
    old, new = shop.name, stage.keyspace("--replica-set", SECOND)
    shop.run("CREATE TABLE stays (id INT PRIMARY KEY, item BIGINT)", "INSERT INTO stays VALUES (1, 100)", "CREATE VIEW v AS SELECT id FROM item")
    words = ("tables", "move", "item", "ledger", f"--from={old}", f"--to={new}")
    with fails("view v", "no table nothing"):
        start(stage, *words, "nothing")
    shop.run("DROP VIEW v")
    cluster.vtctl("user", "revoke", USER, "write", new)
    with fails("could not use the tables"):
        start(stage, *words)
    cluster.vtctl("user", "grant", USER, "write", new)
    # A pooled connection that selects the keyspace before its server has the grant keeps the lesser rights.
    server = stage.admin(cluster.primary(SECOND))
    until("the server has the grant", lambda: server.value(f"SELECT update_priv FROM mysql.db WHERE user = '{USER}' AND db = '{new}'") == "Y")
    sessions = [stage.application(it) for it in (old, new)]
    with shop.load() as load:
        for commands in (("switch", "back", "cancel"), ("diff", "switch", "back", "switch")):
            workflow = start(stage, *words)
            workflow.wait("ready")
            with fails("1146"):
                stage.admin(cluster.primary(SECOND)).run(f"DELETE FROM {new}.item")
            for command in commands:
                workflow.do(command)
                load.goes_on()
                for session in sessions[: 1 if command == "cancel" else 2]:
                    session.run("UPDATE item SET n = n + 1 WHERE id = 100")
                    shop.change(100, n=shop.books.items[100].n + 1)
                    equal(session.value("SELECT n FROM item WHERE id = 100"), shop.books.items[100].n, "the changed row")
    with fails("cannot be changed"):
        sessions[1].run("ALTER TABLE item ADD x INT")
    workflow.do("complete")
    with fails("1146"):
        sessions[0].run("SELECT * FROM item")
    same_rows(sessions[1].rows(f"SELECT {COLUMNS} FROM item"), shop.books.items.values(), "item")
    for keyspace, replica_set, tables in [(old, MAIN, ["stays"]), (new, SECOND, ["item", "ledger"])]:
        for alias, server in cluster.servers(replica_set):
            equal(server.column(f"SHOW TABLES FROM {keyspace}"), tables, f"the tables on {alias}")
    shop.name = new
    shop.check_places()
