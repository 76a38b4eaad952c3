"""Draws a life from a seed."""

from dataclasses import replace

from ..life import Alter, Layout, Life, Phase, Step
from .dice import Dice
from .layouts import draw_layout
from .schema import draw_alter, draw_key_change, draw_tables
from .settings import draw_clients, draw_servers
from .writes import Writes

# So many consecutive seeds have the same servers, because a cluster takes long to start.
LIVES_PER_CLUSTER = 4
COURSES = {
    "start switch complete": 5,
    "start switch back switch complete": 2,
    "start switch back cancel": 2,
    "start cancel": 1,
}
FAULTS = ["mysqld", "agent", "coordinator", "switchover"]


class Steps:
    """Assumes that nothing is refused. A step that does not fit the keyspace when it is played is refused in turn."""

    def __init__(self, writes: Writes, is_sharded: bool, is_spread: bool, stays_unsharded: bool, moves_in: bool) -> None:
        self.stays_unsharded, self.moves_in = stays_unsharded, moves_in
        self.dice, self.writes, self.is_sharded, self.is_spread = writes.dice, writes, is_sharded, is_spread
        self.altered_columns: set[tuple[str, str]] = set()
        self.drawn = [Step("write", [Phase("start", after=writes.filling() + writes.transactions(12))])]

    def kind(self) -> str:
        anywhere = {"alter": 2, "alter in session": 4, "alter directly": 0.5, "copy": 4, "kill": 1}
        restores = {"restore the past": 1, "restore a commit": 2 * self.is_spread, "restore a tablet": 0.4, "restore replica sets": 0.4}
        own = {"split": 3, "merge": 1.5, "shard": 0.2 if self.is_spread else 3} if self.is_sharded else {"shard": 5, "move tables": 2.5}
        if self.moves_in:
            return self.dice.weighted({"alter": 3, "alter in session": 3, "alter directly": 1, "kill": 2})
        if self.stays_unsharded:
            own = {"alter": 6, "move tables": 1}
        return self.dice.weighted({**anywhere, **restores, **own})

    def add(self, kind: str) -> None:
        dice, writes, layout = self.dice, self.writes, Layout()
        if kind.startswith("alter"):
            self.add_alter(kind)
            return
        if kind == "kill":
            phases = [Phase("start", writes.transactions(25), writes.transactions(4), dice.choice(FAULTS))]
        elif kind.startswith("restore"):
            phases = [Phase("start", [] if kind == "restore replica sets" else writes.transactions(20), writes.transactions(4))]
        else:
            phases = [self.phase(it, "") for it in dice.weighted(COURSES).split()]
        if kind == "shard":
            layout = draw_layout(dice, writes.tables, is_for_workflow=True)
        if phases[-1].command == "complete":
            self.is_sharded |= kind == "shard"
            self.is_spread |= self.is_sharded and kind in ("copy", "clone")
        self.drawn.append(Step(kind, phases, dice.randrange(10000), layout))

    def add_alter(self, kind: str) -> None:
        dice, writes = self.dice, self.writes
        table = dice.choice(writes.tables)
        alter = draw_key_change(dice, table, writes.client(), self.altered_columns) if kind != "alter directly" and dice.chance(0.4) else None
        alter = alter or draw_alter(dice, table, writes.client(), len(self.drawn), self.altered_columns)
        course = dice.weighted({it: weight for it, weight in COURSES.items() if alter.undo and not self.moves_in or "back" not in it})
        if "FOREIGN" in alter.clauses:
            # The two servers would begin to enforce the key at different moments, so nothing is written meanwhile.
            dropping = Step("alter directly", [Phase("start", after=writes.transactions(dice.choice([0, 6])))], alter=Alter(table.name, alter.undo))
            self.drawn += [dropping, Step(kind, [Phase(it) for it in course.split()], alter=alter)]
        elif alter.adds_key:
            # The same holds for a unique key, and shards do not enforce it for new rows. It is dropped before the next write.
            phases = [Phase(it) for it in (["start"] if kind == "alter directly" else course.split())]
            self.drawn += [Step(kind, phases, alter=alter), Step("alter directly", [Phase("start")], alter=Alter(table.name, alter.undo))]
        elif kind == "alter directly":
            self.drawn.append(Step(kind, [Phase("start", after=writes.transactions(8))], alter=alter))
        else:
            self.drawn.append(Step(kind, [self.phase(it, table.name) for it in course.split()], dice.randrange(10000), alter=alter))

    def phase(self, command: str, altered: str) -> Phase:
        dice, writes, is_switch = self.dice, self.writes, command in ("switch", "back")
        during, after = writes.transactions(12, altered), writes.transactions(8)
        if is_switch and dice.chance(0.4):
            during.insert(dice.randint(0, 2), writes.lingering(altered))
        # DDL would end the way back of an ALTER.
        if dice.chance(0.3) and not (altered and is_switch):
            after.insert(dice.randrange(len(after)), writes.maintenance())
        has_fault = command not in ("complete", "cancel") and dice.chance(0.1)
        return Phase(command, during, after, dice.choice([*FAULTS, "engine"]) if has_fault else "")


def draw(seed: int, has_vectors: bool) -> Life:
    servers, dice = draw_servers(Dice(f"servers {seed // LIVES_PER_CLUSTER}")), Dice(f"life {seed}")
    has_one_zone, has_invalid_values = dice.chance(0.35), dice.chance(0.15)
    # Only a new cluster has an empty replica set.
    use_of_empty_set = dice.weighted({"clone": 6, "move in": 3, "": 1}) if seed % LIVES_PER_CLUSTER == 0 else ""
    has_clone, moves_in = use_of_empty_set == "clone", use_of_empty_set == "move in"
    stays_unsharded = moves_in or dice.chance(0.3)
    is_sharded = not stays_unsharded and dice.chance(0.5)
    tables = draw_tables(dice, has_vectors, has_one_zone, stays_unsharded, has_programs=not is_sharded and dice.chance(0.5))
    clients = draw_clients(dice, has_one_zone, has_invalid_values)
    layout = draw_layout(dice, tables, is_for_workflow=False) if is_sharded else Layout()
    replica_sets = ["main"] if use_of_empty_set else dice.sample(["main", "second"], 2 if is_sharded and dice.chance(0.8) else 1)
    steps = Steps(Writes(dice, servers, tables, clients, has_invalid_values), is_sharded, len(replica_sets) > 1, stays_unsharded, moves_in)
    for left in reversed(range(dice.randint(3, 6))):
        kind = steps.kind()
        if has_clone and (kind in ("copy", "move tables") or not left):
            kind, has_clone = "clone", False
        steps.add(kind)
    drawn = [replace(it, seems_large=dice.chance(0.3)) for it in steps.drawn]
    return Life(seed, servers, dice.choice(["shop", "Shop", "my_Data"]), tables, layout, replica_sets, clients, drawn, moves_in)
