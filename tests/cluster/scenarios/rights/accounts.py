"""Statements that reach a server before its agent has updated their user's account."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from kit.expect import Cases, equal, until
from kit.faults import frozen
from kit.stage import Stage

from cluster.fixtures.users import User
from cluster.scenarios import scenario


@scenario()
def rights_that_are_granted_again_work_at_once(stage: Stage) -> None:
    cases, cluster, admin = Cases(), stage.cluster, stage.admin()
    first, second, router = stage.keyspace(), stage.keyspace(), cluster.replicas()[0]
    grants = (f"read:{first}", f"read:{second}")
    user, onlooker = User(stage, *grants, router=router), User(stage, "admin:*", router=router).connect(None)
    stage.application(second).run("CREATE TABLE t (id INT PRIMARY KEY)", "INSERT INTO t VALUES (7)")
    privileges = f"SELECT COUNT(*) FROM mysql.db WHERE user = '{user.name}' AND db = '{second}'"

    def check(withdraw: tuple[str, ...], grant_again: Callable[[], None]) -> None:
        def read() -> int:
            grant_again()
            return user.connect(second).value("SELECT id FROM t")

        until("the server has the rights", lambda: admin.value(privileges) == 1)
        # Each thread of the router is to have pooled connections with the former rights.
        for keyspace in (first, None) * 8:
            with user.connect(keyspace) as session:
                session.rows(f"SHOW TABLES FROM {first}")
        cluster.vtctl("user", *withdraw)
        until("the rights are gone", lambda: admin.value(privileges) == 0 and second not in str(user.shown_grants()))
        with cases.case(withdraw[0]), ThreadPoolExecutor(1) as pool, frozen(cluster.victims("agent")) as thaw:
            reading = pool.submit(read)
            until("the user waits", lambda: reading.done() or "Waiting for a server" in str(onlooker.rows("SHOW PROCESSLIST")))
            thaw()
            equal(reading.result(), 7, "the row")

    check(("drop", user.name), lambda: user.create(*grants))
    check(("revoke", user.name, "read", second), lambda: user.change("grant", "read", second))
    cases.finish()
