"""Processes are killed during the copy, the switch and the cleanup. A schema change and a sharding run side by side."""

import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass

from kit.expect import CommandError, equal, expect, fails, until
from kit.faults import kill
from kit.stage import Stage
from kit.workflow import Workflow

from cluster.fixtures.holds import (
    before_preparation,
    end,
    give_up_chunk,
    inside_chunk,
    inside_switch,
    pause_before,
    running,
    start_paused,
    table_in_use,
)
from cluster.fixtures.shop import KINDS, LARGE, SMALL, Shop
from cluster.fixtures.writers import Load
from cluster.scenarios import scenario

VICTIMS = ("mysqld", "agent", "coordinator")


@dataclass
class Run:
    kind: str
    shop: Shop
    load: Load
    workflow: Workflow


@contextmanager
def both_kinds(stage: Stage, ends_switched: bool, is_paused: bool = False) -> Iterator[list[Run]]:
    """Two workflows under load. The tables are checked at the end."""
    runs = []
    with ExitStack() as loads:
        for kind in KINDS:
            shop = Shop(stage, LARGE if is_paused else SMALL)
            load = loads.enter_context(shop.load(expects_faults=True, pause_seconds=0.1))
            workflow = start_paused(stage.cluster, lambda shop=shop, kind=kind: shop.start(kind)) if is_paused else shop.ready(kind)
            runs.append(Run(kind, shop, load, workflow))
        yield runs
    for run in runs:
        run.shop.check(run.kind, ends_switched)


def recover(stage: Stage, runs: list[Run]) -> None:
    stage.cluster.heal()
    for run in runs:
        run.load.goes_on()


@scenario()
def each_process_is_killed_inside_a_chunk(stage: Stage) -> None:
    """The chunk is rolled back, and the copy goes on after the last committed one, after a failover on the new primary."""
    cluster = stage.cluster
    with both_kinds(stage, ends_switched=True, is_paused=True) as runs:
        for victim in ("engine", *VICTIMS):
            with ExitStack() as holds:
                for run in runs:
                    holds.enter_context(inside_chunk(run.workflow, 1100))
                    # Whatever goes on after the kill must not finish the copy before the next one.
                    run.workflow.do("pace", "paused")
                before = cluster.primary()
                kill(cluster.victims(victim))
                if victim == "mysqld":
                    until("a replica is promoted", lambda before=before: cluster.primary() != before)
                cluster.heal()
                with cluster.admin() as admin:
                    for run in runs:
                        give_up_chunk(admin, run.workflow)
            for run in runs:
                run.workflow.wait_for_words("waits_for", "paused")
                expect(run.workflow.show()["rows_done"] > 0, f"the copy began anew after its {victim} was killed")
                run.load.goes_on()
        for run in runs:
            run.workflow.do("pace", "fast")
            run.workflow.switch_and_complete()


@scenario()
def the_connections_of_the_engine_are_cut_again_and_again(stage: Stage) -> None:
    """Each cut hits the session that writes or the one that reads the binary log, during copies and switches."""
    dice, admin = random.Random(6), stage.admin()
    with both_kinds(stage, ends_switched=True, is_paused=True) as runs, ThreadPoolExecutor() as pool:
        owners = ", ".join(f"IS_USED_LOCK('{it.workflow.control}')" for it in runs)
        readers = "SELECT id FROM information_schema.processlist WHERE user = 'vt_admin' AND command LIKE 'Binlog Dump%'"

        def steer(workflow: Workflow) -> None:
            workflow.do("pace", "fast")
            for command in ("switch", "back", "switch"):
                workflow.do(command)

        steering = [pool.submit(steer, it.workflow) for it in runs]
        for _ in range(16):
            found = until("an engine is connected", lambda: [it for it in admin.rows(f"SELECT {owners}")[0] if it])
            time.sleep(dice.uniform(0, 0.3))
            end(admin, "CONNECTION", [dice.choice(found + admin.column(readers))])
        for run, steered in zip(runs, steering, strict=True):
            steered.result()
            run.workflow.finish("complete")


@scenario()
def agents_and_engines_are_killed_at_random(stage: Stage) -> None:
    dice = random.Random(7)
    with both_kinds(stage, ends_switched=True, is_paused=True) as runs:
        for run in runs:
            run.workflow.do("pace", "fast")
        for command in ("switch", "back", "switch"):
            for run in runs:
                run.workflow.do(command, "--no-wait")
            for victim in ("engine", "agent"):
                time.sleep(dice.uniform(0, 0.3))
                kill(stage.cluster.victims(victim))
            recover(stage, runs)
            for run in runs:
                run.workflow.wait("switched" if command == "switch" else "ready")
                until("it has switched", lambda it=run.workflow, command=command: it.show()["switched"] == (command == "switch"))
        for run in runs:
            run.workflow.finish("complete")


def kill_at_each_step(stage: Stage, victim: str) -> None:
    """Every switch that was asked for happens in the end, and never half."""
    with both_kinds(stage, ends_switched=True) as runs:
        alter, shard = runs
        steps = [(shard, "RENAME TABLE"), (shard, "LOCK TABLES"), (alter, "RENAME TABLE"), (shard, "the end")]
        for run, step in steps:
            pids, wanted = stage.cluster.victims(victim), not run.workflow.show()["switched"]
            with inside_switch(run.workflow, step):
                kill(pids)
            if (victim, step) == ("agent", "the end"):
                # Longer than the coordinator waits for a report. The tables have moved, and nobody has told the routers.
                time.sleep(5)
            recover(stage, runs)
            until(f"the switch ends after a kill at {step}", lambda it=run.workflow, wanted=wanted: it.show()["switched"] == wanted)
            run.load.goes_on()
        for run in runs:
            run.workflow.do("diff")
            run.workflow.finish("complete")


@scenario()
def the_leading_coordinator_is_killed_at_each_step_of_a_switch(stage: Stage) -> None:
    kill_at_each_step(stage, "coordinator")


@scenario()
def mysqld_is_killed_at_each_step_of_a_switch(stage: Stage) -> None:
    """A kill during RENAME TABLE leaves it in the old primary's binary log only, so the failover takes it back."""
    kill_at_each_step(stage, "mysqld")


@scenario()
def the_agent_is_killed_at_each_step_of_a_switch(stage: Stage) -> None:
    kill_at_each_step(stage, "agent")


@scenario()
def most_coordinators_die_during_a_switch(stage: Stage) -> None:
    """Another keyspace keeps writing meanwhile. The switch ends when the coordinators are back."""
    cluster = stage.cluster
    with both_kinds(stage, ends_switched=True) as runs:
        alter, shard = runs
        alter.workflow.do("switch")
        leader = cluster.leader()
        pids = [cluster.pid(leader), cluster.pid("coordinator-2" if leader == "coordinator-1" else "coordinator-1")]
        with inside_switch(shard.workflow, "RENAME TABLE"):
            kill(pids)
        alter.load.goes_on(20)
        recover(stage, runs)
        shard.workflow.wait("switched")
        for run in runs:
            run.workflow.finish("complete")


@scenario()
def each_process_is_killed_during_complete_and_cancel(stage: Stage) -> None:
    """The cleanup waits at one DROP DATABASE when the process dies. Asked again, it leaves nothing."""
    cluster = stage.cluster
    for victim, is_last_drop in zip(VICTIMS, (False, True, False), strict=True):
        cases = [(Shop(stage), kind, command) for kind in KINDS for command in ("complete", "cancel")]
        workflows = [shop.start(kind) for shop, kind, _ in cases]
        for workflow, (_, _, command) in zip(workflows, cases, strict=True):
            workflow.wait("ready")
            if command == "complete":
                workflow.do("switch")
                # Otherwise `complete` spends its one second on waiting for this, and never asks for the cleanup.
                workflow.wait_for_verification("passed")
        with ExitStack() as loads, ThreadPoolExecutor() as pool:
            for shop, _, _ in cases:
                loads.enter_context(shop.load(expects_faults=True, pause_seconds=0.3))
            with ExitStack() as holds:
                for workflow, (_, _, command) in zip(workflows, cases, strict=True):
                    unused = workflow.parked_old if command == "complete" else workflow.copies[len(workflow.copies) // 2]
                    place = (workflow.control, "progress") if is_last_drop else (unused, "item")
                    holder = holds.enter_context(table_in_use(cluster, *place))
                    pool.submit(ask_without_caring, workflow, command)
                    until(f"{place[0]} is being dropped", lambda it=holder, place=place: running(it, f"%DROP DATABASE%`{place[0]}`"))
                kill(cluster.victims(victim))
            cluster.heal()
            for workflow, (_, _, command) in zip(workflows, cases, strict=True):
                workflow.finish(command)
        for shop, kind, command in cases:
            shop.check(kind, command == "complete")


def ask_without_caring(workflow: Workflow, command: str) -> None:
    """The operator's first command gives up, and the cleanup goes on without it."""
    with suppress(CommandError):
        workflow.do(command, "--timeout=1")


@scenario()
def cancel_in_every_phase_twice(stage: Stage) -> None:
    cluster, shop = stage.cluster, Shop(stage)

    def cancel_twice(workflow: Workflow) -> None:
        workflow.finish("cancel")
        equal(workflow.do("cancel")["state"], "cancelled", "the second cancel")

    with shop.load() as load, ThreadPoolExecutor() as pool:
        for kind in KINDS:
            with before_preparation(cluster):
                workflow = shop.start(kind)
                cancelling = pool.submit(cancel_twice, workflow)
                workflow.wait("cancelling")
            cancelling.result()

            workflow = start_paused(cluster, lambda kind=kind: shop.start(kind))
            pause_before(workflow, 700)
            cancel_twice(workflow)

            workflow = shop.ready(kind)
            workflow.do("pace", "paused")
            with fails("timed out"):
                workflow.do("diff", "--timeout=1")
            workflow.wait("comparing")
            cancel_twice(workflow)

            workflow = shop.ready(kind)
            workflow.do("switch")
            with fails("back"):
                workflow.do("cancel")
            load.goes_on()
            workflow.do("back")
            with fails():
                workflow.do("complete")
            cancel_twice(workflow)
    shop.check()


@scenario()
def the_primary_fails_over_during_a_comparison(stage: Stage) -> None:
    with both_kinds(stage, ends_switched=True) as runs, ThreadPoolExecutor() as pool:
        runs[1].workflow.do("switch")
        comparisons = []
        for run in runs:
            run.workflow.do("pace", "paused")
            comparisons.append(pool.submit(run.workflow.do, "diff"))
            run.workflow.wait("comparing")
        pids = stage.cluster.victims("mysqld")
        for run in runs:
            run.workflow.do("pace", "fast")
        kill(pids)
        recover(stage, runs)
        for comparison in comparisons:
            expect(comparison.result()["compared"], "the comparison did not end")
        runs[0].workflow.do("switch")
        for run in runs:
            run.workflow.finish("complete")


@scenario()
def tables_can_be_opened_after_mysqld_was_killed_while_it_renamed_them(stage: Stage) -> None:
    cluster, home, other = stage.cluster, stage.keyspace(), stage.keyspace()
    # The fault needs a character that is encoded in the file's name, such as the `$` that the schema of each shard has.
    tables = [f"t{it}$" for it in range(60)]
    stage.application(home).run(*(f"CREATE TABLE {it} (id INT PRIMARY KEY)" for it in tables))
    for target in (f"{home}.hidden_", f"{other}."):
        alias, pids = cluster.primary(), cluster.victims("mysqld")
        files = cluster.local / "data" / alias / "mysql" / home
        with cluster.admin() as admin, ThreadPoolExecutor(1) as pool:
            pool.submit(admin.run, "RENAME TABLE " + ", ".join(f"{home}.{it} TO {target}{it}" for it in tables))
            until("some files have been renamed", lambda files=files: not (files / "t2@0024.ibd").exists(), pause=0.001)
            kill(pids)
        cluster.heal()
        with cluster.admin(alias) as admin:
            equal(admin.rows(" UNION ".join(f"SELECT * FROM {home}.{it}" for it in tables)), [], "the rows")
