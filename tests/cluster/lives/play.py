"""Plays one life."""

from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from threading import Event

from kit.faults import kill

from . import checks
from .life import Phase, Step
from .restores import Restores
from .stream import Stream
from .workflows import AlterOperator, Operator
from .world import Refusal, World
from .writers import Writers

AFTER_PHASES = ("tablets", "router", "mysqldump", "stream", "old_server")
AFTER_STEPS = ("keys", "export", "restore")
CHECKS = AFTER_PHASES + AFTER_STEPS
# After a difference in these, the two sides cannot be compared any further.
FINAL = {"steps", "tablets", "keys"}


class Player:
    def __init__(self, world: World, chosen: Collection[str]) -> None:
        self.world, self.chosen = world, chosen
        self.writers, self.restores = Writers(world), Restores(world)
        self.stream: Stream | None = None
        self.checks: dict[str, Callable[[], None]] = {
            it.__name__: partial(it, world) for it in (checks.tablets, checks.router, checks.mysqldump, checks.keys, checks.export, checks.old_server)
        }
        self.checks["restore"] = lambda: self.restores.check(self.restores.remember())

    def play(self) -> None:
        world = self.world
        with world.checking("steps"):
            world.create()
            if "stream" in self.chosen:
                self.stream = Stream(world)
                self.checks["stream"] = self.stream.check
            if "restore" in self.chosen and not world.old_server or any(it.kind.startswith("restore") for it in world.life.steps):
                self.restores.back_up()
            for step in world.life.steps:
                if self.is_over():
                    break
                world.outcome.steps_begun += 1
                self.step(step)
            if world.old_server and not self.is_over():
                world.place = "the return to the old server"
                world.old_server.take_back()
                world.outcome.done["return"] += 1
                self.check(["old_server"])

    def is_over(self) -> bool:
        return not FINAL.isdisjoint(self.world.outcome.differences)

    def check(self, names: Collection[str]) -> None:
        world = self.world
        for name in names:
            # No keyspace can be restored into a replica set that has a way back.
            if name == ("restore" if world.old_server else "old_server"):
                continue
            if name in self.chosen and name not in world.outcome.differences and not self.is_over():
                world.note(f"checking {name}")
                with world.checking(name):
                    try:
                        self.checks[name]()
                        world.outcome.done[f"checks of {name}"] += 1
                    except Refusal as refusal:
                        world.refused(refusal)

    def step(self, step: Step) -> None:
        world = self.world
        is_workflow = step.kind not in ("write", "kill") and not step.kind.startswith("restore")
        operator = (AlterOperator if step.alter.table else Operator)(world, step)
        for phase in step.phases:
            world.place = f"step {world.outcome.steps_begun} ({step.kind} {step.alter.clauses}".strip() + f"), {phase.command} {phase.fault}".strip()
            world.note(world.place)
            self.writers.connect()
            try:
                if is_workflow:
                    self.steer(operator, phase)
                else:
                    self.act(step, phase)
                world.outcome.done[step.kind if phase.command == "start" else phase.command] += 1
            except Refusal as refusal:
                if operator.workflow and operator.workflow.show()["state"] != "cancelled":
                    raise
                world.refused(refusal)
                operator.workflow = None
            if self.stream and world.is_redefined:
                self.stream.begin()
            self.writers.connect()
            self.writers.write(phase.after)
            self.check(AFTER_PHASES)
            self.restores.remember()
            if self.is_over() or not operator.workflow:
                break
        self.check(AFTER_STEPS)

    def steer(self, operator: Operator, phase: Phase) -> None:
        keyspace = self.world.keyspace
        self.writers.has_had_workflow = True
        if phase.command == "complete" and keyspace != self.world.home:
            # Applications must use the new keyspace by now.
            self.world.keyspace = self.world.home
            self.writers.close()
            self.writers.connect()
        if phase.command == "start" and operator.step.seems_large:
            self.world.inflate_estimates()
        with self.writing(operator.step, phase):
            operator.begin(phase.command)
            self.cause_fault(operator.step, phase)
            error = operator.wait(phase.command)
        operator.finish(phase.command, error)

    def act(self, step: Step, phase: Phase) -> None:
        restores, moment = self.restores, None
        if step.kind == "restore a commit":
            moment = restores.within_commit(self.writers, 0.5 + step.choice % 50 / 100)
        elif step.kind == "restore the past":
            moment = restores.earlier(step.choice)
        with self.writing(step, phase):
            self.cause_fault(step, phase)
            if moment:
                restores.check(moment)
            elif step.kind == "restore a tablet":
                restores.tablet(step.choice)
            elif step.kind == "restore replica sets":
                self.writers.close()
                restores.replica_sets()

    @contextmanager
    def writing(self, step: Step, phase: Phase) -> Iterator[None]:
        writers, is_over = self.writers, Event()
        writers.expects_fault = bool(phase.fault)
        try:
            with ThreadPoolExecutor(1) as pool:
                written = pool.submit(writers.write, phase.during, is_over)
                if phase.fault and self.world.vschema and self.world.cluster.version < (8, 4):
                    # Without atomic commits, a fault may leave a part of a transaction.
                    written.result()
                try:
                    yield
                finally:
                    is_over.set()
                    written.result()
        finally:
            if phase.fault:
                writers.settle(step.alter.table)

    def cause_fault(self, step: Step, phase: Phase) -> None:
        if not phase.fault:
            return
        world, cluster = self.world, self.world.cluster
        has_two_sides = step.kind in ("copy", "move tables") or (step.kind == "clone" and phase.command != "start")
        names = cluster.sets if has_two_sides else world.replica_sets()
        name = names[step.choice // 100 % len(names)]
        world.note(f"fault in {name}: {phase.fault}")
        if phase.fault == "switchover":
            cluster.vtctl("replica-set", "switchover", name)
        else:
            kill(cluster.engines(cluster.primary(name)) if phase.fault == "engine" else cluster.victims(phase.fault, name))
        cluster.heal()
        world.outcome.done["faults"] += 1
