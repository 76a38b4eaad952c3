"""The how-to pages in the order in which they are run, and the run itself."""

import argparse
import functools
import os
import signal
import subprocess
import sys
import textwrap
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import blocks
import usage
from blocks import Block, Mark, PageError
from sandbox import COMMAND_SECONDS, Failure, Sandbox, sandbox

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or REPOSITORY / "target").resolve()


@dataclass(frozen=True)
class Page:
    path: str
    # The page whose examples this one continues.
    after: str | None = "first-steps"
    # Where its blocks of SQL run.
    keyspace: str = ""
    needs_old_server: bool = False

    @property
    def name(self) -> str:
        return Path(self.path).stem


HOW_TO = [
    Page("docs/start/first-steps.md", after=None),
    Page("docs/start/import.md", needs_old_server=True),
    Page("docs/operations/every-day.md"),
    Page("docs/operations/change-a-large-table.md", keyspace="commerce"),
    Page("docs/sharding/choose-sharding-keys.md"),
    Page("docs/sharding/shard-a-running-database.md"),
    Page("docs/sharding/reshard.md", after="shard-a-running-database"),
    Page("docs/sharding/sharding.md", after="shard-a-running-database"),
    Page("docs/sharding/sharded-schema.md", after="sharding", keyspace="shop"),
    Page("docs/sharding/sharded-sql.md", after="sharding", keyspace="shop"),
    Page("docs/sharding/grow.md", after="sharding"),
    Page("docs/operations/backups.md"),
]


def chosen_pages(names: list[str]) -> list[Page]:
    """The named pages and those that they continue, or all."""
    wanted = set(names)
    for page in reversed(HOW_TO):
        if page.name in wanted and page.after:
            wanted.add(page.after)
    return [it for it in HOW_TO if not names or it.name in wanted]


def run_unit_tests() -> None:
    result = unittest.TestResult()
    unittest.defaultTestLoader.discover(str(HERE)).run(result)
    if not result.wasSuccessful() or not result.testsRun:
        raise Failure("\n".join(text for _, text in result.errors + result.failures) or "no test was found")


def check_vtctl_commands(programs: Path) -> None:
    @functools.cache
    def help_of(words: tuple[str, ...]) -> str | None:
        command = [str(programs / "vtctl"), *words, "--help"]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=COMMAND_SECONDS)
        return done.stdout if done.returncode == 0 else None

    problems = []
    for file in [REPOSITORY / "README.md", *sorted(REPOSITORY.glob("docs/**/*.md"))]:
        path, text = file.relative_to(REPOSITORY), file.read_text()
        try:
            calls = [call for block in blocks.blocks(text) for call in blocks.vtctl_calls(block)]
        except PageError as error:
            problems.append(f"{path}:{error.line}: {error}")
            continue
        for line, words in calls + blocks.inline_vtctl_calls(text):
            if mistake := usage.mistake(words, help_of):
                problems.append(f"{path}:{line}: vtctl {' '.join(words)}\n{mistake}")
    if problems:
        raise Failure("\n".join(problems))


def run_block(machine: Sandbox, page: Page, block: Block) -> None:
    printed = ""
    for command in blocks.commands(block):
        try:
            printed += machine.run(command, page.keyspace)
        except Failure as failure:
            raise Failure(f"{page.path}:{command.line}: {command.text}\n{failure}") from None
    if block.prints not in printed:
        raise Failure(f"{page.path}:{block.line}: {block.text}\nits output lacks '{block.prints}'\n{printed}")


@contextmanager
def repeating(work: Callable[[], None]) -> Iterator[None]:
    stop = threading.Event()

    def repeat() -> None:
        work()
        while not stop.wait(0.1):
            work()

    with ThreadPoolExecutor(1) as pool:
        outcome = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
            outcome.result()


def run_page(machine: Sandbox, page: Page, passed: list[str]) -> None:
    if page.after and page.after not in passed:
        raise Failure(f"not run, because it continues {page.after}")
    try:
        found = blocks.blocks((REPOSITORY / page.path).read_text())
        runnable = [it for it in found if it.mark not in (Mark.NEEDS_HOSTS, Mark.NOT_A_COMMAND)]
        if not runnable or runnable[-1].mark is Mark.REPEATED:
            raise Failure(f"{page.path} has no block to run, or ends with a repeated one")
        with ExitStack() as servers, ExitStack() as background:
            if page.needs_old_server:
                servers.enter_context(machine.old_server())
            for block in runnable:
                work = functools.partial(run_block, machine, page, block)
                if block.mark is Mark.REPEATED:
                    background.enter_context(repeating(work))
                else:
                    work()
                    background.close()
    except PageError as error:
        raise Failure(f"{page.path}:{error.line}: {error}") from None


class Results:
    def __init__(self) -> None:
        self.passed: list[str] = []
        self.failed: list[str] = []

    def check(self, name: str, work: Callable[[], None]) -> None:
        began = time.monotonic()
        try:
            work()
        except Failure as failure:
            self.failed.append(name)
            print(f"FAILED  {name}\n{textwrap.indent(str(failure).rstrip(), '    ')}", flush=True)
        else:
            self.passed.append(name)
            print(f"ok      {name} ({time.monotonic() - began:.0f} s)", flush=True)


def mysql_prefix() -> Path:
    prefix = os.environ.get("VT_MYSQL_PREFIX")
    if not prefix:
        installer = REPOSITORY / "tests/scripts/install-mysql"
        prefix = subprocess.check_output([installer], text=True, timeout=3600).splitlines()[-1]
    return Path(prefix).resolve()


def main(description: str) -> int:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pages", nargs="*", metavar="PAGE", help="a name or path; the pages that it continues run first")
    parser.add_argument("--no-cluster", action="store_true", help="only check the subcommands and flags")
    options = parser.parse_args()
    names, known = [Path(it).stem for it in options.pages], [it.name for it in HOW_TO]
    if not set(names) <= set(known):
        parser.error(f"the pages are: {', '.join(known)}")
    programs = Path(os.environ.get("VT_BIN_DIR") or TARGET / "debug").resolve()
    if not (programs / "vtctl").is_file():
        parser.error(f"{programs}/vtctl is missing: build the programs, or set VT_BIN_DIR")
    # An exception removes the cluster on its way out; the default actions would leave it running.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: sys.exit(128 + received))

    results = Results()
    results.check("the suite's unit tests", run_unit_tests)
    results.check("vtctl's subcommands and flags in all pages", lambda: check_vtctl_commands(programs))
    if not options.no_cluster:
        with sandbox(REPOSITORY, programs, mysql_prefix()) as machine:
            for page in chosen_pages(names):
                results.check(page.name, functools.partial(run_page, machine, page, results.passed))
            if set(results.failed) & set(known):
                machine.keep_logs(TARGET / "manual")
                print(f"The cluster's logs are in {TARGET / 'manual'}")
    print(f"{len(results.passed)} passed, {len(results.failed)} failed")
    return 1 if results.failed else 0
