"""Runs test suites of MySQL clients against a plain server and through a router, and compares the outcomes test by test."""

import collections
import importlib.metadata
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import xml.etree.ElementTree

import pymysql

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1] / "bench"))

import place as places  # noqa: E402

HOME = pathlib.Path(os.environ["SUITES_HOME"])
SECONDS_MAX = int(os.environ.get("SUITES_SECONDS_MAX", "3600"))
# A test that waits longer waits for ever: for a lock of a test that failed.
TEST_SECONDS_MAX = 300
# The databases that the suites use, to each suite its own: they leave tables behind. A keyspace is what a router has for one.
KEYSPACES = (
    "test", "test_schema", "test_schema_2", "test_pymysql", "test_pymysql2", "test_mysqlclient", "test1", "test2", "programs", "programs_copy",
    "sqlx", "numbers",
)
# Sharded keyspaces lie on both.
REPLICA_SETS = ("main", "second")
# The plain server would keep a test's limit for the suites after it.
LIMITS = re.compile(r"SET GLOBAL max_\w+ ?= ?\d+")
PASSED, SKIPPED, FAILED = "passed", "skipped", "failed"


def private_file(file, text):
    """A file that nobody else can read: arguments can be read by everybody."""
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "w") as out:
        out.write(text)
    return file


def mysqlclient(folder, path):
    options = private_file(
        folder / "mysqlclient.cnf",
        f"[MySQLdb-tests]\nhost={places.HOST}\nport={path.port}\nuser={path.user}\npassword={path.password}\n"
        f"database=test_mysqlclient\ndefault-character-set=utf8mb4\n",
    )
    return ["tests"], {"TESTDB": str(options)}


def pymysql_itself(folder, path):
    # Tests of years ago, for the PyMySQL of today.
    package = folder / "pymysql"
    shutil.copytree(pathlib.Path(pymysql.__file__).parent, package, dirs_exist_ok=True)
    # The files that the tests load are not in the package; aiomysql has the same.
    shutil.copytree(SUITES["aiomysql"].source() / "tests" / "fixtures", package / "tests" / "data")
    address = {"host": places.HOST, "port": path.port, "user": path.user, "passwd": path.password}
    databases = [address | {"db": "test1", "local_infile": True}, address | {"db": "test2"}]
    private_file(package / "tests" / "databases.json", json.dumps(databases))
    return ["pymysql/tests"], {}


def aiomysql(_, path):
    # uvloop would run everything a second time. What it has for SQLAlchemy is for one of years ago: it fails everywhere, and then
    # holds locks that the tests after it wait for.
    choice = ["--ignore=tests/sa", "-k", "not uvloop and not sa_ and not engine and not transaction_context and not cursor_correct"]
    address = ["-p", "aiomysql_server", "--mysql-address", f"tcp={places.HOST}:{path.port}"]
    return ["tests", *choice, *address], {"PYTHONPATH": str(HERE)}


def sqlalchemy(driver):
    def over(folder, path):
        url = f"mysql+{driver}://{path.user}:{path.password}@{places.HOST}:{path.port}/test?charset=utf8mb4"
        private_file(folder / "test.cfg", f"[db]\nhere = {url}\n")
        return ["test/dialect/test_suite.py", "-p", "no:logging", "-p", "no:warnings", "--db", "here"], {}

    return over


class Pytest:
    """A suite of pytest: the package whose sources hold it, and how it is told where to connect."""

    def __init__(self, package, prepare):
        self.package = package
        self.prepare = prepare

    def version(self):
        return importlib.metadata.version(self.package)

    def source(self):
        folders = (entry for entry in (HOME / "sources").iterdir() if entry.is_dir())
        return next(folder for folder in folders if folder.name.lower().startswith(f"{self.package}-"))

    def run(self, folder, path, log):
        arguments, more = self.prepare(folder, path)
        report = folder / "report.xml"
        command = [
            sys.executable, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "-o", "addopts=",
            f"--timeout={TEST_SECONDS_MAX}", f"--junitxml={report}", *arguments,
        ]
        start(command, folder, path, log, more)
        return outcomes(report) if report.exists() else None


class Crate:
    """The tests inside of a crate that this repository uses, in the version that it uses."""

    # These count by what the server's connection has closed, and through a router others had it before.
    SKIPPED = ("should_not_cache_statements_if_stmt_cache_size_is_zero", "should_hold_stmt_cache_size_bound")
    # They write into the server's own schema, which no router serves.
    TABLES = re.compile(r"\bmysql\.(tmp|foo|found_rows|issue)\b")

    def __init__(self, name):
        self.name = name
        self.manifest = HERE.parents[2] / "Cargo.toml"

    def version(self):
        return crate(self.manifest, self.name)["version"]

    def source(self):
        return pathlib.Path(crate(self.manifest, self.name)["manifest_path"]).parent

    def run(self, folder, path, log):
        for file in (folder / "src").rglob("*.rs"):
            file.write_text(self.TABLES.sub(r"test.\1", file.read_text()))
        skipped = [word for test in self.SKIPPED for word in ("--skip", test)]
        return cargo_test(["--lib"], skipped, "test?prefer_socket=false", folder, path, log)


class Sqlx:
    """sqlx's tests of a server. They need a crate that is not published, which sqlx/lib.rs replaces."""

    # Not those that connect while they are compiled, not those that create databases, and not the one that sends 4 GiB.
    TESTS = ("any", "derives", "describe", "error", "mysql", "types")

    def __init__(self):
        self.manifest = HERE / "sqlx" / "Cargo.toml"

    def version(self):
        return crate(self.manifest, "sqlx")["version"]

    def source(self):
        return self.manifest.parent

    def run(self, folder, path, log):
        source = pathlib.Path(crate(self.manifest, "sqlx")["manifest_path"]).parent / "tests" / "mysql"
        (folder / "tests").mkdir()
        for test in self.TESTS:
            (folder / "tests" / f"{test}.rs").write_text(LIMITS.sub("DO 0", (source / f"{test}.rs").read_text()))
        # Then it creates accounts, which a router does not.
        tables = (source / "setup.sql").read_text().partition("CREATE USER")[0]
        with connect(path, "sqlx") as connection:
            for statement in tables.split(";")[:-1]:
                connection.query(statement)
        return cargo_test(["--tests"], [], "sqlx", folder, path, log)


class Mysql2:
    """mysql2's tests, each a program of its own. Its packages have had none since 0.15.8: today's mysql2 runs those."""

    def version(self):
        return json.loads((HERE / "mysql2" / "package.json").read_text())["dependencies"]["mysql2"]

    def source(self):
        return HOME / "node"

    def run(self, folder, path, log):
        modules = folder / "node_modules"
        tests = modules / "mysql2" / "test"
        shutil.copytree(modules / "mysql2-tests" / "test" / "integration", tests / "integration")
        shutil.copy(HERE / "mysql2" / "common.cjs", tests / "common.js")
        found = {}
        for test in sorted(tests.rglob("test-*.js")):
            text = test.read_text()
            # These talk to a server of their own.
            if "createServer" in text:
                continue
            test.write_text(LIMITS.sub("DO 0", text))
            status = start(["timeout", str(TEST_SECONDS_MAX), "node", test], tests.parent, path, log, {})
            found[test.stem] = PASSED if status == 0 else FAILED
        return found


class Programs:
    """Programs on MariaDB's C library. Each call of programs/calls.txt is a test: it must say the same through the router."""

    # What differs between any two runs or servers: times, the version and the account.
    VARIES = (
        (r"[\d.]+ sec", "N sec"),
        (r"\d{4}-\d\d-\d\d [ \d]\d:\d\d:\d\d(?= *(\||$))", "TIME"),
        (r"(Server version\s+)\S+", r"\1VERSION"),
        (r"`vt_app`@", "`app`@"),
        (r"'localhost'", "'127.0.0.1'"),
    )

    def __init__(self):
        self.said = {}

    def version(self):
        said = subprocess.run(["mariadb", "--version"], capture_output=True, text=True, timeout=TEST_SECONDS_MAX, check=True).stdout
        return re.search(r"(\d+\.\d+\.\d+)-MariaDB", said)[1]

    def source(self):
        return HERE / "programs"

    def run(self, folder, path, log):
        private_file(
            folder / ".my.cnf",
            f"[client]\nhost={places.HOST}\nport={path.port}\nuser={path.user}\npassword={path.password}\n"
            f"[mariadb-client]\ndefault-character-set=utf8mb4\n",
        )
        found = {}
        for line in (folder / "calls.txt").read_text().splitlines():
            if line.startswith("#"):
                continue
            test, command = line.split("\t")
            before = log.stat().st_size if log.exists() else 0
            call = ["timeout", str(TEST_SECONDS_MAX), "bash", "-o", "pipefail", "-c", command]
            status = start(call, folder, path, log, {"HOME": str(folder), "LC_ALL": "C.UTF-8"})
            said = log.read_bytes()[before:].decode(errors="backslashreplace")
            for pattern, word in self.VARIES:
                said = re.sub(pattern, word, said, flags=re.MULTILINE)
            # The plain server comes first, and says what is right.
            found[test] = PASSED if status == 0 and said == self.said.setdefault(test, said) else FAILED
        return found


class Sharded:
    """A program of sharded/ in a keyspace whose shards lie on two replica sets. Each of its steps must see what it sees at one server.
    With `is_whole` the keyspace is not sharded."""

    RUN_BY = {
        ".py": sys.executable,
        ".rb": "ruby",
        ".go": f"env GO111MODULE=off CGO_ENABLED=0 GOPATH=/usr/share/gocode GOCACHE={HOME}/go go run",
        ".java": "java -cp /usr/share/java/mariadb-java-client.jar",
    }

    def __init__(self, program, version, is_whole=False, shards=4, **more):
        self.is_whole = is_whole
        self.shards = shards
        self.program = HERE / "sharded" / program
        self.version = version
        self.more = more
        self.said = {}

    def source(self):
        return self.program.parent

    def run(self, folder, path, log):
        # Several suites may be one program.
        keyspace = folder.parent.name.replace("sharded", "s").replace("-", "_")
        if path.name == "direct":
            with connect(path) as connection:
                connection.query(f"CREATE DATABASE {keyspace}")
        elif self.is_whole:
            places.vtctl(folder.parent.parent / "cluster", "keyspace", "create", keyspace, "--replica-set", REPLICA_SETS[0])
        else:
            self.make_keyspace(keyspace, folder, path)
        run_by = self.RUN_BY[self.program.suffix]
        seen = folder / "seen"
        # What it saw until it waits for ever counts.
        call = ["timeout", str(SECONDS_MAX // 2), "bash", "-c", f"exec {run_by} {self.program.name} >{seen}"]
        status = start(call, folder, path, log, self.more | {"VT_DATABASE": keyspace, "LC_ALL": "C.UTF-8"})
        _, *steps = re.split(r"^== (.*)\n", seen.read_text(errors="backslashreplace"), flags=re.MULTILINE)
        # The plain server comes first, and says what is right.
        found = dict(zip(steps[::2], steps[1::2]))
        if status != 0 and path.name == "direct":
            return None
        found["runs to its end"] = status
        return {step: PASSED if said == self.said.setdefault(step, said) else FAILED for step, said in found.items()}

    def make_keyspace(self, keyspace, folder, path):
        cluster = folder.parent.parent / "cluster"
        vschema = self.program.with_suffix(".json")
        parts = json.loads(vschema.read_text())
        sequences = [table["auto_increment"]["sequence"] for table in parts["tables"].values() if "auto_increment" in table]
        lookups = [vindex["params"] for vindex in parts["vindexes"].values() if "owner" in vindex]
        with connect(path, "numbers") as connection, connection.cursor() as cursor:
            for table in [*sequences, *(lookup["table"] for lookup in lookups)]:
                cursor.execute(f"DROP TABLE IF EXISTS {table}")
            for sequence in sequences:
                cursor.execute(f"CREATE TABLE {sequence} (id INT PRIMARY KEY, next_id BIGINT, cache BIGINT) COMMENT 'vitess_sequence'")
                cursor.execute(f"INSERT INTO {sequence} VALUES (0, 1, 100)")
            for lookup in lookups:
                cursor.execute(f"CREATE TABLE {lookup['table']} ({lookup['from']} VARCHAR(200) PRIMARY KEY, {lookup['to']} VARBINARY(16))")
            connection.commit()
        sets = [word for name in REPLICA_SETS for word in ("--replica-set", name)]
        places.vtctl(cluster, "keyspace", "create", keyspace, "--sharded", "--shards", str(self.shards), *sets)
        places.vtctl(cluster, "vschema", "apply", "--keyspace", keyspace, str(vschema))


def crate(manifest, name):
    """What cargo knows about a package that a manifest needs."""
    command = ["cargo", "metadata", "--format-version=1", "--locked", "--manifest-path", manifest]
    found = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=SECONDS_MAX).stdout)
    return next(package for package in found["packages"] if package["name"] == name)


def cargo_test(which, arguments, database, folder, path, log):
    more = {
        "DATABASE_URL": f"mysql://{path.user}:{path.password}@{places.HOST}:{path.port}/{database}",
        "CARGO_TARGET_DIR": str(HOME / "target"),
    }
    # One after the other: some count what the server has open.
    start(["cargo", "test", *which, "--no-fail-fast", "--", "--test-threads=1", *arguments], folder, path, log, more)
    names = {"ok": PASSED, "FAILED": FAILED, "ignored": SKIPPED}
    lines = re.findall(r"^test (\S+) \.\.\. (?:.*\n)*?.*?\b(ok|FAILED|ignored)\b", log.read_text(errors="replace"), re.MULTILINE)
    return {test: names[outcome] for test, outcome in lines} or None


def package(name):
    return lambda: importlib.metadata.version(name)


def said_by(*command):
    return lambda: subprocess.run(command, capture_output=True, text=True, timeout=TEST_SECONDS_MAX, check=True).stdout.split()[-1]


def debian(name):
    return said_by("dpkg-query", "--show", "--showformat=${source:Upstream-Version}", name)


def unpacked(name):
    """The version of a Debian package that `run` has unpacked."""
    return lambda: re.search(r"_(?:\d+%3a)?([\d.]+)", next((HOME / "debian").glob(f"{name}_*.deb")).name)[1]


SUITES = {
    "pymysql": Pytest("pymysql", pymysql_itself),
    "mysqlclient": Pytest("mysqlclient", mysqlclient),
    "aiomysql": Pytest("aiomysql", aiomysql),
    "mysql_async": Crate("mysql_async"),
    "sqlx": Sqlx(),
    "mysql2": Mysql2(),
    "mariadb-programs": Programs(),
    "sqlalchemy-pymysql": Pytest("sqlalchemy", sqlalchemy("pymysql")),
    "sqlalchemy-mysqldb": Pytest("sqlalchemy", sqlalchemy("mysqldb")),
    "sqlalchemy-mysqlconnector": Pytest("sqlalchemy", sqlalchemy("mysqlconnector")),
    "sqlalchemy-asyncmy": Pytest("sqlalchemy", sqlalchemy("asyncmy")),
    "django-tests": Sharded("django_tests.py", package("Django"), is_whole=True),
    "activerecord-tests": Sharded("activerecord_tests.rb", debian("ruby-activerecord"), is_whole=True),
    "go": Sharded("database_sql.go", debian("golang-github-go-sql-driver-mysql-dev"), is_whole=True),
    "java": Sharded("Jdbc.java", debian("libmariadb-java"), is_whole=True),
    "sharded-go": Sharded("database_sql.go", debian("golang-github-go-sql-driver-mysql-dev")),
    "sharded-java": Sharded("Jdbc.java", debian("libmariadb-java")),
    "sharded-django": Sharded("django_orm.py", package("Django")),
    "sharded-sqlalchemy": Sharded("sqlalchemy_orm.py", package("SQLAlchemy")),
    "sharded-sqlalchemy-prepared": Sharded("sqlalchemy_orm.py", package("SQLAlchemy"), VT_DRIVER="mysqlconnector"),
    "sharded-activerecord": Sharded("activerecord.rb", said_by("ruby", "-ractive_record", "-eputs ActiveRecord.version")),
    "sharded-activerecord-prepared": Sharded("activerecord.rb", said_by("ruby", "-ractive_record", "-eputs ActiveRecord.version"), VT_PREPARED="1"),
    "sharded-tpcc": Sharded("tpcc.py", package("mysql-connector-python")),
    "sharded-tpcc-prepared": Sharded("tpcc.py", package("mysql-connector-python"), VT_PREPARED="1"),
    "sharded-sysbench": Sharded("sysbench.py", said_by("sysbench", "--version")),
    "sharded-sysbench-prepared": Sharded("sysbench.py", said_by("sysbench", "--version"), VT_PREPARED="1"),
    "sharded-wordpress": Sharded("wordpress.py", unpacked("wordpress"), shards=16),
    "sharded-mediawiki": Sharded("mediawiki.py", unpacked("mediawiki"), shards=16),
}


def start(command, folder, path, log, more):
    address = {"VT_HOST": places.HOST, "VT_PORT": str(path.port), "VT_USER": path.user, "VT_PASSWORD": path.password}
    with open(log, "ab") as out:
        return subprocess.run(
            command, cwd=folder, env=os.environ | address | more, stdout=out, stderr=out, stdin=subprocess.DEVNULL, timeout=SECONDS_MAX, check=False
        ).returncode


def outcomes(report):
    """Test by test, from pytest's report; a test that fails and cannot clean up is there twice, and failed once is failed."""
    found = {}
    for case in xml.etree.ElementTree.parse(report).iter("testcase"):
        # SQLAlchemy's names end with driver and version of the server.
        name = re.sub(r"_mysql\+[a-z_]+(_\d+)+$", "", case.get("classname")) + "::" + case.get("name")
        kinds = {child.tag for child in case}
        outcome = FAILED if kinds & {"failure", "error"} else SKIPPED if "skipped" in kinds else PASSED
        if found.get(name) != FAILED:
            found[name] = outcome
    return found


def run(place, suite, path):
    """One suite at one address, in a copy of its own: suites write beside their sources."""
    folder = place.folder / suite / path.name
    shutil.copytree(SUITES[suite].source(), folder, ignore=shutil.ignore_patterns("doc", "examples"))
    log = place.folder / f"{suite}-{path.name}.log"
    found = SUITES[suite].run(folder, path, log)
    if found is None:
        raise RuntimeError(f"{suite}, {path.name}: no outcome\n{log.read_text(errors='replace')[-2000:]}")
    return found


def accepted():
    """Differences that are known: suite -> test -> reason."""
    found = collections.defaultdict(dict)
    for number, line in enumerate((HERE / "accepted.txt").read_text().splitlines(), 1):
        if not line or line.startswith("#"):
            continue
        parts = line.split("\t")
        if len(parts) != 3 or not all(parts) or parts[0] not in SUITES or parts[1] in found[parts[0]]:
            raise SystemExit(f"suites: accepted.txt:{number} is not SUITE<tab>TEST<tab>REASON, or says it again")
        found[parts[0]][parts[1]] = parts[2]
    return found


def compare(direct, router, known):
    """What differs and is not known, and what is known and differs no longer."""
    differs = {test for test, outcome in direct.items() if outcome == PASSED and router.get(test) != PASSED}
    # A test that runs only through the router has passed nowhere else, but must not fail.
    differs |= {test for test, outcome in router.items() if outcome == FAILED and direct.get(test, SKIPPED) == SKIPPED}
    return differs, sorted(differs - known.keys()), sorted(known.keys() - differs)


def connect(path, database=None):
    return pymysql.connect(host=places.HOST, port=path.port, user=path.user, password=path.password, database=database)


def plain_server():
    path = places.plain_server()
    with connect(path) as connection:
        with connection.cursor() as cursor:
            for keyspace in KEYSPACES:
                cursor.execute(f"CREATE DATABASE {keyspace}")
    return path


def passed(found):
    return sum(outcome == PASSED for outcome in found.values())


def main():
    wanted = sys.argv[1:] or list(SUITES)
    unknown = [suite for suite in wanted if suite not in SUITES]
    if unknown:
        raise SystemExit(f"suites: unknown suite {unknown[0]}; there are {', '.join(SUITES)}")
    known = accepted()
    table, complaints = [], []
    with places.Place() as place:
        direct_path = plain_server()
        _, router_path = places.cluster(place, KEYSPACES, ("--replica-sets", str(len(REPLICA_SETS)), "--tablets", "2"))
        print(f"{'suite':<40}{'tests':>7}{'direct':>9}{'router':>9}{'accepted':>10}")
        for suite in wanted:
            direct, router = run(place, suite, direct_path), run(place, suite, router_path)
            differs, new, gone = compare(direct, router, known[suite])
            version = SUITES[suite].version()
            row = {
                "suite": suite,
                "version": version,
                "tests": len(direct.keys() | router.keys()),
                "passed_direct": passed(direct),
                "passed_through_router": passed(router),
                "accepted": len(differs & known[suite].keys()),
                "not_accepted": new,
                "no_longer_different": gone,
            }
            table.append(row)
            name = f"{suite} {version}"
            print(f"{name:<40}{row['tests']:>7}{row['passed_direct']:>9}{row['passed_through_router']:>9}{row['accepted']:>10}", flush=True)
            complaints += [f"{suite}\t{test}: passes directly and not through the router" for test in new]
            complaints += [f"{suite}\t{test}: differs no longer; remove the line from accepted.txt" for test in gone]
        if complaints and os.environ.get("BENCH_KEEP") == "1":
            print(f"suites: logs are in {place.folder}", file=sys.stderr)
    output = pathlib.Path(os.environ["SUITES_OUTPUT"])
    output.parent.mkdir(parents=True, exist_ok=True)
    output.write_text(json.dumps(table, indent=2) + "\n")
    for complaint in complaints:
        print(complaint, file=sys.stderr)
    return 1 if complaints else 0


if __name__ == "__main__":
    sys.exit(main())
