"""A life as data.

Parts can be removed from it without making it wrong: no expected result is stored, because the plain server gives those.
"""

import json
from dataclasses import asdict, dataclass, field, is_dataclass
from typing import Any, get_args, get_origin, get_type_hints

# Every table has these columns. ID is unique unless the table has no key, CODE can be, GROUP is shared by several rows, and updates raise COUNT.
ID, GROUP, CODE, COUNT = "id", "Group", "code", "n"
# A further column of the primary key, in some tables.
PART = "key part"
# A view of the first table, in some lives.
VIEW = "counts"


@dataclass(frozen=True)
class Column:
    name: str
    type: str
    options: str = "NULL"
    # The column that it is generated from.
    source: str = ""


@dataclass(frozen=True)
class Table:
    name: str
    columns: list[Column]
    keys: list[str]
    options: str = ""
    # The table whose ID this one's GROUP refers to, and the actions of that foreign key.
    parent: str = ""
    actions: str = ""
    # The name of that key, unless MySQL chooses it.
    key_name: str = ""
    # The statements that create its triggers and views.
    programs: list[str] = field(default_factory=list)

    def column(self, name: str) -> Column:
        return next(it for it in self.columns if it.name == name)

    def depends_on_zone(self) -> bool:
        return any("TIMESTAMP" in self.column(it.source).type for it in self.columns if it.source)


@dataclass(frozen=True)
class Client:
    """The settings of a writer's session."""

    charset: str = "utf8mb4"
    variables: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Statement:
    verb: str
    table: str
    # SQL for each column. An UPDATE has one row.
    rows: list[dict[str, str]] = field(default_factory=list)
    where: str = "TRUE"
    comment: str = ""


@dataclass(frozen=True)
class Transaction:
    client: int
    statements: list[Statement]
    # Empty for a statement with autocommit.
    begin: str = ""
    end: str = "COMMIT"
    # After `begin`, it waits for the operator's command.
    lingers: bool = False


@dataclass(frozen=True)
class Phase:
    """A command of the operator, with the writes during and after it. Rows are compared after each phase."""

    command: str
    during: list[Transaction] = field(default_factory=list)
    after: list[Transaction] = field(default_factory=list)
    # The process that is killed meanwhile, or "switchover".
    fault: str = ""


@dataclass(frozen=True)
class Layout:
    shards: int = 1
    vschema: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class Alter:
    table: str = ""
    clauses: str = ""
    # The clauses that reverse it exactly, if there are any.
    undo: str = ""
    client: int = 0

    @property
    def adds_key(self) -> bool:
        """Whether the rows may break what it adds."""
        return any(it in self.clauses for it in ("ADD UNIQUE", "ADD PRIMARY", "FOREIGN KEY ("))

    @property
    def changes_id(self) -> bool:
        return self.clauses.startswith(f"MODIFY {ID} ")


@dataclass(frozen=True)
class Step:
    kind: str
    phases: list[Phase]
    # Chooses among what exists when it is played: shards, replica sets, earlier moments.
    choice: int = 0
    layout: Layout = field(default_factory=Layout)
    alter: Alter = field(default_factory=Alter)
    # InnoDB's estimates are raised first, so that several workers copy the tables.
    seems_large: bool = False


@dataclass(frozen=True)
class Servers:
    tablets: int
    settings: dict[str, str]


@dataclass(frozen=True)
class Life:
    seed: int
    servers: Servers
    prefix: str
    tables: list[Table]
    layout: Layout
    replica_sets: list[str]
    clients: list[Client]
    steps: list[Step]
    # The keyspace is migrated from a server that replicates from it afterwards.
    moves_in: bool = False

    @property
    def needs_empty_set(self) -> bool:
        return self.moves_in or any(it.kind == "clone" for it in self.steps)

    @property
    def needs_new_cluster(self) -> bool:
        """MySQL's replicas compute generated columns in the last time zone that they have seen, even in another keyspace."""
        return self.needs_empty_set or any(it.depends_on_zone() for it in self.tables)


def to_json(life: Life) -> str:
    return json.dumps(asdict(life), indent=1, ensure_ascii=False) + "\n"


def from_json(text: str) -> Life:
    def build(kind: Any, value: Any) -> Any:
        if isinstance(kind, type) and is_dataclass(kind):
            hints = get_type_hints(kind)
            return kind(**{name: build(hints[name], it) for name, it in value.items()})
        return [build(get_args(kind)[0], it) for it in value] if get_origin(kind) is list else value

    return build(Life, json.loads(text))
