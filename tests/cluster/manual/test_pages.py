"""Tests of how the suite reads pages and help texts."""

import unittest

import usage
from blocks import (
    Block,
    Command,
    Mark,
    PageError,
    blocks,
    commands,
    inline_vtctl_calls,
    vtctl_calls,
)


class BlocksTest(unittest.TestCase):
    def test_indented_and_fenced_blocks_have_their_line(self) -> None:
        page = "Text\n\n    one\n\n    two\n\nText\n```sh\nthree\n```\n"
        self.assertEqual(blocks(page), [Block(3, "one\n\ntwo"), Block(9, "three")])

    def test_a_block_in_a_list_is_indented_further(self) -> None:
        page = "1. Text\n    goes on\n\n    and on\n\n       one\n\nText\n\n    two\n"
        self.assertEqual(blocks(page), [Block(6, "one"), Block(10, "two")])

    def test_a_mark_applies_to_one_block(self) -> None:
        page = "<!-- example: needs real hosts -->\n\n    one\n\n<!-- example: prints 7 rows -->\n    two\n\nText\n\n    three\n"
        self.assertEqual(blocks(page), [Block(3, "one", Mark.NEEDS_HOSTS), Block(6, "two", prints="7 rows"), Block(10, "three")])

    def test_mistakes_in_a_page_are_refused(self) -> None:
        for page in ("<!-- example: skip -->\n\n    one\n", "<!-- example: needs real hosts -->\nText\n\n    one\n", "```\none\n"):
            with self.subTest(page), self.assertRaises(PageError):
                blocks(page)


class CommandsTest(unittest.TestCase):
    def test_a_command_goes_on_after_an_open_quote_a_backslash_or_a_pipe(self) -> None:
        block = Block(1, "# it's a comment\na 'b\n  c'  # it's one too\nd \\\n  e |\n  f")
        self.assertEqual(commands(block), [Command(2, "a 'b\n  c'  # it's one too"), Command(4, "d \\\n  e |\n  f")])

    def test_a_command_that_does_not_end_is_refused(self) -> None:
        with self.assertRaises(PageError):
            commands(Block(1, "a 'b"))

    def test_sql_is_one_command(self) -> None:
        self.assertEqual(commands(Block(1, "USE a;\nDO 1;")), [Command(1, "USE a;\nDO 1;", is_sql=True)])
        self.assertEqual(commands(Block(1, "TZ=UTC date")), [Command(1, "TZ=UTC date")])

    def test_calls_of_vtctl_are_found(self) -> None:
        block = Block(1, "DO 1; -- it's SQL\ndump | vtctl a 'b\nc' [--d] >e\ninstall vtctl x\nvtctl f  # or; vtctl g")
        self.assertEqual(vtctl_calls(block), [(2, ["a", "b\nc", "--d"]), (5, ["f"])])
        self.assertEqual(inline_vtctl_calls("`vtctl` and\n`vtctl a\n--b`"), [(2, ["a", "--b"])])


class UsageTest(unittest.TestCase):
    def test_unknown_subcommands_and_flags_are_named(self) -> None:
        helps = {
            (): "\nCommands:\n  shard  Shards\n\nOptions:\n  -o, --output <OUTPUT>\n",
            ("shard",): "\nCommands:\n  move  Move\n\n",
            ("shard", "move"): "\nArguments:\n  <SHARDS>\n\nOptions:\n      --to <SET>\n          Unlike --from\n      --dry-run\n",
        }
        for line, expected in [
            ("-o json shard move shop --dry-run --to=second", None),
            ("shard COMMAND", None),
            ("shard mov shop", "`vtctl shard` has no command mov"),
            ("shard move shop --dry-run --from main", "`vtctl shard move` has no flag --from"),
        ]:
            self.assertEqual(usage.mistake(line.split(), helps.get), expected)
