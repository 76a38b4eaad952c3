"""Tests of plan.py and of suites.toml."""

import os
import unittest
from datetime import UTC, datetime
from pathlib import Path

from plan import (
    FAILED,
    PASSED,
    Run,
    Suite,
    most_overdue_first,
    read_runs,
    read_suites,
    why_due,
    with_run,
    write_runs,
)

HERE = Path(__file__).resolve().parent
SUITES = read_suites((HERE / "suites.toml").read_text())


def on(day: str) -> Run:
    return Run("abc", f"2026-{day}T03:04Z", "5", "1")


def suite(name: str, *run: str, **variables: str) -> Suite:
    return Suite(name, about="", minutes=1, run=list(run), covers=[], variables=variables)


class PlanTest(unittest.TestCase):
    def test_failures_run_first_and_then_the_oldest_pass(self) -> None:
        runs = {("new", PASSED): on("03-01"), ("old", PASSED): on("01-01"), ("red", PASSED): on("03-02"), ("red", FAILED): on("03-03")}
        suites = {name: suite(name) for name in ("new", "old", "never", "red")}
        self.assertEqual([it.name for it in most_overdue_first(suites, runs)], ["red", "never", "old", "new"])
        reasons = [why_due(it, runs, False, datetime(2026, 3, 4, tzinfo=UTC)) for it in suites]
        self.assertEqual(reasons, ["", "old", "never run", "failed"])
        self.assertEqual(why_due("new", runs, True, datetime(2026, 3, 4, tzinfo=UTC)), "changed")

    def test_a_failure_keeps_the_last_pass_and_a_pass_ends_the_failure(self) -> None:
        failed = with_run({("sim", PASSED): on("01-01")}, "sim", FAILED, on("01-02"))
        self.assertEqual(read_runs(write_runs(failed)), {("sim", PASSED): on("01-01"), ("sim", FAILED): on("01-02")})
        self.assertEqual(with_run(failed, "sim", PASSED, on("01-03")), {("sim", PASSED): on("01-03")})

    def test_variables_become_words_and_stay_text(self) -> None:
        chaos = suite("chaos", "chaos {FIRST} {ROWS}", ROWS="", FIRST="{SEED}")
        self.assertEqual(chaos.commands({"SEED": "7"}), [["chaos", "7"]])
        self.assertEqual(chaos.commands({"SEED": "7", "ROWS": "1 it's;"}), [["chaos", "7", "1", "it's;"]])

    def test_a_part_of_a_suite_is_no_pass(self) -> None:
        chaos = suite("chaos", ROWS="")
        self.assertTrue(chaos.is_whole({"SEED": "7", "ROWS": ""}))
        self.assertFalse(chaos.is_whole({"SEED": "7", "ROWS": "1"}))

    def test_no_suite_is_long_and_few_cover_the_planner(self) -> None:
        self.assertEqual([it.name for it in SUITES.values() if it.minutes > 45], [])
        covering = [it.name for it in SUITES.values() if any(f"{folder}/".startswith("agent/planner/") or folder == "agent" for folder in it.covers)]
        self.assertLessEqual(len(covering), 10, covering)

    def test_every_scenario_belongs_to_a_suite(self) -> None:
        named = {word for it in SUITES.values() for command in it.commands({"SEED": "1"}) if "tests/cluster/run" in command for word in command}
        for file in (HERE.parents[1] / "cluster/scenarios").glob("*/[a-z]*.py"):
            self.assertTrue(named & {file.parent.name, f"{file.parent.name}/{file.stem}"}, file)

    def test_the_table_names_only_programs_and_folders_that_exist(self) -> None:
        root = HERE.parents[2]
        for it in SUITES.values():
            for folder in it.covers:
                self.assertTrue((root / folder).exists(), f"{it.name}: {folder}")
            for command in it.commands({"SEED": "1"}):
                program = next(word for word in command if word != "env" and "=" not in word)
                self.assertTrue(program == "cargo" or os.access(root / program, os.X_OK), f"{it.name}: {program}")
