"""Tests of plan.py and of suites.toml."""

import os
import unittest
from pathlib import Path

from plan import Pass, Suite, due_first, read_passes, read_suites, write_passes

HERE = Path(__file__).resolve().parent


def suite(name: str, *run: str, **variables: str) -> Suite:
    return Suite(name, about="", minutes=1, run=list(run), covers=[], variables=variables)


class PlanTest(unittest.TestCase):
    def test_changed_suites_run_first_and_then_the_oldest(self) -> None:
        times = {"new": "2026-03", "old": "2026-01", "changed": "2026-04"}
        suites = {name: suite(name) for name in [*times, "never"]}
        passes = {name: Pass("c", time, "1") for name, time in times.items()}
        order = [it.name for it in due_first(suites, passes, {"changed", "never"})]
        self.assertEqual(order, ["never", "changed", "old", "new"])

    def test_variables_become_words_and_stay_text(self) -> None:
        chaos = suite("chaos", "chaos {FIRST} {ROWS}", ROWS="", FIRST="{SEED}")
        self.assertEqual(chaos.commands({"SEED": "7"}), [["chaos", "7"]])
        self.assertEqual(chaos.commands({"SEED": "7", "ROWS": "1 it's;"}), [["chaos", "7", "1", "it's;"]])

    def test_a_part_of_a_suite_is_no_pass(self) -> None:
        chaos = suite("chaos", ROWS="")
        self.assertTrue(chaos.is_whole({"SEED": "7", "ROWS": ""}))
        self.assertFalse(chaos.is_whole({"SEED": "7", "ROWS": "1"}))

    def test_passes_are_read_as_they_were_written(self) -> None:
        passes = {"sim": Pass("abc", "2026-01-02T03:04Z", "5")}
        self.assertEqual(read_passes(write_passes(passes)), passes)

    def test_the_table_names_only_programs_and_folders_that_exist(self) -> None:
        root = HERE.parent.parent
        for it in read_suites((HERE / "suites.toml").read_text()).values():
            for folder in it.covers:
                self.assertTrue((root / folder).exists(), f"{it.name}: {folder}")
            for command in it.commands({"SEED": "1"}):
                program = next(word for word in command if word != "env" and "=" not in word)
                self.assertTrue(program == "cargo" or os.access(root / program, os.X_OK), f"{it.name}: {program}")
