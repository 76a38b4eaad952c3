"""Runs a PHP application from its unpacked Debian packages, without a way to reach anything but its database."""

import contextlib
import http.client
import os
import pathlib
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence

import pymysql

SHARE = pathlib.Path(os.environ["SUITES_HOME"]) / "debian" / "usr" / "share"
SECONDS_MAX = 600
PHP = (
    "php", "-d", "allow_url_fopen=0", "-d", "opcache.enable_cli=1", "-d", "memory_limit=512M",
    "-d", "disable_functions=curl_exec,curl_multi_exec,fsockopen,pfsockopen,stream_socket_client,mail,gethostbyname",
)
BATCH_ROWS = 2500


def php(*arguments: object, stdin: str = "") -> str:
    command = [*PHP, *map(str, arguments)]
    done = subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, timeout=SECONDS_MAX, check=False)
    if done.returncode != 0:
        print(done.stdout, file=sys.stderr)
        raise RuntimeError(f"{pathlib.Path(str(arguments[0])).name} ended with status {done.returncode}")
    return done.stdout


def run(statement: str, rows: Sequence[Sequence[object]] = ()) -> tuple:
    """Runs a statement once, or an INSERT for all of the rows."""
    env = os.environ
    address = {"host": env["VT_HOST"], "port": int(env["VT_PORT"]), "user": env["VT_USER"], "password": env["VT_PASSWORD"]}
    with pymysql.connect(**address, database=env["VT_DATABASE"], autocommit=True, sql_mode="") as connection, connection.cursor() as cursor:
        if not rows:
            cursor.execute(statement)
        for start in range(0, len(rows), BATCH_ROWS):
            cursor.executemany(statement, rows[start : start + BATCH_ROWS])
        return cursor.fetchall()


def insert(table: str, columns: str, rows: Sequence[Sequence[object]]) -> None:
    places = ", ".join(["%s"] * len(rows[0]))
    run(f"INSERT INTO {table} ({columns}) VALUES ({places})", rows)


class Site:
    """PHP's own web server."""

    def __init__(self, host: str, port: int) -> None:
        self.host = host
        self.port = port

    def get(self, path: str) -> str:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=SECONDS_MAX)) as connection:
            connection.request("GET", path, headers={"Host": self.host})
            response = connection.getresponse()
            return f"{path} {response.status} {response.getheader('Location', '')}\n{response.read().decode()}"


@contextlib.contextmanager
def serve(host: str, *arguments: object) -> Iterator[Site]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with subprocess.Popen([*PHP, "-S", f"127.0.0.1:{port}", *map(str, arguments)], stdout=sys.stderr) as server:
        try:
            deadline = time.monotonic() + SECONDS_MAX
            while server.poll() is None and time.monotonic() < deadline:
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", port)) == 0:
                        break
                time.sleep(0.1)
            yield Site(host, port)
        finally:
            server.terminate()
