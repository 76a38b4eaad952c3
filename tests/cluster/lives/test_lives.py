"""Tests of drawing, saving and shrinking. They start no server."""

import os
import subprocess
import sys
import unittest
from collections.abc import Callable
from pathlib import Path

from .draw import COURSES, LIVES_PER_CLUSTER, draw
from .draw.schema import TYPES, UNIQUE_CODE
from .life import CODE, ID, Client, Life, Statement, from_json, to_json
from .shrink import fewer_columns, fewer_tables, resembles, shorter_course, shrink
from .sql import text

LIVES = [draw(it, has_vectors=False) for it in range(40)]


def statements(life: Life) -> list[Statement]:
    return [it for step in life.steps for phase in step.phases for transaction in phase.during + phase.after for it in transaction.statements]


def smallest(fails: Callable[[Life], bool]) -> Life:
    return list(shrink(next(filter(fails, LIVES)), fails, lambda: True))[-1]


class Drawing(unittest.TestCase):
    def test_another_process_draws_the_same_life(self) -> None:
        program = "from cluster.lives.draw import draw; print(ascii(draw(7, False)), end='')"
        environment = {**os.environ, "PYTHONHASHSEED": "1", "PYTHONPATH": str(Path(__file__).parents[2])}
        self.assertTrue(subprocess.check_output([sys.executable, "-B", "-c", program], env=environment, text=True, timeout=60) == ascii(LIVES[7]))

    def test_a_saved_life_is_the_same(self) -> None:
        self.assertTrue(from_json(to_json(LIVES[1])) == LIVES[1])

    def test_only_the_first_life_of_a_cluster_needs_a_new_one(self) -> None:
        for life in LIVES[1:]:
            if life.seed % LIVES_PER_CLUSTER:
                self.assertEqual(life.servers, LIVES[life.seed - 1].servers)
                self.assertFalse(life.needs_empty_set)

    def test_a_few_lives_have_every_type_and_workflow(self) -> None:
        self.assertLessEqual(set(TYPES), {it.type for life in LIVES for table in life.tables for it in table.columns})
        kinds = {"alter", "alter in session", "shard", "split", "merge", "copy", "clone", "move tables", "kill", "restore the past"}
        self.assertLessEqual(kinds, {it.kind for life in LIVES for it in life.steps})

    def test_a_few_lives_have_every_kind_of_key_and_program(self) -> None:
        drawn = "".join(f"{life.tables} {[it.alter for it in life.steps]}" for life in LIVES)
        for words in ("SET NULL", "AFTER DELETE", "CREATE VIEW", "DEFAULT '0000", "ADD PRIMARY KEY", "MODIFY id", "ADD CONSTRAINT"):
            self.assertIn(words, drawn)
        self.assertTrue(any(it.moves_in for it in LIVES))

    def test_shards_can_enforce_every_unique_key(self) -> None:
        for life in LIVES:
            for vschema in filter(None, (it.layout.vschema for it in life.steps)):
                for table in life.tables:
                    if used := vschema["tables"].get(table.name, {}).get("column_vindexes"):
                        enforced = [it["columns"] for it in used if it is used[0] or "unique" in vschema["vindexes"][it["name"]]["type"]]
                        self.assertIn([ID], enforced)
                        self.assertEqual([CODE] in enforced, UNIQUE_CODE in table.keys)

    def test_a_statement_leaves_out_a_dropped_column(self) -> None:
        statement = Statement("REPLACE", "a`b", [{ID: "1", "gone": "2"}])
        self.assertEqual(text(statement, [ID]), "REPLACE INTO `a``b` (`id`) VALUES (1)")


class Shrinking(unittest.TestCase):
    def test_only_the_causes_remain(self) -> None:
        def fails(life: Life) -> bool:
            phases = [it for step in life.steps if step.kind == "copy" for it in step.phases if it.command == "switch"]
            verbs = [it.verb for phase in phases for transaction in phase.during for it in transaction.statements]
            return "REPLACE" in verbs and "default_time_zone" in life.servers.settings

        life = smallest(fails)
        self.assertEqual([it.kind for it in life.steps], ["copy"])
        self.assertEqual([(it.verb, len(it.rows)) for it in statements(life)], [("REPLACE", 1)])
        self.assertEqual(list(life.servers.settings), ["default_time_zone"])
        self.assertEqual(life.clients, [Client()] * len(life.clients))
        self.assertLessEqual(sum(len(it.columns) for it in life.tables), 5)

    def test_nothing_refers_to_what_is_cut(self) -> None:
        for life in (it for whole in LIVES[:4] for it in (*fewer_tables(whole), next(fewer_columns(whole)))):
            names = {"", *(it.name for it in life.tables)}
            self.assertLessEqual({it.table for it in statements(life)} | {it.parent for it in life.tables}, names)
            self.assertLessEqual({it.get("owner", "") for it in life.layout.vschema.get("vindexes", {}).values()}, names)
            for table in life.tables:
                self.assertLessEqual({it.source for it in table.columns}, {"", *(it.name for it in table.columns)})

    def test_a_shorter_workflow_is_still_possible(self) -> None:
        courses = {" ".join(it.command for it in cut.phases) for life in LIVES for step in life.steps for cut in shorter_course(step)}
        self.assertEqual(courses, {it for it in COURSES if "back" not in it})

    def test_it_ends_with_the_time(self) -> None:
        self.assertEqual(len(list(shrink(LIVES[0], lambda _: True, iter([True, True, False]).__next__))), 2)

    def test_it_keeps_to_one_fault(self) -> None:
        self.assertTrue(resembles("step 1: 2 rows are missing", "step 4: 30 rows are missing"))
        self.assertFalse(resembles("(1146, 'no table')", "(1062, 'duplicate')"))
        self.assertFalse(resembles("", "expected 1, found 0"))
