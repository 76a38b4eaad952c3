"""Transactions whose effect does not depend on the order of rows or on the time."""

from kit.names import quoted

from ..life import (
    CODE,
    COUNT,
    GROUP,
    ID,
    PART,
    Client,
    Column,
    Servers,
    Statement,
    Table,
    Transaction,
)
from ..sql import MAINTENANCE
from .dice import Dice
from .schema import INVALID, NUMBERS, VALUES, key_value, payload

GROUPS = 8
VERBS = {"INSERT": 5, "UPDATE": 8, "DELETE": 2, "REPLACE": 1.5, "UPSERT": 1.5, "INSERT IGNORE": 1, "SELECT": 2}
COMMENTS = ["", "", "", "/* job */ ", "-- job\n", "\n\t"]
BEGINS = ["BEGIN", "BEGIN", "START TRANSACTION WITH CONSISTENT SNAPSHOT"]
# Half of the smallest max_allowed_packet that is drawn.
LARGE = "REPEAT('x', 2000000)"


class Writes:
    def __init__(self, dice: Dice, servers: Servers, tables: list[Table], clients: list[Client], has_invalid_values: bool) -> None:
        self.dice, self.tables, self.clients, self.has_invalid_values = dice, tables, clients, has_invalid_values
        self.has_backslashes = "NO_BACKSLASH" not in f"{servers}{clients}"
        # For each table, the highest number that an ID or a CODE was made from.
        self.highest = {it.name: 0 for it in tables}

    def fresh(self, table: Table) -> int:
        self.highest[table.name] += 1
        return self.highest[table.name]

    def known(self, table: Table, column: str) -> str:
        return key_value(table.column(column), self.dice.randint(1, GROUPS if column == GROUP else self.highest[table.name]))

    def value(self, column: Column) -> str:
        values = [it for it in VALUES[column.type] if (self.has_invalid_values or not INVALID.search(it)) and (self.has_backslashes or "\\" not in it)]
        return self.dice.choice(values if column.name == PART else [*values, "NULL"])

    def row(self, table: Table) -> dict[str, str]:
        number = self.fresh(table)
        row = {it: key_value(table.column(it), number) for it in (ID, CODE)} | {GROUP: self.known(table, GROUP)}
        if table.column(CODE).options == "NULL" and self.dice.chance(0.1):
            row[CODE] = "NULL"
        return row | {it.name: self.value(it) for it in table.columns if it.name == PART or it in payload(table)}

    def where(self, table: Table, may_be_wide: bool) -> str:
        column = self.dice.weighted({ID: 4, CODE: 3, GROUP: 1, COUNT: may_be_wide})
        if column == COUNT:
            return self.dice.choice(["TRUE", f"{COUNT} % 2 = 0"])
        if column == GROUP or self.dice.chance(0.5):
            return f"{quoted(column)} = {self.known(table, column)}"
        return f"{column} IN ({', '.join(self.known(table, column) for _ in range(4))})"

    def insert(self, verb: str, table: Table) -> Statement:
        rows = [self.row(table) for _ in range(self.dice.weighted({1: 40, 3: 20, 10: 4, 120: 1}))]
        if self.dice.chance(0.1 if verb == "INSERT" else 0.8):
            column = self.dice.choice([ID, CODE])
            rows[-1][column] = self.known(table, column)
        elif verb == "INSERT" and len(rows) == 1 and "AUTO_INCREMENT" in table.column(ID).options:
            del rows[0][ID]
        return Statement(verb, table.name, rows, comment=self.dice.choice(COMMENTS))

    def update(self, table: Table) -> Statement:
        column, where = self.dice.choice([it for it in table.columns if not it.source and it.name != COUNT]), self.where(table, True)
        one_row = f"{ID} = {self.known(table, ID)}"
        if column.name == GROUP:
            value = self.known(table, GROUP)
        elif column.name == CODE and column.type in NUMBERS and self.dice.chance(0.3):
            value = f"{CODE} % 10000 + {self.fresh(table) * 10000}"
        elif column.name in (ID, CODE):
            value, where = key_value(column, self.fresh(table)), one_row
        elif column.type in ("LONGBLOB", "MEDIUMTEXT") and self.dice.chance(0.4):
            value, where = LARGE, one_row
        elif column.type == "JSON" and self.dice.chance(0.5):
            value = f"JSON_REPLACE({quoted(column.name)}, '$[0]', 7)"
        else:
            value = self.value(column)
        return Statement("UPDATE", table.name, [{column.name: value}], where, self.dice.choice(COMMENTS))

    def statement(self, altered: str) -> Statement:
        table = self.dice.choice(self.tables)
        verb = self.dice.weighted({"UPDATE": 4, "SELECT": 2, "DELETE": 1} if table.name == altered else VERBS)
        if table.name == altered or verb in ("SELECT", "DELETE"):
            return Statement(verb, table.name, where=self.where(table, verb != "DELETE"))
        return self.update(table) if verb == "UPDATE" else self.insert(verb, table)

    def client(self) -> int:
        return self.dice.randrange(len(self.clients))

    def transactions(self, count: int, altered: str = "") -> list[Transaction]:
        """The table `altered` gets only statements that have the same effect before and after any of the ALTERs."""
        drawn = []
        for size in self.dice.choices([1, 1, 1, 2, 4], k=count):
            begin, end = (self.dice.choice(BEGINS), self.dice.weighted({"COMMIT": 6, "ROLLBACK": 1})) if size > 1 else ("", "COMMIT")
            drawn.append(Transaction(self.client(), [self.statement(altered) for _ in range(size)], begin, end))
        return drawn

    def lingering(self, altered: str) -> Transaction:
        reads = [Statement("SELECT", it.name) for it in self.tables]
        return Transaction(self.client(), [*reads, self.statement(altered)], self.dice.choice(BEGINS), lingers=True)

    def maintenance(self) -> Transaction:
        statement = Statement(self.dice.choice(MAINTENANCE), self.dice.choice(self.tables).name, comment=self.dice.choice(COMMENTS))
        return Transaction(self.client(), [statement])

    def filling(self) -> list[Transaction]:
        inserts = [Statement("INSERT", it.name, [self.row(it) for _ in range(self.dice.choice([GROUPS, 20, 40, 150]))]) for it in self.tables]
        return [Transaction(0, [it]) for it in inserts]
