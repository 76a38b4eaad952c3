"""Restores, compared with what the plain server had at the same moment."""

from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime

from kit.cluster import USER
from kit.expect import CommandError, until
from kit.names import quoted
from kit.stage import SERIALS

from cluster.fixtures.copies import await_backups, back_up
from cluster.fixtures.twins import LENIENT

from .life import COUNT, Statement, Transaction
from .world import Content, Refusal, World
from .writers import Writers


@dataclass
class Moment:
    time: datetime
    keyspace: str
    # A restore must give one of these.
    states: list[list[Content]]

    @property
    def option(self) -> str:
        return f"--to={self.time:%Y-%m-%d %H:%M:%S.%f}"


class Restores:
    def __init__(self, world: World) -> None:
        self.world = world
        self.moments: list[Moment] = []

    def back_up(self) -> None:
        """Older backups stay in use, so that restores replay the log of many workflows."""
        cluster = self.world.cluster
        have = {it["replica_set"] for it in cluster.vtctl("backup", "list")}
        back_up(cluster, *(it for it in self.world.replica_sets() if it not in have))

    def remember(self) -> Moment:
        contents = self.world.contents()
        self.moments.append(Moment(datetime.now(UTC), self.world.home, [contents]))
        return self.moments[-1]

    def within_commit(self, writers: Writers, share: float) -> Moment:
        """A moment at which a write to every shard is under way. MySQL 8.0 does not promise that it is restored whole."""
        world, before = self.world, self.remember()
        writers.write([Transaction(0, [Statement("UPDATE", world.life.tables[0].name)])])
        time = before.time + (datetime.now(UTC) - before.time) * share
        after = self.remember()
        return Moment(time, world.home, before.states + after.states) if world.cluster.version >= (8, 4) else after

    def check(self, moment: Moment) -> None:
        world, cluster, copy = self.world, self.world.cluster, f"restored{next(SERIALS)}"
        try:
            world.vtctl("restore", "keyspace", moment.keyspace, f"--as={copy}", moment.option)
        except CommandError as error:
            if "had to be computed in UTC" not in str(error):
                raise
            cluster.vtctl("keyspace", "delete", copy, "--force", "--purge")
            raise Refusal("a restored keyspace whose generated columns depend on the time zone") from error
        cluster.vtctl("user", "grant", USER, "read", copy)
        until("routers serve the restored keyspace", lambda: world.stage.serves(copy, min(cluster.routers)))
        with cluster.application(copy) as session:
            session.run(LENIENT)
            found = {it.table: it.read(session, copy) for it in moment.states[0]}
        nearest = max(moment.states, key=lambda state: sum(Counter(it.rows) == Counter(found[it.table]) for it in state))
        for it in nearest:
            it.expect(found[it.table], f"in the restore {moment.option}")
        cluster.vtctl("keyspace", "delete", copy, "--force", "--purge")

    def tablet(self, choice: int) -> None:
        world = self.world
        replicas = [it for name in world.replica_sets() for it in world.cluster.replicas(name)]
        world.vtctl("restore", "tablet", replicas[choice % len(replicas)], "--replace")
        world.cluster.heal()

    def replica_sets(self) -> None:
        """Takes back a write that the plain server never gets."""
        world, moment = self.world, self.remember()
        commands = [("restore", "replica-set", it, moment.option, "--replace", "--accept-partial-keyspaces") for it in world.replica_sets()]
        for command in commands:
            world.vtctl(*command, "--dry-run")
        with world.reader() as session:
            session.run(f"UPDATE {quoted(world.life.tables[0].name)} SET {COUNT} = -1")
        for command in commands:
            world.cluster.vtctl(*command)
        world.cluster.heal()
        await_backups(world.cluster)
        world.is_redefined = True

    def earlier(self, choice: int) -> Moment:
        if not self.moments:
            raise Refusal("there is no earlier moment")
        return self.moments[choice % len(self.moments)]
