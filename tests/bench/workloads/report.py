"""Prints the results, writes them as JSON, and compares them with a run at another scale."""

import json
import textwrap
from collections import Counter
from dataclasses import asdict, dataclass
from pathlib import Path

from .model import LAYOUTS, SHARDED, UNSHARDED, BenchError
from .timing import MEMORY_GOAL_MIB, Result, Verdict

WIDTH = 100
NAME_WIDTH = 42
DETAIL_LINES_MAX = 2


def number(value: float | None) -> str:
    return "-" if value is None else f"{value:.1f}"


def print_head(title: str) -> None:
    sharded = "".join(f"{layout.title:>10}{'':10}" for layout in SHARDED)
    print(f"\n{title:<{NAME_WIDTH}}{'rows':>7}{UNSHARDED.title:>11}{sharded}".rstrip(), flush=True)


def print_row(result: Result, figures: dict[str, float | None]) -> None:
    sharded = "".join(f"{number(figures[layout.name]):>10} {result.layouts[layout.name].verdict:<9}" for layout in SHARDED)
    print(f"{result.name:<{NAME_WIDTH}}{result.rows:>7}{number(figures[UNSHARDED.name]):>11}{sharded}".rstrip(), flush=True)
    for layout in LAYOUTS:
        if detail := result.layouts[layout.name].detail:
            lines = textwrap.wrap(f"{layout.title}: {detail}", WIDTH - 4, max_lines=DETAIL_LINES_MAX, placeholder=" ...")
            print(textwrap.indent("\n".join(lines), "    "), flush=True)


def print_times(result: Result) -> None:
    print_row(result, {name: outcome.ms for name, outcome in result.layouts.items()})


def print_memory(result: Result) -> None:
    print_head("growth of the agent's memory, MiB")
    print_row(result, {name: outcome.growth_mib for name, outcome in result.layouts.items()})
    print(f"The answer has {result.size / 1e6:.0f} MB. The goal is {MEMORY_GOAL_MIB} MiB at most.")


def print_summary(workload: str, results: list[Result]) -> None:
    for layout in SHARDED:
        counts = Counter(result.layouts[layout.name].verdict for result in results)
        share = counts[Verdict.HOLDS] / len(results)
        met = share >= 0.9 and counts.keys() <= {Verdict.HOLDS, Verdict.SLOW}
        others = "".join(f", {counts[it]} {it}" for it in Verdict if it != Verdict.HOLDS and counts[it])
        goal = "goal met" if met else "goal NOT met"
        print(f"{workload}, {layout.title}: {counts[Verdict.HOLDS]} of {len(results)} hold ({share:.0%}){others}; {goal}")
    if workload == "shop":
        layout = SHARDED[-1]
        times = ((it.layouts[UNSHARDED.name].ms, it.layouts[layout.name].ms) for it in results)
        close = sum(plain is not None and sharded is not None and sharded <= 2 * plain + 2 for plain, sharded in times)
        print(f"{workload}, {layout.title}: {close / len(results):.0%} within 2 x + 2 ms; the goal is 75%")


def print_legend() -> None:
    print("holds: at most 3 x the unsharded time + 5 ms; slow: at most 10 x + 20 ms; miss: more, or killed.")
    print("The goal: at least 90% hold, and the others are at worst slow.")


def write_json(path: Path, scale: float, results: list[Result], memory: Result | None) -> None:
    document = {"scale": scale, "statements": [asdict(it) for it in results], "memory": asdict(memory) if memory else None}
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(document, indent=2) + "\n")


@dataclass(frozen=True)
class Times:
    """The milliseconds of one run, by statement and layout."""

    scale: float
    ms: dict[str, dict[str, float | None]]

    @staticmethod
    def read(path: Path) -> "Times":
        try:
            document = json.loads(path.read_text())
            ms = {it["name"]: {name: run["ms"] for name, run in it["layouts"].items()} for it in document["statements"]}
            return Times(document["scale"], ms)
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise BenchError(f"cannot read the results in {path}: {error!r}") from error


def stays_the_same(small_ms: float | None, large_ms: float | None) -> bool:
    """Allows for noise. A statement that did not finish has no time, and does not pass."""
    return small_ms is not None and large_ms is not None and large_ms <= 2 * small_ms + 1


def print_growth(one: Times, other: Times) -> None:
    """Lists the statements whose unsharded time does not depend on the scale, and marks those whose sharded time does."""
    small, large = sorted((one, other), key=lambda times: times.scale)
    names = [name for name in small.ms if name in large.ms]
    steady = [name for name in names if stays_the_same(small.ms[name][UNSHARDED.name], large.ms[name][UNSHARDED.name])]
    title = f"ms at scale {small.scale:g} and at {large.scale:g}"
    print(f"\n{title:<{NAME_WIDTH}}" + "".join(f"{layout.title:>16}   " for layout in LAYOUTS).rstrip())
    growing: Counter[str] = Counter()
    for name in steady:
        cells = ""
        for layout in LAYOUTS:
            before, after = small.ms[name][layout.name], large.ms[name][layout.name]
            grows = not stays_the_same(before, after)
            growing[layout.name] += grows
            cells += f"{number(before):>8}{number(after):>8}{' !' if grows else '':<3}"
        print(f"{name:<{NAME_WIDTH}}{cells}".rstrip())
    print(f"Unsharded, {len(steady)} of {len(names)} statements stay the same (at most 2 x + 1 ms).")
    for layout in SHARDED:
        print(f"{layout.title}: {growing[layout.name]} of these grow or did not finish (!)")
