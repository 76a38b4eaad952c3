"""What the console and `vtctl doctor` tell an operator, and what `vtctl keyspace delete` leaves."""

import html
import re
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from kit.cluster import MAIN, SECOND, Cluster
from kit.expect import PATIENCE_SECONDS, Failure, contains, equal, fails, until
from kit.faults import frozen, kill
from kit.stage import Stage

from cluster.fixtures.shop import Shop
from cluster.scenarios import scenario


class Console:
    def __init__(self, cluster: Cluster) -> None:
        self.link = cluster.vtctl("console")["url"]
        self.browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
        self.browser.open(self.link, timeout=PATIENCE_SECONDS).close()

    def text(self, path: str) -> str:
        """With a bar between the cells of a table."""
        with self.browser.open(urllib.parse.urljoin(self.link, path), timeout=PATIENCE_SECONDS) as answer:
            main = answer.read().decode().partition("<main")[2]
        return html.unescape(re.sub("<[^>]*>", "", re.sub("</(t[dh]|h1)>", "|", main)))

    def wait(self, path: str, pattern: str) -> None:
        try:
            until(f"{path} says {pattern}", lambda: re.search(pattern, self.text(path)), pause=0.5)
        except Failure as error:
            raise Failure(f"{error}: {self.text(path):.2000}") from error


@scenario()
def the_console_says_who_waits_or_fails_and_why(stage: Stage) -> None:
    cluster, shop, other, console = stage.cluster, Shop(stage, is_spread=True), Shop(stage), Console(stage.cluster)
    holder, waiters = stage.application(shop.name), [stage.application(shop.name, it) for it in sorted(cluster.routers)[:2]]
    for _ in range(3):
        holder.rows("SELECT serial FROM ledger WHERE owner = 1")
    holder.rows("SELECT COUNT(*) FROM ledger")
    console.wait(f"/keyspace/{shop.name}", r"ledger\|owner \(hash\)\|-\|0\|[\d.]+ KiB\|[\d.]+\|25 %")

    holder.run("BEGIN", "UPDATE item SET n = n + 1 WHERE id = 100")
    with ThreadPoolExecutor() as pool:
        waiting = [pool.submit(it.run, "UPDATE item SET n = n + 2 WHERE id = 100") for it in waiters]
        try:
            console.wait("/", rf"Statements wait in {shop.name}\|.*{shop.name}\|wait\|[\d.]+\|0\|0\|2\|0\|a session that holds a lock")
            console.wait("/sessions", r"blocks 2; idle for [^|]*last: UPDATE item SET n = n \+ 1 WHERE id = 100\|End…[^↳]*↳[^↳]*n \+ 2[^↳]*↳[^↳]*n \+ 2")
        finally:
            holder.run("ROLLBACK")
        equal([it.result() for it in waiting], [1, 1], "the rows that the waiting statements have changed")
    console.wait("/", "No statement fails or waits")

    # The other keyspace is on `main` alone.
    holder.run("BEGIN", "UPDATE item SET n = 0")
    with frozen([cluster.pid(f"agent-{it}") for it in cluster.replicas(SECOND)]):
        kill(cluster.victims("mysqld", SECOND))
        # The title names only three keyspaces, and earlier scenarios leave theirs on `second`.
        console.wait("/", rf"Statements wait in [^|]*\|.*{shop.name}\|wait\|([^|]*\|){{5}}no-primary in second")
        with fails():
            holder.run("UPDATE item SET n = 1")
        other.run("UPDATE item SET n = 1")
        console.wait("/", rf"Statements fail in {shop.name}\b.*{other.name}\|run\|")


@scenario()
def a_purge_drops_the_schemas_and_a_new_keyspace_names_leftovers(stage: Stage) -> None:
    cluster, spread, shop = stage.cluster, Shop(stage, is_spread=True), Shop(stage)
    neighbour = f"{shop.name}_x"
    cluster.vtctl("keyspace", "create", neighbour, "--replica-set", MAIN)

    def schemas(name: str) -> set[str]:
        return {it for replica_set in (MAIN, SECOND) for _, server in cluster.servers(replica_set) for it in server.column("SHOW DATABASES") if it.split("$")[0] == name}

    with fails("vschema"):
        cluster.vtctl("keyspace", "delete", spread.name, "--purge")
    before = schemas(spread.name)
    equal(set(cluster.vtctl("keyspace", "delete", spread.name, "--purge", "--force")["dropped_schemas"]), before, "the dropped schemas")
    equal((len(before), schemas(spread.name)), (4, set()), "the schemas before and after")

    cluster.vtctl("keyspace", "delete", shop.name)
    create = ("keyspace", "create", shop.name, "--replica-set", MAIN)
    with fails("still have 2 tables", "--purge"):
        cluster.vtctl(*create)
    cluster.vtctl(*create, "--take-over-tables")
    blocker = stage.admin()
    blocker.run("BEGIN", f"SELECT * FROM {shop.name}.item")
    with fails("is deleted, but", "has a lock"):
        cluster.vtctl("keyspace", "delete", shop.name, "--purge", "--timeout=4s")
    blocker.run("COMMIT")
    equal(cluster.vtctl("keyspace", "delete", shop.name, "--purge")["dropped_schemas"], [shop.name], "what the second command has dropped")
    for name, words in ((shop.name, "there is no keyspace"), ("mysql", "system schema"), (neighbour.upper(), "exists")):
        with fails(words):
            cluster.vtctl("keyspace", "delete", name, "--purge")
    cluster.vtctl(*create)
    equal(schemas(neighbour), {neighbour}, "the neighbour's schemas")


@scenario()
def the_doctor_names_a_host_name_and_an_account(stage: Stage) -> None:
    cluster, admin = stage.cluster, stage.admin()
    # The resolver refuses so long a label by itself, and asks no server.
    name, replica = "x" * 70, cluster.replicas()[0]
    config = cluster.local / "config" / f"agent-{replica}.toml"
    original = config.read_text()
    stage.callback(config.write_text, original)
    config.write_text(original.replace("coordinators = [", f'coordinators = ["{name}:15100", '))
    kill([cluster.pid(f"agent-{replica}")])
    cluster.heal()

    def findings() -> str:
        return cluster.run_vtctl("doctor").stdout

    admin.run("INSTALL COMPONENT 'file://component_validate_password'", "SET GLOBAL validate_password.length = 200")
    try:
        with suppress(Failure):
            cluster.vtctl("user", "create", "newcomer", "--timeout=1s", stdin=cluster.password + "\n")
        # By its id: `blocked` may name the account too, from the first attempt on.
        until("the doctor reports the refusal", lambda: '"account-refused"' in findings(), pause=1)
        contains(findings(), "account of newcomer (error 1819", "policy", '"dns"', f"the host of {replica} cannot resolve {name}")
    finally:
        admin.run("UNINSTALL COMPONENT 'file://component_validate_password'")
    until("the account is made", lambda: "account-refused" not in findings(), pause=1)
