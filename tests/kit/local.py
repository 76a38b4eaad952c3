#!/usr/bin/env python3
"""Starts a local cluster on free ports, for the tests and benchmarks of every language. It needs no packages.

local.py DIR [OPTION...]   with the options of `vtctl local up`; without any argument, only prints a free base port

VT_BIN_DIR         the programs
VT_SHORT_PATH=off  the routers serve every statement by their full path
VT_AS_LARGE=1      the coordinators treat the cluster as a large one (docs/internals/large-clusters.md)
"""

import fcntl
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

HOST = "127.0.0.1"
CACHE = Path(os.environ.get("VT_CACHE") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "vitrail"))
# Above the defaults of `vtctl local`, and below the ports that the kernel gives out. A cluster's ports lie within one step.
BASE_PORTS = range(16_000, 32_000, 400)


def reserve(base: int) -> bool:
    """Keeps other tests from these ports until this process ends."""
    (CACHE / "test-ports").mkdir(parents=True, exist_ok=True)
    with ExitStack() as holders, suppress(OSError):
        lock = holders.enter_context((CACHE / "test-ports" / str(base)).open("w"))
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        # A cluster can outlive the process that started it.
        for port in range(base, base + BASE_PORTS.step):
            holder = holders.enter_context(socket.socket())
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind((HOST, port))
        held[base] = os.dup(lock.fileno())
        return True
    return False


held: dict[int, int] = {}


def release(base: int) -> None:
    os.close(held.pop(base))


def free_base_port() -> int:
    for base in BASE_PORTS:
        if reserve(base):
            return base
    raise RuntimeError(f"no range of ports is free between {BASE_PORTS.start} and {BASE_PORTS.stop}")


def start(vtctl: Callable[..., object], local: Path, *options: str, my_cnf: tuple[str, ...] = ()) -> int:
    """`vtctl` runs a command for the directory `local`. Returns the base port."""
    # The files, and the line that each setting follows.
    settings = []
    if my_cnf:
        settings.append(("agent", "[mysqld]\n", f'include = "{local}/own.cnf"\n'))
    if os.environ.get("VT_SHORT_PATH") == "off":
        settings.append(("agent", "[router]\n", "short_path_off = true\n"))
    if os.environ.get("VT_AS_LARGE"):
        settings.append(("coordinator", "", "quiet_from_tablets = 1\n"))
    base = free_base_port()
    vtctl("local", "up", f"--base-port={base}", *options, *["--no-wait"] * bool(settings))
    if settings:
        vtctl("local", "down")
        (local / "own.cnf").write_text("\n".join(("[mysqld]", *my_cnf, "")))
        for program, after, line in settings:
            for config in local.glob(f"config/{program}-*.toml"):
                config.write_text(config.read_text().replace(after, after + line, 1))
        # Some settings are fixed when a server is initialised.
        for folder in list(local.glob("data/*")):
            shutil.rmtree(folder)
            folder.mkdir(mode=0o700)
        vtctl("local", "up")
    return base


def main(folder: str, *options: str) -> None:
    def vtctl(*arguments: str) -> None:
        subprocess.run([Path(os.environ["VT_BIN_DIR"], "vtctl"), "--dir", folder, *arguments], stdout=subprocess.DEVNULL, check=True, timeout=600)

    print(start(vtctl, Path(folder), *options))


if __name__ == "__main__":
    if sys.argv[1:]:
        main(*sys.argv[1:])
    else:
        print(free_base_port())
