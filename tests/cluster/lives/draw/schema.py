"""Tables, the values of their columns, and changes of their definitions."""

import re
from dataclasses import replace

from kit.names import quoted

from cluster.fixtures import samples

from ..life import CODE, COUNT, GROUP, ID, PART, VIEW, Alter, Column, Table
from ..sql import foreign_key
from .dice import Dice

TABLE_NAMES = ["item", "Orders", "LineItem", "select", "größe", "Café", "two words", "a`b", "x-1", "7up", "t$1", "it's"]
COLUMN_NAMES = ["a", "B", "note", "from", "Größe", "c d", "e`f", "g.h", "100%", "o'k", "_x", "Value"]
NUMBERS = ["INT", "BIGINT", "BIGINT UNSIGNED"]
STRINGS = ["VARCHAR(20) CHARSET utf8mb4", "VARCHAR(20) CHARSET latin1", "CHAR(20) COLLATE utf8mb4_bin", "VARBINARY(20)"]
TIMES = ["'2026-01-31 23:45:10.6'", "'2026-07-01 00:10:00'", "'1999-12-31 12:00:00.25'", "'2026-10-25 02:30:00'"]
COMMON = {
    "TIMESTAMP": TIMES,
    "DATETIME(3)": TIMES,
    "INT": [str(it * 37) for it in range(-4, 12)],
    "DECIMAL(8, 3)": ["1.005", "-2.5", "99999.999", "0"],
    "VARCHAR(30)": ["'Zoë'", "'zoe'", "'12'", "'a longer text'", "''", "'it''s'"],
}
VALUES = samples.KEYS | samples.OTHERS | samples.VECTOR | COMMON
# MySQL shows such a member as '?', so no definition that is read from it gives the same table.
TYPES = [it for it in VALUES if "😀" not in it and it not in samples.VECTOR]
INVALID = re.compile(r"-00[-']|-02-3|no member|'2038-")
UNIQUE_CODE = f"UNIQUE KEY by_code ({CODE})"
ZERO_DEFAULT = "NULL DEFAULT '0000-00-00 00:00:00'"
ACTIONS = ["", "ON DELETE CASCADE", "ON DELETE CASCADE ON UPDATE CASCADE"]
SET_NULL = "ON DELETE SET NULL ON UPDATE CASCADE"

# By the first word of a type: what can be computed from it, with the result's type.
FUNCTIONS = {
    "TIMESTAMP": [("DATE", "DATE({})"), ("INT", "HOUR({})")],
    "DATETIME": [("DATE", "DATE({})"), ("INT", "WEEK({})")],
    "INT": [("DECIMAL(30, 10)", "{} / 7"), ("BIGINT", "{} * 2")],
    "VARCHAR": [("INT", "LENGTH({})"), ("BIGINT", "CRC32({})")],
    "JSON": [("INT", "JSON_DEPTH({})")],
}
WIDER = {"INT": "BIGINT", "TINYINT": "INT", "VARCHAR(30)": "VARCHAR(300)", "DECIMAL(8, 3)": "DECIMAL(20, 6)", "BLOB": "LONGBLOB"}
CONVERSIONS = {
    "TIMESTAMP": ["DATETIME(3)", "VARCHAR(40)", "DATE"],
    "DATETIME": ["TIMESTAMP(3)", "DATETIME", "VARCHAR(40)"],
    "INT": ["TINYINT", "VARCHAR(40)", "DOUBLE"],
    "BIGINT": ["DECIMAL(30, 2)", "DOUBLE"],
    "DECIMAL": ["DECIMAL(50, 1)", "VARCHAR(80)"],
    "VARCHAR": ["VARCHAR(4)", "TEXT CHARSET utf8mb4", "VARBINARY(400)"],
    "CHAR": ["VARCHAR(100) CHARSET utf8mb4"],
    "FLOAT": ["DOUBLE"],
    "ENUM": ["VARCHAR(20)"],
    "TIME": ["TIME"],
    "JSON": ["LONGTEXT CHARSET utf8mb4"],
}


def family(column: Column) -> str:
    return re.split(r"\W", column.type)[0]


def payload(table: Table) -> list[Column]:
    """The columns that are neither keys nor generated."""
    return [it for it in table.columns if it.name in COLUMN_NAMES]


def key_value(column: Column, number: int) -> str:
    """The first letter varies, so that vindexes which do not hash spread the rows too."""
    return str(number) if column.type in NUMBERS else f"'{'aZ5é'[number % (3 if 'BINARY' in column.type else 4)]}{number}'"


def draw_table(dice: Dice, name: str, parent: Table | None, types: list[str], has_one_zone: bool) -> Table:
    id_type, group_type, code_type = (dice.choice(dice.choice([NUMBERS, STRINGS])) for _ in range(3))
    columns = [
        Column(ID, id_type, "NOT NULL AUTO_INCREMENT" if id_type in NUMBERS and dice.chance(0.5) else "NOT NULL"),
        Column(GROUP, parent.column(ID).type if parent else group_type, "NOT NULL"),
        Column(CODE, code_type, dice.choice(["NULL", "NOT NULL"])),
        Column(COUNT, "INT", "NOT NULL DEFAULT 0"),
    ]
    keys = [f"PRIMARY KEY ({ID})" if dice.chance(0.95) else f"UNIQUE KEY by_id ({ID})"]
    if dice.chance(0.5):
        kind = dice.choice(list(dice.choice([samples.KEYS, COMMON])))
        # Without a default, a TIMESTAMP may get the present time.
        columns.append(Column(PART, kind, "NOT NULL DEFAULT '2001-01-01'" if "TIMESTAMP" in kind else "NOT NULL"))
        keys = [f"PRIMARY KEY ({', '.join(dice.sample([ID, quoted(PART) + dice.choice(['', '', ' DESC'])], 2))})", f"UNIQUE KEY by_id ({ID})"]
    keys += [f"KEY by_group ({quoted(GROUP)})", UNIQUE_CODE if dice.chance(0.7) else f"KEY by_code ({CODE})"]
    for column in dice.sample(COLUMN_NAMES, dice.randint(2, 8)):
        kind = dice.choice(dice.choice([types, list(COMMON)]))
        columns.append(Column(column, kind, dice.weighted({"NULL": 9, "NULL INVISIBLE": 1, ZERO_DEFAULT: 3 * (kind == "DATETIME(3)")})))
    for at, source in enumerate(columns[3:]):
        # If sessions in several zones compute a column from a TIMESTAMP, MySQL's own rebuild of the table changes it.
        if family(source) in FUNCTIONS and (has_one_zone if family(source) == "TIMESTAMP" else dice.chance(0.25)):
            kind, function = dice.choice(FUNCTIONS[family(source)])
            options = f"AS ({function.format(quoted(source.name))}) {dice.choice(['STORED', 'STORED', 'VIRTUAL'])}"
            columns.append(Column(f"made{at}", kind, options, source.name))
    dice.shuffle(columns)
    if dice.chance(0.2):
        keys.append(f"KEY computed (({COUNT} + 1))")
    options = dice.choice(["", "", "CHARSET latin1", "ROW_FORMAT = COMPACT", "COLLATE utf8mb4_bin"])
    if not parent:
        return Table(name, columns, keys, options)
    return Table(name, columns, keys, options, parent.name, dice.choice(ACTIONS), dice.choice(["", f"to_parent{dice.getrandbits(16)}"]))


def with_column(table: Table, name: str, options: str) -> Table:
    return replace(table, columns=[replace(it, options=options) if it.name == name else it for it in table.columns])


def without_unique_keys(dice: Dice, table: Table) -> Table:
    keys = [f"KEY by_group ({quoted(GROUP)})", f"KEY by_code ({CODE})", *dice.choice([[], [f"KEY by_id ({ID})"]])]
    return replace(with_column(table, ID, "NOT NULL"), keys=keys)


def has_unique_key(table: Table) -> bool:
    return any(it.startswith(("PRIMARY", "UNIQUE")) for it in table.keys)


def draw_programs(dice: Dice, table: Table, number: int, first: Table, stays_unsharded: bool) -> list[str]:
    """Triggers whose effect shows how often they have fired, but not in which order of the rows."""
    name, head = quoted(table.name), f"CREATE TRIGGER trigger{number}"
    programs = [
        f"{head}a BEFORE UPDATE ON {name} FOR EACH ROW SET NEW.{COUNT} = NEW.{COUNT} + 2",
        f"{head}b BEFORE INSERT ON {name} FOR EACH ROW SET NEW.{COUNT} = NEW.{COUNT} + 10",
    ]
    if table is first:
        programs.append(f"CREATE VIEW {VIEW} AS SELECT {ID}, {COUNT} FROM {name}")
    elif stays_unsharded:
        programs.append(f"{head}c AFTER DELETE ON {name} FOR EACH ROW UPDATE {quoted(first.name)} SET {COUNT} = {COUNT} + 4")
    return [it for it in programs if dice.chance(0.5)]


def draw_tables(dice: Dice, has_vectors: bool, has_one_zone: bool, stays_unsharded: bool, has_programs: bool) -> list[Table]:
    """Only a keyspace that stays unsharded gets three levels of keys, SET NULL, and a table without a unique key."""
    # The list has the same length on every release, so a seed gives nearly the same life.
    types = [*TYPES, *(samples.VECTOR if has_vectors else ["BLOB"])]
    tables: list[Table] = []
    for name in dice.sample(TABLE_NAMES, dice.randint(2, 3) + stays_unsharded):
        may_refer = len(tables) >= 1 if stays_unsharded else len(tables) == 2
        table = draw_table(dice, name, tables[-1] if may_refer and dice.chance(0.8) else None, types, has_one_zone)
        if stays_unsharded and table.parent and dice.chance(0.25):
            table = replace(with_column(table, GROUP, "NULL"), actions=SET_NULL)
        tables.append(table)
    if stays_unsharded and dice.chance(0.6):
        tables[-1] = without_unique_keys(dice, tables[-1])
    if has_programs:
        return [replace(it, programs=draw_programs(dice, it, at, tables[0], stays_unsharded)) for at, it in enumerate(tables)]
    return tables


def draw_key_change(dice: Dice, table: Table, client: int, used: set[tuple[str, str]]) -> Alter | None:
    """An ALTER of what foreign keys connect, or of what identifies a row."""
    column, choices = table.column(ID), []
    if column.type == "INT" and (table.name, ID) not in used:
        choices.append((f"MODIFY {ID} BIGINT {column.options}", f"MODIFY {ID} INT {column.options}"))
    if table.key_name:
        choices.append((f"ADD {foreign_key(table)}", f"DROP FOREIGN KEY {table.key_name}"))
    if not has_unique_key(table):
        choices.append((f"ADD PRIMARY KEY ({ID})", "DROP PRIMARY KEY"))
    if not choices:
        return None
    clauses, undo = dice.choice(choices)
    used.update([(table.name, ID)] if "MODIFY" in clauses else [])
    return Alter(table.name, clauses, undo, client)


def draw_alter(dice: Dice, table: Table, client: int, serial: int, used: set[tuple[str, str]]) -> Alter:
    """Changes no column twice, because it is not known here which changes take effect. `used` keeps track of that."""
    new = f"new{serial}"
    # Each has the clauses and those that reverse them.
    choices = [
        ("ENGINE = InnoDB", "ENGINE = InnoDB"),
        (f"ADD {new} VARCHAR(9) NOT NULL DEFAULT 'né' FIRST", f"DROP {new}"),
        (f"ADD {new} TIMESTAMP NULL DEFAULT '2020-02-02 02:02:02'", f"DROP {new}"),
        (f"ADD {new} BIGINT AS ({COUNT} * 3) STORED", f"DROP {new}"),
        (f"ADD KEY {new} ({COUNT}, {CODE})", f"DROP KEY {new}"),
    ]
    sources = [it.source for it in table.columns]
    free = [it for it in payload(table) if it.name not in sources and (table.name, it.name) not in used]
    if free and dice.chance(0.75):
        column = dice.choice(free)
        used.add((table.name, column.name))
        name = quoted(column.name)
        choices = [(f"DROP {name}", ""), (f"RENAME COLUMN {name} TO {new}", f"RENAME COLUMN {new} TO {name}")]
        choices += [(f"MODIFY {name} {it} NULL", "") for it in CONVERSIONS.get(family(column), [])]
        choices += [(f"ADD {new} {kind} DEFAULT ({it.format(name)})", "") for kind, it in FUNCTIONS.get(family(column), [])]
        if column.type in WIDER:
            choices.append((f"MODIFY {name} {WIDER[column.type]} NULL", f"MODIFY {name} {column.type} {column.options}"))
        if column.type in samples.KEYS | COMMON:
            choices.append((f"ADD UNIQUE KEY {new} ({name}, {quoted(GROUP)})", f"DROP KEY {new}"))
    return Alter(table.name, *dice.choice(choices), client)
