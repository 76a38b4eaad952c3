"""sysbench's OLTP statements with a fixed seed, and what its tables hold afterwards. VT_PREPARED=1 prepares them. Nothing is measured."""

import os
import re
import subprocess

import pymysql

from steps import step

TABLES, ROWS, EVENTS = 2, 500, 30
WORKLOADS = (
    "oltp_read_write",
    "oltp_read_only",
    "oltp_write_only",
    "oltp_point_select",
    "oltp_insert",
    "oltp_delete",
    "oltp_update_index",
    "oltp_update_non_index",
    "select_random_points",
    "select_random_ranges",
)
ACCESS = {name: os.environ[f"VT_{name.upper()}"] for name in ("host", "port", "user", "password")}


def sysbench(workload, command):
    # Arguments can be read by everybody.
    with open("access", "w", opener=lambda file, flags: os.open(file, flags, 0o600)) as file:
        file.writelines(f"mysql-{name}={value}\n" for name, value in ACCESS.items())
    prepares = "auto" if os.environ.get("VT_PREPARED") == "1" else "disable"
    options = [
        f"--mysql-db={os.environ['VT_DATABASE']}",
        f"--db-ps-mode={prepares}",
        "--rand-seed=1",
        "--threads=1",
        "--time=0",
        f"--events={EVENTS}",
        f"--tables={TABLES}",
        f"--table-size={ROWS}",
    ]
    done = subprocess.run(["sysbench", "--config-file=access", *options, workload, command], capture_output=True, text=True, check=False)
    errors = re.findall(r"(?:FATAL|ALERT).*", done.stdout + done.stderr)
    return done.returncode, errors[:3], re.findall(r"(read|write|other|total|transactions|queries|ignored errors): +(\d+)", done.stdout)


def on_tables(statement):
    with pymysql.connect(
        database=os.environ["VT_DATABASE"], autocommit=True, **ACCESS | {"port": int(ACCESS["port"])}
    ) as connection, connection.cursor() as cursor:
        for table in range(1, TABLES + 1):
            cursor.execute(statement.format(f"sbtest{table}"))
            yield cursor.fetchall() or cursor.rowcount


def contents():
    return on_tables("SELECT COUNT(*), SUM(id), SUM(k), SUM(CRC32(CONCAT_WS('-', id, k, c, pad))) FROM {}")


@step
def prepare():
    yield sysbench("oltp_read_write", "prepare")
    # What it fills them with has no seed.
    yield from on_tables("UPDATE {} SET k = id * 7 % 500, c = SHA2(id, 256), pad = REVERSE(id)")
    yield from contents()


def run(workload):
    def work():
        yield sysbench(workload, "run")
        yield from contents()

    work.__name__ = workload
    return work


for name in WORKLOADS:
    step(run(name))


@step
def cleanup():
    yield sysbench("oltp_read_write", "cleanup")
