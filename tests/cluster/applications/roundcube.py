"""Roundcube, from Debian's package."""

import re
from pathlib import Path

from kit.expect import expect
from kit.session import HOST

from .application import WORKLOADS, Application

HOME = Path("/usr/share/roundcube")
# The schema of release 1.3. Later migrations add three tables, drop and add ten foreign keys, and convert to utf8mb4.
OLD_VERSION = "2016112200"
CHANGED = ("session", "contacts", "contactgroups", "identities", "responses", "collected_addresses")
EXPIRING = ("cache", "cache_shared", "cache_messages")


def old_schema() -> str:
    """The package has only today's schema, so this takes out the tables and the character set that came later."""
    schema = (HOME / "SQL/mysql.initial.sql").read_text()
    later = "".join(it.read_text() for it in (HOME / "SQL/mysql").glob("*.sql") if it.stem > OLD_VERSION)
    changes = [(rf"CREATE TABLE `{it}` .*?;\n", "") for it in re.findall(r"CREATE TABLE `(\w+)`", later)]
    changes += [("utf8mb4_unicode_ci", "utf8_general_ci"), ("utf8mb4", "utf8"), (r"(?<=-version', ')\d+", OLD_VERSION)]
    for pattern, replacement in changes:
        schema, count = re.subn(pattern, replacement, schema, flags=re.DOTALL)
        expect(count, f"Roundcube's schema has nothing like {pattern}")
    return schema


class Roundcube(Application):
    busiest = ("contacts", "cache_messages", "identities")
    # Roundcube takes the time from the server.
    unsteady = frozenset(
        [f"{it}.changed" for it in CHANGED]
        + [f"{it}.expires" for it in EXPIRING]
        + ["users.created", "users.last_login", "users.failed_login", "contactgroupmembers.created"]
    )

    def install(self) -> None:
        database = self.database
        settings = {
            "db_dsnw": f"mysql://{database.user}:{database.password}@{HOST}:{database.port}/{database.name}",
            "log_dir": self.folder,
            "temp_dir": self.folder,
            # No mail server and no spelling service is called.
            "imap_host": "",
            "smtp_host": "",
            "spellcheck_uri": "",
            "spellcheck_dictionary": "1",
        }
        lines = [f"$config['{name}'] = '{value}';\n" for name, value in settings.items()]
        (self.folder / "config.inc.php").write_text("".join(["<?php\n", *lines]))
        (self.folder / "defaults.inc.php").symlink_to("/etc/roundcube/defaults.inc.php")
        (self.folder / "mysql.initial.sql").write_text(old_schema())
        self.variables = {"ROUNDCUBE_CONFIG_DIR": str(self.folder)}
        # Debian leaves out the script initdb.sh, which makes this call.
        start = "const INSTALL_PATH = '/var/lib/roundcube/'; require INSTALL_PATH . 'program/include/clisetup.php';"
        self.run("php", "-r", f"{start} rcmail_utils::db_init('{self.folder}');")

    def use(self, turn: int) -> str:
        return self.run("php", WORKLOADS / "roundcube.php", str(turn))

    def upgrade(self) -> None:
        said = self.run("php", HOME / "bin/updatedb.sh", "--package=roundcube", f"--dir={HOME}/SQL")
        expect("[OK]" in said and "[FAILED]" not in said, f"updatedb.sh on {self.database.title} said: {said}")
