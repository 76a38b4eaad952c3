"""Views and stored programs keep working, whatever happens to the accounts of their definers."""

from contextlib import suppress

import pymysql
from kit.cluster import MAIN
from kit.expect import equal, until
from kit.faults import kill
from kit.stage import Stage

from cluster.fixtures.old_server import OldServer
from cluster.fixtures.users import User
from cluster.scenarios import scenario

TABLE = "CREATE TABLE orders (id INT PRIMARY KEY, cents INT)"
OBJECTS = (
    "CREATE {}TRIGGER positive BEFORE INSERT ON orders FOR EACH ROW SET NEW.cents = ABS(NEW.cents)",
    "CREATE {}VIEW paid AS SELECT * FROM orders WHERE cents > 0",
    "CREATE {}VIEW total AS SELECT SUM(cents) FROM paid",
)


def check_objects(stage: Stage, name: str) -> None:
    session = stage.application(name)
    session.run("INSERT INTO orders VALUES (1, -5)")
    equal(session.value("TABLE total"), 5, "the total")


def locks_of(stage: Stage, user: User) -> list[str | None]:
    """For each tablet, whether the account is locked. None if it is missing."""
    tablets = (stage.cluster.primary(), *stage.cluster.replicas())
    found = []
    for alias in tablets:
        with stage.cluster.admin(alias) as admin:
            found.append(admin.value(f"SELECT account_locked FROM mysql.user WHERE user = '{user.name}'"))
    return found


@scenario()
def a_dropped_definer_stays_after_an_online_change(stage: Stage) -> None:
    name = stage.keyspace()
    user, idle = User(stage, f"read,write,ddl:{name}"), User(stage, f"read,write,ddl:{name}")
    user.connect(name).run(TABLE, *(it.format("") for it in OBJECTS))
    stage.alter(name, "orders", "MODIFY cents BIGINT").switch_and_complete()
    for it in (user, idle):
        stage.cluster.vtctl("user", "drop", it.name)
    until("the accounts have changed", lambda: "N" not in locks_of(stage, user) + locks_of(stage, idle))
    equal([set(locks_of(stage, it)) for it in (user, idle)], [{"Y"}, {None}], "whether the accounts are locked")
    check_objects(stage, name)


@scenario(own_cluster=(1, 2), my_cnf=("password_history = 3", "performance_schema_instrument = '%=OFF'"))
def a_replica_gets_the_account_of_a_definer_whose_views_came_first(stage: Stage) -> None:
    cluster, name = stage.cluster, stage.keyspace()
    (replica,) = cluster.replicas()
    kill([cluster.pid(f"agent-{replica}")])
    user = User(stage, f"read,write,ddl:{name}", router=cluster.primary())
    user.connect(name).run(TABLE, *(it.format("") for it in OBJECTS))
    cluster.vtctl("local", "up", "--no-wait")
    until("the replica has the account", lambda: locks_of(stage, user) == ["N", "N"], pause=0.3)
    cluster.heal()
    list(cluster.servers())
    cluster.vtctl("replica-set", "switchover", MAIN)
    check_objects(stage, name)
    # Earlier rights mean an earlier password.
    for verb in ("revoke", "grant", "revoke", "grant"):
        user.change(verb, "ddl", name)
        user.connect(name).run("DELETE FROM orders")
    admin = stage.admin()
    admin.run("BEGIN", f"TABLE {name}.orders")
    equal(admin.value(f"SELECT COUNT(*) FROM performance_schema.metadata_locks WHERE object_schema = '{name}'"), 1, "the locks that the agent can see")


@scenario(own_cluster=(1, 2))
def definers_keep_their_wildcard_grants_in_a_clone(stage: Stage) -> None:
    old = OldServer(stage, "shop_eu")
    old.root.run(TABLE)
    for number, (pattern, sql) in enumerate(zip(("shop%", r"shop\_eu", "sh_p_eu"), OBJECTS, strict=True)):
        definer = f"deploy{number}@localhost"
        old.root.run(f"CREATE USER {definer}", f"GRANT ALL ON `{pattern}`.* TO {definer}", sql.format(f"DEFINER = {definer} "))
    old.follow(by_clone=True)
    old.open()
    check_objects(stage, old.database)


@scenario(own_cluster=(1, 2))
def programs_of_other_databases_do_not_stop_a_migration(stage: Stage) -> None:
    old = OldServer(stage, "shop")
    old.root.run(TABLE, "CREATE DATABASE blog", "CREATE PROCEDURE blog.tidy() DO 1")
    old.follow(by_clone=False)
    old.root.run("DROP PROCEDURE blog.tidy", "CREATE FUNCTION blog.one() RETURNS INT DETERMINISTIC RETURN 1", "USE blog")
    old.root.run(*(f"CREATE PROCEDURE p{it}() DO 1" for it in range(20)), "ALTER PROCEDURE p0 COMMENT 'x'", "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO DO 1")
    old.root.run("ALTER TABLE shop.orders ADD note TEXT", "INSERT INTO shop.orders VALUES (1, 1, 'arrived')")

    def has_arrived(alias: str) -> bool:
        with suppress(pymysql.MySQLError), stage.cluster.admin(alias) as admin:
            return admin.value("SELECT note FROM shop.orders") == "arrived"
        return False

    until("the row has arrived", lambda: all(map(has_arrived, stage.cluster.routers)), pause=0.3)
    old.open()
    equal(stage.application("shop").column("SELECT id FROM orders"), [1], "the rows after the cutover")


@scenario(own_cluster=(1, 2))
def a_replica_applies_the_objects_of_definers_that_have_changed_meanwhile(stage: Stage) -> None:
    cluster = stage.cluster
    (replica,) = cluster.replicas()
    unseen, dropped, revoked = (stage.keyspace() for _ in range(3))

    def define(name: str, user: User) -> None:
        user.connect(name).run(TABLE, *(it.format("") for it in OBJECTS))

    def has_caught_up() -> bool:
        with cluster.admin(cluster.primary()) as source, cluster.admin(replica) as admin:
            return admin.value(f"SELECT GTID_SUBSET('{source.value('SELECT @@gtid_executed')}', @@gtid_executed)") == 1

    def rights_of(user: User, alias: str) -> list[str]:
        with cluster.admin(alias) as admin:
            return admin.column(f"SHOW GRANTS FOR {user.name}")

    def delay(seconds: int) -> bool:
        # The agent may start the applier in between.
        with suppress(pymysql.MySQLError), cluster.admin(replica) as admin:
            admin.run("STOP REPLICA SQL_THREAD", f"CHANGE REPLICATION SOURCE TO SOURCE_DELAY = {seconds}")
            return True
        return False

    # The replica lags while one definer is dropped, and another loses its rights.
    leaving, staying = User(stage, f"read,write,ddl:{dropped}"), User(stage, f"read,write,ddl:{revoked}")
    until("the accounts exist", lambda: locks_of(stage, leaving) + locks_of(stage, staying) == ["N"] * 4)
    until("the replica is delayed", lambda: delay(3600))
    define(dropped, leaving)
    define(revoked, staying)
    cluster.vtctl("user", "drop", leaving.name)
    staying.change("revoke", "read,write,ddl", revoked)
    until("the replica has the change", lambda: revoked not in str(rights_of(staying, replica)) and "N" not in locks_of(stage, leaving))
    until("the delay has ended", lambda: delay(0))
    until("the replica has caught up", has_caught_up, pause=0.3)
    for user in (leaving, staying):
        until("both have the same rights", lambda user=user: rights_of(user, replica) == rights_of(user, cluster.primary()))

    # Its agent misses the whole life of a third.
    kill([cluster.pid(f"agent-{replica}")])
    passing = User(stage, f"read,write,ddl:{unseen}", router=cluster.primary())
    define(unseen, passing)
    cluster.vtctl("user", "drop", passing.name)
    cluster.vtctl("local", "up", "--no-wait")
    until("the replica has caught up", has_caught_up, pause=0.3)
    equal(locks_of(stage, passing), ["Y", "Y"], "whether the accounts are locked")
    cluster.heal()
    cluster.vtctl("replica-set", "switchover", MAIN)
    for name in (dropped, unseen):
        check_objects(stage, name)
