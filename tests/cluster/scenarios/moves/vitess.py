"""The steps 101 to 307 of Vitess' local example, with the commands of `vtctldclient`. Tables and rows are our own."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from kit.cluster import USER, Cluster
from kit.expect import CommandError, contains, equal, expect, fails, same_rows, until
from kit.stage import Stage

from cluster.scenarios import scenario

TABLES = """
CREATE TABLE product (sku VARBINARY(64) PRIMARY KEY, price BIGINT);
CREATE TABLE customer (customer_id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, email VARBINARY(64));
CREATE TABLE corder (order_id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, customer_id BIGINT, sku VARBINARY(64));
"""
SEQUENCES = {"customer": ("customer_id", "customer_seq"), "corder": ("order_id", "order_seq")}
MOVE = "--workflow commerce2customer --target-keyspace customer"
RESHARD = "--workflow cust2cust --target-keyspace customer"


class Client:
    """vtctl under the name of Vitess' program."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.program = cluster, cluster.folder / "vtctldclient"
        self.program.symlink_to(Path(os.environ["VT_BIN_DIR"]) / "vtctl")

    def __call__(self, line: str, *more: str) -> str:
        command = [str(self.program), "--dir", str(self.cluster.local), *line.split(), *more]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=600)
        if done.returncode != 0:
            raise CommandError(f"vtctldclient {line}: {done.stderr.strip()}")
        return done.stdout

    def apply(self, keyspace: str, what: str | dict[str, Any]) -> None:
        file = self.cluster.folder / "input"
        file.write_text(what if isinstance(what, str) else json.dumps(what))
        self("ApplySchema --sql-file" if isinstance(what, str) else "ApplyVSchema --vschema-file", str(file), keyspace)

    def check_shard(self, keyspace: str, shard: str) -> None:
        """What the example waits for after it has started tablets."""
        tablets = [it.split() for it in self(f"GetTablets --keyspace {keyspace} --shard {shard}").splitlines()]
        equal(sorted(it[3] for it in tablets), ["primary", "replica", "replica"], "the tablets")
        expect(json.loads(self(f"GetShard {keyspace}/{shard}"))["shard"]["primary_alias"], "the shard has no primary")
        contains(self("GetFullStatus", next(it[0] for it in tablets if it[3] == "primary")), '"super_read_only": false')
        self(f"workflow --keyspace {keyspace} list")

    def wait_and_compare(self, name: str) -> None:
        until("the copy is complete", lambda: "Copy phase completed" in self(f"Workflow --keyspace=customer show --workflow={name}"))
        self(f"vdiff --workflow {name} --target-keyspace customer create")
        shown = json.loads(self(f"vdiff --workflow {name} --target-keyspace customer show last"))
        equal((shown["State"], shown["HasMismatch"]), ("completed", False), "the comparison")


def create(stage: Stage, client: Client, keyspace: str) -> None:
    client(f"CreateKeyspace --sidecar-db-name=_vt --durability-policy=semi_sync {keyspace}")
    stage.cluster.vtctl("user", "grant", USER, "read,write,ddl", keyspace)
    until("the router serves it", lambda: stage.serves(keyspace, min(stage.cluster.routers)))
    client.check_shard(keyspace, "0")


def prepare_sharding(client: Client) -> None:
    for _, sequence in SEQUENCES.values():
        client.apply(
            "commerce",
            f"CREATE TABLE IF NOT EXISTS {sequence} (id INT PRIMARY KEY, next_id BIGINT, cache BIGINT) COMMENT 'vitess_sequence';"
            f"insert into {sequence}(id, next_id, cache) values(0, 1000, 100);",
        )
    client.apply("commerce", {"tables": {"product": {}, **{it: {"type": "sequence"} for _, it in SEQUENCES.values()}}})
    tables = {
        table: {"column_vindexes": [{"column": "customer_id", "name": "xxhash"}], "auto_increment": {"column": column, "sequence": sequence}}
        for table, (column, sequence) in SEQUENCES.items()
    }
    client.apply("customer", {"sharded": True, "vindexes": {"xxhash": {"type": "xxhash"}}, "tables": tables})
    client.apply("customer", "".join(f"ALTER TABLE {table} CHANGE {column} {column} BIGINT NOT NULL;" for table, (column, _) in SEQUENCES.items()))


@scenario(own_cluster=(2, 3))
def the_local_example_of_vitess_works_with_its_own_commands(stage: Stage) -> None:
    client = Client(stage.cluster)
    create(stage, client, "commerce")  # 101
    client.apply("commerce", TABLES)
    client.apply("commerce", {"tables": {"product": {}, "customer": {}, "corder": {}}})
    commerce, customers = stage.application("commerce"), []

    def add_customer(database: str) -> int:
        with stage.cluster.application(database) as session:
            email = f"c{len(customers)}@example.org"
            customers.append((session.insert(f"INSERT INTO customer (email) VALUES ('{email}')"), email.encode()))
            session.run(f"INSERT INTO corder (customer_id, sku) VALUES ({customers[-1][0]}, 'pen')")
            same_rows(session.rows("SELECT customer_id, email FROM customer JOIN corder USING (customer_id)"), customers, f"customers in {database}")
        return customers[-1][0]

    commerce.run("INSERT INTO product VALUES ('pen', 3)")
    for _ in range(12):
        add_customer("commerce")
    create(stage, client, "customer")  # 201
    client(f"MoveTables {MOVE} create --source-keyspace commerce --tables customer,corder")  # 202
    client.wait_and_compare("commerce2customer")
    for types in ("rdonly,replica", "primary"):  # 203, 204
        client(f"MoveTables {MOVE} switchtraffic --tablet-types {types}")
        add_customer("commerce")
        add_customer("customer")
    client(f"MoveTables {MOVE} complete")  # 205
    with fails("1146"):
        commerce.run("SELECT * FROM commerce.customer")
    prepare_sharding(client)  # 301
    equal(add_customer("customer"), 1000, "the first id from the sequence")
    for shard in ("-80", "80-"):  # 302
        client.check_shard("customer", shard)
    client(f"Reshard {RESHARD} create --source-shards 0 --target-shards -80,80-")  # 303
    client.wait_and_compare("cust2cust")
    with fails("commerce has no workflow"):
        client("Workflow --keyspace commerce delete --workflow cust2cust")
    for types in ("rdonly,replica", "primary"):  # 304, 305
        client(f"Reshard {RESHARD} switchtraffic --tablet-types {types}")
        add_customer("customer")
    halves = [stage.application(f"customer/{it}").rows("SELECT * FROM customer") for it in ("-80", "80-")]
    expect(all(halves), "a shard is empty")
    same_rows([*halves[0], *halves[1]], customers, "both shards together")
    with fails("is in use"):
        client("DeleteShards --force --recursive customer/-80")
    client(f"Reshard {RESHARD} complete")  # 306
    client("DeleteShards --force --recursive customer/0")  # 307
    equal(json.loads(client("Workflow --keyspace customer list")), [], "the workflows")
    add_customer("customer")
