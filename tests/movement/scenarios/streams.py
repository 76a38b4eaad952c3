"""Clients of the binary log read across workflows."""

import os
import re
import subprocess
from pathlib import Path

from ..cluster import kill
from ..expect import PATIENCE_SECONDS, contains, equal, expect, same_rows, until
from ..session import HOST
from ..shop import Shop
from ..stage import SERIALS, Stage, scenario

GTID = r"[0-9a-f-]{36}:\d+"


class Consumer:
    """mysqlbinlog at a router. It begins at the present end of the log, and keeps its position between reads."""

    output_options: tuple[str, ...] = ("--verbose", "--base64-output=DECODE-ROWS")

    def __init__(self, stage: Stage, keyspace: str, scope: str) -> None:
        self.cluster, name = stage.cluster, f"cdc{next(SERIALS)}"
        self.user = f"{name}|{keyspace}"
        self.cluster.vtctl("user", "create", name, "--grant", f"read,stream:{scope}", stdin=self.cluster.password + "\n")
        with self.cluster.admin() as admin:
            until(f"the primary has user {name}", lambda: admin.value(f"SELECT COUNT(*) FROM mysql.user WHERE user LIKE '%{name}'"))
            self.position: list[str] = [admin.value("SELECT @@GLOBAL.gtid_executed").replace("\n", "")]
        self.text = ""

    def read(self, port: int | None = None) -> str:
        """Reads to the end of the log, or to an error, which it returns. `port` is that of another router than the first."""
        command = [
            str(Path(os.environ["VT_MYSQL_PREFIX"]) / "bin" / "mysqlbinlog"), "--no-defaults", f"--host={HOST}",
            f"--port={port or self.cluster.routers[min(self.cluster.routers)]}", f"--user={self.user}",
            "--read-from-remote-master=BINLOG-DUMP-GTIDS" if self.cluster.version < (8, 4) else "--read-from-remote-source=BINLOG-DUMP-GTIDS",
            "--to-last-log", *self.output_options, f"--exclude-gtids={self.gtid_set()}", "any",
        ]
        environment = {**os.environ, "MYSQL_PWD": self.cluster.password}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, errors="replace", check=False, timeout=PATIENCE_SECONDS)
        self.text += done.stdout
        self.position += re.findall(f"GTID_NEXT= '({GTID})'", done.stdout)
        return done.stderr if "ERROR" in done.stderr else ""

    def gtid_set(self) -> str:
        with self.cluster.admin() as admin:
            return admin.value(f"SELECT GTID_SUBTRACT('{','.join(self.position)}', '')").replace("\n", "")


@scenario(52, 53)
def a_consumer_is_away_through_two_failovers_and_a_sharding(stage: Stage) -> None:
    """It gets every insert once and no copied row. At each switch it gets an error, again and again until it accepts the switch."""
    cluster, shop = stage.cluster, Shop(stage)
    consumer = Consumer(stage, shop.name, "*")
    with shop.load(expects_faults=True) as load:
        workflow = shop.ready("shard")
        for command in ("switch", "back", "switch"):
            if command == "switch":
                kill(cluster.victims("mysqld"))
                cluster.heal()
            workflow.do(command)
            load.goes_on()
        workflow.finish("complete")
    for _ in range(3):
        errors = [consumer.read(), consumer.read()]
        contains(errors[0], "a workflow switched")
        equal(errors[1], errors[0], "the error of a consumer that connects again")
        consumer.position += re.findall(GTID, errors[0])[:1]
    equal(consumer.read(), "", "the error after the last switch")
    inserts = re.findall(rf"INSERT INTO `{shop.name}(?:\$\w+)?`.`ledger`\n### SET\n.*\n.*\n### +@3=(\d+)", consumer.text)
    same_rows([(int(it),) for it in inserts], stage.application(shop.name).rows("SELECT serial FROM ledger"), "inserts in the stream")
    shop.check("shard", is_switched=True)


@scenario(55)
def a_consumer_with_rights_in_one_keyspace_is_refused(stage: Stage) -> None:
    """A stream is of a whole replica set, so it would have the rows of the other keyspace."""
    own, other = Shop(stage), Shop(stage)
    consumer = Consumer(stage, own.name, own.name)
    other.ready("alter").switch_and_complete()
    other.run(other.change(100, n=1))
    contains(consumer.read(), "lacks the right read,stream")
    expect("###" not in consumer.text, f"the stream has rows: {consumer.text[-2000:]}")
