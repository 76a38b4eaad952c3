"""A connection to a router or to a mysqld."""

from contextlib import suppress
from typing import Any, Self

import pymysql

from .expect import PATIENCE_SECONDS
from .local import HOST

__all__ = ["HOST", "Session"]


class Session:
    def __init__(self, **address: Any) -> None:
        options = {"read_timeout": PATIENCE_SECONDS, **address}
        self.connection = pymysql.connect(autocommit=True, ssl_disabled=True, max_allowed_packet=1 << 30, **options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        with suppress(pymysql.MySQLError):
            self.connection.close()

    def run(self, *statements: str) -> int:
        """Returns the number of rows that the last statement has changed."""
        with self.connection.cursor() as cursor:
            return [cursor.execute(sql) for sql in statements][-1]

    def insert(self, sql: str) -> int:
        """Returns the generated id."""
        self.run(sql)
        return self.connection.insert_id()

    def rows(self, sql: str) -> list[tuple]:
        with self.connection.cursor() as cursor:
            cursor.execute(sql)
            return list(cursor.fetchall())

    def column(self, sql: str) -> list[Any]:
        return [row[0] for row in self.rows(sql)]

    def value(self, sql: str) -> Any:
        return next(iter(self.column(sql)), None)
