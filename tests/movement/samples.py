"""Awkward values of every column type, as SQL for a lenient session."""

MANY_MEMBERS = ", ".join(f"'m{it}'" for it in range(300))
SET_MEMBERS = ", ".join(f"'s{it}'" for it in range(64))

# Types that can identify a row. No two values of one type are equal.
KEYS: dict[str, list[str]] = {
    "TINYINT": ["-128", "127", "0", "-1"],
    "SMALLINT(5) ZEROFILL": ["0", "65535", "7"],
    "MEDIUMINT": ["-8388608", "8388607", "-1"],
    "INT UNSIGNED": ["4294967295", "2147483648", "0"],
    "BIGINT": ["-9223372036854775808", "9223372036854775807", "9007199254740993", "9007199254740992"],
    "BIGINT UNSIGNED": ["18446744073709551615", "18446744073709551614", "9223372036854775808", "0"],
    "DECIMAL(65, 30)": [f"{'9' * 35}.{'9' * 30}", f"-{'9' * 35}.{'9' * 30}", f"{'9' * 35}.{'9' * 29}8", f"-0.{'0' * 29}1", "0"],
    "DECIMAL(4, 4)": ["0.9999", "-0.0001", "0"],
    "DECIMAL(9, 0) ZEROFILL": ["999999999", "5", "0"],
    "YEAR": ["0", "1901", "2155", "2000"],
    "DATE": ["'0000-00-00'", "'2026-02-31'", "'2026-00-00'", "'9999-12-31'", "'0001-01-01'"],
    "DATETIME(6)": ["'0000-00-00'", "'2026-03-29 02:30:00.000001'", "'9999-12-31 23:59:59.999999'", "'2026-02-30 01:00:00'"],
    # In the servers' time zone, the two in October are both 02:30.
    "TIMESTAMP(3)": ["'0000-00-00'", "'2026-10-25 00:30:00'", "'2026-10-25 01:30:00'", "'2038-01-19 03:14:07.999'"],
    "ENUM('3', '1', 'z', 'a')": ["'3'", "'1'", "'z'", "'a'", "'no member'"],
    f"ENUM({MANY_MEMBERS})": ["'m0'", "'m255'", "'m299'"],
    "CHAR(5) CHARSET latin1": ["''", "'é'", "' a'", "'€'", "'a\\t'"],
    "CHAR(100) COLLATE utf8mb4_0900_bin": ["''", "'😀'", "'a'", "'A'", "'a\\0'"],
    "CHAR(3) CHARSET utf16": ["''", "'😀'", "'Ġ'", "_utf16 x'2020'"],
    "VARCHAR(70) COLLATE utf8mb4_0900_ai_ci": ["''", "' '", "'a'", "'a '", "'😀'", "'x,y'", "'\\n\\'\\\\'", "REPEAT('😀', 70)"],
    "VARCHAR(9) CHARSET utf8mb3": ["''", "'ß'", "'b '", "'0'", "'00'"],
    "VARCHAR(9) CHARSET sjis": ["'表'", "'ソ'", "''"],
    "BINARY(4)": ["''", "x'01'", "x'0120'", "x'20202020'", "x'ffffffff'"],
    "VARBINARY(300)": ["''", "x'00'", "x'0000'", "x'ff'", "x'20'"],
}

OTHERS: dict[str, list[str]] = {
    "FLOAT": ["1.0000001", "16777217", "3.4028234e38", "1.4e-45", "-0e0", "0.1"],
    "FLOAT(7, 3)": ["1234.567", "-0.001"],
    "DOUBLE": ["0.1e0 + 0.2e0", "1.7976931348623157e308", "4.9e-324", "-0e0"],
    "BIT(1)": ["0", "1"],
    "BIT(13)": ["0", "8191", "256"],
    "BIT(64)": ["18446744073709551615", "1"],
    "TIME(6)": ["'-838:59:59'", "'-00:00:00.000001'", "'838:59:59'"],
    f"SET({SET_MEMBERS})": ["''", "'s63'", "'s0,s31,s63'"],
    "ENUM('', '😀')": ["1", "2", "'no member'"],
    "TINYTEXT CHARSET latin1": ["''", "_latin1 x'81ff00'"],
    "MEDIUMTEXT": ["''", "'😀 '", "REPEAT('é', 50)"],
    "BLOB": ["''", "x'00ff27'"],
    "LONGBLOB": ["''", "REPEAT(x'fe', 99)"],
    "JSON": [
        "'null'",
        "JSON_ARRAY(CAST('2026-01-01' AS DATE), CAST(1.50 AS DECIMAL(5, 2)))",
        "JSON_ARRAY(x'00ff', CAST('01:02:03' AS TIME))",
        "JSON_ARRAY(18446744073709551615, 1e0)",
        "'{\"😀\": {}}'",
    ],
    "GEOMETRY": ["POINT(0.1, -0e0)", "ST_GeomFromText('LINESTRING(1 2, 3 4)', 4326)", "ST_GeomFromText('GEOMETRYCOLLECTION EMPTY')"],
}
VECTOR = {"VECTOR(3)": ["STRING_TO_VECTOR('[1.0000001, -2, 3e38]')", "STRING_TO_VECTOR('[0]')"]}


class Samples:
    """A table with a column of each type."""

    def __init__(self, version: tuple[int, ...]) -> None:
        self.types = KEYS | OTHERS | (VECTOR if version >= (9,) else {})
        self.columns = ", ".join(f"c{at}" for at in range(len(self.types)))

    def create(self, table: str) -> str:
        """The key comes last, so that a reader of the binary log has to step over every type to find it."""
        columns = ", ".join(f"c{at} {kind} NULL" for at, kind in enumerate(self.types))
        return (
            f"CREATE TABLE {table} (n INT NOT NULL DEFAULT 0, {columns}, hidden INT INVISIBLE DEFAULT 5, "
            "doubled BIGINT AS (n * 2) VIRTUAL, tripled BIGINT AS (n * 3) STORED, id BIGINT AUTO_INCREMENT PRIMARY KEY)"
        )

    def insert(self, table: str, ids: range) -> str:
        def row(key: int) -> str:
            return f"({key}, {key}, {', '.join([*it, 'NULL'][key % (len(it) + 1)] for it in self.types.values())})"

        return f"INSERT INTO {table} (id, hidden, {self.columns}) VALUES {', '.join(map(row, ids))}"
