"""A cluster and a plain server, which are kept for as long as lives have the same settings."""

from collections.abc import Collection
from contextlib import ExitStack

from kit.expect import Failure
from kit.stage import Stage
from kit.surroundings import running_cluster

from cluster.fixtures.copies import plain_server

from .life import Life, Servers
from .play import Player
from .world import Outcome, World

# MySQL 9.6 enforces foreign keys wrongly by default. Dumps and row events are longer than the values in them.
# Without a binary log, MySQL also validates the defaults of the columns that an INSERT leaves out.
PLAIN = ("--loose-innodb-native-foreign-keys=ON", "--max-allowed-packet=1G", "--log-bin", "--gtid-mode=OFF", "--performance-schema=OFF")


class Host(ExitStack):
    def __init__(self) -> None:
        super().__init__()
        # None if the next life needs a new cluster.
        self.servers: Servers | None = None

    def start(self, servers: Servers) -> None:
        self.close()
        settings = tuple(f"{name}={value}" for name, value in servers.settings.items())
        self.cluster = self.enter_context(running_cluster((2, servers.tablets), my_cnf=settings))
        self.socket = self.enter_context(plain_server(self.cluster, *(f"--{it}" for it in settings), *PLAIN))
        self.servers = servers

    def play(self, life: Life, checks: Collection[str]) -> Outcome:
        if life.servers != self.servers or life.needs_new_cluster:
            self.start(life.servers)
        stage = Stage(self.cluster)
        world = World(stage, self.socket, life)
        Player(world, checks).play()
        if life.moves_in:
            stage.close()
        if life.moves_in or "timed out" in world.outcome.differences.get("steps", ""):
            # A way back, or whatever hangs, would hold up the next life too.
            self.servers = None
            return world.outcome
        try:
            stage.close()
            for it in self.cluster.vtctl("keyspace", "list"):
                self.cluster.vtctl("keyspace", "delete", it["name"], "--force", "--purge")
        except Failure as error:
            self.servers = None
            if not world.outcome.differences:
                world.outcome.differences["steps"] = f"at the end: {error}"
        return world.outcome
