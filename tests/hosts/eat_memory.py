"""eat_memory.py NAME PORT - takes memory until little is left. After a UDP packet to PORT, it has the kernel's OOM killer choose one
victim after another, until it has chosen a process of that name.

Taking the last pages too would start the killer in the end, but an emulated host first spends many minutes on dropping programs'
pages and reading them again. The signal is a packet because a host in that state hardly lets anybody log in.
"""

import mmap
import os
import re
import select
import socket
import sys
from pathlib import Path

BITE_BYTES = 4 << 20
# Just below the share at which Vitrail warns.
SHARE_LEFT = 0.028


def available_share() -> float:
    lines = [line.split() for line in Path("/proc/meminfo").read_text().splitlines()]
    kib = {words[0]: int(words[1]) for words in lines}
    return kib["MemAvailable:"] / kib["MemTotal:"]


def next_victim(kernel_log: int) -> str | None:
    """None if the kernel has chosen nobody, as while the victim before is still ending."""
    Path("/proc/sysrq-trigger").write_text("f")
    while select.select([kernel_log], [], [], 2)[0]:
        if killed := re.search(rb"Killed process \d+ \((.*?)\)", os.read(kernel_log, 8192)):
            return killed[1].decode()
    return None


def main() -> None:
    kernel_log = os.open("/dev/kmsg", os.O_RDONLY)
    os.lseek(kernel_log, 0, os.SEEK_END)
    listener = socket.socket(type=socket.SOCK_DGRAM)
    listener.bind(("", int(sys.argv[2])))
    eaten = []
    while not select.select([listener], [], [], 0.2)[0]:
        while available_share() > SHARE_LEFT:
            eaten.append(mmap.mmap(-1, BITE_BYTES, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE))
    while next_victim(kernel_log) != sys.argv[1]:
        pass


main()
