"""Reads the code blocks of a Markdown page, their marks, and the commands in them. Runs nothing."""

import enum
import re
import shlex
import textwrap
from dataclasses import dataclass


class PageError(Exception):
    """A page that the suite cannot read."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line


class Mark(enum.Enum):
    """The text of the comment `<!-- example: TEXT -->` before a block."""

    NEEDS_HOSTS = "needs real hosts"
    NOT_A_COMMAND = "output or file content"
    REPEATED = "repeated while the next block runs"


@dataclass(frozen=True)
class Command:
    line: int
    text: str
    is_sql: bool = False


@dataclass(frozen=True)
class Block:
    line: int
    text: str
    mark: Mark | None = None
    # From `<!-- example: prints TEXT -->`: what the block's output must contain.
    prints: str = ""


COMMENT = re.compile(r"<!--\s*example:\s*(.*?)\s*-->")
LIST_ITEM = re.compile(r" *(?:[-*]|\d+\.) +")
# Shell commands begin in lower case, or with the assignment of a variable.
SQL = re.compile(r"[A-Z]+(?:[ ;]|$)")


def indentation(line: str) -> int:
    return len(line) - len(line.lstrip(" "))


def read_mark(line: int, text: str) -> tuple[Mark | None, str]:
    if text.startswith("prints "):
        return None, text.removeprefix("prints ")
    try:
        return Mark(text), ""
    except ValueError:
        known = ", ".join(f"'{it.value}'" for it in Mark)
        raise PageError(line, f"unknown mark '{text}': write {known} or 'prints TEXT'") from None


def blocks(page: str) -> list[Block]:
    """The fenced and the indented blocks, also those in lists."""
    lines = page.splitlines()
    found: list[Block] = []
    comment: tuple[int, str] | None = None
    # The column at which the text of the current list item begins.
    margin = 0
    at = 0
    while at < len(lines):
        line = lines[at]
        follows_text = at > 0 and bool(lines[at - 1].strip()) and not lines[at - 1].endswith("-->")
        if not line.strip():
            at += 1
            continue
        if not follows_text and indentation(line) < margin:
            margin = 0
        if line.lstrip().startswith("```"):
            first = at + 1
            end = next((it for it in range(first, len(lines)) if lines[it].strip() == "```"), None)
            if end is None:
                raise PageError(at + 1, "this block is never closed")
            at = end + 1
        elif not follows_text and indentation(line) >= margin + 4:
            first = at
            while at < len(lines) and (not lines[at].strip() or indentation(lines[at]) >= margin + 4):
                at += 1
            end = at
        else:
            if comment:
                break
            if match := COMMENT.fullmatch(line.strip()):
                comment = (at + 1, match[1])
            elif match := LIST_ITEM.match(line):
                margin = match.end()
            at += 1
            continue
        mark, prints = read_mark(*comment) if comment else (None, "")
        found.append(Block(first + 1, textwrap.dedent("\n".join(lines[first:end])).rstrip(), mark, prints))
        comment = None
    if comment:
        raise PageError(comment[0], "no code block follows this mark")
    return found


def is_complete(text: str) -> bool:
    """Whether a shell would run this text, or wait for another line."""
    try:
        words = shlex.split(text, comments=True)
    except ValueError:
        return False
    return not words or words[-1] not in ("|", "&&", "||")


def commands(block: Block) -> list[Command]:
    """Each shell command of a block. A block of SQL is one command, because its statements share a session."""
    if SQL.match(block.text):
        return [Command(block.line, block.text, is_sql=True)]
    found: list[Command] = []
    pending: list[str] = []
    for number, line in enumerate(block.text.splitlines(), block.line):
        pending.append(line)
        text = "\n".join(pending)
        if is_complete(text):
            if shlex.split(text, comments=True):
                found.append(Command(number + 1 - len(pending), text))
            pending = []
    if pending:
        raise PageError(block.line, f"this command does not end: {pending[0]}")
    return found


def vtctl_calls(block: Block) -> list[tuple[int, list[str]]]:
    """The line and the arguments of each call of vtctl, in a block of any language."""
    lines = block.text.splitlines()
    calls = []
    for at, line in enumerate(lines):
        for match in re.finditer(r"(?:^|\$ |\$\(|[|;&]|\bsudo |\b[A-Z_]+=\S* )\s*vtctl ", line):
            if "#" in line[: match.start()]:
                continue
            endings = ("\n".join([line[match.end() :], *lines[at + 1 : end]]) for end in range(at + 1, len(lines) + 1))
            text = next(filter(is_complete, endings), None)
            if text is None:
                raise PageError(block.line + at, f"this command does not end: {line}")
            calls.append((block.line + at, arguments(text)))
    return calls


def inline_vtctl_calls(page: str) -> list[tuple[int, list[str]]]:
    """The same for the commands that stand in sentences and tables."""
    spans = [(page.count("\n", 0, it.start()) + 1, it[1]) for it in re.finditer(r"`vtctl\s([^`]+)`", page)]
    return [(line, arguments(text)) for line, text in spans if is_complete(text)]


def arguments(text: str) -> list[str]:
    """The words up to a pipe or a redirection, without the brackets around optional ones."""
    lexer = shlex.shlex(text.replace("\\\n", " "), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    words = []
    for word in lexer:
        if word and not word.strip(lexer.punctuation_chars):
            break
        words.append(word.strip("[]"))
    return words
