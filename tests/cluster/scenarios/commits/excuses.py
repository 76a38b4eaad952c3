"""What a check of snapshots costs: commits on other rows, and those of other keyspaces, neither fail a read nor wait for it."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from itertools import count

from kit.cluster import MAIN, SECOND
from kit.expect import Cases, equal, expect, fails, until
from kit.metrics import snapshot_counts
from kit.session import Session
from kit.stage import Stage

from cluster.fixtures.bank import Bank, Tellers, require_atomic_commits
from cluster.scenarios import scenario

from .snapshots import TOTAL

# One more than a router thread needs to trust a kind of transaction.
HABIT = 101


def runs_of(admin: Session, words: str) -> int:
    return int(admin.value(f"SELECT COALESCE(SUM(count_star), 0) FROM performance_schema.events_statements_summary_by_digest WHERE digest_text REGEXP '{words}'"))


@scenario()
def a_late_join_fails_only_if_it_would_show_a_part_of_a_commit(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank, other_bank, cases, numbers = Bank(stage), Bank(stage), Cases(), count()
    (a, a2, *_), (b, b2, *_) = bank.ids[MAIN], bank.ids[SECOND]
    reader, writer = stage.application(bank.keyspace), stage.application(bank.keyspace)
    writer.run(
        "CREATE TABLE cards (id BIGINT PRIMARY KEY)",
        "CREATE TABLE pins (id BIGINT PRIMARY KEY, FOREIGN KEY (id) REFERENCES cards (id) ON DELETE CASCADE)",
        *(f"ALTER VSCHEMA ON {it} ADD VINDEX xxhash(id) USING xxhash" for it in ("cards", "pins")),
        "CREATE TABLE log (id BIGINT PRIMARY KEY)",
        "CREATE TABLE total (id BIGINT PRIMARY KEY)",
        "CREATE TRIGGER counted AFTER INSERT ON log FOR EACH ROW INSERT INTO total VALUES (NEW.id)",
        "CREATE VIEW rich AS SELECT id FROM accounts WHERE balance > 0",
        *(f"INSERT INTO {it} VALUES ({a}), ({b})" for it in ("cards", "pins")),
    )
    pay, row = "UPDATE accounts SET balance = balance + 1 WHERE id = {}".format, "accounts WHERE id = {}".format
    both = (pay(a), pay(b))
    for first, writes, later, conflicts in (
        (row(a), (pay(a2), pay(b2)), [row(b), row(a2), "entries"], False),
        (row(a), both, [row(b2), row(a), "entries"], False),
        (row(a), (f"UPDATE {other_bank.keyspace}.accounts SET balance = balance + 1",), ["accounts"], False),
        (row(a), ("UPDATE accounts SET balance = balance + 1",), ["entries"], False),
        (row(a), both, [row(b)], True),
        (row(a), both, [row(b2), row(b)], True),
        (row(a2), both, [row(b), row(a)], True),
        (row(a2), both, [row(b2), "rich"], True),
        (row(a), (f"UPDATE accounts SET balance = balance + 1 WHERE id IN ({a}, {b})",), [row(b)], True),
        (f"pins WHERE id = {a}", (f"DELETE FROM cards WHERE id = {a}", f"DELETE FROM cards WHERE id = {b}"), [f"pins WHERE id = {b}"], True),
        ("total", ("INSERT INTO log VALUES (1)", pay(b)), [row(b)], True),
    ):
        with cases.case(f"{first}, {writes}, {later}"):
            beginning = ("BEGIN", f"SELECT id AS kind{next(numbers)} FROM {first}")
            for _ in range(HABIT):
                reader.run(*beginning, "COMMIT")
            reader.run(*beginning)
            writer.run("BEGIN", *writes, "COMMIT")
            reader.run("DO 0", *(f"SELECT * FROM {it}" for it in later[:-1]))
            with fails("1213") if conflicts else nullcontext():
                reader.run(f"SELECT * FROM {later[-1]}")
            reader.run("COMMIT")
    cases.finish()


@scenario()
def a_query_is_not_held_up_by_commits_on_other_tables(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage)
    reader = stage.application(bank.keyspace)
    reader.run("CREATE TABLE cards (id BIGINT PRIMARY KEY)", "ALTER VSCHEMA ON cards ADD VINDEX xxhash(id) USING xxhash")
    before = snapshot_counts(stage.cluster)
    with Tellers(bank, 3):
        until("differences are excused", lambda: reader.run(*["SELECT COUNT(*) FROM cards"] * 50) and (snapshot_counts(stage.cluster) - before)["excuses"] > 50)
    equal((snapshot_counts(stage.cluster) - before)["gates"], 0, "the gates that were closed")


@scenario()
def readers_share_a_gate_that_stops_only_their_keyspace(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank, other_bank, admin = Bank(stage), Bank(stage), stage.admin()
    reader = stage.application(bank.keyspace)
    reader.run("CREATE TABLE visits (id INT PRIMARY KEY)")

    def total_after_a_write() -> int:
        reader.run("BEGIN", "INSERT INTO visits VALUES (1)")
        total = reader.value(TOTAL)
        reader.run("ROLLBACK")
        return total

    with Tellers(bank, 1), Tellers(other_bank, 2) as others:
        others.go_on()
        equal({total_after_a_write() for _ in range(3 * HABIT)}, {0}, "the totals")
    # Every commit holds this lock, whatever its keyspace.
    admin.run("BEGIN", "SELECT 1 FROM vitrail.commit_gate WHERE id = 1 FOR SHARE")
    equal(total_after_a_write(), 0, "the total beside another keyspace's commit")
    sessions, before = [stage.application(bank.keyspace) for _ in range(4)], snapshot_counts(stage.cluster)
    with ThreadPoolExecutor(len(sessions)) as pool:
        begun = [pool.submit(it.run, "START TRANSACTION WITH CONSISTENT SNAPSHOT") for it in sessions]
        until("all are at the gate", lambda: (snapshot_counts(stage.cluster) - before)["checks"] == len(sessions), pause=0)
        admin.run("COMMIT")
        for it in begun:
            it.result()
    gates = (snapshot_counts(stage.cluster) - before)["gates"]
    expect(gates < len(sessions), f"{len(sessions)} readers have closed {gates} gates")


@scenario()
def one_replica_set_gets_no_check_and_several_no_further_round_trip(stage: Stage) -> None:
    require_atomic_commits(stage.cluster)
    bank = Bank(stage)
    main, second = (stage.admin(stage.cluster.primary(it)) for it in (MAIN, SECOND))
    reader, point = stage.application(bank.keyspace), f"SELECT balance FROM accounts WHERE id = {bank.ids[MAIN][0]}"
    for _ in range(HABIT):
        reader.run("BEGIN", point, "COMMIT")
    before = runs_of(main, "^SELECT `peer`")
    reader.run(point, "BEGIN", point, point, "COMMIT")
    equal(runs_of(main, "^SELECT `peer`"), before, "the queries for sums")
    expect(before > 0, "the first transactions had no check")

    # The replica set that adds up the others' rows first gets a query without any.
    mark = f"^SELECT.*({bank.keyspace}.*`accounts`|DUAL WHERE FALSE)"
    for query in (TOTAL, "SELECT balance FROM accounts"):
        reader.run(query)
        before = runs_of(second, mark)
        main.run("LOCK TABLES vitrail.commit_marks WRITE")
        with ThreadPoolExecutor() as pool:
            read = pool.submit(reader.value, query)
            try:
                until("one replica set has run its query, while the other has not told its sums", lambda before=before: runs_of(second, mark) > before)
            finally:
                main.run("UNLOCK TABLES")
            equal(read.result(), 0, query)
