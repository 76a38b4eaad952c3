"""A MySQL client that costs little for large results: it never decodes a row, and splits packets after the clock has stopped."""

import socket
import time
import zlib
from collections.abc import Callable
from dataclasses import dataclass, field

import client
import place

COM_QUERY = b"\x03"
OK, EOF, ERROR = 0x00, 0xFE, 0xFF
HEADER_BYTES, EOF_BYTES = 4, 5
RECEIVE_BYTES = 1 << 18
# After this long without data, the packets are read even though they do not end like a result: they may end in an error.
QUIET_SECONDS = 0.05
# How long a statement gets to end after it was killed, and the limit for the benchmark's own statements.
PATIENCE_SECONDS = 60.0


class QueryError(Exception):
    """The router answered with an error."""


class TimeLimitError(Exception):
    """The statement ran past its time limit and was killed."""


@dataclass
class Answer:
    """Two answers are equal if they have the same rows in the same order, or affected equally many rows."""

    # The rows returned, or the rows affected.
    count: int = 0
    checksum: int = 0
    size: int = 0
    rows: list[bytes] = field(default_factory=list, compare=False)
    seconds: float = field(default=0.0, compare=False)


def read_length(data: bytes, at: int) -> tuple[int, int]:
    """Reads a length-encoded integer. Returns it and the position after it."""
    width = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(data[at])
    if width is None:
        return data[at], at + 1
    return int.from_bytes(data[at + 1 : at + 1 + width], "little"), at + 1 + width


def fields(row: bytes) -> list[bytes | None]:
    values: list[bytes | None] = []
    at = 0
    while at < len(row):
        if row[at] == 0xFB:
            values.append(None)
            at += 1
        else:
            length, at = read_length(row, at)
            values.append(row[at : at + length])
            at += length
    return values


class Reader:
    """Collects one answer. Rows must be shorter than 16 MiB."""

    def __init__(self, keep_rows: bool) -> None:
        self.answer = Answer()
        self.keep_rows = keep_rows
        self.chunks: list[bytes] = []
        self.error: str | None = None
        self.started = self.in_rows = self.done = False

    def may_be_done(self) -> bool:
        tail = self.chunks[-1][-HEADER_BYTES - EOF_BYTES :]
        return not self.started or (tail[:3] == b"\x05\x00\x00" and tail[4:5] == b"\xfe")

    def read_packets(self) -> None:
        data, at = b"".join(self.chunks), 0
        while at + HEADER_BYTES <= len(data):
            end = at + HEADER_BYTES + int.from_bytes(data[at : at + 3], "little")
            if end > len(data):
                break
            self.read_packet(data[at + HEADER_BYTES : end])
            at = end
        self.chunks = [data[at:]]

    def read_packet(self, packet: bytes) -> None:
        answer = self.answer
        if packet[0] == ERROR:
            self.error = f"{int.from_bytes(packet[1:3], 'little')} {packet[9:].decode(errors='replace')}"
            self.done = True
        elif packet[0] == EOF and len(packet) == EOF_BYTES:
            # The first one ends the column definitions, the second one the rows.
            self.done, self.in_rows = self.in_rows, True
        elif self.in_rows:
            answer.count += 1
            answer.size += len(packet)
            answer.checksum = zlib.crc32(packet, answer.checksum)
            if self.keep_rows:
                answer.rows.append(packet)
        elif packet[0] == OK and not self.started:
            answer.count, _ = read_length(packet, 1)
            self.done = True
        self.started = True


class Session:
    """A connection to the router. It connects on first use, and again after it was lost."""

    def __init__(self, path: place.Path) -> None:
        self.path = path
        self.socket: socket.socket | None = None
        self.id = 0

    def close(self) -> None:
        if self.socket:
            self.socket.close()
        self.socket = None

    def connect(self) -> socket.socket:
        if self.socket is None:
            self.socket = client.connect(self.path)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.run("SET NAMES utf8mb4")
            self.id = int(self.value("SELECT CONNECTION_ID()"))
        return self.socket

    def value(self, sql: str) -> str:
        return (fields(self.run(sql).rows[0])[0] or b"").decode()

    def run(self, sql: str, limit_s: float = PATIENCE_SECONDS, on_data: Callable[[], None] | None = None) -> Answer:
        """Runs a statement. With `on_data`, the rows are not kept, and it is called whenever some have arrived."""
        reader = Reader(keep_rows=on_data is None)
        try:
            connection = self.connect()
            connection.settimeout(PATIENCE_SECONDS)
            began = time.perf_counter()
            client.send_packet(connection, 0, COM_QUERY + sql.encode())
            ended = receive(connection, reader, began + limit_s, on_data)
            if ended is None:
                self.kill(connection, reader)
                raise TimeLimitError(f"killed after {limit_s:g} s")
        except OSError as error:
            self.close()
            raise QueryError(f"no connection to the router: {error}") from error
        if reader.error:
            raise QueryError(reader.error)
        reader.answer.seconds = ended - began
        return reader.answer

    def kill(self, connection: socket.socket, reader: Reader) -> None:
        """Waits for the statement to end, so that it does not slow down the next one."""
        with client.connect(self.path) as other:
            client.send_packet(other, 0, COM_QUERY + f"KILL QUERY {self.id}".encode())
            client.read_packet(other)
        if receive(connection, reader, time.perf_counter() + PATIENCE_SECONDS, None) is None:
            self.close()


def receive(connection: socket.socket, reader: Reader, deadline: float, on_data: Callable[[], None] | None) -> float | None:
    """Returns when the answer's last byte arrived, or None if the deadline came first."""
    arrived = time.perf_counter()
    while not reader.done:
        left = deadline - time.perf_counter()
        if left <= 0:
            return None
        connection.settimeout(min(left, QUIET_SECONDS))
        try:
            chunk = connection.recv(RECEIVE_BYTES)
        except TimeoutError:
            reader.read_packets()
            continue
        arrived = time.perf_counter()
        if not chunk:
            raise ConnectionError("it closed the connection")
        reader.chunks.append(chunk)
        if on_data:
            on_data()
        if on_data or reader.may_be_done():
            reader.read_packets()
    return arrived
