"""Checks the subcommands and flags of a vtctl command line against the program's `--help`."""

import re
from collections.abc import Callable

# Gives the output of `vtctl WORDS --help`, or None if that fails.
Help = Callable[[tuple[str, ...]], str | None]

OPTION = re.compile(r"^ {2,6}(?:(-\w)(?:, )?)?(--[\w-]+)?(?:\.\.\.)?( <)?", re.MULTILINE)
FLAG = re.compile(r"--?[a-zA-Z]")


def flags(text: str) -> dict[str, bool]:
    """Each flag in a help text, and whether it takes a value."""
    return {name: bool(value) for short, long, value in OPTION.findall(text) for name in (short, long) if name}


def subcommands(text: str) -> list[str]:
    section = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    return re.findall(r"^  (\S+)", section, re.MULTILINE)


def mistake(words: list[str], help_of: Help) -> str | None:
    """What vtctl would refuse. Values are not checked, because many are placeholders."""
    path: tuple[str, ...] = ()
    text = help_of(path) or ""
    rest = iter(words)
    for word in rest:
        name = " ".join(("vtctl", *path))
        if FLAG.match(word):
            flag, equals, _ = word.partition("=")
            if flag not in flags(text):
                return f"`{name}` has no flag {flag}"
            if flags(text)[flag] and not equals:
                next(rest, None)
        elif word in subcommands(text) or (subcommands(text) and "\nArguments:\n" not in text):
            if word.isupper() or word == "...":
                return None
            # The names of Vitess' commands work too, although the help does not list them.
            inner = help_of((*path, word))
            if inner is None:
                return f"`{name}` has no command {word}"
            path, text = (*path, word), inner
    return None
