"""Random tables that refer to each other, placed over the shards at random, and random statements for them.

Where MySQL's result depends on the order in which it visits rows, no such statement is drawn.
"""

import random
from dataclasses import dataclass, field
from typing import Any

IDS = 14
NAMES = ["ann", "Ann", "bob", "cy", "dee", "eve", "Eve", "fay", "gus", "hal", "ida", "jo"]
COLUMNS = ("id", "owner", "name", "a", "b", "note")


@dataclass
class Key:
    column: str
    parent: str
    on_delete: str
    on_update: str

    def clause(self, table: str) -> str:
        actions = f"ON DELETE {self.on_delete} ON UPDATE {self.on_update}"
        return f"CONSTRAINT {table}_{self.column} FOREIGN KEY ({self.column}) REFERENCES {self.parent} (id) {actions}"


@dataclass
class Table:
    name: str
    # A sharding column, `first`, or `reference`.
    place: str
    has_lookup: bool
    # Whether its keys forbid the deletion of a parent. If only some did, the order of the keys would matter.
    restricts: bool
    is_name_unique: bool = True
    keys: dict[str, Key] = field(default_factory=dict)

    def refers_to_itself(self) -> bool:
        return any(it.parent == self.name for it in self.keys.values())


class Graph:
    def __init__(self, seed: int) -> None:
        self.dice = dice = random.Random(seed)
        self.tables: list[Table] = []
        for number in range(dice.randint(3, 6)):
            place = dice.choice(["id", "id", "owner", "owner", "a", "a", "first", "reference"])
            has_lookup = place in COLUMNS and dice.random() < 0.3
            table = Table(f"t{number}", place, has_lookup, restricts=dice.random() < 0.3)
            self.tables.append(table)
            for column in ("a", "b"):
                if dice.random() < 0.75 and (key := self.new_key(table, column)):
                    table.keys[column] = key

    def new_key(self, table: Table, column: str) -> Key | None:
        """Refers to an earlier table, or by a nullable column to its own."""
        parents = self.tables[: self.tables.index(table) + (column == "b" and not table.restricts)]
        if not parents:
            return None
        actions = ["CASCADE", "SET NULL"] if column == "b" else ["CASCADE"]
        on_delete = "RESTRICT" if table.restricts else self.dice.choice(actions)
        parent = self.dice.choice(parents).name
        return Key(column, parent, on_delete, self.dice.choice(["RESTRICT", *actions]))

    def vschema(self) -> dict[str, Any]:
        vindexes: dict[str, Any] = {"hash": {"type": "hash"}}
        tables: dict[str, Any] = {}
        for it in self.tables:
            if it.place == "reference":
                tables[it.name] = {"type": "reference"}
            elif it.place == "first":
                tables[it.name] = {"pinned": "00"}
            else:
                tables[it.name] = {"column_vindexes": [{"column": it.place, "name": "hash"}]}
        return {"sharded": True, "vindexes": vindexes, "tables": tables}

    def definitions(self) -> list[str]:
        def create(table: Table) -> str:
            keys = "".join(f", {it.clause(table.name)}" for it in table.keys.values())
            return (
                f"CREATE TABLE {table.name} (id INT PRIMARY KEY, owner INT NOT NULL, name VARCHAR(9), a INT NOT NULL, b INT, "
                f"note INT, UNIQUE KEY one_name (name), KEY (a, note), KEY (b){keys})"
            )

        return [create(it) for it in self.tables]

    def lookups(self) -> list[str]:
        kinds = ["lookup_unique", "consistent_lookup_unique"]
        owners = [it.name for it in self.tables if it.has_lookup]
        return [f"ALTER VSCHEMA ON {it} ADD VINDEX {it}_names(name) USING {self.dice.choice(kinds)}" for it in owners]

    def value(self, column: str) -> str:
        if column in ("name", "b") and self.dice.random() < 0.35:
            return "NULL"
        return f"'{self.dice.choice(NAMES)}'" if column == "name" else str(self.dice.randint(1, IDS))

    def row(self) -> str:
        return f"({', '.join(self.value(it) for it in COLUMNS)})"

    def insert(self, table: Table) -> str:
        dice = self.dice
        rows = ", ".join(self.row() for _ in range(dice.choice([1, 1, 1, 2, 4])))
        column = dice.choice(["note", "note", "name", "b"])
        value = dice.choice([f"VALUES({column})", self.value(column)])
        ending = f"WHERE id < {IDS} ORDER BY id LIMIT 3"
        return dice.choices(
            [
                f"INSERT INTO {table.name} VALUES {rows}",
                f"INSERT IGNORE INTO {table.name} VALUES {rows}",
                f"INSERT INTO {table.name} VALUES {rows} ON DUPLICATE KEY UPDATE {column} = {value}",
                f"REPLACE INTO {table.name} VALUES {self.row()}",
                f"INSERT IGNORE INTO {table.name} SELECT id + 1, owner, name, a, b, note FROM {dice.choice(self.tables).name} {ending}",
            ],
            [4, 6, 2, 1, 1],
        )[0]

    def condition(self, is_single: bool) -> str:
        column = "id" if is_single else self.dice.choice(["id", "id", "owner", "a", "b"])
        return f"{column} = {self.dice.randint(1, IDS)}" if is_single or self.dice.random() < 0.7 else f"{column} % 5 = 2"

    def update(self, table: Table) -> str:
        columns = self.dice.sample(COLUMNS, self.dice.choice([1, 1, 2]))
        changes = ", ".join(f"{it} = {self.value(it)}" for it in columns)
        is_ignored = not table.has_lookup and table.place not in columns and "id" not in columns and self.dice.random() < 0.15
        is_single = "id" in columns or is_ignored and "name" in columns
        return f"UPDATE {'IGNORE ' * is_ignored}{table.name} SET {changes} WHERE {self.condition(is_single)}"

    def write(self) -> tuple[str, Table]:
        table = self.dice.choice(self.tables)
        kind = self.dice.choices(["insert", "update", "delete"], [11, 7, 2])[0]
        if kind == "delete":
            return f"DELETE FROM {table.name} WHERE {self.condition(table.refers_to_itself())}", table
        return (self.insert(table) if kind == "insert" else self.update(table)), table

    def alter(self) -> tuple[str, Table]:
        """Adds or drops a key. Returns the statement, and the table as it is if that succeeds."""
        old = self.dice.choice(self.tables)
        table = Table(old.name, old.place, old.has_lookup, old.restricts, old.is_name_unique, dict(old.keys))
        column = self.dice.choice(["a", "b", "name"])
        if column == "name":
            # Until the table is rebuilt, InnoDB would visit a new index last, and check an upsert's parents before its duplicate.
            clause = "DROP INDEX one_name" if table.is_name_unique else "ADD UNIQUE one_name (name), FORCE"
            table.is_name_unique, table.has_lookup = not table.is_name_unique, False
        elif column in table.keys:
            clause = f"DROP FOREIGN KEY {table.name}_{table.keys.pop(column).column}"
        elif key := self.new_key(old, column):
            clause, table.keys[column] = f"ADD {key.clause(table.name)}", key
        else:
            clause = "FORCE, ALGORITHM = COPY"
        return f"ALTER TABLE {table.name} {clause}", table

    def replace(self, table: Table) -> None:
        self.tables = [table if it.name == table.name else it for it in self.tables]
