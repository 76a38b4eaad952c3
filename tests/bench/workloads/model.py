"""Describes workloads: their tables, their statements, and the layouts in which they are stored."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

SHARDS = 16
REPLICA_SETS = ("main", "second")


class BenchError(Exception):
    """The benchmark cannot go on. The message says why."""


@dataclass(frozen=True)
class Layout:
    name: str
    # The replica sets that hold the shards. Empty if the keyspace is unsharded.
    shards_on: tuple[str, ...]

    @property
    def title(self) -> str:
        return self.name.replace("_", " ")


UNSHARDED = Layout("unsharded", ())
SHARDED = (Layout("one_set", REPLICA_SETS[:1]), Layout("two_sets", REPLICA_SETS))
LAYOUTS = (UNSHARDED, *SHARDED)


@dataclass(frozen=True)
class Table:
    name: str
    # Definitions, separated by a comma and a space. A column is NOT NULL unless its definition ends with NULL.
    columns: str
    keys: str
    # None for a reference table.
    sharded_by: str | None
    vindex: str = "hash"

    def column_types(self) -> dict[str, str]:
        return dict(column.split(" ", 1) for column in self.columns.split(", "))

    def create(self) -> str:
        columns = (column if column.endswith(" NULL") else f"{column} NOT NULL" for column in self.columns.split(", "))
        return f"CREATE TABLE {self.name} ({', '.join(columns)}, {self.keys})"


@dataclass(frozen=True)
class Statement:
    name: str
    # Runs in a transaction that is rolled back.
    writes: bool
    # Timed together. More than one only where they belong together, as with FOUND_ROWS().
    sql: tuple[str, ...]
    # Run afterwards in the same transaction, to show which rows were written. Compared, but not timed.
    check: tuple[str, ...] = ()
    # Run beforehand in another session, whose transaction stays open. Compared, but not timed.
    rival: tuple[str, ...] = ()


@dataclass(frozen=True)
class Workload:
    name: str
    tables: tuple[Table, ...]
    # Writes TABLE.tbl for each table into a folder, at a scale. Each field ends with "|", and \N is NULL.
    generate: Callable[[Path, float], None]
    # The values for the {placeholders} in the statements, from the scale and the server's clock.
    parameters: Callable[[float, datetime], Mapping[str, object]]
    note: str = ""

    def keyspace(self, layout: Layout) -> str:
        return f"{self.name}_{layout.name}"

    def file(self, suffix: str) -> Path:
        return Path(__file__).with_name(self.name + suffix)

    def vschema(self) -> dict[str, object]:
        tables = {
            table.name: {"column_vindexes": [{"column": table.sharded_by, "name": table.vindex}]}
            if table.sharded_by
            else {"type": "reference"}
            for table in self.tables
        }
        vindexes = {table.vindex: {"type": table.vindex} for table in self.tables}
        return {"sharded": True, "vindexes": vindexes, "tables": tables}

    def statements(self, scale: float, now: datetime) -> list[Statement]:
        """Reads NAME.sql. An entry begins with `-- read: NAME` or `-- write: NAME`, and may go on with the sections
        `-- check:` and `-- rival:`. Other comments are dropped."""
        text = self.file(".sql").read_text().format_map(self.parameters(scale, now))
        _, *entries = re.split(r"^-- (read|write): (\S+)\n", text, flags=re.MULTILINE)
        statements = []
        for kind, name, body in zip(entries[::3], entries[1::3], entries[2::3], strict=True):
            sql, *rest = re.split(r"^-- (check|rival):\n", body, flags=re.MULTILINE)
            sections = dict(zip(rest[::2], map(split_sql, rest[1::2]), strict=True))
            statements.append(Statement(f"{self.name}/{name}", kind == "write", split_sql(sql), **sections))
        return statements


def split_sql(text: str) -> tuple[str, ...]:
    code = " ".join(line.strip() for line in text.splitlines() if not line.startswith("--"))
    return tuple(sql.strip() for sql in code.split(";") if sql.strip())
