"""Adds the sample of a release, or has today's programs take samples over."""

import argparse
import subprocess
import time
from pathlib import Path

from . import add, check
from .sample import RELEASES, Sample


def programs_of(revision: str) -> Path:
    return Path(subprocess.check_output([Path(__file__).parents[2] / "scripts/build-released", revision], text=True).splitlines()[-1])


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/scripts/python cluster.releases", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    adding = commands.add_parser("add", help="build a release, and keep what it stores")
    adding.add_argument("release", help="such as 0.5.0")
    adding.add_argument("revision", help="its commit")
    opening = commands.add_parser("open", help="open samples, and compare their contents")
    opening.add_argument("releases", nargs="*", default=RELEASES, metavar="RELEASE")
    opening.add_argument("--whole", action="store_true", help="also restore from their backups, and finish all their workflows")
    commands.add_parser("roll", help="upgrade the newest sample from its own programs, under writers; then go back to them")
    arguments = parser.parse_args()
    if arguments.command == "add":
        with Sample.new(arguments.release, arguments.revision) as sample:
            add.fill(sample, programs_of(arguments.revision))
    elif arguments.command == "roll":
        with Sample.unpacked(RELEASES[-1]) as sample:
            check.roll(sample, programs_of(sample.facts.revision))
        print(f"the upgrade from {RELEASES[-1]} and the way back have lost nothing")
    else:
        for release in arguments.releases:
            began = time.monotonic()
            with Sample.unpacked(release) as sample:
                check.take_over(sample, arguments.whole)
            print(f"the sample of {release} opens whole, in {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
