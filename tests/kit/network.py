"""Delays and drops the packets between two sides of a local cluster, on the loopback device of the suite's own namespace.

Not every kernel has netem, and netem cannot tell processes apart. So iptables passes the packets to a process of ours.
"""

import glob
import itertools
import multiprocessing
import os
import random
import select
import socket
import struct
import subprocess
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from .expect import expect

# From linux/netfilter/nfnetlink_queue.h.
NETLINK_NETFILTER, PACKET, VERDICT, CONFIG = 12, 0x300, 0x301, 0x302
PACKET_HEADER, VERDICT_HEADER, MARK, PAYLOAD = 1, 2, 3, 10
DROP, ACCEPT = 0, 1
SO_RCVBUFFORCE = 33
BATCH_MAX = 10_000
SYN_WITHOUT_ACK, SYN_AND_ACK = 0x02, 0x12
# A connection inside one side gets a mark, and then bypasses the queue. Each use needs a new one.
MARKS = itertools.count(1)


def start_loopback() -> None:
    expect(not has_routes(), "this suite needs a network namespace of its own")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def has_routes() -> bool:
    return len(Path("/proc/net/route").read_text().splitlines()) > 1


def attribute(kind: int, body: bytes) -> bytes:
    return struct.pack("HH", 4 + len(body), kind) + body + bytes(-len(body) % 4)


def message(kind: int, *attributes: bytes) -> bytes:
    body = bytes(4) + b"".join(attributes)
    return struct.pack("IHHII", 16 + len(body), kind, 1, 0, 0) + body


def attributes_of(data: bytes) -> dict[int, bytes]:
    found, at = {}, 20
    while at + 4 <= len(data):
        length, kind = struct.unpack_from("HH", data, at)
        found[kind] = data[at + 4 : at + length]
        at += length + -length % 4
    return found


class Network:
    """`sides` has the words that put a process on each side, if its command line has one. Other processes are near to all."""

    def __init__(self, folder: Path, sides: tuple[list[str], list[str]]) -> None:
        self.folder, self.sides, self.mark = str(folder), sides, next(MARKS)
        self.delay_seconds = multiprocessing.RawValue("d", 0)
        self.loss = multiprocessing.RawValue("d", 0)
        self.crossed_bytes = multiprocessing.RawValue("Q", 0)
        self.queue = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        # The side of each socket, by its own port and that of its peer.
        self.ends: dict[tuple[int, int], int | None] = {}
        self.look_at_sockets()

    def degrade(self, round_trip_ms: float = 0, loss: float = 0) -> None:
        self.delay_seconds.value, self.loss.value = round_trip_ms / 2000, loss

    def bind(self) -> None:
        with suppress(PermissionError):
            self.queue.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 64 << 20)
        bind, headers_only, length = attribute(1, bytes([1, 0, 0, 0])), attribute(2, struct.pack(">IB", 64, 2)), attribute(3, struct.pack(">I", 100_000))
        unsegmented = attribute(4, struct.pack(">I", 4)) + attribute(5, struct.pack(">I", 4))
        self.queue.send(message(CONFIG, bind, headers_only, length, unsegmented))

    def look_at_sockets(self) -> None:
        """All packets wait meanwhile, so this avoids pathlib, which is several times slower."""
        owners = {}
        for process in glob.glob("/proc/[0-9]*"):
            with suppress(OSError):
                command = Path(process, "cmdline").read_text()
                for side in [it for it in (0, 1) if self.folder in command and "vtctl" not in command and any(word in command for word in self.sides[it])]:
                    for file in os.listdir(f"{process}/fd"):
                        with suppress(OSError):
                            owners[os.readlink(f"{process}/fd/{file}")] = side
        rows = [it.split() for it in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        self.ends = {(int(it[1][-4:], 16), int(it[2][-4:], 16)): owners.get(f"socket:[{it[9]}]") for it in rows if it[9] != "0"}

    def crosses(self, ports: tuple[int, int]) -> bool:
        # An end that has not been accepted yet belongs to its listener.
        return {self.ends.get(end, self.ends.get((end[0], 0))) for end in (ports, ports[::-1])} == {0, 1}

    def receive(self) -> Iterator[tuple[bytes, bytes]]:
        """The id and the headers of each packet that is waiting."""
        with suppress(BlockingIOError):
            for _ in range(BATCH_MAX):
                data = self.queue.recv(4096, socket.MSG_DONTWAIT)
                if struct.unpack_from("H", data, 4) == (PACKET,):
                    found = attributes_of(data)
                    yield found[PACKET_HEADER][:4], found[PAYLOAD]

    def decide(self, packet: bytes, verdict: int, *more: bytes) -> None:
        self.queue.send(message(VERDICT, attribute(VERDICT_HEADER, struct.pack(">I", verdict) + packet), *more))

    def run(self) -> None:
        with suppress(PermissionError):
            os.nice(-10)
        held: deque[tuple[float, bytes]] = deque()
        crossing: dict[frozenset[int], bool] = {}
        while True:
            while held and held[0][0] <= time.monotonic():
                self.decide(held.popleft()[1], ACCEPT)
            select.select([self.queue], [], [], max(0, held[0][0] - time.monotonic()) if held else None)
            # One look at the sockets serves a whole batch, or a storm of connections would outrun this process.
            has_looked = False
            for packet, headers in list(self.receive()):
                ports = struct.unpack_from(">HH", headers, 20)
                is_new = headers[33] & SYN_AND_ACK == SYN_WITHOUT_ACK
                if is_new or frozenset(ports) not in crossing:
                    if not has_looked and (is_new or ports not in self.ends):
                        self.look_at_sockets()
                        has_looked = True
                    crossing[frozenset(ports)] = self.crosses(ports)
                if not crossing[frozenset(ports)]:
                    self.decide(packet, ACCEPT, attribute(MARK, struct.pack(">I", self.mark)))
                elif random.random() < self.loss.value:
                    self.decide(packet, DROP)
                else:
                    self.crossed_bytes.value += struct.unpack_from(">H", headers, 2)[0]
                    held.append((time.monotonic() + self.delay_seconds.value, packet))


@contextmanager
def divided(folder: Path, one: list[str], other: list[str]) -> Iterator[Network]:
    """For the processes whose files are in the folder."""
    start_loopback()
    network = Network(folder, (one, other))
    with ExitStack() as stack:
        stack.enter_context(network.queue)
        network.bind()
        process = multiprocessing.get_context("fork").Process(target=network.run, daemon=True)
        process.start()
        stack.callback(process.join)
        stack.callback(process.kill)
        stack.callback(subprocess.run, ["iptables", "-F", "INPUT"], check=True)
        stack.callback(subprocess.run, ["iptables", "-t", "mangle", "-F", "INPUT"], check=True)
        # On the way in, because a sender is told of a drop on the way out.
        for rule in (
            f"-A INPUT -m mark --mark {network.mark} -j CONNMARK --set-mark {network.mark}",
            f"-t mangle -A INPUT -p tcp -m connmark ! --mark {network.mark} -j NFQUEUE --queue-bypass",
        ):
            subprocess.run(["iptables", *rule.split()], check=True)
        yield network
