"""What a program of this folder has in common with the others: it does its work in named steps, and prints what each one saw."""

import collections.abc
import decimal
import sys
import traceback


def text(value):
    """As a reader would write it. Rows of different drivers and cursors look alike."""
    if isinstance(value, decimal.Decimal):
        return str(value)
    if isinstance(value, (bytes, bytearray)):
        return value.decode(errors="backslashreplace")
    if isinstance(value, collections.abc.Mapping):
        return "{" + ", ".join(f"{text(key)}: {text(item)}" for key, item in value.items()) + "}"
    if isinstance(value, (tuple, list)) or hasattr(value, "_fields"):
        return "(" + ", ".join(map(text, value)) + ")"
    return str(value)


def step(work):
    """Does it at once. An error is what it saw: the next step begins all the same."""
    print(f"== {work.__name__.replace('_', ' ')}", flush=True)
    try:
        for seen in work() or ():
            print(text(seen), flush=True)
    except Exception as error:  # noqa: BLE001 - whatever a framework makes of what the server says
        print(f"{type(error).__name__}: {error}".splitlines()[0], flush=True)
        # For whoever looks for the cause; only what is printed is compared.
        traceback.print_exc(file=sys.stderr)
    return work
