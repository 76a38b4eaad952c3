"""Compares tablets, routers and dumps with the plain server, while nobody writes."""

import os
import re
import subprocess
import tempfile
from pathlib import Path

from kit.cluster import USER
from kit.expect import PATIENCE_SECONDS, CommandError, equal, expect, same_rows
from kit.names import quoted
from kit.session import HOST

from cluster.fixtures.twins import LENIENT

from .life import CODE, GROUP, ID, PART, VIEW
from .world import Refusal, World, fields_of


def tablets(world: World) -> None:
    contents, shards = world.contents(), world.shards()
    # The rows of each table in each shard, as its primary has them.
    stored: dict[str, dict[str, list[tuple]]] = {it.table: {} for it in contents}
    for name in sorted({it["replica_set"] for it in shards}):
        ranges = [it["range"] for it in shards if it["replica_set"] == name]
        for alias, server in world.cluster.servers(name):
            server.run(LENIENT)
            for schema in [world.home if it == "-" else f"{world.home}${it.replace('-', '_')}" for it in ranges]:
                for it in contents:
                    subject = f"{schema}.{it.table} on {alias}"
                    same_rows(enumerate(fields_of(server, schema, it.table)), enumerate(it.fields), f"the columns of {subject}")
                    rows = it.read(server, schema)
                    same_rows(rows, stored[it.table].setdefault(schema, rows), f"{subject}, beside its primary")
    for it in contents:
        if world.vschema.get("tables", {}).get(it.table, {}).get("type") == "reference":
            for schema, rows in stored[it.table].items():
                it.expect(rows, f"in {schema}")
        else:
            it.expect([row for rows in stored[it.table].values() for row in rows], "on the tablets")


def router(world: World) -> None:
    with world.reader() as reader:
        for it in world.contents():
            it.expect(it.read(reader, world.keyspace), "through a router")
        if any("CREATE VIEW" in it for table in world.life.tables for it in table.programs):
            same_rows(reader.rows(f"SELECT * FROM {VIEW}"), world.plain.rows(f"SELECT * FROM {world.twin}.{VIEW}"), "the view")


def old_server(world: World) -> None:
    if old := world.old_server:
        if not old.vtctl("show")["way_back"]["read_only"]:
            old.catch_up()
        for it in world.contents(with_generated=False):
            it.expect(it.read(old.root, world.home), "on the old server")


def keys(world: World) -> None:
    """One query for each value, because the other values of a list could lead to the right shard by chance."""
    plain = world.plain
    plain.run(f"USE {world.twin}")
    with world.reader() as reader:
        for table, fields in world.fields.items():
            vindexes = world.vschema.get("tables", {}).get(table, {}).get("column_vindexes", [])
            singles = [[it.name] for it in fields if it.name in (ID, GROUP, CODE, PART)]
            for key in singles + [it["columns"] for it in vindexes if len(it["columns"]) > 1]:
                for values in plain.rows(f"SELECT DISTINCT {', '.join(map(quoted, key))} FROM {quoted(table)}"):
                    terms = [f"{quoted(name)} {comparison(world, it)}" for name, it in zip(key, values, strict=True)]
                    sql = f"SELECT {ID} FROM {quoted(table)} WHERE {' AND '.join(terms)}"
                    same_rows(reader.rows(sql), plain.rows(sql), sql)


def comparison(world: World, value: object) -> str:
    if value is None:
        return "IS NULL"
    return f"= x'{value.hex()}'" if isinstance(value, bytes) else f"= {world.plain.connection.escape(value)}"


def run_client(program: str, *arguments: str, password: str = "", stdin: bytes = b"") -> bytes:
    command = [f"{os.environ['VT_MYSQL_PREFIX']}/bin/{program}", "--no-defaults", "--default-character-set=utf8mb4", "--max-allowed-packet=1G"]
    environment = {**os.environ, "MYSQL_PWD": password}
    done = subprocess.run([*command, *arguments], env=environment, input=stdin, capture_output=True, check=False, timeout=PATIENCE_SECONDS)
    if done.returncode:
        raise CommandError(f"{program}: {done.stderr.decode(errors='replace')[-600:]}")
    return done.stdout


def mysqldump(world: World) -> None:
    """mysqldump rounds some values itself, so its text is compared with that of a dump of the plain server."""

    def inserts(*arguments: str, password: str = "") -> list[tuple[bytes]]:
        options = ["--single-transaction", "--set-gtid-purged=OFF", "--no-tablespaces", "--column-statistics=0", "--skip-extended-insert", "--hex-blob"]
        lines = re.findall(rb"(?m)^INSERT INTO (?!`lookup\d).*", run_client("mysqldump", *options, *arguments, password=password))
        return [(re.sub(rb"(?<=[(,])0+(?=\d)", b"", it),) for it in lines]

    try:
        found = inserts(f"--host={HOST}", f"--port={world.port(1)}", f"--user={USER}", world.keyspace, password=world.cluster.password)
    except CommandError as error:
        expect(world.home != world.keyspace, str(error))
        raise Refusal("mysqldump of a keyspace whose tables have moved") from error
    same_rows(found, inserts(f"--socket={world.socket}", "--user=root", world.twin), "the dump")


def export(world: World) -> None:
    """Generated columns are left out, because whoever loads a dump computes them."""
    with tempfile.TemporaryDirectory(dir=world.cluster.folder) as folder:
        login, dump = Path(folder) / "client.cnf", Path(folder) / "dump.sql"
        login.touch(mode=0o600)
        login.write_text(f"[client]\nuser={USER}\npassword={world.cluster.password}\nhost={HOST}\nport={world.port(2)}\n")
        world.vtctl("backup", "export", world.home, str(dump), f"--defaults-file={login}")
        schema = world.empty_schema(f"{world.twin}_export")
        equal(run_client("mysql", f"--socket={world.socket}", "--user=root", schema, stdin=dump.read_bytes()), b"", "the output of loading")
    for it in world.contents(with_generated=False):
        it.expect(it.read(world.plain, schema), "in the export")
