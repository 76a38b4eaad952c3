"""Loads a workload in all layouts, with LOAD DATA directly on the primaries. The router says which shard holds each key."""

import hashlib
import json
import os
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from .cluster import USER, Cluster
from .model import (
    LAYOUTS,
    REPLICA_SETS,
    SHARDED,
    SHARDS,
    UNSHARDED,
    BenchError,
    Table,
    Workload,
)
from .session import Session, fields

KEYS_PER_QUERY = 1000
# At very small scales, TPC-H's generator repeats some keys of partsupp. Every layout keeps the first of them.
DUPLICATE_KEY_WARNING = "Warning (Code 1062)"


@dataclass(frozen=True)
class Job:
    """Fills some tables of one schema."""

    replica_set: str
    schema: str
    files: dict[Table, Path]

    def size(self) -> int:
        return sum(file.stat().st_size for file in self.files.values())

    def script(self) -> str:
        statements = [f"USE `{self.schema}`", "SET unique_checks = 0"]
        for table, file in self.files.items():
            statements += [f"DROP TABLE IF EXISTS {table.name}", table.create(), load_data(table, file)]
        statements.append(f"ANALYZE TABLE {', '.join(table.name for table in self.files)}")
        return ";\n".join(statements)


def ensure_loaded(cluster: Cluster, workload: Workload) -> None:
    """Loads the workload unless the cluster has it, as its module defines it now."""
    fingerprint = hashlib.sha256(workload.file(".py").read_bytes()).hexdigest()
    if cluster.state.loaded.get(workload.name) == fingerprint:
        return
    print(f"queries: loading {workload.name} at scale {cluster.state.scale:g}", flush=True)
    began = time.monotonic()
    cluster.state.loaded.pop(workload.name, None)
    cluster.save()
    with tempfile.TemporaryDirectory(dir=cluster.folder) as name:
        folder = Path(name)
        create_keyspaces(cluster, workload, folder)
        workload.generate(folder, cluster.state.scale)
        rows = split_files(cluster.session(workload.keyspace(SHARDED[0])), workload, folder)
        # One job more than there are cores, because creating a table mostly waits for the disk.
        with ThreadPoolExecutor(len(os.sched_getaffinity(0)) + 1) as pool:
            largest_first = sorted(jobs(cluster, workload, folder), key=Job.size, reverse=True)
            list(pool.map(lambda job: run_job(cluster, job), largest_first))
    cluster.state.loaded[workload.name] = fingerprint
    cluster.save()
    print(f"queries: loaded {rows:,} rows in each layout in {time.monotonic() - began:.0f} s", flush=True)


def create_keyspaces(cluster: Cluster, workload: Workload, folder: Path) -> None:
    vschema = folder / "vschema.json"
    vschema.write_text(json.dumps(workload.vschema()))
    existing = {keyspace["name"] for keyspace in cluster.ask("keyspace", "list")}
    for layout in LAYOUTS:
        keyspace = workload.keyspace(layout)
        if keyspace not in existing:
            sharding = ("--sharded", f"--shards={SHARDS}") if layout.shards_on else ()
            sets = (f"--replica-set={name}" for name in layout.shards_on or REPLICA_SETS[:1])
            cluster.vtctl("keyspace", "create", keyspace, *sharding, *sets)
        if layout.shards_on:
            cluster.vtctl("vschema", "apply", f"--keyspace={keyspace}", str(vschema))
        cluster.vtctl("user", "grant", USER, "read,write", keyspace)
    # A change of rights takes up to a second to reach the routers.
    time.sleep(1)


def split_files(session: Session, workload: Workload, folder: Path) -> int:
    """Writes TABLE.SHARD.tbl for each shard that has rows of a sharded table. Returns the number of rows in all tables."""
    shards: dict[str, dict[bytes, str]] = defaultdict(dict)
    rows = 0
    for table in workload.tables:
        lines = table_file(folder, table).read_bytes().splitlines(keepends=True)
        rows += len(lines)
        if not table.sharded_by:
            continue
        position = list(table.column_types()).index(table.sharded_by)
        keys = [line.split(b"|", position + 1)[position] for line in lines]
        shard_of = shards[table.vindex]
        shard_of.update(ask_shards(session, table.vindex, list(set(keys) - shard_of.keys())))
        parts = defaultdict(list)
        for key, line in zip(keys, lines, strict=True):
            parts[shard_of[key]].append(line)
        for shard, part in parts.items():
            table_file(folder, table, shard).write_bytes(b"".join(part))
    session.close()
    return rows


def ask_shards(session: Session, vindex: str, keys: list[bytes]) -> Iterable[tuple[bytes, str]]:
    for start in range(0, len(keys), KEYS_PER_QUERY):
        literals = b",".join(key if key.isdigit() else b"'%b'" % key for key in keys[start : start + KEYS_PER_QUERY])
        for row in session.run(f"SELECT id, shard FROM {vindex} WHERE id IN ({literals.decode()})").rows:
            key, shard = fields(row)
            if key is None or shard is None:
                raise BenchError(f"the vindex {vindex} has no shard for {key!r}")
            yield key, shard.decode()


def table_file(folder: Path, table: Table, shard: str | None = None) -> Path:
    return folder / (f"{table.name}.{shard}.tbl" if shard and table.sharded_by else f"{table.name}.tbl")


def jobs(cluster: Cluster, workload: Workload, folder: Path) -> Iterable[Job]:
    for table in workload.tables:
        yield Job(REPLICA_SETS[0], workload.keyspace(UNSHARDED), {table: table_file(folder, table)})
    shards = {keyspace["name"]: keyspace["shards"] for keyspace in cluster.ask("keyspace", "list")}
    for keyspace in map(workload.keyspace, SHARDED):
        for shard in shards[keyspace]:
            files = {table: table_file(folder, table, shard["range"]) for table in workload.tables}
            for file in files.values():
                file.touch()
            yield Job(shard["replica_set"], f"{keyspace}${shard['range'].replace('-', '_')}", files)


def load_data(table: Table, file: Path) -> str:
    """The files have BINARY columns in hexadecimal."""
    types = table.column_types()
    binary = [name for name, kind in types.items() if kind.startswith("BINARY")]
    targets = ", ".join(f"@{name}" if name in binary else name for name in types)
    conversions = " SET " + ", ".join(f"{name} = UNHEX(@{name})" for name in binary) if binary else ""
    return (
        f"LOAD DATA LOCAL INFILE {json.dumps(str(file), ensure_ascii=False)} INTO TABLE {table.name} "
        rf"FIELDS TERMINATED BY '|' LINES TERMINATED BY '|\n' ({targets}){conversions}"
    )


def run_job(cluster: Cluster, job: Job) -> None:
    # LOAD DATA LOCAL turns errors in the data into warnings.
    for line in cluster.at_primary(job.replica_set, job.script()).splitlines():
        if line.startswith(("Warning", "Error")) and not line.startswith(DUPLICATE_KEY_WARNING):
            raise BenchError(f"loading {job.schema}: {line}")
