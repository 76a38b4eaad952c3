"""pooled_clients.py PASSWORD_FILE ROUTER... - reads and writes through SQLAlchemy's pools until SIGTERM, and counts errors.

The pools neither test their connections nor try again, so every lost connection is an error.
"""

import signal
import sys
import threading
import time
from pathlib import Path

from sqlalchemy import create_engine, text
from sqlalchemy.engine import URL, Engine
from sqlalchemy.exc import SQLAlchemyError

CLIENTS_PER_POOL = 2
# One pool keeps its connections for ever, and the other replaces them after so many seconds.
LIFETIMES = (-1, 1)
PAUSE = 0.1


def work(engine: Engine, stopped: threading.Event, outcomes: list[str], seconds: list[float]) -> None:
    while not stopped.wait(PAUSE):
        began = time.monotonic()
        try:
            with engine.begin() as connection:
                number = connection.execute(text("INSERT INTO pooled VALUES ()")).lastrowid
                connection.execute(text("SELECT id FROM pooled WHERE id = :id"), {"id": number}).one()
            outcomes.append("")
        except SQLAlchemyError as error:
            outcomes.append(f"{time.strftime('%T')} {engine.url.host}: {str(error).splitlines()[0]}")
        seconds.append(time.monotonic() - began)


def main(password_file: str, *routers: str) -> None:
    password, stopped = Path(password_file).read_text(encoding="utf-8").strip(), threading.Event()
    outcomes: list[str] = []
    seconds: list[float] = []
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    urls = [URL.create("mysql+pymysql", "app", password, it, 15306, "lab") for it in routers]
    options = {"ssl": {"check_hostname": False}, "read_timeout": 60}
    engines = [create_engine(url, pool_recycle=it, connect_args=options) for url in urls for it in LIFETIMES]
    for engine in engines:
        engine.connect().close()
    threads = [threading.Thread(target=work, args=(it, stopped, outcomes, seconds)) for it in engines * CLIENTS_PER_POOL]
    for thread in threads:
        thread.start()
    print("connected", flush=True)
    stopped.wait(1800)
    stopped.set()
    for thread in threads:
        thread.join()
    errors = [it for it in outcomes if it]
    print(*errors[:20], f"the longest transaction took {max(seconds):.1f} s", sep="\n")
    print(f"{len(errors)} errors, {len(outcomes) - len(errors)} writes")


if __name__ == "__main__":
    main(*sys.argv[1:])
