"""Session variables that decide what an ALTER TABLE stores, but are no part of the table's definition."""

from collections.abc import Callable
from functools import partial

from ..cluster import SECOND
from ..expect import Cases, contains, equal
from ..names import quoted
from ..session import Session
from ..stage import Stage, scenario, vschema_of
from ..twins import Twins
from ..workflow import Workflow
from .defaults import COPIED, outcome_of
from .splits import start

OFF = "SET innodb_ft_enable_stopword = 0"
USUAL = "SET innodb_ft_enable_stopword = DEFAULT, innodb_ft_user_stopword_table = NULL"
# Only the first is one of MySQL's own stopwords.
WORDS = ("about", "zebra")


def create(session: Session, table: str, setting: str, index: str = ", FULLTEXT (body)") -> None:
    session.run(setting, f"CREATE TABLE {table} (id INT PRIMARY KEY, n INT, body TEXT{index}, CHECK (n > 0))", USUAL)
    session.run(f"INSERT INTO {table} VALUES (1, 1, '{' '.join(WORDS)}')")


def found(session: Session, table: str) -> list[str]:
    return [it for it in WORDS if session.rows(f"SELECT 1 FROM {table} WHERE id = 1 AND MATCH (body) AGAINST ('{it}' IN BOOLEAN MODE)")]


def apply(stage: Stage, keyspace: str, script: str) -> Workflow:
    return Workflow(stage.cluster, stage.apply(keyspace, script, "--postpone", "--no-wait")["workflows"][0])


@scenario(288)
def an_online_change_gives_a_fulltext_index_the_stopwords_that_mysql_would(stage: Stage) -> None:
    cases, twins = Cases(), Twins(stage, is_lenient=False)
    twins.session.run("CREATE TABLE stopwords (value VARCHAR(30))", "INSERT INTO stopwords VALUES ('zebra')")
    listed = f"SET innodb_ft_user_stopword_table = '{twins.name}/stopwords'"
    for name, at_first, index, setting, change, wanted in (
        ("off", OFF, True, USUAL, "ADD KEY (n)", WORDS),
        ("con", listed, True, USUAL, "ADD KEY (n)", ["about"]),
        ("a b/é", OFF, True, USUAL, "ADD KEY (n)", WORDS),
        ("usual", USUAL, True, OFF, "ADD KEY (n)", ["zebra"]),
        ("rebuilt", OFF, True, USUAL, "MODIFY n BIGINT", ["zebra"]),
        ("added", USUAL, False, OFF, "ADD FULLTEXT (body)", WORDS),
        ("added_with_list", USUAL, False, listed, "ADD FULLTEXT (body)", ["about"]),
    ):
        table = quoted(name)
        with cases.case(name):
            for session in (twins.session, twins.twin_session):
                create(session, table, at_first, ", FULLTEXT (body)" if index else "")
            twins.twin_session.run(setting, f"ALTER TABLE {table} {change}", USUAL)
            apply(stage, twins.name, f"{setting}; ALTER TABLE {table} {change}").switch_and_complete()
            equal([found(it, table) for it in (twins.session, twins.twin_session)], [list(wanted)] * 2, "the words that are found")
    with cases.case("through a router"):
        create(twins.session, "routed", USUAL, "")
        twins.session.run(OFF, "SET ddl_strategy = 'vitess --postpone-completion'", "ALTER TABLE routed ADD FULLTEXT (body)")
        Workflow(stage.cluster, f"{twins.name}.routed").switch_and_complete()
        equal(found(twins.session, "routed"), list(WORDS), "the words that are found")
    with cases.case("a list that is gone"):
        stage.application(twins.name).run("DROP TABLE stopwords")
        contains(outcome_of(partial(twins.alter, "con", "ADD KEY (n, id)")), "stopwords that this server no longer offers")
    equal(twins.admin.value("SELECT @@innodb_ft_aux_table"), None, "the table that InnoDB reports on")
    cases.finish()


@scenario(288)
def a_sharding_keeps_stopwords_and_a_move_by_a_copy_is_refused(stage: Stage) -> None:
    name = stage.keyspace()
    session = stage.application(name)
    create(session, "t", OFF)
    create(session, "usual", USUAL)
    moves: dict[str, Callable[[], Workflow]] = {
        "shards": partial(stage.move, name, SECOND, "--method=copy"),
        "tables": partial(start, stage, "tables", "move", "t", f"--from={name}", f"--to={stage.keyspace('--replica-set', SECOND)}"),
    }
    for begin in moves.values():
        contains(outcome_of(begin), "FULLTEXT index of table t does not have the server's stopwords")
    other = partial(start, stage, "tables", "move", "usual", f"--from={name}", f"--to={stage.keyspace('--replica-set', SECOND)}")
    equal(outcome_of(other), COPIED, "the move of another table")
    stage.end_workflows()
    stage.shard(name, vschema_of(t=("id", "xxhash"), usual=("id", "xxhash"))).switch_and_complete()
    start(stage, "shard", "merge", f"{name}/-").do("switch")
    equal([found(session, it) for it in ("t", "usual")], [list(WORDS), ["zebra"]], "the words that are found")


@scenario(289)
def a_copy_numbers_and_encrypts_with_the_settings_of_its_session(stage: Stage) -> None:
    name = stage.keyspace()
    session = stage.application(name)
    session.run("CREATE TABLE t (code INT NOT NULL UNIQUE)", "INSERT INTO t (code) VALUES (1), (2), (3)")
    apply(stage, name, "SET auto_increment_increment = 10, auto_increment_offset = 3; ALTER TABLE t ADD id INT AUTO_INCREMENT PRIMARY KEY").switch_and_complete()
    equal(session.column("SELECT id % 10 FROM t"), [3, 3, 3], "the last digits of the ids")
    mode = "SET block_encryption_mode = 'aes-256-ecb'"
    apply(stage, name, f"{mode}; ALTER TABLE t ADD hidden VARBINARY(64) AS (AES_ENCRYPT(code, 'key')) STORED").switch_and_complete()
    session.run(mode)
    equal(session.column("SELECT AES_DECRYPT(hidden, 'key') FROM t ORDER BY code"), [b"1", b"2", b"3"], "the decrypted values")
