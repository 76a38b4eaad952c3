"""Sends each transaction to a router and to the plain server, and compares the answers.

Transactions run one after the other, so both get them in the same order. They do overlap with the operator's commands.
"""

from collections import Counter
from threading import Event
from typing import NamedTuple

import pymysql
from kit.expect import equal, expect, same_rows, until
from kit.session import Session

from cluster.fixtures.twins import LENIENT

from .life import COUNT, ID, Statement, Transaction
from .sql import MAINTENANCE, text
from .world import NOT_SUPPORTED, World

TOO_MANY_ROWS, DEADLOCK, TABLE_CHANGED, STATE_LOST = 1104, 1213, 1412, 9003
# docs/applications/errors.md lets a router answer these where one server would not.
REFUSALS = (NOT_SUPPORTED, TOO_MANY_ROWS)
OF_WORKFLOWS = (DEADLOCK, TABLE_CHANGED, STATE_LOST)
OF_FAULTS = (2003, 2006, 2013, 9001, 9002, 9003, 9004)
PAUSE_SECONDS = 0.03
# A switch may wait for an open transaction, so that one cannot wait for the switch without end.
LINGER_SECONDS = 3


class Answer(NamedTuple):
    error: int = 0
    message: str = ""
    changed: int = 0
    rows: tuple = ()


class Interrupted(Exception):
    """The router has answered with an error that it may give."""


def ask(session: Session, sql: str) -> Answer:
    try:
        with session.connection.cursor() as cursor:
            changed = cursor.execute(sql.encode(session.connection.encoding, "replace"))
            return Answer(changed=changed, rows=tuple(cursor.fetchall()))
    except pymysql.MySQLError as error:
        return Answer(error.args[0] or 2006, str(error))


class Writers:
    def __init__(self, world: World) -> None:
        self.world = world
        # For each client, its sessions at a router and at the plain server.
        self.sessions: dict[int, tuple[Session, Session]] = {}
        self.expects_fault = self.has_had_workflow = False
        # The client whose transaction a fault has hit. It is still open on the plain server.
        self.in_doubt: int | None = None
        world.stage.callback(self.close)

    def close(self) -> None:
        while self.sessions:
            for session in self.sessions.popitem()[1]:
                session.close()

    def connect(self) -> None:
        for number, client in enumerate(self.world.life.clients):
            if number not in self.sessions:
                self.world.note(f"[{number}] connects to {self.world.keyspace} with {client}")
                self.sessions[number] = (self.world.routed(client, number), self.world.direct(client))

    def write(self, transactions: list[Transaction], command_is_over: Event | None = None) -> None:
        for transaction in transactions:
            try:
                self.run(transaction, command_is_over)
            except Interrupted as interruption:
                answer = interruption.args[0]
                self.world.refused(answer.message)
                if self.expects_fault and answer.error in OF_FAULTS:
                    self.in_doubt = transaction.client if answer.error not in (9002, 9003, 9004) else None
                    return
                for session in self.sessions[transaction.client]:
                    ask(session, "ROLLBACK")
            if command_is_over:
                command_is_over.wait(PAUSE_SECONDS)

    def run(self, transaction: Transaction, command_is_over: Event | None) -> None:
        client = transaction.client
        direct = self.sessions[client][1]
        direct.run("BEGIN")
        if transaction.begin:
            self.control(client, transaction.begin)
        if transaction.lingers and command_is_over:
            command_is_over.wait(LINGER_SECONDS)
        for statement in transaction.statements:
            self.compare(client, statement)
        if transaction.begin:
            self.control(client, transaction.end)
        direct.run(transaction.end)

    def send(self, client: int, sql: str) -> Answer:
        answer = ask(self.sessions[client][0], sql)
        self.world.note(f"[{client}] {sql} -> {answer.message or answer.changed}")
        if answer.error in REFUSALS or (self.has_had_workflow and answer.error in OF_WORKFLOWS) or (self.expects_fault and answer.error in OF_FAULTS):
            raise Interrupted(answer)
        return answer

    def control(self, client: int, sql: str) -> None:
        equal(self.send(client, sql).message, "", f"the error of {sql}")

    def compare(self, client: int, statement: Statement) -> None:
        routed, direct = self.sessions[client]
        sql = text(statement, [it.name for it in self.world.fields[statement.table]])
        generates_id = statement.verb == "INSERT" and ID not in statement.rows[0]
        if generates_id and self.expects_fault:
            # The plain server could not be given the id if the answer were lost.
            return
        try:
            found = self.send(client, sql)
        except Interrupted as interruption:
            if self.expects_fault and interruption.args[0].error in OF_FAULTS:
                ask(direct, sql)
            raise
        if generates_id and not found.error:
            direct.run(f"SET insert_id = {routed.connection.insert_id()}")
        wanted, subject = ask(direct, sql), f"client {client}, {sql.strip():.300}"
        # Which of several errors comes first depends on the order of rows.
        expect(bool(found.error) == bool(wanted.error), f"{subject}: expected {wanted.message or 'OK'}, found {found.message or 'OK'}")
        self.world.outcome.done["statements that fail on both" if found.error else "statements"] += 1
        if statement.verb in MAINTENANCE:
            self.world.is_redefined |= statement.verb == "TRUNCATE"
            return
        with self.world.checking("answers"):
            same_rows(found.rows, wanted.rows, subject)
            equal(found.changed, wanted.changed, f"the affected rows of {subject}")

    def settle(self, altered: str) -> None:
        """After a fault, commits a doubtful transaction if the cluster has all of it. Otherwise the checks demand none of it."""
        world = self.world
        for routed, _ in self.sessions.values():
            routed.close()
        for name in world.cluster.sets:
            with world.cluster.admin(world.cluster.primary(name)) as admin:
                until(f"{name} has no prepared transaction", lambda: not admin.rows("XA RECOVER"))
        if self.in_doubt is not None:
            direct = self.sessions[self.in_doubt][1]
            direct.run(LENIENT)
            direct.connection.set_character_set("utf8mb4")
            with world.reader() as reader:
                contents = world.contents()
                for it in contents:
                    if it.table == altered:
                        # Its definitions may differ at this moment, and its writers have changed no other column.
                        it.fields = [field for field in it.fields if field.name in (ID, COUNT)]
                is_committed = all(Counter(it.read(reader, world.keyspace)) == Counter(it.read(direct, world.twin)) for it in contents)
            direct.run("COMMIT" if is_committed else "ROLLBACK")
            world.note(f"the doubtful transaction was {'committed' if is_committed else 'rolled back'}")
        self.expects_fault, self.in_doubt = False, None
        self.close()
