"""A switch meets open transactions, lagging replicas, frozen routers, other switches and a switchover."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from kit.cluster import MAIN, SECOND
from kit.expect import contains, equal, expect, fails, until
from kit.faults import frozen, kill
from kit.stage import Stage
from kit.workflow import shard_schemas

from cluster.fixtures.holds import inside_switch, table_in_use
from cluster.fixtures.shop import KINDS, Shop
from cluster.scenarios import scenario


@scenario()
def an_open_transaction_blocks_the_switch(stage: Stage) -> None:
    """The table keeps answering between attempts, the blocker is named, and --force rolls it back."""
    for kind in KINDS:
        shop = Shop(stage)
        blocker = stage.application(shop.name)
        with shop.load() as load:
            workflow = shop.ready(kind)
            blocker.run("BEGIN", "UPDATE item SET n = 99 WHERE id = 100")
            workflow.do("switch", "--no-wait")
            contains(workflow.wait_for_words("switch_failure", "of user shopper", unless="switched"), "--force")
            load.goes_on(20)
            expect(not workflow.show()["switched"], "the switch has passed an open transaction")
            # A request during an attempt waits for its end.
            until("the next attempt begins", lambda it=workflow: it.show()["state"] == "switching", pause=0)
            workflow.do("switch", "--force")
            with fails():
                blocker.run("COMMIT")
            workflow.finish("complete")
        shop.check(kind, is_switched=True)


@scenario()
def a_read_stays_open_on_a_replica(stage: Stage) -> None:
    """It blocks the replica's RENAME TABLE. Replication must not stand still until the reader chooses to end."""
    shop = Shop(stage)
    workflow = shop.ready("alter")
    reader = stage.application(f"{shop.name}@replica")
    reader.run("BEGIN", "SELECT COUNT(*) FROM item")
    with shop.load():
        workflow.do("switch")
    shop.check("alter", is_switched=True)
    workflow.finish("complete")


@scenario()
def a_router_is_frozen_through_the_switch_and_the_completion(stage: Stage) -> None:
    """Statements wait in its sockets. It wakes with the old routing, and they still reach the right tables, once."""
    cluster = stage.cluster
    shop, router = Shop(stage), cluster.replicas(SECOND)[0]
    workflow = shop.ready("shard")
    sessions = [stage.application(shop.name, router) for _ in range(3)]
    insert = "INSERT INTO ledger (owner, serial) VALUES ({0}, {0})".format
    for number, command in enumerate(("switch", "back", "switch"), start=1):
        serials = [next(shop.books.serials) for _ in range(20)]
        shop.books.ledger[serials[0]] = sessions[0].insert(insert(serials[0]))
        home = workflow.copies[0] if command == "back" else shop.name
        with ThreadPoolExecutor() as pool, table_in_use(cluster, home, "item") as blocker:
            # A switch is refused while a router does not answer, so this one freezes after the request.
            workflow.do(command, "--no-wait")
            with frozen([cluster.pid(f"agent-{router}")]), cluster.application(shop.name) as other:
                blocker.run("ROLLBACK")
                until("it has switched", lambda command=command: workflow.show()["switched"] == (command == "switch"))
                if number == 3:
                    workflow.do("complete")
                for serial in serials[2:]:
                    shop.books.ledger[serial] = other.insert(insert(serial))
                other.run(shop.change(100, n=number))
                inserted = pool.submit(sessions[0].insert, insert(serials[1]))
                updated = pool.submit(sessions[1].run, shop.change(200, n=number, owner=number))
                read = pool.submit(sessions[2].value, "SELECT n FROM item WHERE id = 100")
                until("the statements are sent", lambda sent=(inserted, updated, read): all(it.running() for it in sent))
            errors = [it.exception() for it in (inserted, updated, read)]
            expect(not any(errors), f"after switch number {number}, the late statements failed: {errors}")
            shop.books.ledger[serials[1]] = inserted.result()
            equal((updated.result(), read.result()), (1, number), f"the late statements after {command}")
        shop.check("shard", is_switched=command == "switch")
        cluster.heal()
    workflow.finish("complete")


@scenario()
def a_replica_is_behind(stage: Stage) -> None:
    """Neither a copy nor a switch goes on until it has caught up. Then both do by themselves."""
    cluster, shop, other = stage.cluster, Shop(stage), Shop(stage)
    with shop.load():
        workflow = shop.ready("shard")
        with cluster.admin(cluster.replicas()[0]) as replica:
            replica.run("BEGIN", f"SELECT COUNT(*) FROM {shop.name}.ledger FOR SHARE")
            workflow.wait_for_words("waits_for", "is behind")
            copying = other.start("alter")
            copying.wait_for_words("waits_for", "a replica is behind")
            with fails("is behind"):
                workflow.do("switch", "--timeout=1")
            equal((workflow.show()["switched"], copying.show()["rows_done"]), (False, 0), "switched, and copied rows")
        workflow.switch_and_complete()
        copying.switch_and_complete()
    shop.check("shard", is_switched=True)
    other.check("alter", is_switched=True)


@scenario()
def several_workflows_switch_at_once(stage: Stage) -> None:
    """Two tables of one keyspace, and the sharding of two others."""
    shops = [Shop(stage) for _ in range(3)]
    with ExitStack() as loads, ThreadPoolExecutor(4) as pool:
        for shop in shops:
            loads.enter_context(shop.load(pause_seconds=0.1))
        workflows = [shop.start(kind) for shop, kind in zip(shops, ("alter", "shard", "shard"), strict=True)]
        workflows.append(stage.alter(shops[0].name, "ledger", "ADD KEY (serial)"))
        for command in ("switch", "back", "switch"):
            list(pool.map(lambda it, command=command: it.do(command), workflows))
        list(pool.map(lambda it: it.finish("complete"), workflows))
    for shop, kind in zip(shops, ("alter", "shard", "shard"), strict=True):
        shop.check(kind, is_switched=True)


@scenario()
def a_switchover_is_asked_for_during_a_switch(stage: Stage) -> None:
    for kind, step in zip(KINDS, ("LOCK TABLES", "RENAME TABLE"), strict=True):
        shop, before = Shop(stage), stage.cluster.primary()
        with shop.load(expects_faults=True):
            workflow = shop.ready(kind)
            with inside_switch(workflow, step):
                stage.cluster.vtctl("replica-set", "switchover", MAIN, "--no-wait")
            until("another tablet is the primary", lambda before=before: stage.cluster.primary() != before)
            stage.cluster.heal()
            workflow.wait("switched")
            workflow.do("diff")
            workflow.finish("complete")
        shop.check(kind, is_switched=True)


@scenario()
def switch_and_back_six_times(stage: Stage) -> None:
    """No statement outside a transaction fails, and no table or schema is added from round to round."""
    admin = stage.admin()
    for kind in KINDS:
        shop, objects = Shop(stage), set()
        with shop.load(pause_seconds=0.02) as load:
            workflow = shop.ready(kind)
            ours = f"REGEXP '^({shop.name}|vitrail.w{workflow.id})([$]|$)'"
            for _ in range(6):
                for command in ("switch", "back"):
                    workflow.do(command)
                    load.goes_on(2)
                objects.add(tuple(admin.rows(
                    "SELECT schema_name, table_name FROM information_schema.schemata LEFT JOIN information_schema.tables "
                    f"ON table_schema = schema_name WHERE schema_name {ours} ORDER BY 1, 2"
                )))
        equal(len(objects), 1, "different sets of tables after a round")
        shop.check()
        workflow.switch_and_complete()
        shop.check(kind, is_switched=True)


@scenario()
def a_sharded_table_on_two_replica_sets_is_altered(stage: Stage) -> None:
    """One replica set cannot switch for a while, and later loses its primary. Both end with the same definition."""
    cluster, shop = stage.cluster, Shop(stage, is_spread=True)

    def changed_shards(replica_set: str) -> int:
        with cluster.admin(cluster.primary(replica_set)) as admin:
            schemas = admin.column("SELECT table_schema FROM information_schema.columns WHERE column_name = 'fresh'")
        return len(set(schemas) & set(shard_schemas(shop.name)))

    with shop.load(stays_in_shard=True) as load:
        workflow = shop.ready("alter")
        with table_in_use(cluster, shard_schemas(shop.name)[-1], "item", SECOND):
            workflow.do("switch", "--no-wait")
            until("an attempt has failed", lambda: workflow.show()["switch_failure"])
            until("the other replica set has switched", lambda: changed_shards(MAIN) == 2)
            load.goes_on()
            with fails():
                workflow.do("cancel")
        workflow.wait("switched")
        load.goes_on()
        workflow.do("back")
    shop.check()
    with shop.load(stays_in_shard=True, expects_faults=True):
        pids = cluster.victims("mysqld", SECOND)
        with inside_switch(workflow, "RENAME TABLE"):
            kill(pids)
        cluster.heal()
        workflow.wait("switched")
        workflow.do("diff")
        workflow.finish("complete")
    shop.check("alter", is_switched=True)
    equal([changed_shards(it) for it in (MAIN, SECOND)], [2, 2], "the changed shards of each replica set")
