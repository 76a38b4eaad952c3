"""The settings of servers and sessions."""

from ..life import Client, Servers
from .dice import Dice

# Each with the chance that it is set. Those under which workflows are refused are rare.
SERVER: dict[str, tuple[float, list[str]]] = {
    "default_time_zone": (0.7, ["+00:00", "+05:30", "-08:00", "+13:00"]),
    "lower_case_table_names": (0.4, ["1"]),
    "max_allowed_packet": (0.5, ["4M", "16M"]),
    "sql_mode": (0.5, ["NO_ENGINE_SUBSTITUTION", "TRADITIONAL", "ANSI,STRICT_ALL_TABLES", "NO_BACKSLASH_ESCAPES,STRICT_TRANS_TABLES"]),
    "character_set_server": (0.4, ["latin1", "utf8mb3"]),
    "binlog_row_image": (0.1, ["MINIMAL", "NOBLOB"]),
    "binlog_transaction_compression": (0.07, ["ON"]),
    "binlog_row_value_options": (0.04, ["PARTIAL_JSON"]),
    "binlog_row_metadata": (0.2, ["MINIMAL"]),
    "binlog_rows_query_log_events": (0.2, ["ON"]),
    "binlog_row_event_max_size": (0.2, ["256"]),
    "max_binlog_size": (0.2, ["1M"]),
    "transaction_isolation": (0.3, ["READ-COMMITTED"]),
    "auto_increment_increment": (0.2, ["3"]),
    "explicit_defaults_for_timestamp": (0.2, ["OFF"]),
    "div_precision_increment": (0.2, ["8"]),
    "group_concat_max_len": (0.1, ["16"]),
    "lc_time_names": (0.2, ["de_DE"]),
    "default_week_format": (0.2, ["3"]),
}
LENIENT_MODE = "'ALLOW_INVALID_DATES'"
SESSION: dict[str, tuple[float, list[str]]] = {
    "time_zone": (0.6, ["'+00:00'", "'-03:30'", "'+09:00'", "'SYSTEM'"]),
    "sql_mode": (0.6, [LENIENT_MODE, "''", "'TRADITIONAL'", "'ANSI_QUOTES'", "'NO_BACKSLASH_ESCAPES'", "'TIME_TRUNCATE_FRACTIONAL'"]),
    "transaction_isolation": (0.3, ["'READ-COMMITTED'", "'REPEATABLE-READ'", "'SERIALIZABLE'"]),
    "auto_increment_increment": (0.1, ["5"]),
    "@state": (0.3, ["1"]),
}


def some_of(dice: Dice, settings: dict[str, tuple[float, list[str]]]) -> dict[str, str]:
    return {name: dice.choice(values) for name, (chance, values) in settings.items() if dice.chance(chance)}


def draw_servers(dice: Dice) -> Servers:
    return Servers(dice.choice([2, 2, 3]), some_of(dice, SERVER))


def draw_clients(dice: Dice, has_one_zone: bool, has_invalid_values: bool) -> list[Client]:
    clients = []
    for charset in ("utf8mb4", *dice.choices(["utf8mb4", "latin1"], [3, 2], k=3)):
        variables = some_of(dice, SESSION)
        if has_one_zone:
            variables.pop("time_zone", None)
        if has_invalid_values:
            variables["sql_mode"] = LENIENT_MODE
        clients.append(Client(charset, variables))
    return clients
