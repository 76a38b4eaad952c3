"""Plays lives until the time is over, and saves and shrinks those that differ."""

import argparse
import itertools
import logging
import os
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

from kit.surroundings import enter_namespaces, keep_logs

from .draw import draw
from .host import Host
from .life import Life, from_json, to_json
from .play import CHECKS
from .shrink import resembles, shrink
from .world import Outcome


def save(life: Life, outcome: Outcome, name: str) -> Path:
    path = Path(os.environ["VT_LOGS"]) / str(life.seed) / f"{name}.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(to_json(life), encoding="utf-8")
    path.with_suffix(".txt").write_text("\n".join([str(life.servers), *outcome.trace, ""]), encoding="utf-8")
    return path


def save_smaller(host: Host, life: Life, outcome: Outcome, minutes: float) -> None:
    deadline, (check, difference) = time.monotonic() + 60 * minutes, next(iter(outcome.differences.items()))

    def still_fails(candidate: Life) -> bool:
        nonlocal outcome
        outcome = host.play(candidate, [check])
        return resembles(outcome.differences.get(check, ""), difference)

    for smaller in shrink(replace(life, steps=life.steps[: outcome.steps_begun]), still_fails, lambda: time.monotonic() < deadline):
        path = save(smaller, outcome, "small")
        print(f"    shrunk to {path.stat().st_size} bytes: {path}", flush=True)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/cluster/lives/run", description=__doc__)
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument("--seed", type=int, help="the seed of the first life")
    source.add_argument("--replay", type=Path, metavar="FILE", help="play this saved life")
    parser.add_argument("--minutes", type=float, default=0, help="begin further lives, with the next seeds, for so long (0)")
    parser.add_argument("--shrink-minutes", type=float, default=5, metavar="MINUTES", help="for the first life that differs (5)")
    parser.add_argument("--skip", action="append", default=[], choices=CHECKS, help="leave out this check; may be repeated")
    parser.add_argument("--print", action="store_true", help="print the life as JSON, and do not play it")
    parser.add_argument("--verbose", action="store_true", help="show each statement and command")
    return parser.parse_args()


def main() -> int:
    arguments = parse_arguments()
    logging.basicConfig(format="%(message)s", level=logging.INFO if arguments.verbose else logging.WARNING)
    version = subprocess.check_output([f"{os.environ['VT_MYSQL_PREFIX']}/bin/mysqld", "--no-defaults", "--version"], text=True, timeout=60)
    version = version.partition(" Ver ")[2].split()[0]
    if arguments.replay:
        lives = iter([from_json(arguments.replay.read_text(encoding="utf-8"))])
    else:
        lives = (draw(it, has_vectors=not version.startswith("8.")) for it in itertools.count(arguments.seed))
    if arguments.print:
        print(to_json(next(lives)), end="")
        return 0
    enter_namespaces()
    deadline, total, failed = time.monotonic() + 60 * arguments.minutes, Outcome(), []
    with Host() as host:
        for life in lives:
            print(f"seed {life.seed} on MySQL {version}: {', '.join(it.kind for it in life.steps)}", flush=True)
            outcome = host.play(life, [it for it in CHECKS if it not in arguments.skip])
            total.done.update(outcome.done, lives=1)
            total.refusals.update(outcome.refusals)
            if outcome.differences:
                failed.append(life.seed)
                for check, difference in outcome.differences.items():
                    print(f"    DIFFERENCE in {check}, {difference}")
                print(f"    to repeat it: tests/cluster/lives/run --replay {save(life, outcome, 'life')}", flush=True)
                keep_logs(host.cluster, str(life.seed))
                if len(failed) == 1:
                    save_smaller(host, life, outcome, arguments.shrink_minutes)
            if time.monotonic() >= deadline:
                break
    for title, counts in (("done", total.done), ("refused", total.refusals)):
        print(f"{title}:", *(f"{count:7} {what}" for what, count in counts.most_common()), sep="\n")
    print(f"lives: {len(failed)} of {total.done['lives']} differ", *failed)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
