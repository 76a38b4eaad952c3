"""Derives `text_weights.tsv`, the table of the vindex `text_xxhash`, from the collations of a MySQL server.

`tests/scripts/python cluster.text_weights SOCKET` prints it. The table must never change, because rows would then be in the wrong
shards. This program shows where it comes from, and whether a new release of MySQL needs a new vindex.

A text is a sequence of the weights of `unicode_loose_*`. Each collation gives equations between such sequences. They are
solved by replacing a weight with others, or with nothing.
"""

import bisect
import itertools
import sys
import unicodedata
from collections.abc import Iterable, Iterator
from pathlib import Path

from kit.session import Session

Weights = tuple[int, ...]

FILES = Path(__file__).parents[2] / "agent/vschema/src/vindex/unicode"
FLAG = 1 << 23
# These tell all characters apart that are outside the Basic Multilingual Plane.
FULL = ("utf8mb4_0900_ai_ci", "utf8mb4_unicode_520_ci")
OTHERS = ("utf8mb4_general_ci", "utf8mb4_unicode_ci", "utf8mb3_general_mysql500_ci", "latin1_swedish_ci", "latin1_general_ci", "ascii_general_ci")
BASIC = (range(0xD800), range(0xE000, 0x10000))
SUPPLEMENTARY = (range(0x10000, 0x30000), range(0xE0000, 0xE0200))
# A collation's own weight is a symbol above all those of `unicode_loose_*`.
OWN = 1 << 24


def numbers(name: str) -> list[int]:
    data = (FILES / name).read_bytes()
    return [int.from_bytes(data[at : at + 3]) for at in range(0, len(data), 3)]


RANGES, LISTS, CONTRACTIONS = numbers("ranges.bin"), numbers("lists.bin"), numbers("contractions.bin")
STARTS = [it & ~FLAG for it in RANGES[::2]]


def loose(character: int) -> Weights:
    at = bisect.bisect_right(STARTS, character) - 1
    grown, weight = (character - STARTS[at]) * (RANGES[2 * at] >= FLAG), RANGES[2 * at + 1]
    found = LISTS[weight & 0xFFFF :][: (weight & ~FLAG) >> 16] if weight & FLAG else [weight]
    return (*found[:-1], *(it + grown for it in found[-1:]))


def units(collation: str, weights: bytes) -> Iterator[bytes]:
    """Splits a WEIGHT_STRING. An implicit weight of the Unicode collation algorithm has four bytes."""
    while weights:
        size = 1 if not collation.startswith("utf8") else 4 if "general" not in collation and weights[0] == 0xFB else 2
        yield weights[:size]
        weights = weights[size:]


def weighed(server: Session, collation: str) -> Iterator[tuple[str, bytes]]:
    """Each character of the collation, and each sequence that might be a contraction, with its weights."""
    charset = collation.split("_")[0]
    for part in BASIC + SUPPLEMENTARY * (collation in FULL):
        rows = server.rows(
            f"WITH RECURSIVE n (i) AS (SELECT {part[0]} UNION ALL SELECT i + 1 FROM n WHERE i < {part[-1]}), "
            f"t AS (SELECT i, CONVERT(CHAR(i USING utf32) USING {charset}) COLLATE {collation} AS c FROM n) "
            "SELECT i, WEIGHT_STRING(c) FROM t WHERE i = 63 OR HEX(c) <> '3F'"
        )
        yield from ((chr(character), weights or b"") for character, weights in rows)
    sequences = {"".join(chr(it) for it in CONTRACTIONS[at : at + 3] if it) for at in range(0, len(CONTRACTIONS), 4)}
    sequences |= {unicodedata.normalize("NFD", chr(it)) for it in range(0xC0, 0x3100)}
    for text in sorted(it for it in sequences if len(it) > 1 and collation in FULL):
        yield text, server.value(f"SELECT WEIGHT_STRING(_utf8mb4 x'{text.encode().hex()}' COLLATE {collation})") or b""


class Solution:
    def __init__(self) -> None:
        self.replaced: dict[int, Weights] = {}
        # The first character with each weight. Of two weights, that of the earlier character stays.
        self.first: dict[int, int] = {}
        for character in itertools.chain(*BASIC):
            for weight in loose(character):
                self.first.setdefault(weight, character)

    def apply(self, weights: Iterable[int]) -> Weights:
        return tuple(it for weight in weights for it in (self.apply(self.replaced[weight]) if weight in self.replaced else (weight,)))

    def rank(self, weight: int) -> tuple[int, int]:
        """The weights of letters and digits are the last to be replaced."""
        character = self.first.get(weight, OWN + weight)
        return (0 if character < 128 and chr(character).isalnum() else character, weight)

    def equate(self, one: Weights, other: Weights) -> None:
        while (one := self.apply(one)) != (other := self.apply(other)):
            for end, rest in ((0, slice(1, None)), (-1, slice(None, -1))):
                while one and other and one[end] == other[end]:
                    one, other = one[rest], other[rest]
            alone = [(it[0], rest) for it, rest in ((one, other), (other, one)) if len(it) == 1 and it[0] not in rest]
            weight, value = max(alone, key=lambda it: self.rank(it[0]), default=(max(one + other, key=self.rank), ()))
            self.replaced[weight] = value


def table(server: Session) -> Iterator[str]:
    solution, symbols = Solution(), dict[tuple[str, bytes], int]()
    # Trailing spaces do not count. The older collations give U+FFFD's weight to all supplementary characters.
    for character in " \ufffd":
        solution.equate(loose(ord(character)), ())
    for collation in FULL + OTHERS:
        found = [(text, list(units(collation, weights))) for text, weights in weighed(server, collation)]
        for text, weights in sorted(found, key=lambda it: len(it[1])):
            own = tuple(symbols.setdefault((collation, it), OWN + len(symbols)) for it in weights)
            solution.equate(tuple(weight for it in text for weight in loose(ord(it))), own)
    kept = {it for it in solution.first if it not in solution.replaced}
    values = {it: tuple(weight for weight in solution.apply([it]) if weight in kept) for it in range(max(loose(0x10FFFF)) + 1) if it not in kept}
    # A line has the first and the last of some weights, and what replaces the first. A single value grows with the weight.
    for _, run in itertools.groupby(enumerate(values.items()), lambda it: (it[1][0] - it[0], it[1][1][0] - it[1][0] if len(it[1][1]) == 1 else it[1][1])):
        (first, value), *rest = (it for _, it in run)
        yield f"{first:x}\t{first + len(rest):x}\t{' '.join(f'{it:x}' for it in value) or '-'}"


if __name__ == "__main__":
    with Session(unix_socket=sys.argv[1], user="root") as session:
        session.run("SET cte_max_recursion_depth = 200000")
        print("\n".join(table(session)))
