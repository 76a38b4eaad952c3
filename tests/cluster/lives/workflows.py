"""The operator's part of a workflow, and what it means for the plain server."""

import json
import re

from kit.expect import Failure, equal, expect, until
from kit.names import quoted
from kit.session import Session
from kit.workflow import Workflow

from cluster.fixtures.copies import back_up

from .draw.schema import family
from .life import GROUP, Client, Step
from .world import NOT_SUPPORTED, Refusal, World
from .writers import Answer, ask

POSTPONED = ("--postpone", "--no-wait")
DATES = ("date", "datetime", "timestamp")
ZERO_DATE_MODES = "NO_ZERO_DATE|NO_ZERO_IN_DATE|TRADITIONAL"


class Operator:
    def __init__(self, world: World, step: Step) -> None:
        self.world, self.step = world, step
        self.workflow: Workflow | None = None
        self.is_switched = False
        # The vschema and the keyspace that are not in use. A switch exchanges them with those of the world.
        self.other = (step.layout.vschema or world.vschema, world.home)
        # The replica set that gets rows from another.
        self.target = ""

    def start(self) -> None:
        world, step, shards = self.world, self.step, self.world.shards()
        at, rest = step.choice % len(shards), step.choice // len(shards)
        source = shards[at]["replica_set"]
        other = next(it for it in world.cluster.sets if it != source)
        names = [f"{world.home}/{it['range']}" for it in shards if it["replica_set"] == source]
        chosen = names[rest % len(names) :] if world.vschema else [world.home]
        match step.kind:
            case "shard":
                options = (f"--shards={step.layout.shards}", "--vschema=-", "--no-wait")
                world.vtctl("keyspace", "shard", world.home, *options, stdin=json.dumps(step.layout.vschema))
            case "split":
                world.vtctl("shard", "split", chosen[0], f"--parts={2 + rest // 7 % 2}", *POSTPONED)
            case "merge":
                world.vtctl("shard", "merge", *(chosen[:2] if len(chosen) > 1 else names[-2:]), *POSTPONED)
            case "copy" | "clone":
                self.target = other
                world.vtctl("shard", "move", *chosen, f"--to={other}", f"--method={step.kind}", *POSTPONED)
            case "move tables":
                self.target, self.other = other, (world.vschema, world.new_keyspace(f"--replica-set={other}"))
                world.vtctl("tables", "move", *world.fields, f"--from={world.home}", f"--to={self.other[1]}", *POSTPONED)
            case _:
                raise ValueError(f"there is no step {step.kind!r}")
        expect(self.find_workflow(), "no workflow has started")

    def find_workflow(self) -> bool:
        for it in self.world.cluster.vtctl("workflow", "list"):
            if it["keyspace"] == self.world.keyspace:
                self.workflow = Workflow(self.world.cluster, str(it["id"]))
                self.workflow.do("pace", "fast")
        return self.workflow is not None

    def command(self, *words: str) -> None:
        assert self.workflow
        self.world.vtctl("workflow", words[0], str(self.workflow.id), *words[1:])

    def begin(self, command: str) -> None:
        """Returns at once where it can, so that a fault hits the command."""
        if command == "start":
            self.start()
        elif command in ("switch", "back"):
            self.command(command, "--no-wait")
        else:
            if command == "complete" and self.target and self.world.cluster.vtctl("backup", "list"):
                back_up(self.world.cluster, self.target)
            self.command(command)

    def wait(self, command: str) -> str:
        """Returns the error if the workflow has stopped."""
        workflow = self.workflow
        if not workflow or command in ("complete", "cancel"):
            return ""
        workflow.wait("stopped", *(["switched"] if command == "switch" else ["ready", "switched back"]))
        until("the switch is verified", lambda: (it := workflow.show()).get("verification") != "running" or it["error"])
        shown = workflow.show()
        expect(shown.get("verification") != "failed", f"the verification has failed: {shown['error']}")
        return shown["error"] if shown["state"] == "stopped" else ""

    def finish(self, command: str, error: str) -> None:
        """Runs when the writers have paused."""
        if error:
            self.explain(command, error)
        if command in ("switch", "back"):
            self.is_switched = command == "switch"
            self.follow_switch()

    def explain(self, command: str, error: str) -> None:
        """Fails unless the rows are a reason to stop."""
        has_local_times = any(it.depends_on_zone() for it in self.world.life.tables)
        if has_local_times and self.target and not self.is_switched and "the hour that repeats" in error:
            # No INSERT can store the second instant of that hour in the zone that the generated columns need.
            self.command("cancel")
            raise Refusal("a move by a copy of columns that are generated from the hour that repeats")
        raise Failure(f"the workflow has stopped: {error}")

    def follow_switch(self) -> None:
        world = self.world
        self.other, (world.vschema, world.home) = (world.vschema, world.home), self.other
        # A sharding fills the tables of lookups anew, and a consumer may have copies of them.
        vindexes = [it for vschema in (world.vschema, self.other[0]) for it in vschema.get("vindexes", {}).values()]
        world.may_end_stream = self.step.kind == "shard" and any("lookup" in it["type"] for it in vindexes)


class AlterOperator(Operator):
    def __init__(self, world: World, step: Step) -> None:
        super().__init__(world, step)
        variables = {} if step.kind == "alter" else world.life.clients[step.alter.client].variables
        # A router copies no table for a session that has user variables.
        self.client = Client(variables={name: it for name, it in variables.items() if not name.startswith("@")})
        self.head = f"ALTER TABLE {quoted(step.alter.table)} "
        self.answer, self.has_switched = Answer(), False

    def start(self) -> None:
        world, sql = self.world, self.head + self.step.alter.clauses
        if self.step.kind == "alter":
            world.vtctl("schema", "apply", "--keyspace", world.home, "--sql", sql, *POSTPONED)
        else:
            with world.routed(self.client, self.step.alter.client) as session:
                if self.step.kind == "alter in session":
                    session.run("SET @@ddl_strategy = 'vitess --postpone-completion'")
                self.answer = ask(session, sql)
            world.note(f"{self.client}: {sql} -> {self.answer}")
            if self.answer.error == NOT_SUPPORTED or "vitrail: online schema change: " in self.answer.message:
                raise Refusal(self.answer.message)
        self.find_workflow()

    def keep_timestamps(self, session: Session, table: str, clauses: str) -> bool:
        """MySQL's own copy moves a TIMESTAMP in the hour that repeats when daylight saving time ends. A workflow must keep
        it, or refuse if the change needs the zone. So the twin gets an offset that nothing else has. Returns whether it did."""
        kept = [it for it in self.world.fields[table] if it.kind == "timestamp" and not clauses.startswith(f"MODIFY {quoted(it.name)} ")]
        if self.workflow and kept and "TIMESTAMP" not in clauses and session.value("SELECT @@time_zone") == "SYSTEM":
            session.run("SET time_zone = '+05:45'")
            return True
        return False

    def alter_twin(self, clauses: str) -> str:
        """Returns MySQL's error."""
        world, alter = self.world, self.step.alter
        # A workflow widens the columns that refer to an id together with it.
        children = [it for it in world.life.tables if it.parent == alter.table and alter.changes_id and self.workflow]
        keys = [(it, key) for it in children for key in world.foreign_keys(it.name)]
        with world.direct(self.client) as session:
            for child, key in keys:
                world.plain.run(f"ALTER TABLE {world.twin}.{quoted(child.name)} DROP FOREIGN KEY {key[len('CONSTRAINT ') : key.index(' FOREIGN KEY')]}")
            could_shift = self.keep_timestamps(session, alter.table, clauses)
            answer = ask(session, self.head + clauses)
            if self.workflow and "Invalid default value" in answer.message:
                # A copy keeps a zero date as a default.
                session.run(f"SET sql_mode = REGEXP_REPLACE(@@sql_mode, '{ZERO_DATE_MODES}', '')")
                answer = ask(session, self.head + clauses)
            if self.workflow and re.search(r"Incorrect date(time)? value", answer.message):
                # Invalid dates survive a copy unless it makes dates from another type, which no life does. A conversion stays strict.
                converts = "MODIFY" in clauses and not alter.changes_id
                others = f"REGEXP_REPLACE(@@sql_mode, '{ZERO_DATE_MODES}', '')" if converts else "''"
                session.run(f"SET sql_mode = CONCAT('ALLOW_INVALID_DATES,', {others})")
                answer = ask(session, self.head + clauses)
        for child, key in keys:
            column = f"{quoted(GROUP)} {clauses.split()[2]} {child.column(GROUP).options}"
            with world.direct(self.client) as session:
                session.run("SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'")
                self.keep_timestamps(session, child.name, "")
                session.run(*(f"ALTER TABLE {quoted(child.name)} {it}" for it in (f"MODIFY {column}", f"ADD {key}")))
        was_redefined = world.is_redefined
        world.read_definitions()
        if self.workflow and alter.undo and not alter.adds_key and not keys:
            # The stream's consumer gets the statement, and the same values from it.
            world.is_redefined = was_redefined
            # A column that is added for the second time has its values from the first. SYSTEM is another zone on each host.
            adds_column = clauses.startswith("ADD") and " KEY " not in clauses
            world.may_end_stream = adds_column and (self.has_switched or "TIMESTAMP" in clauses)
            # After `back`, a replica would compute these columns again, perhaps in another zone.
            world.may_end_stream |= not self.is_switched and any(it.name == alter.table and it.depends_on_zone() for it in world.life.tables)
            # A replica that ran the statement in UTC would go on to compute such columns of other tables in UTC.
            world.may_end_stream |= could_shift and any(it.depends_on_zone() for it in world.life.tables)
        self.has_switched = True
        return answer.message

    def finish(self, command: str, error: str) -> None:
        if self.workflow:
            super().finish(command, error)
            return
        wanted, found = self.alter_twin(self.step.alter.clauses), self.answer.message
        expect(bool(found) == bool(wanted), f"{self.head}{self.step.alter.clauses}: expected {wanted or 'OK'}, found {found or 'OK'}")

    def is_one_way(self) -> bool:
        """Whether MySQL cannot convert the values back: 99.99 may have become 100.0, or the sql_mode may refuse zero dates."""
        alter = self.step.alter
        columns = next(it.columns for it in self.world.life.tables if it.name == alter.table)
        column = next((it for it in columns if alter.clauses.startswith(f"MODIFY {quoted(it.name)} ")), None)
        if not column:
            return False
        # An expression keeps the column's default out of the probe.
        dates = [quoted(it.name) for it in self.world.fields[alter.table] if it.kind in DATES and it.name != column.name]
        values = ", ".join([quoted(column.name), *(f"COALESCE({it}) AS {it}" for it in dates)])
        with self.world.direct(self.client) as session:
            session.run("SET @own = @@sql_mode, sql_mode = 'STRICT_ALL_TABLES,ALLOW_INVALID_DATES'")
            session.run(f"CREATE TEMPORARY TABLE probe SELECT {values} FROM {quoted(alter.table)}", f"ALTER TABLE probe {alter.clauses}")
            if family(column).lower() in DATES:
                session.run("SET sql_mode = CONCAT('STRICT_ALL_TABLES,', @own)")
            return bool(ask(session, f"ALTER TABLE probe MODIFY {quoted(column.name)} {column.type} NULL").error)

    def explain(self, command: str, error: str) -> None:
        assert self.workflow
        alter = self.step.alter
        expect(not alter.undo or alter.adds_key, f"the workflow has stopped: {error}")
        if self.workflow.show()["switched"]:
            expect("cannot be copied" in error and self.is_one_way(), f"the way back has stopped: {error}")
            self.world.outcome.done["ways back that MySQL refuses too"] += 1
            return
        # The row that it names may have changed since.
        self.command("resume")
        if command == "switch":
            self.begin(command)
        if error := self.wait(command):
            # A copy never cuts a value, even for a session that is not strict.
            self.client.variables["sql_mode"] = f"CONCAT('STRICT_ALL_TABLES,', {self.client.variables.get('sql_mode', '@@sql_mode')})"
            expect(self.alter_twin(alter.clauses), f"MySQL can {alter.clauses}, but the workflow has stopped: {error}")
            self.command("cancel")
            raise Refusal("an ALTER TABLE that MySQL refuses too in strict mode")

    def follow_switch(self) -> None:
        clauses = self.step.alter.clauses if self.is_switched else self.step.alter.undo
        equal(self.alter_twin(clauses), "", f"MySQL's error for {clauses}, which the workflow has done")
