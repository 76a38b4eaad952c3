"""Writes over shards that first read their rows, and then find them again by key or copy their values."""

import itertools
import json
import re

import pymysql
from kit.cluster import MAIN, SECOND
from kit.expect import Cases, contains, equal, expect, fails, same_rows
from kit.stage import Stage, vschema_of

from cluster.fixtures.twins import LENIENT, Twins, exact_value
from cluster.scenarios import scenario

# The id 1 lies in the first shard, and 4 in the second.
WRITES = (
    "UPDATE t SET id = 4 WHERE code = 1",
    "UPDATE t SET n = 1 ORDER BY code LIMIT 1",
    "DELETE FROM t ORDER BY code LIMIT 1",
    "DELETE FROM t",
    "INSERT INTO t SELECT 4, k, code + 10, n FROM t WHERE code = 1",
    "INSERT INTO t VALUES (4, {other}, 1, 0) ON DUPLICATE KEY UPDATE n = 2",
    "REPLACE INTO t VALUES (4, {other}, 1, 3)",
)


class KeyedTable(Twins):
    """A table on two replica sets, with a column `k` of some type, and a unique key that has a lookup."""

    def __init__(self, stage: Stage, definition: str, primary_key: str = "k, id") -> None:
        super().__init__(stage, options=("--sharded", "--shards=2", f"--replica-set={MAIN}", f"--replica-set={SECOND}"))
        self.kind = definition.partition("(")[0].lower()
        vschema = vschema_of(t=("id", "hash"), codes=("code", "hash"))
        lookup = {"table": "codes", "from": "code", "to": "place"}
        vschema["vindexes"]["by_code"] = {"type": "lookup_unique", "owner": "t", "params": lookup}
        vschema["tables"]["t"]["column_vindexes"].append({"column": "code", "name": "by_code"})
        stage.cluster.vtctl("vschema", "apply", "--keyspace", self.name, "-", stdin=json.dumps(vschema))
        self.run(
            "CREATE TABLE codes (code INT PRIMARY KEY, place VARBINARY(16))",
            f"CREATE TABLE t (id INT, k {definition} NOT NULL, code INT NOT NULL UNIQUE, n INT, PRIMARY KEY ({primary_key}))",
        )

    def try_write(self, sql: str, keys: tuple[str, ...], zone: str, *settings: str) -> str:
        """Compares the write with one server's, on rows with these keys. Returns the refusal, which must change nothing."""
        self.run(LENIENT, "TRUNCATE t", "TRUNCATE codes")
        self.run(*(f"INSERT INTO t VALUES (1, {key}, {code}, 0)" for code, key in enumerate(keys, 1)), f"SET time_zone = '{zone}'", *settings)
        refusal = ""
        try:
            changed = self.session.run(sql)
        except pymysql.NotSupportedError as error:
            refusal = str(error)
        else:
            equal(changed, self.twin_session.run(sql), "the affected rows")
        self.run(LENIENT)
        for shard in (1, 4):
            query = f"SELECT {exact_value('k', self.kind)}, code, n FROM t WHERE id = {shard}"
            same_rows(self.session.rows(query), self.twin_session.rows(query), f"the rows with id {shard}")
        same_rows(self.session.rows("SELECT code FROM codes"), self.twin_session.rows("SELECT code FROM t"), "the lookup")
        return refusal


@scenario()
def only_writes_of_times_in_the_hour_that_repeats_are_refused(stage: Stage) -> None:
    # In UTC. The servers' SYSTEM zone sets its clocks back at 01:00 on this day, and forward on 29 March.
    repeated = ("'2026-10-25 00:00:00'", "'2026-10-25 00:30:00'", "'2026-10-25 01:00:00'", "'2026-10-25 01:59:59.999'")
    near = ("'2026-10-24 23:59:59.999'", "'2026-10-25 02:00:00'", "'2026-10-24 00:30:00'", "'2026-10-26 01:30:00'")
    others = ("'2026-03-29 00:30:00'", "'2026-03-29 01:30:00'", "'1970-01-01 00:00:01'", "'2038-01-19 03:14:07'", "0")
    tables, cases = [KeyedTable(stage, "TIMESTAMP(3)", it) for it in ("k, id", "code, id")], Cases()
    for table, write in itertools.product(tables, WRITES):
        sql = write.format(other="'2020-02-02'")
        for key in near + others + repeated:
            for zone in ("+01:00", "SYSTEM"):
                with cases.case(f"{sql}, for {key} in {zone}"):
                    refusal = table.try_write(sql, (key, "'2021-01-01'"), zone)
                    if refusal and key in repeated and zone == "SYSTEM":
                        contains(refusal, "the hour that repeats")
                    else:
                        equal(refusal, "", "the refusal")
    cases.finish()


@scenario()
def a_write_finds_its_rows_again_by_keys_of_each_type(stage: Stage) -> None:
    cases = Cases()
    # The last value is that of new rows.
    for definition, *keys, other in (
        ("DOUBLE", "0.1e0 + 0.2e0", "0.3e0", "7"),
        ("DOUBLE(20, 3)", "1.1", "1.101", "7"),
        ("DECIMAL(40, 20)", "1.00000000000000000001", "1.00000000000000000002", "7"),
        ("ENUM('2', '1', '', 'x')", "'1'", "'2'", "''", "'x'"),
        ("SET('2', '1', 'x')", "'1'", "'2'", "''", "'1,2'", "'x'"),
        ("YEAR", "0", "2000", "1999"),
        ("BIT(64)", "~0", "~1", "49", "1", "7"),
        ("DATE", "0", "'2020-02-31'", "'2020-00-01'", "'2020-01-01'"),
        ("TIME(6)", "'-00:00:00.000001'", "'838:59:59'", "'01:00:00'"),
        ("VARCHAR(5) COLLATE cp932_bin", "_cp932 x'8790'", "_cp932 x'81e0'", "'x'"),
        ("BINARY(3)", "'a'", "'a '", "'x'"),
    ):
        table = KeyedTable(stage, definition)
        for first in range(len(keys)):
            for sql in (it.format(other=other) for it in WRITES):
                with cases.case(f"{sql}, for {keys[first]} of {definition}"):
                    equal(table.try_write(sql, (*keys[first:], *keys[:first]), "SYSTEM"), "", "the refusal")
    cases.finish()


@scenario()
def a_key_that_is_shown_like_another_is_found_or_refused(stage: Stage) -> None:
    cases = Cases()
    for definition, *keys in (
        ("ENUM('a', 'x')", "'invalid'", "'a'"),
        ("ENUM('a', '', 'x')", "'invalid'", "'a'"),
        ("ENUM('a', '', 'x')", "'invalid'", "''"),
        ("ENUM('a', '', 'x')", "''", "'invalid'"),
        ("SET('', 'a', 'x')", "3", "2", "1", "0"),
    ):
        table = KeyedTable(stage, definition)
        for sql in (it.format(other="'x'") for it in WRITES):
            with cases.case(f"{sql}, for {keys} of {definition}"):
                if refusal := table.try_write(sql, tuple(keys), "SYSTEM"):
                    contains(refusal, "error value")
    cases.finish()


@scenario()
def a_row_moves_with_an_empty_member_but_not_with_an_error_value(stage: Stage) -> None:
    table = KeyedTable(stage, "ENUM('a', '')", "code, id")
    for sql in (WRITES[0], "INSERT INTO t SELECT 4, o.k, code + 10, n FROM t o WHERE code = 1 OR n = 9 ORDER BY n"):
        equal(table.try_write(sql, ("''", "'invalid'"), "SYSTEM"), "", f"the refusal of {sql}")
        contains(table.try_write(sql, ("'invalid'", "''"), "SYSTEM"), "error value")


@scenario()
def duplicates_are_searched_by_the_value_that_mysql_would_store(stage: Stage) -> None:
    cases, converted, repeats = Cases(), "would convert", "the hour that repeats"
    # Each case has the stored value, the new one, the sql_mode, and words of the refusal if there is one.
    for definition, *rows in (
        (
            "TIMESTAMP(3)",
            ("'2026-10-25 00:30:00'", "'2026-10-25 01:30:00+00:00'", "DEFAULT", repeats),
            ("'2026-10-25 00:30:00'", "'2026-10-25 00:30:00+00:00'", "DEFAULT", repeats),
            ("'2026-10-25 01:30:00'", "'2026-10-25 00:30:00+00:00'", "DEFAULT", repeats),
            ("'2026-10-25 03:30:00.5'", "'2026-10-25 03:30:00.5+00:00'", "DEFAULT", ""),
            ("'2026-03-29 01:00:00'", "'2026-03-29 02:30:00'", "''", converted),
            ("0", "0", "STRICT_ALL_TABLES", ""),
            ("0", "'2040-01-01'", "''", converted),
            ("0", "'2020-13-01'", "''", converted),
            ("0", "'0000-00-00'", "''", ""),
        ),
        ("DATE", ("0", "'2020-02-31'", "''", converted), ("0", "0", "''", ""), ("'2020-02-02'", "'2020-2-2'", "''", "")),
        ("ENUM('a', 'b')", *((old, new, "DEFAULT", "") for old in ("'a'", "'b'") for new in ("'1'", "'A'", "'a '", "1"))),
        ("ENUM('a', 'b') COLLATE utf8mb4_bin", ("'x'", "'A'", "''", ""), ("'x'", "7", "''", converted), ("'a'", "1.6", "''", converted)),
        ("ENUM('a', '')", ("''", "'x'", "''", converted), ("'a'", "'A'", "DEFAULT", "")),
        ("SET('a', 'é')", *(("3", it, "DEFAULT", "") for it in ("'é,a'", "'a,é'", "'3'", "_latin1 x'e92c61'")), ("'a'", "'a,ü'", "''", "")),
        ("DECIMAL(4, 1) UNSIGNED", ("0", "-1", "''", ""), ("999.9", "99999", "''", ""), ("1.3", "1.25", "DEFAULT", "")),
        ("TIME", ("0", "'10:61:00'", "''", converted), ("'838:59:59'", "'900:00:00'", "''", ""), ("0", "0", "''", "")),
        ("YEAR", ("0", "1800", "''", converted), ("2000", "'0'", "''", ""), ("0", "0", "''", "")),
        ("YEAR", ("2000", "'0000'", "DEFAULT", ""), ("0", "'0000'", "DEFAULT", ""), ("2020", "'2020.6'", "DEFAULT", converted)),
        ("TIME", ("0", "''", "DEFAULT", converted)),
        ("SET('a', 'b')", ("3", "0x622c61", "DEFAULT", "")),
        ("ENUM('a', '?')", ("'x'", "'ü'", "''", converted), ("'?'", "'?'", "DEFAULT", "")),
        ("BIT(2)", ("2", "1.5e0", "DEFAULT", converted)),
        ("BIT(2)", ("3", "9", "''", ""), ("3", "'a'", "''", ""), ("2", "0b10", "''", ""), ("1", "TRUE", "DEFAULT", "")),
        ("BIT(64)", ("~1", "x'ffffffffffffffff'", "''", ""), ("~0", "x'ffffffffffffffff'", "''", "")),
        ("BIT(8)", *((old, new, "DEFAULT", "") for old in ("0", "1", "49") for new in ("'1'", "_binary'1'", "''", "b'1'", "x'31'", "1"))),
        ("DOUBLE(8, 2)", *(("1.23", it, "DEFAULT", "") for it in ("1.234", "'1.234'", "1.23", "1.236")), ("1e9", "1e9", "''", converted)),
        ("CHAR(5) COLLATE utf8mb4_general_ci", ("'a'", "'a'", "PAD_CHAR_TO_FULL_LENGTH", "")),
        ("CHAR(5) COLLATE utf8mb4_0900_ai_ci", ("'a'", "'a'", "PAD_CHAR_TO_FULL_LENGTH", "PAD_CHAR_TO_FULL_LENGTH")),
    ):
        table = KeyedTable(stage, f"{definition} UNIQUE", "code, id")
        for (old, new, mode, words), form in itertools.product(rows, ("REPLACE {}", "INSERT IGNORE {}", "INSERT {} ON DUPLICATE KEY UPDATE n = 9")):
            sql = form.format(f"INTO t VALUES (4, {new}, 7, 7)")
            with cases.case(f"{sql}, beside {old} of {definition}"):
                refusal = table.try_write(sql, (old,), "SYSTEM", f"SET sql_mode = {mode}")
                expect(words in refusal and bool(words) == bool(refusal), f"expected the refusal {words!r}, found {refusal!r}")
    cases.finish()


@scenario()
def a_row_that_moves_in_the_hour_that_repeats_gets_the_current_instant_or_stays(stage: Stage) -> None:
    for default in ("DEFAULT NOW(3)", ""):
        table = KeyedTable(stage, f"TIMESTAMP(3) {default} ON UPDATE NOW(3)", "code, id")
        # 00:30, 01:30 and 02:30 UTC on 25 October 2026.
        for now, repeats in ((1792888200, True), (1792891800, True), (1792895400, False)):
            refusal = table.try_write(WRITES[0], ("'2020-01-01'",), "SYSTEM", f"SET timestamp = {now}")
            equal(bool(refusal), repeats and not default, f"whether it is refused at {now} with {default!r}: {refusal}")


@scenario()
def values_that_their_text_does_not_identify_are_not_mixed_up_over_shards(stage: Stage) -> None:
    cases = Cases()
    for definition, hidden in (("ENUM('a', '')", "'invalid'"), ("SET('', 'a')", "3")):
        table = KeyedTable(stage, definition, "code, id")
        table.run(LENIENT, f"INSERT INTO t VALUES (1, '', 1, 0), (4, 'a', 2, 0), (4, {hidden}, 3, 1), (1, 'a', 4, 0)")
        for most, query in itertools.product(
            (0, 1),
            (
                "SELECT k, COUNT(*) FROM t WHERE n <= {} GROUP BY k",
                "SELECT k, COUNT(*) FROM t WHERE n <= {} GROUP BY 1",
                "WITH x (a, b, c, d) AS (SELECT * FROM t WHERE n <= {}) SELECT c, b + 0 FROM x ORDER BY c",
                "SELECT DISTINCT k FROM t WHERE n <= {}",
                "SELECT k + 0 FROM t WHERE n <= {}",
                "SELECT code FROM t WHERE n <= {} ORDER BY k, code LIMIT 1",
                "SELECT code, RANK() OVER (ORDER BY k) FROM t WHERE n <= {}",
                "SELECT a.k + 0 FROM t a JOIN t b USING (n) WHERE a.n <= {}",
            ),
        ):
            sql = query.format(most)
            with cases.case(f"{sql}, for {definition}"):
                try:
                    same_rows(table.session.rows(sql), table.twin_session.rows(sql), "the rows")
                except pymysql.NotSupportedError as error:
                    expect(most == 1 and "error value" in str(error), f"unexpected refusal: {error}")
    table = KeyedTable(stage, "ENUM('a', '')", "code, id")
    for sql in (
        "INSERT INTO t SELECT 4, k, code + 10, n FROM t ORDER BY code LIMIT 1",
        "INSERT INTO t SELECT 4, a.k, a.code + 10, 0 FROM t a JOIN t b USING (code)",
        "UPDATE t a JOIN t b USING (code) SET a.n = b.k + 5",
        "UPDATE t a JOIN t b ON a.code = b.code + 1 SET a.k = b.k WHERE b.n < 3",
    ):
        with cases.case(sql):
            equal(table.try_write(sql, ("''", "'a'"), "SYSTEM"), "", "the refusal")
            contains(table.try_write(sql, ("'invalid'", "''"), "SYSTEM"), "error value")
    cases.finish()


@scenario()
def an_aggregate_of_times_among_dates_needs_a_cast(stage: Stage) -> None:
    table = KeyedTable(stage, "TIME")
    table.run("ALTER TABLE t MODIFY n DATETIME", "SET timestamp = 1792888200")
    table.run("INSERT INTO t VALUES (1, '12:30:00', 1, '2020-01-01'), (4, '01:00:00', 2, NULL)")
    union = "SELECT id, n FROM t UNION (SELECT id, {} FROM t GROUP BY id)"
    with fails("CAST(... AS DATETIME)"):
        table.session.rows(union.format("MAX(k)"))
    sql = union.format("CAST(MAX(k) AS DATETIME)")
    same_rows(table.session.rows(sql), table.twin_session.rows(sql), "the rows")


@scenario()
def the_new_values_of_an_upsert_have_the_types_of_their_columns(stage: Stage) -> None:
    cases = Cases()
    for definition, old, new, change in (
        ("INT", "5", "'10'", "k = GREATEST(k, {})"),
        ("INT UNSIGNED", "5", "CONCAT(1, 0)", "k = GREATEST(k, {})"),
        ("BIGINT", "0", "'9007199254740993'", "k = k + {}"),
        ("JSON", "'[1]'", "'[2]'", "k = JSON_ARRAY_APPEND(k, '$', {})"),
        ("JSON", "'[1]'", "JSON_ARRAY(1)", "n = k = {}"),
        ("DATETIME", "'2020-01-01'", "'2020-01-01 00:00:00.2'", "n = {} > k"),
        ("TIMESTAMP", "'2020-01-01'", "NOW()", "n = {} > k"),
        ("DECIMAL(5, 2)", "1.25", "1.254", "n = k = {}"),
        ("DOUBLE", "5", "'10'", "k = LEAST(k, {})"),
        ("FLOAT", "1.1", "1.1", "n = k = {}"),
        ("YEAR", "2020", "21", "k = GREATEST(k, {})"),
        ("BIT(8)", "2", "'1'", "k = k | {}"),
        ("VARCHAR(5) COLLATE utf8mb4_bin", "'a'", "'É'", "n = ({}) = 'é'"),
        ("VARCHAR(5) COLLATE utf8mb4_bin", "'old'", "'N/A'", "k = COALESCE(NULLIF({}, 'n/a'), k)"),
        ("CHAR(5) COLLATE utf8mb4_bin", "'old'", "'N/A'", "n = CASE {} WHEN 'n/a' THEN 1 ELSE 2 END"),
        ("VARCHAR(5) CHARSET latin1", "'a'", "'É'", "n = LENGTH({})"),
        ("VARCHAR(5) CHARSET latin1", "'a'", "'ÉÉÉ'", "k = {0}, code = LENGTH({0})"),
        ("VARCHAR(5) CHARSET latin1", "'a'", "'É'", "n = {} = _latin1 x'e9' COLLATE latin1_bin"),
        ("TEXT CHARSET utf16", "'a'", "12", "n = LENGTH({})"),
        ("ENUM('a', 'A') COLLATE utf8mb4_bin", "'a'", "'A'", "n = STRCMP({}, 'a')"),
        ("INT(4) ZEROFILL", "1", "7", "n = LENGTH({})"),
        ("VARBINARY(3)", "'a'", "'b'", "n = CRC32(JSON_ARRAY({}))"),
        ("VARCHAR(5)", "'9'", "10", "n = {} < k"),
        ("ENUM('a', 'b')", "'a'", "'B'", "k = IF({0} = 'b', {0}, k)"),
        ("SET('a', 'b')", "'a'", "'b'", "k = k | {}"),
    ):
        table = KeyedTable(stage, definition, "code, id")
        # An upsert that assigns the column of a lookup becomes an UPDATE.
        for alias, value, more in (("", "VALUES(k)", ""), ("", "VALUES(k)", ", code = 2"), ("AS new", "new.k", ", code = new.code")):
            assignment = re.sub(r"\bk\b", "t.k", change).format(value)
            sql = f"INSERT INTO t VALUES (4, {new}, 1, 7) {alias} ON DUPLICATE KEY UPDATE {assignment}{more}"
            with cases.case(f"{sql}, for {definition}"):
                refusal = table.try_write(sql, (old,), "+01:00", "SET sql_mode = DEFAULT")
                is_inexact = table.kind in ("set", "varbinary") or "ZEROFILL" in definition
                equal(bool(refusal), bool(more) and is_inexact, f"whether it is refused: {refusal}")
    cases.finish()


@scenario()
def many_rows_with_a_lookup_change_their_sharding_column_in_one_statement(stage: Stage) -> None:
    table = KeyedTable(stage, "INT", "id")
    table.run(f"INSERT INTO t VALUES {', '.join(f'({it}, 0, {it}, 0)' for it in range(1, 1201))}")
    # In the second statement, each row takes the key that the row before it has given up.
    for sql in ("UPDATE t SET id = id + 5000, n = code", "UPDATE t SET id = id + 1, code = code + 1 WHERE code > 1150 ORDER BY id DESC"):
        table.run(sql)
        for query in ("SELECT * FROM t", f"SELECT * FROM t WHERE code IN ({', '.join(map(str, range(1202)))})"):
            same_rows(table.session.rows(query), table.twin_session.rows(query), f"the rows after {sql}")
    for session in (table.session, table.twin_session):
        with fails("1062"):
            session.run("UPDATE t SET id = LEAST(id + 9000, 14050) WHERE code <= 100")
    same_rows(table.session.rows("SELECT * FROM t"), table.twin_session.rows("SELECT * FROM t"), "the rows after an error")
    same_rows(table.session.rows("SELECT code FROM codes"), table.twin_session.rows("SELECT code FROM t"), "the lookup")
