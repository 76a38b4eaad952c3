"""Makes a failing life smaller. Each attempt plays a life, so the largest cuts come first."""

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, TypeVar

from .life import (
    CODE,
    COUNT,
    GROUP,
    ID,
    PART,
    Client,
    Layout,
    Life,
    Statement,
    Step,
    Table,
)

T = TypeVar("T")
# Gives smaller variants of a value.
Cut = Callable[[Any], Iterator[Any]]


def shorter(items: list[T]) -> Iterator[list[T]]:
    """Without everything, then without each half, each quarter and so on, from the end."""
    size = len(items)
    while size:
        for start in reversed(range(0, len(items), size)):
            yield items[:start] + items[start + size :]
        size //= 2


def not_empty(items: list[T]) -> Iterator[list[T]]:
    return filter(None, shorter(items))


def fewer_entries(entries: dict[str, str]) -> Iterator[dict[str, str]]:
    return map(dict, shorter(list(entries.items())))


def becomes(simple: object) -> Cut:
    return lambda value: iter([simple] if value != simple else [])


def inside(path: str, cut: Cut) -> Cut:
    """Applies a cut to a field, as in `steps.*.phases`, where `*` is each item of a list in turn."""
    name, _, rest = path.partition(".")
    inner = inside(rest, cut) if rest else cut
    if name == "*":
        return lambda items: ([*items[:at], new, *items[at + 1 :]] for at, it in enumerate(items) for new in inner(it))
    return lambda value: (replace(value, **{name: new}) for new in inner(getattr(value, name)))


def shorter_course(step: Step) -> Iterator[Step]:
    """Two neighbouring switches cancel each other."""
    for at in range(1, len(step.phases) - 2):
        yield replace(step, phases=step.phases[:at] + step.phases[at + 2 :])


def layout_without(layout: Layout, table: str) -> Layout:
    if not layout.vschema:
        return layout
    gone = {table} | {name for name, it in layout.vschema["vindexes"].items() if it.get("owner") == table}
    kept = {part: {name: it for name, it in layout.vschema[part].items() if name not in gone} for part in ("vindexes", "tables")}
    return replace(layout, vschema=layout.vschema | kept)


def with_statements(life: Life, change: Callable[[Statement], Statement | None]) -> Life:
    def changed(transactions: list[Any]) -> list[Any]:
        return [replace(it, statements=kept) for it in transactions if (kept := list(filter(None, map(change, it.statements))))]

    def of_step(step: Step) -> Step:
        return replace(step, phases=[replace(it, during=changed(it.during), after=changed(it.after)) for it in step.phases])

    return replace(life, steps=list(map(of_step, life.steps)))


def with_tables(life: Life, tables: list[Table]) -> Life:
    """Also removes what the statements have for other tables and columns."""
    columns = {table.name: {it.name for it in table.columns} for table in tables}

    def trimmed(statement: Statement) -> Statement | None:
        if statement.table not in columns:
            return None
        return replace(statement, rows=[{name: it for name, it in row.items() if name in columns[statement.table]} for row in statement.rows])

    return with_statements(replace(life, tables=tables), trimmed)


def fewer_tables(life: Life) -> Iterator[Life]:
    for name in [it.name for it in life.tables] if len(life.tables) > 1 else []:
        tables = [replace(it, parent="", actions="") if it.parent == name else it for it in life.tables if it.name != name]
        steps = [replace(it, layout=layout_without(it.layout, name)) for it in life.steps if it.alter.table != name]
        yield with_tables(replace(life, layout=layout_without(life.layout, name), steps=steps), tables)


def fewer_columns(life: Life) -> Iterator[Life]:
    def narrower(table: Table) -> Iterator[Table]:
        keys = [ID, GROUP, CODE, COUNT, PART]
        for kept in shorter([it.name for it in table.columns if it.name not in keys]):
            yield replace(table, columns=[it for it in table.columns if {it.name, it.source} <= {"", *keys, *kept}])

    return (with_tables(life, it) for it in inside("*", narrower)(life.tables))


WRITES = ("steps.*.phases.*.during", "steps.*.phases.*.after")
CUTS: list[Cut] = [
    inside("steps", not_empty),
    inside("steps.*", shorter_course),
    inside("steps.*.phases.*.fault", becomes("")),
    fewer_tables,
    *(inside(it, shorter) for it in WRITES),
    fewer_columns,
    inside("tables.*.programs", shorter),
    inside("steps.*.seems_large", becomes(False)),
    *(inside(f"{it}.*.statements", not_empty) for it in WRITES),
    *(inside(f"{it}.*.statements.*.rows", not_empty) for it in WRITES),
    inside("clients.*", becomes(Client())),
    inside("clients.*.variables", fewer_entries),
    # Last, because each attempt needs a new cluster.
    inside("servers.settings", fewer_entries),
]


def shrink(life: Life, still_fails: Callable[[Life], bool], has_time: Callable[[], bool]) -> Iterator[Life]:
    """Yields ever smaller lives that fail, until no cut is left or the time is over."""
    tried: set[int] = set()
    before = None
    while before != life:
        before = life
        for cut in CUTS:
            candidates = cut(life)
            while candidate := next(candidates, None):
                if not has_time():
                    return
                if (key := hash(repr(candidate))) not in tried:
                    tried.add(key)
                    if still_fails(candidate):
                        life, candidates = candidate, cut(candidate)
                        yield life


def resembles(one: str, other: str) -> bool:
    """Whether two differences of one check have the same error numbers and commands, so that shrinking keeps to one fault."""
    marks = r"\(\d{4}, ['\"]|vtctl \w+|has stopped|verification|timed out|rows are missing"
    return bool(one) and set(re.findall(marks, one)) == set(re.findall(marks, other))
