"""A consumer of a keyspace's log keeps the rows that change their replica set."""

import json
import re

from ..cluster import MAIN, SECOND
from ..consumer import GTID, Consumer
from ..copies import catch_up, plain_replica
from ..expect import equal, same_rows
from ..stage import Stage, scenario, vschema_of

CHANGE = r"### (INSERT|UPDATE|DELETE) .*\n(?:###.*\n)*?###   @1=(\d+)\n###   @2=(\d+)\n###   @3=(\d+)\n(?!### SET)"


def kept_rows(log: str) -> list[tuple[int, ...]]:
    """What a consumer has that keeps rows by their primary key."""
    rows = {}
    for verb, *row in re.findall(CHANGE, log):
        rows[row[0]] = None if verb == "DELETE" else tuple(map(int, row))
    return list(filter(None, rows.values()))


@scenario(158)
def a_consumer_keeps_rows_whose_sharding_key_changes(stage: Stage) -> None:
    """Team 1 is in the first shard, and team 4 in the second."""
    cluster, name = stage.cluster, stage.keyspace("--sharded", "--shards=2", "--replica-set", MAIN, "--replica-set", SECOND)
    cluster.vtctl("vschema", "apply", "--keyspace", name, "-", stdin=json.dumps(vschema_of(ticket=("team", "hash"))))
    replica = stage.enter_context(plain_replica(cluster, name, is_of_keyspace=True))
    replica.run("STOP REPLICA", "SET GLOBAL replica_exec_mode = IDEMPOTENT", "SET sql_log_bin = 0", f"CREATE DATABASE {name}", "START REPLICA")
    stage.apply(name, "CREATE TABLE ticket (id INT PRIMARY KEY, team INT, n INT)")
    session, consumer = stage.application(name), Consumer(stage, f"{name}@keyspace", "*")
    consumer.position.append(stage.admin(cluster.primary(SECOND)).value("SELECT @@GLOBAL.gtid_executed"))
    start = list(consumer.position)
    session.run("INSERT INTO ticket VALUES (1, 1, 0), (2, 4, 0), (3, 1, 0), (4, 4, 0)")
    session.run("UPDATE ticket SET team = 5 - team WHERE id <= 2")
    session.run("SET transaction_mode = 'multi'", "BEGIN", "INSERT INTO ticket VALUES (5, 1, 0), (6, 4, 0)", "UPDATE ticket SET n = 1 WHERE id > 2")
    session.run("UPDATE ticket SET team = 5 - team WHERE id > 2", "UPDATE ticket SET n = 2 WHERE id > 2", "COMMIT")
    wanted = session.rows("SELECT * FROM ticket")
    equal(consumer.read(), "", "the stream's error")
    same_rows(kept_rows(consumer.text), wanted, "the consumer's rows")
    catch_up(cluster, replica, (MAIN, SECOND))
    same_rows(replica.rows(f"SELECT * FROM {name}.ticket"), wanted, "the replica's rows")
    transactions = re.split("(?=GTID_NEXT= ')", consumer.text)
    for count in [at for at, it in enumerate(transactions) if "###" in it]:
        consumer.text = "".join(transactions[:count])
        consumer.position = start + re.findall(f"GTID_NEXT= '({GTID})'", consumer.text)
        equal(consumer.read(), "", "the stream's error")
        same_rows(kept_rows(consumer.text), wanted, f"the rows of a consumer that connects again after {count} transactions")
