"""A consumer that keeps a copy of the tables by their keys: the plain server applies the row events and ALTERs of the keyspace's log."""

import re

from kit.expect import equal
from kit.names import quoted
from kit.session import HOST, Session

from cluster.fixtures.consumer import GTID, Consumer
from cluster.fixtures.twins import LENIENT

from .life import ID, Client
from .world import Refusal, World, fields_of
from .writers import ask

NO_SUCH_TABLE = 1146
SETTING = r"(?:/\*!\d+ )?SET @@session\.(?:sql_mode|time_zone|explicit_defaults|default_collation).*"


class Stream(Consumer):
    output_options = ()

    def __init__(self, world: World) -> None:
        super().__init__(world.stage, f"{world.home}@keyspace", "*")
        self.world, self.name, self.keyspace = world, self.user.partition("|")[0], world.home
        self.begin()

    def begin(self) -> None:
        """Copies the tables as they are, and reads on from here."""
        world, plain = self.world, self.world.plain
        self.keyspace, self.user = world.home, f"{self.name}|{world.home}@keyspace+without_cascades"
        # In a table without a key, a change finds its row also by the generated values, which may depend on the zone.
        plain.run(f"USE {world.empty_schema(self.keyspace)}", "SET time_zone = DEFAULT")
        for table in world.life.tables:
            name, columns = quoted(table.name), ", ".join(quoted(it.name) for it in world.fields[table.name] if not it.is_generated)
            plain.run(f"CREATE TABLE {name} LIKE {world.twin}.{name}", f"ALTER TABLE {name} DROP KEY by_code")
            self.relax_unique_keys(table.name)
            # In the server's zone, the INSERT and the new keys would move a TIMESTAMP in the hour that repeats when daylight saving time ends.
            plain.run("SET time_zone = DEFAULT" if table.depends_on_zone() else "SET time_zone = '+00:00'")
            plain.run(f"INSERT INTO {name} ({columns}) SELECT {columns} FROM {world.twin}.{name} ORDER BY {ID}")
            # InnoDB does not log what a cascade changes.
            for key in world.foreign_keys(table.name) if table.actions else []:
                plain.run(f"ALTER TABLE {name} ADD {key}")
            plain.run("SET time_zone = DEFAULT")
        plain.run(LENIENT)
        with Session(host=HOST, port=world.port(0), user=self.user, password=self.cluster.password) as session:
            self.position = [session.rows("SHOW MASTER STATUS" if self.cluster.version < (8, 2) else "SHOW BINARY LOG STATUS")[0][4]]
        world.is_redefined, world.may_end_stream, self.is_spread = False, False, len(world.replica_sets()) > 1

    def relax_unique_keys(self, table: str) -> None:
        """The log of several replica sets can have a value of a unique key twice for a moment. A parent's id stays in its shard."""
        world, name = self.world, quoted(table)
        shown = world.plain.rows(f"SHOW CREATE TABLE {name}")[0][1]
        for key, columns in re.findall(r"(?m)^  UNIQUE KEY (`\w+`) (\(.*\)),?$", shown if "\n  PRIMARY KEY" in shown else ""):
            if key != "`by_id`" or all(it.parent != table for it in world.life.tables):
                world.plain.run(f"ALTER TABLE {name} DROP KEY {key}, ADD KEY {key} {columns}")

    def check(self) -> None:
        world, self.text = self.world, ""
        if world.is_redefined:
            self.begin()
            return
        switches: list[str] = []
        while "a workflow switched" in (error := self.read()) and error not in switches:
            switches.append(error)
            self.position += re.findall(GTID, error)[:1]
        if "compressed" in error and "binlog_transaction_compression" in world.life.servers.settings:
            raise Refusal("the log of a keyspace, with compressed transactions")
        equal(error, "", "the stream's error")
        self.position = [self.gtid_set()]
        if switches and (self.keyspace != world.home or world.may_end_stream):
            self.begin()
            return
        equal(switches, [], "the switches that have ended the stream")
        self.apply()
        for table, fields in world.fields.items():
            columns = [[(it.name, *it.definition[:2]) for it in side] for side in (fields_of(world.plain, self.keyspace, table), fields)]
            equal(*columns, f"the columns of {table} at the stream's consumer")
        for it in world.contents(with_generated=False):
            it.expect(it.read(world.plain, self.keyspace), "at the stream's consumer")

    def apply(self) -> None:
        self.is_spread |= len(self.world.replica_sets()) > 1
        # A row that changes its replica set can arrive before it has left. Elsewhere a repeated change is an error.
        with self.world.direct(Client(variables={"rbr_exec_mode": "IDEMPOTENT" if self.is_spread else "STRICT"})) as session:
            # mysqlbinlog prints a setting only when it changes, but each of its runs begins with all of them.
            settings: list[str] = []
            for sql in re.findall(rf"(?m)^(?:BINLOG '\n[^']*'|ALTER TABLE .*|{SETTING})", self.text):
                if sql.startswith(("SET", "/*")):
                    settings.append(sql.removesuffix("/*!*/;"))
                    # Generated columns are computed again.
                    session.run(settings[-1])
                    continue
                if sql.startswith("ALTER"):
                    with self.world.direct(Client()) as applier:
                        applier.run(*settings, f"USE {self.keyspace}", sql)
                    self.world.outcome.done["ALTERs from the stream"] += 1
                    continue
                answer = ask(session, sql)
                if not (answer.error == NO_SUCH_TABLE and re.search(r"\.lookup\d", answer.message)):
                    equal(answer.message, "", "the error of applying the stream")
                session.run("COMMIT")
