"""Defaults that SHOW CREATE TABLE does not show exactly."""

from collections.abc import Callable
from functools import partial

from kit.cluster import MAIN, SECOND
from kit.expect import Cases, Failure, contains, equal
from kit.stage import Stage, vschema_of
from kit.workflow import Workflow

from cluster.fixtures.copies import back_up
from cluster.scenarios import scenario
from cluster.scenarios.moves.splits import start
from cluster.scenarios.restores.restores import now, restored

# No error may contain this text. That of a timeout names the state "ready".
COPIED = "copied without an error"


def outcome_of(begin: Callable[[], Workflow]) -> str:
    """The error with which a workflow is refused or stops, or else `COPIED`."""
    try:
        return begin().wait("stopped", "ready")["error"] or COPIED
    except Failure as refusal:
        return str(refusal)


@scenario()
def a_copy_keeps_a_default_exactly_or_is_refused(stage: Stage) -> None:
    cases, name = Cases(), stage.keyspace()
    stage.application(name).run(
        "CREATE TABLE t (id INT PRIMARY KEY, f FLOAT NOT NULL DEFAULT 1234567, g FLOAT(9, 2) DEFAULT -0.1, z FLOAT ZEROFILL DEFAULT 1e-30, "
        "j CHAR(2) CHARSET cp932 DEFAULT x'8790', q VARCHAR(9) CHARSET utf16 DEFAULT 'é''\\\\', u CHAR(9) DEFAULT 'é')",
        "INSERT INTO t (id) VALUES (1)",
    )
    defaults = "SELECT DEFAULT(f) + 0e0, DEFAULT(g) + 0e0, DEFAULT(z) + 0e0, HEX(DEFAULT(j)), DEFAULT(q), DEFAULT(u) FROM t"
    wanted = stage.application(name).rows(defaults)
    with cases.case("a restore"):
        back_up(stage.cluster, MAIN)
        equal(stage.application(restored(stage, name, f"--to={now()}")).rows(defaults), wanted, "the defaults")
    with cases.case("a move"):
        stage.move(name, SECOND, "--method=copy").do("switch")
        equal(stage.application(name).rows(defaults), wanted, "the defaults")
    starts = {
        "a change of the parent": lambda name: stage.alter(name, "parent", "ENGINE = InnoDB"),
        "a sharding": lambda name: stage.shard(name, vschema_of(parent=("id", "xxhash"), t=("parent", "xxhash"))),
        "a move with a counter": lambda name: stage.move(name, SECOND, "--method=copy"),
    }
    for what, begin in starts.items():
        for default, outcome in (("1234567", "would round the default"), ("0.1", COPIED)):
            stage.end_workflows()
            name = stage.keyspace()
            stage.application(name).run(
                "CREATE TABLE parent (id INT PRIMARY KEY)",
                f"CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, parent INT, f FLOAT NOT NULL DEFAULT {default}, "
                "g FLOAT(12, 2) DEFAULT 1234567.1, z FLOAT ZEROFILL DEFAULT 0.3, FOREIGN KEY (parent) REFERENCES parent (id))",
            )
            with cases.case(f"{what}, default {default}"):
                contains(outcome_of(partial(begin, name)), outcome)
    cases.finish()


@scenario(own_cluster=(1, 2))
def a_split_or_merge_that_would_round_a_default_is_refused(stage: Stage) -> None:
    name = stage.keyspace("--sharded", "--shards=4", f"--replica-set={MAIN}")
    session = stage.application(name)
    session.run("CREATE TABLE t (id INT PRIMARY KEY, f FLOAT NOT NULL DEFAULT 1234567)")
    for command, shards in (("split", "-40"), ("merge", "80-")):
        contains(outcome_of(partial(start, stage, "shard", command, f"{name}/{shards}")), "would round the default")
        stage.end_workflows()
