"""Redmine, from Debian's package."""

import json
import shutil

from kit.session import HOST

from .application import WORKLOADS, Application

HOME = "/usr/share/redmine"
# The schema of release 3.0. Later migrations add four tables and a unique key, fill tables from joins, and drop two tables.
OLD_VERSION = "20150208105930"


class Redmine(Application):
    busiest = ("issues", "journals", "journal_details")
    # A migration fills this table by INSERT ... SELECT without ORDER BY. Nothing refers to the ids.
    unsteady = frozenset(["workflows.id"])

    def install(self) -> None:
        """In a copy, because Redmine keeps its configuration, logs and Gemfile.lock below its own folder."""
        database, home = self.database, self.folder / "redmine"
        shutil.copytree(HOME, home, symlinks=True, ignore=shutil.ignore_patterns("instances", "database.yml", "Gemfile.lock", "public"))
        (home / "public").symlink_to(f"{HOME}/public")
        (home / "Gemfile.local").write_text("gem 'mysql2'\n")
        config = home / "instances/default/config"
        for folder in ("config", "log", "tmp", "files"):
            (config.parent / folder).mkdir(parents=True)
        login = {"host": HOST, "port": database.port, "username": database.user, "password": database.password}
        connection = {"adapter": "mysql2", "encoding": "utf8mb4", "database": database.name, **login}
        (config / "database.yml").write_text(json.dumps({"production": connection}))
        # Mail stays in the process.
        (config / "configuration.yml").write_text(json.dumps({"production": {"email_delivery": {"delivery_method": "test"}}}))
        (config / "secret_key.txt").write_text(database.password)
        shutil.copy(WORKLOADS / "redmine_steady.rb", home / "config/initializers")
        self.variables = {"RAILS_ENV": "production", "BUNDLE_GEMFILE": str(home / "Gemfile")}
        self.run("bundle", "install", "--local", "--quiet")
        self.rails("db:migrate", f"VERSION={OLD_VERSION}")
        self.use(0)

    def rails(self, *arguments: str) -> str:
        return self.run("env", "--chdir=redmine", "ruby", "bin/rails", *arguments)

    def use(self, turn: int) -> str:
        return self.rails("runner", str(WORKLOADS / "redmine.rb"), str(turn))

    def upgrade(self) -> None:
        self.rails("db:migrate")
