"""Names in SQL. This needs no driver, so the gate's tests can import it."""


def quoted(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"
