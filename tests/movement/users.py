"""Further SQL users for a scenario."""

from contextlib import suppress
from typing import Any

import pymysql

from .expect import until
from .session import HOST, Session
from .stage import SERIALS, Stage


class User:
    """`grants` are as `vtctl user create --grant` takes them."""

    def __init__(self, stage: Stage, *grants: str, prefix: str = "user", router: str | None = None) -> None:
        self.stage, self.cluster, self.name = stage, stage.cluster, f"{prefix}{next(SERIALS)}"
        self.router = router or min(self.cluster.routers)
        self.create(*grants)

    def create(self, *grants: str) -> None:
        self.cluster.vtctl("user", "create", self.name, *(f"--grant={it}" for it in grants), stdin=self.cluster.password + "\n")
        until(f"the router knows {self.name}", self.shown_grants)

    def connect(self, keyspace: str | None, **options: Any) -> Session:
        port = self.cluster.routers[self.router]
        session = Session(host=HOST, port=port, user=self.name, password=self.cluster.password, database=keyspace, **options)
        return self.stage.enter_context(session)

    def shown_grants(self) -> list[str]:
        with suppress(pymysql.MySQLError), self.connect(None) as session:
            return session.column("SHOW GRANTS")
        return []

    def change(self, verb: str, rights: str, place: str) -> None:
        """Grants or revokes, and waits until the router has heard of it."""
        before = self.shown_grants()
        self.cluster.vtctl("user", verb, self.name, rights, place)
        until(f"the router has the new rights of {self.name}", lambda: self.shown_grants() != before)
