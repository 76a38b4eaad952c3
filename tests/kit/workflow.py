"""One workflow, as an operator steers it."""

import json
from typing import Any

from .cluster import MAIN, Cluster
from .expect import Failure, equal, expect, until

SHARDS = ("_40", "40_80", "80_c0", "c0_")


class Workflow:
    def __init__(self, cluster: Cluster, name: str, replica_sets: tuple[str, ...] = (MAIN,)) -> None:
        shown = cluster.vtctl("workflow", "show", name)
        self.cluster = cluster
        self.name = name
        self.replica_sets = replica_sets
        self.id: int = shown["id"]
        self.keyspace: str = shown["keyspace"]
        # For every command.
        self.options: tuple[str, ...] = ()
        self.is_sharding = shown["statement"] is None
        self.control = f"vitrail$w{self.id}"
        self.parked_old = f"{self.control}$old0"
        # The schemas of the copies before the first switch.
        self.copies = shard_schemas(self.keyspace) if self.is_sharding else [f"{self.control}$new0"]

    def do(self, command: str, *arguments: str) -> dict[str, Any]:
        return self.cluster.vtctl("workflow", command, str(self.id), *arguments, *self.options)

    def show(self) -> dict[str, Any]:
        return self.do("show")

    def wait(self, *states: str) -> dict[str, Any]:
        """The time limit starts again while it advances, because a copy's duration depends on the machine and its load."""
        last: dict[str, Any] = {}
        most_rows: dict[str, int] = {}

        def has_arrived_or_advanced() -> bool:
            last.update(self.show())
            expect(last["state"] in states or last["state"] not in ("stopped", "completed", "cancelled"), f"it is not {states}")
            before = most_rows.get(last["state"], -1)
            most_rows[last["state"]] = max(before, last["rows_done"])
            return last["state"] in states or last["rows_done"] > before

        try:
            while last.get("state") not in states:
                until(f"it is {states}", has_arrived_or_advanced)
        except Failure as error:
            raise Failure(f"workflow {self.name}: {error}: {json.dumps(last)}") from error
        return last

    def wait_for_words(self, field: str, words: str, unless: str = "stopped") -> str:
        def text() -> str:
            shown = self.show()
            expect(shown["state"] != unless, f"workflow {self.name} is {unless} before {field} says {words!r}: {json.dumps(shown)}")
            found = shown[field] or ""
            return found if words in found else ""

        return until(f"{field} of {self.name} says {words!r}", text)

    def wait_for_verification(self, wanted: str) -> None:
        until(f"the verification of {self.name} is {wanted}", lambda: self.show()["verification"] == wanted)

    def stopped(self) -> str:
        """Waits until it has stopped, and returns why."""
        return self.wait("stopped")["error"]

    def finish(self, command: str) -> None:
        """Completes or cancels it, and checks that no tablet keeps a schema that is no longer in use."""
        is_completed = command == "complete"
        equal(self.do(command)["state"], "completed" if is_completed else "cancelled", self.name)
        unused = [self.control]
        if self.is_sharding:
            unused += [self.keyspace] if is_completed else self.copies
        for replica_set in self.replica_sets:
            for alias, server in self.cluster.servers(replica_set):
                left = [it for it in server.column("SHOW DATABASES") if it in unused or it.startswith(f"{self.control}$")]
                equal(left, [], f"schemas left on {alias} after {command}")

    def switch_and_complete(self) -> None:
        self.do("switch")
        self.finish("complete")

    def back_and_cancel(self) -> None:
        self.do("back")
        self.finish("cancel")


class Move(Workflow):
    def __init__(self, cluster: Cluster, name: str) -> None:
        super().__init__(cluster, name)
        moved = self.show()["move"]
        self.method: str = moved["method"]
        self.sides: tuple[str, str] = (moved["from"], moved["to"])
        self.schemas = [self.keyspace if it == "-" else f"{self.keyspace}${it.replace('-', '_')}" for it in moved["ranges"]]

    def finish(self, command: str) -> None:
        """Checks that only the replica set that serves the shards has them, writable, and that nothing else is left."""
        is_completed = command == "complete"
        equal(self.do(command)["state"], "completed" if is_completed else "cancelled", self.name)
        for replica_set in self.sides:
            wanted = [(it, "") for it in sorted(self.schemas) if replica_set == self.sides[is_completed]]
            for alias, server in self.cluster.servers(replica_set):
                schemas = server.rows("SELECT schema_name, options FROM information_schema.schemata_extensions")
                equal(sorted(it for it in schemas if it[0] in (*self.schemas, self.control)), wanted, f"schemas on {alias} after {command}")


def shard_schemas(keyspace: str) -> list[str]:
    return [f"{keyspace}${it}" for it in SHARDS]
