"""Restores, exports and commits are whole, or say that they are not. Also the past of a deleted replica set."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from datetime import UTC, datetime
from pathlib import Path

from kit.cluster import MAIN, SECOND, USER, Cluster
from kit.expect import Cases, contains, equal, expect, fails, same_rows, until
from kit.faults import frozen, kill
from kit.session import HOST, Session
from kit.stage import SERIALS, Stage, vschema_of

from cluster.fixtures.bank import (
    SETS,
    TRANSFERS,
    Bank,
    require_atomic_commits,
    transfer,
)
from cluster.fixtures.copies import back_up
from cluster.scenarios import scenario


def now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%d %H:%M:%S.%f")


def restored(stage: Stage, keyspace: str, *options: str) -> str:
    """Returns the name of the copy."""
    cluster, copy = stage.cluster, f"{keyspace}_{next(SERIALS)}"
    plans = cluster.vtctl("restore", "keyspace", keyspace, f"--as={copy}", *options)["plans"]
    equal([note for it in plans for note in it["notes"] if "in part" in note], [], "the notes of the plans")
    cluster.vtctl("user", "grant", USER, "read", copy)
    until("routers serve the copy", lambda: stage.serves(copy, min(cluster.routers)))
    return copy


def begin_transfer(session: Session, bank: Bank) -> int:
    number = next(TRANSFERS)
    session.run("BEGIN", *transfer(number, bank.ids[MAIN][0], bank.ids[SECOND][0]))
    return number


def mysqld_of(cluster: Cluster, alias: str) -> int:
    return int((cluster.local / "data" / alias / "mysqld.pid").read_text())


@scenario(own_cluster=(2, 2))
def a_restore_has_whole_commits_or_stops(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    cluster = stage.cluster
    back_up(cluster, *SETS)
    for name in SETS:
        stage.admin(cluster.primary(name)).run("SET GLOBAL binlog_row_image = MINIMAL, GLOBAL binlog_transaction_compression = ON")
    bank = Bank(stage)
    session, numbers = stage.application(bank.keyspace), set()
    for _ in range(5):
        # It changes no row on either replica set.
        session.run("UPDATE accounts SET balance = 0 WHERE balance > 1 << 60")
        numbers.add(begin_transfer(session, bank))
        session.run("COMMIT")
    moment = f"--to={now()}"
    equal(bank.check(restored(stage, bank.keyspace, moment)), numbers, "the restored transfers")

    # A damaged segment behind the restore's end may have the rest of a commit.
    def archive_more() -> Path:
        begin_transfer(session, bank)
        session.run("COMMIT")
        cluster.vtctl("restore", "keyspace", bank.keyspace, "--as=none", "--dry-run")
        segments = [it for it in (cluster.folder / "store").rglob("0" + "[0-9]" * 9) if it.is_file() and SECOND in it.parts]
        return max(segments, key=lambda it: it.stat().st_mtime_ns)

    moment = f"--to={now()}"
    segment = [archive_more() for _ in range(3)][1]
    plan = ("restore", "keyspace", bank.keyspace, "--as=none", moment)
    for harm in (lambda: segment.write_bytes(b"damaged"), segment.unlink):
        harm()
        with fails("in part", "--accept-partial-commits"):
            cluster.vtctl(*plan)
        contains(cluster.vtctl(*plan, "--dry-run", "--accept-partial-commits"), "may be restored in part")


@scenario()
def commit_does_not_trust_a_branch_that_somebody_else_has_ended(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    cluster, bank = stage.cluster, Bank(stage)
    session, admin = stage.application(bank.keyspace), stage.admin(cluster.primary(SECOND))
    ackers = [mysqld_of(cluster, it) for it in cluster.replicas(MAIN)]
    decider = stage.admin()
    waiting = f"SELECT 1 FROM performance_schema.threads WHERE processlist_info = 'COMMIT' AND processlist_user = '{USER}'"
    for verb, outcome in [("COMMIT", nullcontext()), ("ROLLBACK", fails("9014", SECOND))]:
        begin_transfer(session, bank)
        with ThreadPoolExecutor(1) as pool, frozen(ackers):
            commit = pool.submit(session.run, "COMMIT")
            until("the decision waits for a replica", lambda: decider.rows(waiting))
            format_id, length, _, name = admin.rows("XA RECOVER")[0]
            name = name.decode() if isinstance(name, bytes) else name
            admin.run(f"XA {verb} '{name[:length]}', '{name[length:]}', {format_id}")
        with outcome:
            commit.result()
        equal(session.value("SELECT 1"), 1, "the next statement")


@scenario()
def an_export_is_whole_or_refused(stage: Stage) -> None:
    cluster, spread, keyspace = stage.cluster, Bank(stage).keyspace, stage.keyspace()
    reader, router = f"reader_{keyspace}", f"{HOST}:{cluster.routers[min(cluster.routers)]}"
    cluster.vtctl("user", "create", reader, "--grant=read:*", stdin=cluster.password + "\n")

    def export(name: str, user: str, *options: str) -> str:
        file = cluster.folder / f"{next(SERIALS)}.sql"
        for replica_set in SETS:
            list(cluster.servers(replica_set))
        cluster.vtctl("backup", "export", name, str(file), f"--router={router}", f"--user={user}", *options, variables={"VT_PASSWORD": cluster.password})
        return file.read_text()

    with fails("in part", "--accept-partial-commits"):
        export(f"{spread}@replica", USER)
    contains(export(f"{spread}@replica", USER, "--accept-partial-commits"), "INSERT INTO `accounts`")
    contains(export(spread, reader), "INSERT INTO `accounts`")
    stage.application(spread).run("CREATE TRIGGER g BEFORE INSERT ON entries FOR EACH ROW SET NEW.amount = 1")
    equal(export(spread, USER).count("SET NEW.amount"), 1, "the triggers of a sharded keyspace")
    stage.application(keyspace).run(
        "CREATE TABLE t (i INT PRIMARY KEY)",
        "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.i = 1",
        "CREATE PROCEDURE p() DO 1",
        "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO DO 1",
    )
    with fails("has 3 routines", "--skip-programs"):
        export(keyspace, reader)
    contains(export(keyspace, reader, "--skip-programs"), "CREATE TABLE")
    contains(export(f"{keyspace}@replica", USER), "TRIGGER", "PROCEDURE", "PRESERVE ENABLE")


@scenario(own_cluster=(1, 2))
def a_restore_has_the_views_of_users_who_are_newer_than_its_backup(stage: Stage) -> None:
    cluster = stage.cluster
    back_up(cluster, MAIN)
    # USER is in the backup, but its rights on this keyspace are not.
    keyspace = stage.keyspace()

    def run_as(user: str, *statements: str) -> None:
        with Session(host=HOST, port=min(cluster.routers.values()), user=user, password=cluster.password, database=keyspace) as session:
            session.run(*statements)

    def has_rights(user: str) -> bool:
        query = f"SELECT 1 FROM mysql.db JOIN mysql.user USING (user) WHERE user = '{user}' AND account_locked = 'N'"
        return all(admin.rows(query) for _, admin in cluster.servers())

    users = (USER, "newer", "newest")
    for user in users[1:]:
        cluster.vtctl("user", "create", user, f"--grant=read,write,ddl:{keyspace}", stdin=cluster.password + "\n")
    until("the accounts are there", lambda: all(map(has_rights, users)))
    run_as(USER, "CREATE TABLE t (i INT PRIMARY KEY)", "CREATE FUNCTION f(i INT) RETURNS INT DETERMINISTIC RETURN i + 1", "CREATE VIEW a AS SELECT f(i) i FROM t")
    run_as("newer", "CREATE VIEW b AS SELECT i FROM a", "CREATE VIEW c AS SELECT i FROM b", "INSERT INTO t VALUES (1)")
    run_as("newest", "CREATE VIEW d AS SELECT i FROM c", "ALTER TABLE t ADD j INT")
    cluster.vtctl("restore", "replica-set", MAIN, "--replace")
    cluster.heal()
    until("the agents have taken the accounts over", lambda: all(map(has_rights, users)))
    equal(stage.application(keyspace).rows("SELECT i FROM d"), [(2,)], "the rows of the view")
    admin = stage.admin()
    comments = f"SELECT DISTINCT table_comment FROM information_schema.tables WHERE table_schema = '{keyspace}' AND table_type = 'VIEW'"
    equal(admin.column(comments), ["VIEW"], "what MySQL says of the views")
    equal(admin.column(f"SELECT user FROM mysql.user WHERE user IN {users} AND select_priv = 'Y'"), [], "users who may read everything")


@scenario(own_cluster=(2, 2))
def the_past_of_a_deleted_replica_set_can_be_restored(stage: Stage) -> None:
    cluster, bank, dropped = stage.cluster, Bank(stage), stage.keyspace("--replica-set", SECOND)
    stage.application(dropped).run("CREATE TABLE t (i INT PRIMARY KEY)", "INSERT INTO t VALUES (1)")
    back_up(cluster, *SETS)
    session = stage.application(bank.keyspace)
    number = begin_transfer(session, bank)
    session.run("COMMIT")
    moment, accounts = f"--to={now()}", session.rows("SELECT * FROM accounts")
    begin_transfer(session, bank)
    session.run("COMMIT")
    with fails("has shards of", bank.keyspace):
        cluster.vtctl("replica-set", "delete", SECOND)
    cluster.vtctl("keyspace", "delete", dropped)
    schemas = bank.schemas(stage.admin(cluster.primary(SECOND)))
    move = stage.move(" ".join(it.replace("$", "/").replace("_", "-") for it in schemas), MAIN)
    move.wait("ready")
    move.do("switch")
    aliases = [*cluster.replicas(SECOND), cluster.primary(SECOND)]
    kill([pid for it in aliases for pid in (cluster.pid(f"agent-{it}"), mysqld_of(cluster, it))])
    # Otherwise the stage would start those hosts again at its end.
    cluster.is_intact = lambda: True
    with fails("workflow"):
        cluster.vtctl("replica-set", "delete", SECOND)
    cluster.run_vtctl("workflow", "complete", str(move.id), "--timeout=3s")
    until("the replica set is deleted", lambda: cluster.run_vtctl("replica-set", "delete", SECOND).returncode == 0, pause=0.5)
    equal(move.show()["state"], "completed", "the move")
    expect(not any(it in cluster.findings() for it in aliases), "the status names a deleted tablet")
    for command in ("backup status", "store check", "topology export"):
        cluster.vtctl(*command.split())

    copy = restored(stage, bank.keyspace, moment)
    equal(bank.check(copy), {number}, "the restored transfers")
    same_rows(stage.application(copy).rows("SELECT * FROM accounts"), accounts, "the restored accounts")
    cluster.vtctl("keyspace", "create", dropped)
    backup = next(it["id"] for it in cluster.vtctl("backup", "list") if it["replica_set"] == SECOND)
    equal(stage.application(restored(stage, dropped, f"--backup={backup}", moment)).column("SELECT i FROM t"), [1], "the rows")
    cluster.vtctl("backup", "delete", backup, "--force")
    until("the backup is gone", lambda: backup not in str(cluster.vtctl("backup", "list")), pause=0.5)


def inserts(file: str) -> list[tuple[bytes]]:
    rows = [it for it in Path(file).read_bytes().splitlines() if it.startswith(b"INSERT INTO")]
    expect(rows, f"{file} has no rows")
    return [(it,) for it in rows]


def exported_by_reader(stage: Stage, keyspace: str) -> list[tuple[bytes]]:
    cluster, user = stage.cluster, f"reader_{keyspace}"
    options, file = cluster.folder / f"{user}.cnf", str(cluster.folder / f"{user}.sql")
    options.touch(0o600)
    options.write_text(f"[client]\nhost={HOST}\nport={min(cluster.routers.values())}\nuser={user}\npassword={cluster.password}\n")
    cluster.vtctl("user", "create", user, "--grant", f"read:{keyspace}", stdin=cluster.password + "\n")
    for name in (MAIN, SECOND):
        with cluster.admin(cluster.primary(name)) as primary:
            until(f"{name} has {user}", lambda primary=primary: primary.value(f"SELECT COUNT(*) FROM mysql.user WHERE user LIKE '%{user}'"))
        # This waits for the replicas.
        list(cluster.servers(name))
    cluster.vtctl("backup", "export", f"{keyspace}@replica", file, f"--defaults-file={options}", "--accept-partial-commits", "--skip-programs")
    return inserts(file)


@scenario()
def an_export_keeps_values_that_print_like_others(stage: Stage) -> None:
    cluster, cases = stage.cluster, Cases()
    query = "SELECT id, ATAN2(f, -1), ATAN2(d, -1), f + 0e0, d, CAST(day AS CHAR), j->>'$[1]', HEX(s) FROM t"
    for options in [(), ("--sharded", "--shards=4", f"--replica-set={MAIN}", f"--replica-set={SECOND}")]:
        with cases.case("sharded" if options else "unsharded"):
            source, target = stage.keyspace(*options), stage.keyspace(*options)
            for keyspace in (source, target) if options else ():
                cluster.vtctl("vschema", "apply", "--keyspace", keyspace, "-", stdin=json.dumps(vschema_of(t=("id", "xxhash"))))
            session, file = stage.application(source), str(cluster.folder / f"{source}.sql")
            session.run(
                "SET sql_mode = 'ALLOW_INVALID_DATES'",
                "CREATE TABLE t (id INT PRIMARY KEY, f FLOAT, d DOUBLE, day DATE, j JSON, s VARCHAR(9) CHARSET cp932, g INT AS (id + 1))",
                "INSERT INTO t (id, f, d, day, j, s) VALUES (1, -0e0, -0e0, '2026-02-31', JSON_ARRAY(1.50, DATE'2026-01-02'), _cp932 x'8790'), "
                "(2, 1.2345678, 1e-300, '2026-01-01', '[1, 2.5]', 'a'), (3, NULL, NULL, NULL, NULL, NULL)",
            )
            said = cluster.run_vtctl("backup", "export", source, file)
            equal(said.returncode, 0, said.stderr)
            same_rows(exported_by_reader(stage, source), inserts(file), "the rows that a reader exports from replicas")
            cluster.vtctl("keyspace", "import", target, file)
            loaded = stage.application(target)
            loaded.run("SET sql_mode = 'ALLOW_INVALID_DATES'")
            same_rows(loaded.rows(query), session.rows(query), "the loaded rows")
            types = "SELECT j, JSON_TYPE(j->'$[0]'), JSON_TYPE(j->'$[1]') FROM t"
            same_rows(loaded.rows(types), session.rows(types), "the types in JSON")
            # The export reads JSON in this way, and must still see its snapshot.
            loaded.run("START TRANSACTION WITH CONSISTENT SNAPSHOT", f"USE `{target}[-]`")
            stage.application(target).run("DELETE FROM t")
            same_rows(loaded.rows("SELECT id FROM t"), [(1,), (2,), (3,)], "the rows of the snapshot")
            loaded.run("COMMIT")
    cases.finish()
