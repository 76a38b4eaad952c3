"""A Django site with Wagtail, which is installed with release 3.0 on Django 4.0, and upgraded to 7.0 on Django 5.2."""

import json
import os
from pathlib import Path

from kit.session import HOST

from .application import WORKLOADS, Application


class WagtailSite(Application):
    # The advisor keeps the pages of so small a site together with their revisions, which most statements join.
    busiest = ("wagtailcore_pagelogentry",)

    def install(self) -> None:
        database = self.database
        login = {"HOST": HOST, "PORT": database.port, "USER": database.user, "PASSWORD": database.password, "NAME": database.name}
        self.variables = {
            "PYTHONPATH": f"{WORKLOADS}:{self.folder}",
            "PYTHONDONTWRITEBYTECODE": "1",
            "PYTHONHASHSEED": "0",
            "DJANGO_SETTINGS_MODULE": "journal.settings",
            "JOURNAL_DATABASE": json.dumps(login),
        }
        (self.folder / "journal_migrations").mkdir()
        (self.folder / "journal_migrations/__init__.py").touch()
        self.migrate("old")

    def migrate(self, release: str) -> None:
        self.python = Path(os.environ["APPLICATIONS_CACHE"]) / f"wagtail-{release}/bin/python"
        self.run(self.python, "-m", "django", "makemigrations", "--no-input", "journal")
        self.run(self.python, "-m", "django", "migrate", "--no-input")

    def use(self, turn: int) -> str:
        return self.run(self.python, "-m", "django", "shell", "--verbosity=0", f"--command=from journal.work import main; main({turn})")

    def upgrade(self) -> None:
        self.migrate("new")
