"""Reads samples of each benchmark's output. Run it with `python3 -B tests/bench/test_tables.py`. The figures are made up."""

import contextlib
import io
import runpy
import unittest
from collections import namedtuple
from pathlib import Path
from types import SimpleNamespace

import report
import tables
from workloads import report as queries_report
from workloads.timing import Verdict

REPOSITORY = Path(__file__).resolve().parents[2]

COORDINATOR = """\
| what                                    | unit  | Vitrail | etcd | ratio | goal   | met |
|-----------------------------------------|-------|--------:|-----:|------:|--------|-----|
| replicated write, 1 client: p99         | us    |    1000 | 2000 |  0.50 | <= 1 x | yes |
| idle processor time of a member         | us/op |    0.50 |    - |     - |        |     |

"""
FAILOVER = """\
switchover 1: gap 70 ms
| event | trials | gap p50 / target | longest gap / target p99 | phases p50, ms | whole p50 / longest | unknown | refused | lost |
|---|---|---|---|---|---|---|---|---|
| switchover | 20 | 70 / 40 ms | 100 / 150 ms | switch 20, open 39 | 3000 / 4000 ms | 0 | 0 | 0 |
| agent-killed | 20 | none / 200 ms | none / 200 ms |  | 500 / 600 ms | 0 | 0 | 0 |
"""
SHARDING = """\
ours / peer                                 unit               ours     peer  ratio  goal
point select, text / unsharded              router us          51.5     50.0   1.03  1.05: met
plan cache hits / all, oltp_read_write      statements         80.0    100.0   0.80  \n\
UPDATE of 50 rows, two replica sets / one   commits/s         150.0    100.0   1.50  1.8: NOT met
"""
COMMITS = """\
                                                         multi     twopc  ratio  goal
COMMIT, writes to two replica sets                     4.00 ms   8.00 ms   2.00  2.2
pause of a switchover under such commits             100.00 ms1300.00 ms  13.00  1.2
"""
ONLINE_ALTER = """\
table of 200 MiB                  seconds  with replicas  write p99 ms  longest ms
INSERT ... SELECT                    20.2           37.0          45.0        5000
pt-online-schema-change              20.0           30.0          45.0        5000
Vitrail, pace fast                   35.0           35.0          45.0         200
its comparison                        4.0            4.0          20.0          30
no copy                              30.0           30.0          15.0         100
Vitrail, pace normal                 30.0           30.0          20.0         100
longest write in each of 50 switches of one table: median 100 ms, p99 400 ms
the workflow's memory after a transaction that changes every row: 40 MiB
a copy that replicas skip: 20.0 s with one worker, 10.0 s with two
longest write in each of 50 switches of a parent with 10 children: median 100 ms, p99 400 ms
longest write in each of 10 times `back` of 9 tables in 16 shards: median 100 ms, p99 400 ms
"""
MOVES = """\
longest write of 10 x switch: median 100 ms, maximum 200 ms (goal: 500)
longest write of 10 x back: median 100 ms, maximum 600 ms (goal: 500)
1024 MiB until ready: clone 40 s, copy 400 s, ratio 10.0 (goal: 5)
"""
BACKUP = """\
medians                                                        ours     peer  ratio  at most
T7 roll forward, s / mysqlbinlog | mysql                       4.00    16.00  0.250     0.33
T8 lag p99, s / bound                                          1.00     3.00  0.333      1.0
T3 second backup, KiB / changed pages in zstd             100000.00200000.00  0.500        -
"""
IMPORT = "done\n2048 MiB: plain 400.0 s, import 800.0 s: 0.50 times the speed (goal: 0.8)\n"


def router_output() -> str:
    """What tests/bench/bench.py prints, by its own functions."""
    scenario = namedtuple("Scenario", "label threads script")("point select, text, 1 client", 1, report.POINT_SELECT)
    names = ["direct", report.OURS, report.HAPROXY, report.SHARING]
    results = {
        (scenario, name): SimpleNamespace(queries_per_second=900, p50_us=100 + number, p99_us=800, cpu_us=number * 10 or None)
        for number, name in enumerate(names)
    }
    memory = {name: (100, 9.0) for name in names[1:]}
    arrivals = {name: SimpleNamespace(per_second=700, cpu_us=None if name == "direct" else 300, failed=0) for name in names}
    metrics = report.metrics(names, [scenario], results) + report.memory_metrics(memory) + report.arrival_metrics(arrivals)
    blocks = [report.table(names, [scenario], results), report.memory_table(memory), report.arrivals_table(arrivals)]
    return "\n\n".join(blocks) + "\n" + report.goals([*metrics, report.idle_metric(0.02)]) + "\n"


class Tables(unittest.TestCase):
    def test_router(self) -> None:
        figures = tables.router(router_output())
        (table,) = figures.tables
        self.assertEqual(table[0], ["what", "unit", "direct", "Vitrail", "HAProxy TCP", "MySQL Router, sharing"])
        self.assertEqual(table[4], ["", "CPU time, µs", "", "10.0", "20.0", "30.0"])
        self.assertEqual(table[5], ["memory per idle client", "KiB", "", "9.0", "9.0", "9.0"])
        self.assertEqual(len(table), 8)
        self.assertEqual(figures.goals[0], ["point select, text, 1 client, p50", "<= 1.0 x HAProxy TCP", "yes"])
        self.assertEqual([it[2] for it in figures.goals[1:]], ["no", "yes", "no"])

    def test_coordinator(self) -> None:
        figures = tables.coordinator(COORDINATOR)
        self.assertEqual(figures.tables[0][2], ["idle CPU time of a member", "µs/op", "0.50", "-", "-"])
        self.assertEqual(figures.goals, [["replicated write, 1 client: p99", "<= 1 x etcd", "yes"]])
        self.assertEqual(tables.scale(COORDINATOR).tables[0][0], ["what", "unit", "Vitrail"])

    def test_failover(self) -> None:
        figures = tables.failover(FAILOVER)
        self.assertEqual(figures.tables[0][1][:5], ["switchover", "20", "70", "100", "switch 20, open 39"])
        self.assertEqual([it[2] for it in figures.goals], ["no", "yes", "no", "no"])

    def test_sharding(self) -> None:
        figures = tables.sharding(SHARDING)
        self.assertEqual([it[3] for it in figures.tables[0][1:]], ["1.03 x", "0.80 x", "1.50 x"])
        self.assertEqual([it[1:] for it in figures.goals], [["<= 1.05 x", "yes"], [">= 1.8 x", "no"]])

    def test_queries(self) -> None:
        times = (("unsharded", Verdict.HOLDS, 1), ("one_set", Verdict.HOLDS, 4), ("two_sets", Verdict.SLOW, 9))
        layouts = {name: SimpleNamespace(verdict=verdict, ms=ms) for name, verdict, ms in times}
        with contextlib.redirect_stdout(io.StringIO()) as output:
            queries_report.print_summary("shop", [SimpleNamespace(layouts=layouts)])
        rows = tables.queries(output.getvalue()).tables[0][1:]
        self.assertEqual(rows, [["shop", "one set", "1", "1", "100 %", ""], ["shop", "two sets", "1", "0", "0 %", "1 slow"]])
        self.assertEqual(tables.queries(output.getvalue()).goals[-1][1:], [">= 75 % within 2 x + 2 ms", "no: 0 %"])

    def test_commits(self) -> None:
        figures = tables.commits(COMMITS)
        self.assertEqual(figures.tables[0][2][1:], ["100.00 ms", "1300.00 ms", "13.00"])
        self.assertEqual([it[2] for it in figures.goals], ["yes", "no"])

    def test_workflows(self) -> None:
        figures = tables.online_alter(ONLINE_ALTER)
        self.assertEqual(figures.tables[0][1], ["INSERT ... SELECT", "20.2", "37.0", "45", "5000"])
        self.assertEqual(" ".join(it[2] for it in figures.goals), "yes no yes yes yes yes no yes yes yes")
        self.assertEqual([it[2] for it in tables.moves(MOVES).goals], ["yes", "yes", "no"])

    def test_backup(self) -> None:
        figures = tables.backup(BACKUP)
        self.assertIn("| roll forward, s | 4.00 | mysqlbinlog \\| mysql | 16.00 | 0.250 |", tables.as_markdown(figures.tables[0]))
        self.assertEqual(figures.tables[0][3][1:4], ["100000.00", "changed pages in zstd", "200000.00"])
        self.assertEqual(figures.goals[1], ["lag p99, s", "<= 3", "yes"])

    def test_import(self) -> None:
        self.assertEqual([it[1] for it in tables.dump_import(IMPORT).tables[0]], ["seconds", "800", "400"])

    def test_other_output_is_refused(self) -> None:
        for part in self.parts():
            with self.subTest(part.block), self.assertRaises(tables.OutputError):
                part.read("something else\n")

    def test_each_table_has_its_marks(self) -> None:
        goals = (REPOSITORY / "docs/internals/goals.md").read_text()
        for part in self.parts():
            page = (REPOSITORY / "docs/performance" / part.page).read_text()
            self.assertIn("begin -->\nnew\n<!--", tables.with_block(page, part.block, "new\n"))
            tables.with_block(goals, part.block, "")

    @staticmethod
    def parts() -> list:
        script = runpy.run_path(str(REPOSITORY / "tests/scripts/bench"))
        return [script["SCALE"], *(part for it in script["BENCHMARKS"].values() for part in it.parts)]


if __name__ == "__main__":
    unittest.main()
