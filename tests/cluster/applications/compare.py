"""Compares the keyspace with the plain server's database."""

import difflib
import os
import re
from collections import Counter
from collections.abc import Collection, Iterator

from kit.names import quoted
from kit.session import Session


def abridged(found: str, wanted: str) -> str:
    start = max(0, len(os.path.commonprefix([found, wanted])) - 60)
    return f"{wanted[:50]}: from character {start}, expected {wanted[start:]:.300}, found {found[start:]:.300}"


def differing_lines(found: str, wanted: str) -> Iterator[str]:
    have, want = found.splitlines(), wanted.splitlines()
    for kind, a, b, c, d in difflib.SequenceMatcher(None, have, want, autojunk=False).get_opcodes():
        if kind != "equal" and b - a == d - c:
            yield from map(abridged, have[a:b], want[c:d])
        elif kind != "equal":
            yield from (f"extra: {it:.400}" for it in have[a:b])
            yield from (f"missing: {it:.400}" for it in want[c:d])


def tables(session: Session) -> list[str]:
    return sorted(session.column("SHOW TABLES"))


def definition(session: Session, table: str) -> str:
    """Without the next id: InnoDB reserves more ids for an INSERT ... SELECT than the router does."""
    return re.sub(r" AUTO_INCREMENT=\d+", "", session.rows(f"SHOW CREATE TABLE {quoted(table)}")[0][1])


def differing_rows(keyspace: Session, plain: Session, table: str, unsteady: Collection[str]) -> Iterator[str]:
    names = plain.column(f"SHOW COLUMNS FROM {quoted(table)}")
    values = ", ".join(quoted(it) + " IS NULL" * (f"{table}.{it}" in unsteady) for it in names)
    have, want = (Counter(it.rows(f"SELECT {values} FROM {quoted(table)}")) for it in (keyspace, plain))
    missing, extra = (sorted(it.elements(), key=repr) for it in (want - have, have - want))
    if missing and extra:
        pairs = [abridged(f"{name}={a!r}", f"{name}={b!r}") for name, a, b in zip(names, extra[0], missing[0], strict=True) if a != b]
        yield f"{len(missing)} rows are missing and {len(extra)} extra; in row {missing[0][0]!r}: {'; '.join(pairs):.900}"
    elif missing or extra:
        yield f"{len(missing)} rows are missing and {len(extra)} extra, such as {(missing or extra)[0]!r:.400}"


def differing_tables(keyspace: Session, plain: Session, unsteady: Collection[str]) -> Iterator[str]:
    have, want = tables(keyspace), tables(plain)
    yield from (f"SHOW TABLES: {it}" for it in differing_lines("\n".join(have), "\n".join(want)))
    for table in sorted({*have} & {*want}):
        yield from (f"definition of {table}: {it}" for it in differing_lines(definition(keyspace, table), definition(plain, table)))
        yield from (f"table {table}: {it}" for it in differing_rows(keyspace, plain, table, unsteady))
