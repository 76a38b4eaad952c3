"""Vschemas under which shards enforce the same keys as one server."""

import json
from typing import Any

from ..life import CODE, GROUP, ID, Column, Layout, Table
from .dice import Dice
from .schema import NUMBERS, UNIQUE_CODE, key_value
from .writes import GROUPS

OF_NUMBERS = {"hash": 6, "xxhash": 2, "reverse_bits": 2, "numeric": 1, "numeric_static_map": 1, "null": 0.3}
OF_BYTES = {"xxhash": 3, "binary_md5": 2, "binary": 1, "cfc": 1}
OF_TEXT = {"text_xxhash": 3, "unicode_loose_xxhash": 3, "unicode_loose_md5": 2}
REGIONS = {key_value(Column(GROUP, kind), it).strip("'"): it * 30 for kind in ("VARCHAR", "VARBINARY") for it in range(1, GROUPS + 1)}
PARAMETERS = {
    "numeric_static_map": {"json": '{"1": 18000000000000000000, "2": 5}', "fallback_type": "hash"},
    "multicol": {"column_count": "2", "column_vindex": "xxhash,xxhash"},
    "region_experimental": {"region_bytes": "1"},
    "region_json": {"region_bytes": "1", "region_map": json.dumps(REGIONS)},
}


def ignores_case(column: Column) -> bool:
    return "VARCHAR" in column.type


class Vschema:
    def __init__(self, dice: Dice, is_for_workflow: bool) -> None:
        self.dice, self.is_for_workflow = dice, is_for_workflow
        self.vindexes: dict[str, Any] = {}
        self.tables: dict[str, Any] = {}

    def kind_for(self, column: Column) -> str:
        return self.dice.weighted(OF_NUMBERS if column.type in NUMBERS else OF_TEXT if ignores_case(column) else OF_BYTES)

    def shard(self, table: str, kind: str, columns: list[str]) -> None:
        self.vindexes[kind] = {"type": kind, "params": PARAMETERS.get(kind, {})}
        self.tables[table] = {"column_vindexes": [{"columns": columns, "name": kind}]}

    def shard_with_lookups(self, table: Table, kind: str, columns: list[str]) -> None:
        self.shard(table.name, kind, columns)
        for name, is_unique in ((ID, True), (CODE, UNIQUE_CODE in table.keys), (GROUP, False)):
            # Rows with the same value and keyspace id would share an entry.
            if columns != [name] and (is_unique or (columns == [ID] and kind != "null" and self.dice.chance(0.4))):
                self.add_lookup(table, table.column(name), is_unique, may_hash=kind == "hash" and not self.is_for_workflow)

    def add_lookup(self, table: Table, column: Column, is_unique: bool, may_hash: bool) -> None:
        weights = {"consistent_lookup": 2, "lookup": 1, "lookup_hash": may_hash, "lookup_unicodeloosemd5_hash": may_hash and ignores_case(column)}
        kind, name = self.dice.weighted(weights), f"lookup{self.dice.getrandbits(32)}"
        parameters = {"table": name, "from": column.name, "to": "place", "ignore_nulls": "true"}
        self.vindexes[name] = {"type": kind + "_unique" * is_unique, "owner": table.name, "params": parameters}
        self.tables[table.name]["column_vindexes"].append({"columns": [column.name], "name": name})
        if self.dice.chance(0.7):
            self.shard(name, "hash" if "unicodeloose" in kind else self.kind_for(column), [column.name])
        else:
            self.tables[name] = {"pinned": "00"}

    def place(self, table: Table) -> None:
        region = "region_experimental" if table.column(GROUP).type in NUMBERS else "region_json"
        ways = {ID: 5, GROUP: 5, "reference": 1, "pinned": 1, "unlisted": 1}
        if not any(ignores_case(table.column(it)) for it in (ID, GROUP)):
            ways |= {"multicol": 2, region: 2 * (table.column(ID).type in NUMBERS)}
        way = self.dice.weighted(ways)
        if way in (ID, GROUP):
            self.shard_with_lookups(table, self.kind_for(table.column(way)), [way])
        elif way in PARAMETERS:
            self.shard_with_lookups(table, way, [ID, GROUP] if way == "region_json" else [GROUP, ID])
        elif way != "unlisted":
            self.tables[table.name] = {"type": way} if way == "reference" else {way: "c0"}

    def place_together(self, parent: Table, child: Table) -> None:
        if child.actions:
            # A cascade would bypass the lookups.
            self.tables |= {it.name: {"pinned": "90"} for it in (parent, child)}
            return
        kind = self.kind_for(parent.column(ID))
        self.shard_with_lookups(child, kind, [GROUP])
        if self.dice.chance(0.3):
            self.tables[parent.name] = {"type": "reference"}
        else:
            self.shard_with_lookups(parent, kind, [ID])


def draw_layout(dice: Dice, tables: list[Table], is_for_workflow: bool) -> Layout:
    vschema, children = Vschema(dice, is_for_workflow), {it.parent: it for it in tables}
    for table in tables:
        if table.name in children:
            vschema.place_together(table, children[table.name])
        elif not table.parent:
            vschema.place(table)
    return Layout(dice.randint(2, 4), {"sharded": True, "vindexes": vschema.vindexes, "tables": vschema.tables})
