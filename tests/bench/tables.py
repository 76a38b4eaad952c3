"""Turns what each benchmark prints into the tables of the manual. tests/scripts/bench writes them into the pages."""

import re
from dataclasses import dataclass, field

Row = list[str]


class OutputError(Exception):
    """A benchmark's output or a page lacks something that is expected."""


@dataclass
class Figures:
    """The tables for a page of docs/performance. The first row of each is its head."""

    tables: list[list[Row]]
    # What was measured, its goal, and whether that is met. These go into docs/internals/goals.md.
    goals: list[Row] = field(default_factory=list)


def yes_or_no(is_met: bool) -> str:
    return "yes" if is_met else "no"


def find(pattern: str, output: str) -> list[tuple[str, ...]]:
    """The groups of each line that matches. There must be one."""
    found = [it.groups("") for it in re.finditer(f"^{pattern}$", output, re.MULTILINE)]
    if not found:
        raise OutputError(f"the benchmark printed no line like {pattern!r}")
    return found


def markdown_rows(output: str, head: str) -> list[Row]:
    """The rows of the Markdown table whose first column is called `head`, without head and rule."""
    ((lines,),) = find(rf"\| {head} .*\n\|-.*((?:\n\|.*)+)", output)
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines.strip().splitlines()]


def router(output: str) -> Figures:
    # The column of the output, and its title in the page.
    columns = {
        "queries/s": "1/s",
        "p50 us": "p50, µs",
        "p99 us": "p99, µs",
        "cpu us/query": "CPU time, µs",
        "KiB": "KiB",
        "1/s": "1/s",
        "cpu us each": "CPU time, µs",
    }
    ways: list[str] = []
    rows = []
    for first, rest in find(r"(\S.*  (?:cpu us/query|KiB|not served))((?:\n  .*)+)", output):
        what, *head = re.split(r" {2,}", first)
        lines = [re.split(r" {2,}", line.strip()) for line in rest.strip().splitlines()]
        values = {re.sub(r", \d+ clients$", "", name): dict(zip(head, cells, strict=True)) for name, *cells in lines}
        ways = ways or list(values)
        for number, column in enumerate(it for it in head if it in columns):
            cells = [values.get(way, {}).get(column, "-") for way in ways]
            rows.append([what if number == 0 else "", columns[column], *("" if it == "-" else it for it in cells)])
    goals = []
    for (line,) in find(r"(.*  (?:NOT MET|met))", output):
        what, _, _, peer, _, goal, verdict = re.split(r" {2,}", line)
        is_ratio = re.fullmatch(r"<= [\d.]+", goal)
        goals.append([what, f"{goal} x {peer}" if is_ratio else goal, yes_or_no(verdict == "met")])
    return Figures([[["what", "unit", *ways], *rows]], goals)


def coordinator(output: str) -> Figures:
    rows = [[it.replace("processor time", "CPU time") for it in row] for row in markdown_rows(output, "what")]
    goals = [[what, goal.replace(" x", " x etcd"), met.lower()] for what, *_, goal, met in rows if goal]
    table = [["what", "unit", "Vitrail", "etcd", "ratio"]]
    table += [[what, re.sub("^us", "µs", unit), *values[:3]] for what, unit, *values in rows]
    return Figures([table], goals)


def scale(output: str) -> Figures:
    """The coordinator's benchmark with many tablets, which has no peer."""
    figures = coordinator(output)
    return Figures([[row[:3] for row in figures.tables[0]]], figures.goals)


def failover(output: str) -> Figures:
    head = ["event", "trials", "gap p50, ms", "longest gap, ms", "phases p50, ms", "recovery p50 / longest"]
    table, goals = [[*head, "unknown", "refused", "lost"]], []
    for event, trials, median, longest, *rest in markdown_rows(output, "event"):
        (p50, p50_goal), (most, most_goal) = (it.removesuffix(" ms").split(" / ") for it in (median, longest))
        table.append([event, trials, p50, most, *rest])
        for what, value, goal in (("gap p50", p50, p50_goal), ("longest gap", most, most_goal)):
            goals.append([f"{event}: {what}", f"<= {goal} ms", yes_or_no(value.isdigit() and int(value) <= int(goal))])
    return Figures([table], goals)


def sharding(output: str) -> Figures:
    table, goals = [["workload", "compared with", "measured", "result"]], []
    units = {"router us": "the agent's CPU time", "mysqld us": "mysqld's CPU time", "1000 rows/s": "rows/s", "us": "time"}
    pattern = r"(.+?) / (.+?) *(router us|mysqld us|statements|1000 rows/s|commits/s| us) +([\d.]+) +([\d.]+) +([\d.]+)"
    for what, peer, unit, _, _, ratio, goal, verdict in find(pattern + r" *(?:(\S.*): (met|NOT met))?", output):
        table.append([what, peer, units.get(unit.strip(), unit), f"{ratio} x"])
        if goal:
            sign = ">=" if unit.endswith("/s") else "<="
            goals.append([what, f"{sign} {goal} x", yes_or_no(verdict == "met")])
    return Figures([table], goals)


def queries(output: str) -> Figures:
    table, goals = [["workload", "16 shards on", "statements", "fast", "share", "the others"]], []
    pattern = r"(\w+), (one set|two sets): (\d+) of (\d+) hold \((\d+)%\)(?:, (.*))?; goal (met|NOT met)"
    for workload, layout, fast, count, share, others, verdict in find(pattern, output):
        table.append([workload, layout, count, fast, f"{share} %", others])
        goals.append([f"{workload}, {layout}", ">= 90 % fast, none worse than slow", yes_or_no(verdict == "met")])
    for workload, layout, share, goal in find(r"(\w+), (two sets): (\d+)% within 2 x \+ 2 ms; the goal is (\d+)%", output):
        goals.append([f"{workload}, {layout}", f">= {goal} % within 2 x + 2 ms", f"{yes_or_no(int(share) >= int(goal))}: {share} %"])
    return Figures([table], goals)


def commits(output: str) -> Figures:
    rows = find(r"(.+?) +([\d.]+ ms) *([\d.]+ ms) +([\d.]+)  ([\d.]+)", output)
    goals = [[what, f"<= {goal} x `multi`", yes_or_no(float(ratio) <= float(goal))] for what, *_, ratio, goal in rows]
    return Figures([[["what", "`multi`", "`twopc`", "ratio"], *(list(row[:4]) for row in rows)]], goals)


def snapshots(output: str) -> Figures:
    rows = find(r"(.+?) +([\d.]+ (?:ms|/s)) *([\d.]+ (?:ms|/s)) +(-?[\d.]+)  (\S+)", output)
    goals = [
        [what, f"{goal[:2]} {goal[2:]}", yes_or_no(float(ratio) <= float(goal[2:]) if goal[0] == "<" else float(ratio) >= float(goal[2:]))]
        for what, *_, ratio, goal in rows
        if goal != "-"
    ]
    return Figures([[["what", "unchecked", "checked", "ratio"], *(list(row[:4]) for row in rows)]], goals)


def online_alter(output: str) -> Figures:
    table = [["way", "seconds", "until replicas have it", "p99 of a write, ms", "longest write, ms"]]
    ways = {}
    for way, *numbers in find(r"(\S.*?) +([\d.]+) +([\d.]+) +([\d.]+) +(\d+)", output):
        ways[way] = seconds, with_replicas, p99, longest = [float(it) for it in numbers]
        times = ["", ""] if way in ("no copy", "Vitrail, pace normal") else [f"{seconds:.1f}", f"{with_replicas:.1f}"]
        table.append([way, *times, f"{p99:.0f}", f"{longest:.0f}"])
    fast, normal = ways["Vitrail, pace fast"], ways["Vitrail, pace normal"]
    ((one, two),) = find(r"a copy that replicas skip: ([\d.]+) s with one worker, ([\d.]+) s with two", output)
    goals = [
        *([f"the copy at pace fast, beside {it}", "faster", yes_or_no(fast[1] < ways[it][1])] for it in ("INSERT ... SELECT", "pt-online-schema-change")),
        ["the comparison's time", "<= 0.4 x the copy's", yes_or_no(ways["its comparison"][0] <= 0.4 * fast[1])],
        ["the speed of two workers", ">= 1.6 x one's", yes_or_no(float(one) >= 1.6 * float(two))],
        ["p99 of a write at pace normal", "<= 1.5 x the usual", yes_or_no(normal[2] <= 1.5 * ways["no copy"][2])],
        ["longest write at pace normal", "<= 500 ms", yes_or_no(normal[3] <= 500)],
    ]
    more = [["what", "result"], *map(list, find(r"((?:copied|a copy|longest write|the workflow's memory) .*?): (.*)", output))]
    for (what, p99), limit in zip(find(r"longest write in each of \d+ (.*): .* p99 (\d+) ms", output), (130, 500, 1000), strict=True):
        goals.append([f"longest write in {what.removeprefix('times ')}, p99", f"<= {limit} ms", yes_or_no(int(p99) <= limit)])
    most = max(int(it) for (it,) in find(r"the workflow's memory .*: (\d+) MiB", output))
    return Figures([table, more], [*goals, ["the workflow's memory", "<= 128 MiB", yes_or_no(most <= 128)]])


def moves(output: str) -> Figures:
    pattern = r"(\d+ MiB) until ready: clone (\d+ s), copy (\d+ s), ratio ([\d.]+) \(goal: (\d+)\)"
    ((size, clone, copy, ratio, goal),) = find(pattern, output)
    table = [["what", "result"], [f"{size} until ready, by a clone", clone], [f"{size} until ready, by a copy", copy]]
    goals = [["a clone's speed", f">= {goal} x a copy's", yes_or_no(float(ratio) >= int(goal))]]
    pattern = r"longest write of (\d+) x (\w+): median (\d+) ms, maximum (\d+) ms \(goal: (\d+)\)"
    for count, command, median, most, limit in find(pattern, output):
        table.append([f"longest write in each of {count} x `{command}`", f"median {median} ms, maximum {most} ms"])
        goals.append([f"longest write in a `{command}`", f"<= {limit} ms", yes_or_no(int(most) <= int(limit))])
    return Figures([table], goals)


def backup(output: str) -> Figures:
    table, goals = [["what", "Vitrail", "compared with", "its figure", "ratio"]], []
    for what, peer, ours, theirs, ratio, goal in find(r"T\d+ (.+?) / (.+?)" + r" *(\d+\.\d\d)" * 2 + r" *(\d+\.\d+) +(\S+)", output):
        is_limit = peer in ("bound", "wanted")
        table.append([what, ours, *(["", "", ""] if is_limit else [peer, theirs, ratio])])
        if goal != "-":
            limit = f"<= {float(theirs):g}" if is_limit else f"<= {goal} x {peer}"
            goals.append([what, limit, yes_or_no(float(ratio) <= float(goal))])
    return Figures([table], goals)


def dump_import(output: str) -> Figures:
    pattern = r"\d+ MiB: plain ([\d.]+) s, import ([\d.]+) s: ([\d.]+) times the speed \(goal: ([\d.]+)\)"
    ((plain, ours, ratio, goal),) = find(pattern, output)
    table = [
        ["method", "seconds"],
        ["`vtctl keyspace import` into two tablets", f"{float(ours):.0f}"],
        ["the `mysql` client into a plain server with a semi-sync replica", f"{float(plain):.0f}"],
    ]
    return Figures([table], [["speed", f">= {goal} x the `mysql` client", yes_or_no(float(ratio) >= float(goal))]])


def as_markdown(table: list[Row]) -> str:
    """Columns of numbers are aligned to the right."""
    head, *rows = table
    columns = [[row[number] for row in rows if row[number]] for number in range(len(head))]
    rule = "|".join("--:" if all(re.match(r"[-+]?\d[\d. ]*\S{0,3}$", it) for it in cells) else "---" for cells in columns)
    lines = ["|" + "|".join(f" {it} " if it else " " for it in (cell.replace("|", "\\|") for cell in row)) + "|" for row in table]
    return "\n".join([lines[0], f"|{rule}|", *lines[1:]]) + "\n"


def with_block(page: str, name: str, text: str) -> str:
    """The page with `text` between the two marks of that name."""
    begin, end = (f"<!-- {name}: {it} -->\n" for it in ("begin", "end"))
    before, has_begin, rest = page.partition(begin)
    _, has_end, after = rest.partition(end)
    if not (has_begin and has_end):
        raise OutputError(f"the page lacks {begin.strip()} or {end.strip()}")
    return before + begin + text + end + after
