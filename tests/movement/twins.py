"""Two keyspaces that get the same statements. Workflows change the first. The second shows what MySQL makes of them."""

from .expect import equal, same_rows
from .names import quoted
from .session import Session
from .stage import Stage
from .workflow import Workflow, shard_schemas

# Lets a session store zero dates, invalid dates, the empty value of an ENUM, and ids of 0.
LENIENT = "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', time_zone = '+00:00'"


def exact_value(name: str, kind: str) -> str:
    """An expression that tells apart all values that a column can hold."""
    column = quoted(name)
    if kind == "float":
        return f"CAST({column} AS DOUBLE)"
    if kind in ("enum", "set"):
        return f"CONCAT({column} + 0, ' ', HEX({column}))"
    if kind == "timestamp":
        return f"UNIX_TIMESTAMP({column})"
    if kind == "json":
        return f"CONCAT_WS(' ', {column}, JSON_TYPE({column}), JSON_TYPE({column}->'$[0]'), JSON_TYPE({column}->'$[1]'))"
    if kind.endswith(("blob", "text")):
        return f"IF(LENGTH({column}) > 40, SHA2({column}, 224), CAST({column} AS BINARY))"
    return column


def dump(server: Session, schema: str, table: str, is_digested: bool = False) -> list[tuple]:
    """All rows, with invisible and generated columns. With `is_digested`, only the first column and a hash of each row."""
    columns = server.rows(
        "SELECT column_name, CAST(data_type AS CHAR) FROM information_schema.columns "
        f"WHERE table_schema = '{schema}' AND table_name = '{table}' ORDER BY ordinal_position"
    )
    values = [f"CAST({exact_value(*it)} AS BINARY)" for it in columns]
    if is_digested:
        parts = ", ".join(f"IFNULL(HEX({it}), '-')" for it in values)
        values = [values[0], f"SHA2(CONCAT_WS(',', {parts}), 224)"]
    return server.rows(f"SELECT {', '.join(values)} FROM {quoted(schema)}.{quoted(table)}")


def definition(server: Session, schema: str, table: str) -> list[str]:
    """Without the counter, which bulk inserts leave at different values."""
    text = server.rows(f"SHOW CREATE TABLE {quoted(schema)}.{quoted(table)}")[0][1]
    return [it for it in text.split() if not it.startswith("AUTO_INCREMENT=")]


class Twins:
    def __init__(self, stage: Stage, is_lenient: bool = True, options: tuple[str, ...] = ()) -> None:
        """`options` are for creating the first keyspace."""
        self.stage = stage
        self.name, self.twin = stage.keyspace(*options), stage.keyspace()
        self.session, self.twin_session = stage.application(self.name), stage.application(self.twin)
        self.admin = stage.admin()
        if is_lenient:
            self.run(LENIENT)

    def run(self, *statements: str) -> None:
        for sql in statements:
            count = self.twin_session.run(sql)
            equal(self.session.run(sql), count, f"rows changed by {sql:.100}")

    def alter(self, table: str, clauses: str) -> Workflow:
        return self.stage.alter(self.name, quoted(table), clauses)

    def alter_twin(self, table: str, clauses: str) -> None:
        self.twin_session.run(f"ALTER TABLE {quoted(table)} {clauses}")

    def check(self, table: str, is_digested: bool = False) -> None:
        same_rows(dump(self.admin, self.name, table, is_digested), dump(self.admin, self.twin, table, is_digested), f"table {table}")
        equal(definition(self.admin, self.name, table), definition(self.admin, self.twin, table), f"the definition of {table}")

    def check_shards(self, table: str, is_digested: bool = False, is_reference: bool = False) -> list[list[tuple]]:
        """Returns the rows of each shard."""
        shards = [dump(self.admin, it, table, is_digested) for it in shard_schemas(self.name)]
        wanted = dump(self.admin, self.twin, table, is_digested)
        for rows in shards if is_reference else [[row for shard in shards for row in shard]]:
            same_rows(rows, wanted, f"table {table} in the shards")
        for schema in shard_schemas(self.name):
            equal(definition(self.admin, schema, table), definition(self.admin, self.twin, table), f"the definition of {schema}.{table}")
        return shards
