"""The SQL of a life's tables and statements."""

from collections.abc import Collection, Iterator
from typing import Any

from kit.names import quoted

from .life import CODE, COUNT, GROUP, ID, Statement, Table

# These commit by themselves.
MAINTENANCE = ("TRUNCATE", "ANALYZE", "OPTIMIZE")


def foreign_key(table: Table) -> str:
    name = f"CONSTRAINT {table.key_name} " if table.key_name else ""
    return f"{name}FOREIGN KEY ({quoted(GROUP)}) REFERENCES {quoted(table.parent)} ({ID}) {table.actions}"


def create_table(table: Table) -> str:
    parts = [f"{quoted(it.name)} {it.type} {it.options}" for it in table.columns] + table.keys
    if table.parent:
        parts.append(foreign_key(table))
    return f"CREATE TABLE {quoted(table.name)} ({', '.join(parts)}) {table.options}"


def create_lookups(vschema: dict[str, Any], tables: list[Table]) -> Iterator[str]:
    for table in tables:
        for vindex in vschema.get("vindexes", {}).values():
            if vindex.get("owner") == table.name:
                kind, column = vindex["type"], table.column(vindex["params"]["from"])
                value = "BIGINT UNSIGNED" if "unicodeloose" in kind else column.type
                place = "BIGINT UNSIGNED" if "_hash" in kind else "VARBINARY(128)"
                key = quoted(column.name) + ("" if kind.endswith("_unique") else ", place")
                yield f"CREATE TABLE {vindex['params']['table']} ({quoted(column.name)} {value}, place {place}, PRIMARY KEY ({key}))"


def text(statement: Statement, columns: Collection[str]) -> str:
    """Leaves out values for columns that the table lacks at present."""
    table, where = quoted(statement.table), statement.where
    rows = [{quoted(name): value for name, value in row.items() if name in columns} for row in statement.rows]
    match statement.verb:
        case "SELECT":
            sql = f"SELECT {ID}, {CODE}, {COUNT} FROM {table} WHERE {where}"
        case "DELETE":
            sql = f"DELETE FROM {table} WHERE {where}"
        case "UPDATE":
            changes = [f"{name} = {value}" for row in rows for name, value in row.items()]
            sql = f"UPDATE {table} SET {', '.join([*changes, f'{COUNT} = {COUNT} + 1'])} WHERE {where}"
        case verb if verb in MAINTENANCE:
            sql = f"{verb} TABLE {table}"
        case verb:
            values = ", ".join(f"({', '.join(it.values())})" for it in rows)
            into = f"INTO {table} ({', '.join(rows[0])}) VALUES {values}"
            sql = f"INSERT {into} ON DUPLICATE KEY UPDATE {COUNT} = {COUNT} + 1" if verb == "UPSERT" else f"{verb} {into}"
    return statement.comment + sql
