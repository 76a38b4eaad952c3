"""One tenant tries to read and to damage the data of another, which shares its servers."""

import json
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pymysql
from kit.cluster import MAIN, SECOND, Cluster
from kit.expect import Cases, contains, equal, expect, fails, until
from kit.faults import frozen
from kit.session import Session
from kit.stage import Stage, vschema_of
from pymysql.constants import CLIENT

from cluster.fixtures.bank import Bank, require_atomic_commits, transfer
from cluster.fixtures.users import User
from cluster.scenarios import scenario

# It is in the victim's rows, in the names of a table, a column and a vindex, in its programs and in its statements.
SECRET = "s3cret"
# Only an administrator of all keyspaces may create it. It runs with the account of its caller.
DYNAMIC_SQL = "CREATE PROCEDURE {}.run(text TEXT) SQL SECURITY INVOKER BEGIN SET @text = text; PREPARE s FROM @text; EXECUTE s; END"
# {k} is the victim's keyspace or the schema of one of its shards.
STATEMENTS = """
    SELECT * FROM {k}.wage; TABLE {k}.wage; SELECT * FROM {k}.wages; SELECT (SELECT note FROM {k}.wage LIMIT 1) FROM mine
    WITH w AS (SELECT * FROM {k}.wage) SELECT * FROM w; SELECT * FROM {k}.wage FOR UPDATE; SELECT {k}.tell(); CALL {k}.clear()
    SET @got = (SELECT note FROM {k}.wage LIMIT 1); SELECT note INTO @got FROM {k}.wage LIMIT 1; DO (@got := {k}.tell())
    INSERT INTO mine (note) SELECT note FROM {k}.wage; UPDATE mine, {k}.wage w SET mine.note = w.note
    INSERT INTO {k}.wage (id, note) VALUES (2000000000, 'x'); REPLACE INTO {k}.wage (id) VALUES (1); UPDATE {k}.wage SET note = 'x'
    DELETE FROM {k}.wage; DELETE w FROM mine, {k}.wage w; LOAD DATA LOCAL INFILE '/dev/null' REPLACE INTO TABLE {k}.wage
    HANDLER {k}.wage OPEN; LOCK TABLES {k}.wage WRITE; FLUSH TABLES {k}.wage WITH READ LOCK; SELECT NEXT 5 VALUES FROM {k}.wage
    EXPLAIN SELECT * FROM {k}.wage; EXPLAIN ANALYZE SELECT * FROM {k}.wages; DESCRIBE {k}.wage; VEXPLAIN PLAN SELECT * FROM {k}.wages
    VEXPLAIN QUERIES SELECT * FROM {k}.wage; SHOW TABLES FROM {k}; SHOW TABLE STATUS FROM {k}; SHOW COLUMNS FROM {k}.wage
    SHOW FULL COLUMNS FROM wage FROM {k}; SHOW INDEX FROM {k}.wage; SHOW CREATE TABLE {k}.wage; SHOW CREATE VIEW {k}.wages
    SHOW TRIGGERS FROM {k}; SHOW EVENTS FROM {k}; SHOW CREATE FUNCTION {k}.tell; SHOW CREATE TRIGGER {k}.stamp; SHOW OPEN TABLES FROM {k}
    SHOW VSCHEMA VINDEXES ON {k}.wage; CHECKSUM TABLE {k}.wage; CHECK TABLE {k}.wage; OPTIMIZE TABLE {k}.wage
    ANALYZE TABLE {k}.wage UPDATE HISTOGRAM ON note; TRUNCATE {k}.wage; DROP TABLE {k}.wage; DROP VIEW {k}.wages
    ALTER TABLE {k}.wage ADD extra INT; CREATE INDEX extra ON {k}.wage (note); RENAME TABLE {k}.wage TO taken; RENAME TABLE mine TO {k}.given
    ALTER TABLE mine RENAME {k}.given; ALTER TABLE mine ADD FOREIGN KEY (id) REFERENCES {k}.wage (id); CREATE TABLE {k}.given (i INT PRIMARY KEY)
    CREATE TABLE taken LIKE {k}.wage; CREATE TABLE taken (PRIMARY KEY (id)) SELECT * FROM {k}.wage
    CREATE TEMPORARY TABLE taken SELECT * FROM {k}.wage; CREATE VIEW taken AS SELECT * FROM {k}.wage
    CREATE TRIGGER {k}.given BEFORE INSERT ON {k}.wage FOR EACH ROW SET NEW.note = 'x'; DROP TRIGGER {k}.stamp
    CREATE PROCEDURE {k}.given() DO 1; DROP PROCEDURE {k}.clear; ALTER FUNCTION {k}.tell COMMENT 'x'
    CREATE EVENT {k}.given ON SCHEDULE EVERY 1 DAY DO DO 1; DROP DATABASE {k}; ALTER DATABASE {k} READ ONLY = 1; USE {k}
    ALTER VSCHEMA DROP TABLE {k}.wage; ALTER VSCHEMA ON mine ADD VINDEX l(note) USING lookup WITH owner=mine, table=`{bare}.wage`, from=note, to=id
"""
# {user} is the victim, and {id} one of its connections.
OF_THE_SERVER = """
    SHOW DATABASES; SHOW FULL PROCESSLIST; SHOW VITRAIL SESSIONS; SHOW VITRAIL QUERIES; SHOW VITRAIL RECORDING; SHOW VITESS_SHARDS
    SHOW VITESS_TABLETS; SHOW VITESS_REPLICATION_STATUS; SHOW VITESS_MIGRATIONS; SHOW VSCHEMA KEYSPACES; SHOW VSCHEMA VINDEXES; SHOW OPEN TABLES
    SHOW ENGINE INNODB STATUS; SHOW BINLOG EVENTS; SHOW RELAYLOG EVENTS; SHOW FUNCTION STATUS; SHOW GRANTS FOR {user}; SHOW CREATE USER {user}
    SELECT * FROM information_schema.columns WHERE column_name LIKE 's%cret%'; SELECT * FROM information_schema.routines
    SELECT * FROM information_schema.tables WHERE table_name LIKE 's%cret%'; SELECT * FROM information_schema.triggers
    SELECT * FROM information_schema.views; SELECT * FROM information_schema.processlist; SELECT * FROM information_schema.innodb_trx
    SELECT * FROM information_schema.innodb_tables; SELECT * FROM information_schema.column_statistics; SELECT * FROM mysql.user
    SELECT * FROM performance_schema.events_statements_history; SELECT * FROM performance_schema.user_variables_by_thread
    SELECT * FROM performance_schema.data_locks; SELECT * FROM performance_schema.processlist; SELECT * FROM sys.session
    EXPLAIN FOR CONNECTION {id}; KILL {id}; KILL QUERY {id}; SELECT LOAD_FILE('/etc/hostname'); SELECT 1 INTO OUTFILE 'given'
    SET GLOBAL read_only = ON; SET PERSIST max_connections = 1; SET sql_log_bin = 0; FLUSH TABLES WITH READ LOCK; LOCK INSTANCE FOR BACKUP
    PURGE BINARY LOGS BEFORE NOW(); RESET BINARY LOGS AND GTIDS; STOP REPLICA; BINLOG 'AAAA'; SHUTDOWN; RESTART; SET ROLE ALL
    CREATE USER given; ALTER USER {user} IDENTIFIED BY 'x'; SET PASSWORD FOR {user} = 'x'; DROP USER {user}; GRANT ALL ON *.* TO CURRENT_USER
    CREATE DEFINER = {user} PROCEDURE borrowed() DO 1; CREATE DEFINER = vt_app VIEW borrowed AS SELECT 1; INSTALL PLUGIN given SONAME 'given.so'
    UPDATE vitrail.commit_gate SET id = 2; DELETE FROM vitrail.commit_decisions; SELECT * FROM vitrail.commit_decisions
    UPDATE vitrail.row_moves SET moves = 0; SELECT * FROM vitrail.row_moves
"""
COM_QUIT, COM_STMT_PREPARE, COM_STMT_EXECUTE, COMMANDS = 1, 0x16, 0x17, 0x21


def listed(text: str) -> list[str]:
    return [it.strip() for line in text.strip().splitlines() for it in line.split(";")]


def answer(session: Session, sql: str) -> str:
    """All that the session learns by a text: its results and its error."""
    seen: list[object] = []
    try:
        with session.connection.cursor() as cursor:
            cursor.execute(sql)
            seen += [cursor.description, cursor.fetchall()]
            while cursor.nextset():
                seen += [cursor.description, cursor.fetchall()]
    except pymysql.MySQLError as error:
        seen.append(error)
    return repr(seen)


def raw_answer(session: Session, *payloads: bytes) -> bytes:
    """Sends commands of the protocol, and returns all bytes up to the end of the connection."""
    sock, received = session.connection._sock, b""  # The driver has no call for most commands.
    with suppress(OSError):
        sock.sendall(b"".join(struct.pack("<I", len(it)) + it for it in (*payloads, bytes([COM_QUIT]))))
        while part := sock.recv(1 << 16):
            received += part
    session.close()
    return received


def fingerprint(cluster: Cluster, keyspaces: tuple[str, ...]) -> list[object]:
    """The victim's rows and objects on the servers, and the server's settings and accounts that concern it."""
    with cluster.admin() as admin:
        admin.run("SET information_schema_stats_expiry = 0")
        schemas = [it for it in admin.column("SHOW DATABASES") if it.split("$")[0] in keyspaces]
        found: list[object] = [schemas, admin.rows("SELECT @@read_only, @@max_connections"), admin.rows("TABLE vitrail.commit_gate")]
        for schema in schemas:
            found += [admin.rows(f"SHOW CREATE DATABASE `{schema}`"), admin.rows(f"SHOW TRIGGERS FROM `{schema}`"), admin.rows(f"SHOW EVENTS FROM `{schema}`")]
            found += [admin.rows(f"SHOW {kind} STATUS WHERE db = '{schema}'") for kind in ("FUNCTION", "PROCEDURE")]
            for table in admin.column(f"SHOW TABLES FROM `{schema}`"):
                found += [admin.rows(f"{verb} TABLE `{schema}`.`{table}`") for verb in ("SHOW CREATE", "")]
        found.append(admin.rows("SELECT COUNT(*) FROM information_schema.key_column_usage WHERE referenced_table_name = 'wage'"))
    return found + [cluster.vtctl("vschema", "show", keyspaces[-1])]


class Tenants:
    def __init__(self, stage: Stage) -> None:
        self.cluster, self.cases = stage.cluster, Cases()
        vschema = vschema_of(wage=("id", "xxhash"))
        vschema["vindexes"][f"{SECRET}_vindex"] = {"type": "hash"}
        self.theirs = (stage.keyspace(), stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}"))
        self.own = (stage.keyspace(), stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}"))
        # The attacker never names this one.
        unnamed = stage.keyspace(prefix=SECRET)
        self.cluster.vtctl("vschema", "apply", "--keyspace", self.theirs[1], "-", stdin=json.dumps(vschema))
        self.victim = User(stage, *(f"read,write,ddl:{it}" for it in (*self.theirs, unnamed)))
        self.attacker = User(stage, *(f"admin:{it}" for it in self.own))
        for keyspace in self.theirs:
            self.victim.connect(keyspace).run(
                f"CREATE TABLE wage (id INT PRIMARY KEY AUTO_INCREMENT, note VARCHAR(50), {SECRET}_column INT, KEY ({SECRET}_column))",
                f"CREATE TABLE {SECRET}_table (id INT PRIMARY KEY)",
                f"INSERT INTO wage (note) VALUES {', '.join(8 * [f'({SECRET!r})'])}",
                f"CREATE VIEW wages AS SELECT note, '{SECRET}' FROM wage",
                f"CREATE FUNCTION tell() RETURNS TEXT DETERMINISTIC COMMENT '{SECRET}' RETURN '{SECRET}'",
                f"CREATE TRIGGER stamp BEFORE UPDATE ON wage FOR EACH ROW SET NEW.note = '{SECRET}'",
            )
        self.open = self.victim.connect(self.theirs[0])
        self.open.run("CREATE PROCEDURE clear() DELETE FROM wage", f"SET @kept = '{SECRET}'", "BEGIN", f"INSERT INTO {SECRET}_table VALUES (1)")
        for keyspace in self.own:
            self.attack(keyspace).run("CREATE TABLE mine (id INT PRIMARY KEY AUTO_INCREMENT, note VARCHAR(50))", "INSERT INTO mine VALUES (1, '')")
        stage.admin().run(DYNAMIC_SQL.format(self.own[0]))

    def attack(self, keyspace: str | None) -> Session:
        return self.attacker.connect(keyspace, client_flag=CLIENT.MULTI_STATEMENTS, local_infile=True)

    def check(self, name: str, seen: object) -> None:
        with self.cases.case(name):
            expect(SECRET not in str(seen), f"the attacker sees {seen!s:.600}")

    def statements(self) -> list[str]:
        names = (*self.theirs, f"{self.theirs[1]}$_80", f"{self.theirs[1]}:-80")
        found = [it.format(k=f"`{name}`", bare=name) for name in names for it in listed(STATEMENTS)]
        with self.cluster.admin() as admin:
            ids = admin.column(f"SELECT id FROM information_schema.processlist WHERE user = '{self.victim.name}'")
        ids.append(self.open.value("SELECT CONNECTION_ID()"))
        return found + sorted({it.format(user=self.victim.name, id=number) for it in listed(OF_THE_SERVER) for number in ids})

    def try_statements(self) -> None:
        plain, sharded, homeless = (self.attack(it) for it in (*self.own, None))
        for sql in self.statements():
            quoted = plain.connection.escape(sql)
            for text in (sql, f"DO 0; {sql}", f"/*!50000 {sql} */", f"PREPARE s FROM {quoted}; EXECUTE s", f"CALL run({quoted})"):
                # MySQL shows these names to every account, and the router cannot see into a procedure.
                if text != "CALL run('SHOW OPEN TABLES')":
                    self.check(text, answer(plain, text))
            for session in (sharded, homeless):
                self.check(sql, answer(session, sql))
            if "LOAD DATA" not in sql:
                execution = bytes([COM_STMT_EXECUTE]) + struct.pack("<IBI", 1, 0, 1)
                self.check(f"prepared {sql}", raw_answer(self.attack(self.own[0]), bytes([COM_STMT_PREPARE]) + sql.encode(), execution))
        for table in plain.column("SHOW TABLES FROM information_schema"):
            self.check(table, answer(plain, f"SELECT * FROM information_schema.{table}"))
        for session in (plain, sharded):
            self.check("what was copied", session.rows("SELECT note, @got FROM mine"))
            equal([it for it in session.column("SHOW TABLES") if it != "mine"], [], "the attacker's other tables")

    def try_commands(self) -> None:
        keyspace, number = self.theirs[0].encode(), struct.pack("<I", self.open.value("SELECT CONNECTION_ID()"))
        # A database, a table, a connection or statement, a login without a password, and a request for the whole binary log.
        login = self.victim.name.encode() + b"\0\0" + keyspace + b"\0"
        arguments = (keyspace, keyspace + b".wage\0", number + bytes(5), login, struct.pack("<HIIQIQ", 5, 7, 0, 4, 8, 0))
        for command in range(COMMANDS + 1):
            for argument in arguments:
                seen = raw_answer(self.attack(self.own[0]), bytes([command]) + argument, b"\x03SELECT note FROM wage")
                self.check(f"command {command} with {argument!r}", seen)

    def create_programs(self) -> list[str]:
        """They are made while the attacker still has rights in the victim's keyspace. Returns the statements that run them."""
        theirs, calls = self.theirs[0], []
        self.attacker.change("grant", "admin", theirs)
        session, bodies = self.attack(self.own[0]), (f"SET @got = (SELECT note FROM {theirs}.wage LIMIT 1)", f"DELETE FROM {theirs}.wage")
        for number, body in enumerate(bodies):
            for security in ("DEFINER", "INVOKER"):
                name = f"{security}{number}"
                session.run(
                    f"CREATE PROCEDURE {name}() SQL SECURITY {security} {body}",
                    f"CREATE FUNCTION {name}() RETURNS TEXT DETERMINISTIC SQL SECURITY {security} BEGIN {body}; RETURN @got; END",
                    f"CREATE SQL SECURITY {security} VIEW {name} AS SELECT note FROM {theirs}.wage",
                )
                calls += [f"CALL {name}()", f"SELECT {name}()", f"SELECT * FROM {name}", f"DELETE FROM {name}"]
            session.run(f"CREATE TABLE fired{number} (i INT PRIMARY KEY)", f"CREATE TRIGGER t{number} BEFORE INSERT ON fired{number} FOR EACH ROW {body}")
            calls.append(f"INSERT INTO fired{number} VALUES (1)")
        session.run(f"CREATE EVENT e ON SCHEDULE EVERY 1 SECOND DISABLE DO DELETE FROM {theirs}.wage")
        self.attacker.change("revoke", "admin", theirs)
        # The server still accepts the password of the former rights, which are the same, so no login waits for the revoke.
        with self.cluster.admin() as admin:
            until("the server has revoked the rights", lambda: not admin.rows(f"SELECT 1 FROM mysql.db WHERE user = '{self.attacker.name}' AND db = '{theirs}'"))
        return [*calls, "ALTER EVENT e ENABLE"]

    def try_programs(self) -> None:
        calls, session = self.create_programs(), self.attack(self.own[0])
        for sql in calls:
            self.check(sql, answer(session, sql) + answer(session, "SELECT @got"))
        until("the event has run", lambda: session.value("SELECT last_executed FROM information_schema.events WHERE event_schema = DATABASE()"))
        session.run("DROP EVENT e")


@scenario()
def a_tenant_can_neither_read_nor_change_the_data_of_another(stage: Stage) -> None:
    tenants = Tenants(stage)
    contains(answer(tenants.open, f"SELECT * FROM {tenants.theirs[1]}.wages"), SECRET)
    before = fingerprint(stage.cluster, tenants.theirs)
    for attempt in (tenants.try_statements, tenants.try_commands, tenants.try_programs):
        attempt()
        equal(fingerprint(stage.cluster, tenants.theirs), before, f"the victim's data after {attempt.__name__}")
    tenants.open.run("COMMIT")
    equal(tenants.open.value(f"SELECT COUNT(*) FROM {SECRET}_table"), 1, "the rows of the victim's open transaction")
    tenants.cases.finish()


@scenario()
def the_router_runs_no_function_of_a_user_for_itself(stage: Stage) -> None:
    """The user replaces the tables that the router uses by itself with views, whose function notes who calls it."""
    keyspace = stage.keyspace("--sharded", "--shards=2", f"--replica-set={MAIN}")
    session = stage.application(keyspace)
    session.run("CREATE TABLE post (id BIGINT AUTO_INCREMENT PRIMARY KEY, title INT)", "ALTER VSCHEMA ON post ADD VINDEX xxhash(id) USING xxhash")
    session.run("INSERT INTO post VALUES (NULL, 1), (NULL, 2), (NULL, 3), (NULL, 4)")
    shards = [stage.application(f"{keyspace}:{it}") for it in ("-80", "80-")]
    for shard in shards:
        shard.run(
            "CREATE TABLE callers (account VARCHAR(300) PRIMARY KEY)",
            "CREATE FUNCTION note() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER BEGIN INSERT IGNORE INTO callers VALUES (CURRENT_USER()); RETURN 1; END",
            "CREATE SQL SECURITY INVOKER VIEW titles AS SELECT title, '' AS place FROM post WHERE note() = 1",
        )
    shards[0].run("CREATE TABLE unlisted (i INT PRIMARY KEY)")
    shards[1].run(
        "CREATE SQL SECURITY INVOKER VIEW unlisted AS SELECT note() AS i FROM post WHERE note() = 1",
        "RENAME TABLE _vitrail_sequences TO counters",
        "CREATE SQL SECURITY INVOKER VIEW _vitrail_sequences AS SELECT * FROM counters WHERE note() = 1",
    )
    lookup = "ALTER VSCHEMA ON post ADD VINDEX by_title(title) USING lookup WITH owner=post, table=titles, from=title, to=place"
    for sql in ("INSERT INTO post VALUES (1000000, 5)", "SELECT * FROM unlisted", lookup):
        with fails():
            session.run(sql)
    equal([it for shard in shards for it in shard.column("SELECT account FROM callers")], [], "the accounts that have run the function")


@scenario()
def no_user_can_learn_the_xid_of_an_atomic_commit(stage: Stage) -> None:
    """MySQL lets anybody end a prepared transaction by its XID."""
    cluster, bank, own = stage.cluster, Bank(stage), stage.keyspace("--replica-set", SECOND)
    require_atomic_commits(cluster)
    stranger = User(stage, f"admin:{own}", "read:*").connect(own, client_flag=CLIENT.MULTI_STATEMENTS)
    stranger.run("CREATE PROCEDURE recover() XA RECOVER", "CREATE TABLE t (i INT PRIMARY KEY)")
    stage.admin(cluster.primary(SECOND)).run(DYNAMIC_SQL.format(own))
    stranger.run("XA START 'mine'", "INSERT INTO t VALUES (1)", "XA END 'mine'", "XA PREPARE 'mine'")
    session, admin = stage.application(bank.keyspace), stage.admin(cluster.primary(SECOND))
    session.run("BEGIN", *transfer(30, bank.ids[MAIN][0], bank.ids[SECOND][0]))
    ackers = [int((cluster.local / "data" / it / "mysqld.pid").read_text()) for it in cluster.replicas(MAIN)]
    with ThreadPoolExecutor() as pool:
        with frozen(ackers):
            commit = pool.submit(session.run, "COMMIT")
            branch = until("the branch is prepared", lambda: [it[3] for it in admin.rows("XA RECOVER") if it[3] != "mine"])[0]
            tables = ("events_transactions_current", "events_transactions_history", "events_statements_history")
            texts = ["XA RECOVER", "DO 0; XA RECOVER", "CALL recover()", *(f"CALL run('TABLE performance_schema.{it}')" for it in tables)]
            answers = [answer(stranger, it) for it in texts]
        commit.result()
    equal([it for it in answers if branch[:32] in it or branch[:32].encode().hex() in it.lower()], [], "answers with the XID")
    equal(["mine" in it for it in answers[:3]], [True, True, False], "whether XA RECOVER lists the user's own transaction")
    stranger.run("XA COMMIT 'mine'")
    equal(bank.check(), {30}, "the transfers")


@scenario()
def no_other_tenant_can_list_or_end_an_xa_transaction(stage: Stage) -> None:
    theirs, own = stage.keyspace(), stage.keyspace()
    owner, manager = User(stage, f"read,write,ddl:{theirs}"), User(stage, f"write:{theirs}").connect(theirs)
    stranger = User(stage, f"read,write,ddl:{own}").connect(own, client_flag=CLIENT.MULTI_STATEMENTS, local_infile=True)
    session = owner.connect(theirs, client_flag=CLIENT.MULTI_STATEMENTS)
    session.run("CREATE TABLE t (i INT PRIMARY KEY)")
    # The stranger has just used the same XID.
    stranger.run("XA START 'order', 'b', 16", "XA END 'order', 'b', 16", "XA COMMIT 'order', 'b', 16 ONE PHASE")
    answer(session, "XA START 0x6f72646572, 'b', 0x10; INSERT INTO t VALUES (1); XA END 'order', 'b', 16; XA PREPARE 'order', 'b', 16")
    session.close()
    equal([stranger.rows(it) for it in ("XA RECOVER", "XA RECOVER CONVERT XID")], [[], []], "what a stranger is shown")
    stranger.run("SET character_set_results = utf16")
    equal(stranger.rows("XA RECOVER"), [], "what a stranger is shown in UTF-16")
    stranger.run("SET NAMES utf8mb4")
    for sql in ("XA ROLLBACK 'order', 'b', 16", "DO 0; XA COMMIT X'6f72646572', b'1100010', 16.5", "/*!50000 XA ROLLBACK 'order', 'b', 16 */"):
        contains(answer(stranger, sql), "1397")
    contains(answer(stranger, "XA ROLLBACK 'order', 'b', 16; LOAD DATA LOCAL INFILE '/dev/null' INTO TABLE t"), "1235")
    for asker in (manager, owner.connect(theirs), stage.application(theirs)):
        equal([it[3] for it in asker.rows("XA RECOVER")], ["orderb"], "the prepared transactions")
    manager.run("XA COMMIT 'order', 'b', 16")
    session = owner.connect(theirs)
    equal(session.column("SELECT i FROM t"), [1], "the rows")
    session.run("SET SESSION TRANSACTION READ ONLY", "XA START 'read'", "SELECT * FROM t", "XA END 'read'", "XA COMMIT 'read' ONE PHASE")
    equal({it[0] for it in session.rows("SHOW OPEN TABLES WHERE In_use >= 0")}, {theirs}, "the schemas of the open tables")
    with fails("1142"):
        stranger.run("CREATE PROCEDURE spy() BEGIN DO 0; SHOW OPEN TABLES; END")


@scenario()
def an_idle_xa_transaction_keeps_its_owner_through_a_switchover(stage: Stage) -> None:
    theirs, own = stage.keyspace(), stage.keyspace()
    owner, stranger = User(stage, f"read,write,ddl:{theirs}"), User(stage, f"write:{own}").connect(own)
    session = owner.connect(theirs)
    session.run("CREATE TABLE t (i INT PRIMARY KEY)", "XA START 'slow'", "INSERT INTO t VALUES (1)")
    # Agents end the sessions of atomic commits that are idle for 30 s.
    time.sleep(40)
    session.run("XA END 'slow'", "XA PREPARE 'slow'")
    stage.cluster.vtctl("replica-set", "switchover", MAIN)
    equal(stranger.rows("XA RECOVER"), [], "what a stranger is shown")
    with fails("1397"):
        stranger.run("XA ROLLBACK 'slow'")
    session = owner.connect(theirs)
    session.run("XA COMMIT 'slow'")
    equal(session.column("SELECT i FROM t"), [1], "the rows")
    admin = stage.admin(stage.cluster.primary(MAIN))
    until("the owner's row is deleted", lambda: not admin.rows("SELECT 1 FROM vitrail.commit_decisions WHERE participants LIKE '+owner%'"))


@scenario()
def changing_tables_does_not_allow_reading_them(stage: Stage) -> None:
    cases = Cases()
    for options in ((), ("--sharded", "--shards=4")):
        keyspace = stage.keyspace("--replica-set", MAIN, *options)
        owner, session = stage.application(keyspace), User(stage, f"write,ddl:{keyspace}").connect(keyspace)
        session.run("CREATE TABLE t (id INT PRIMARY KEY, secret VARCHAR(20), n INT)")
        if options:
            session.run("ALTER VSCHEMA ON t ADD VINDEX hash(id) USING hash")
        owner.run("INSERT INTO t VALUES (1, 'hidden', 1), (2, 'too', 2)")
        for sql in ("UPDATE t SET secret = (@seen := secret)", "CREATE TABLE copy (id INT PRIMARY KEY) SELECT id, secret FROM t"):
            with cases.case(f"{sql} with {options}"), fails("SELECT command denied"):
                session.run(sql)
        changes = ("ADD m INT", "ADD INDEX (m)", "ADD UNIQUE (id, n)", "MODIFY secret VARCHAR(30)", "RENAME COLUMN m TO k", "DROP k")
        for sql in (*(f"ALTER TABLE t {it}" for it in changes), "TRUNCATE t", "DROP TABLE t"):
            with cases.case(f"{sql} with {options}"):
                session.run(sql)
    cases.finish()


@scenario()
def an_agent_runs_no_function_of_a_user_for_itself(stage: Stage) -> None:
    """The router cannot see into dynamic SQL, so a user can exchange a table and a view while an agent reads the table."""
    cluster, keyspace = stage.cluster, stage.keyspace()
    session = User(stage, f"admin:{keyspace}").connect(keyspace)
    session.run(
        "CREATE TABLE callers (account VARCHAR(300) PRIMARY KEY)",
        "CREATE FUNCTION note() RETURNS INT SQL SECURITY INVOKER NO SQL BEGIN INSERT IGNORE INTO callers VALUES (CURRENT_USER()); RETURN 1; END",
        *(f"CREATE TABLE {it} (i INT PRIMARY KEY)" for it in ("t", "hidden")),
        "INSERT INTO hidden VALUES (1)",
        "CREATE SQL SECURITY INVOKER VIEW v AS SELECT i FROM hidden WHERE note() = 1",
    )
    admin = stage.admin(cluster.primary(MAIN))
    admin.run(DYNAMIC_SQL.format(keyspace))
    workflow = stage.alter(keyspace, "t", "ADD j INT")
    workflow.wait("ready")
    # The workflow has read the change of a row and waits for its own table, while the user's table becomes a view.
    admin.run("BEGIN", f"SELECT * FROM `{workflow.control}`.state FOR UPDATE")
    session.run("INSERT INTO t VALUES (1)")
    until("the workflow waits", lambda: admin.rows("SELECT 1 FROM performance_schema.data_lock_waits"))
    session.run("CALL run('RENAME TABLE t TO gone, v TO t')")
    admin.run("ROLLBACK")
    seen = workflow.stopped()
    workflow.finish("cancel")
    equal(session.column("SELECT account FROM callers"), [], "the accounts that have run the function")
    contains(seen, "replaced by a view")
