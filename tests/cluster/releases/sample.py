"""A sample's folder and its archive. The stored files name their folder and their ports, so both are the same on every machine."""

import json
import lzma
import os
import re
import shutil
import subprocess
import tarfile
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Self

from kit import local
from kit.cluster import Cluster
from kit.expect import PATIENCE_SECONDS, expect, until
from kit.surroundings import keep_logs

HERE = Path(__file__).parent
RELEASES = sorted((it.name.removesuffix(".tar.xz") for it in HERE.glob("*.tar.xz")), key=lambda it: [int(part) for part in it.split(".")])
BASE_PORT = 12_000
# They name the machine that made the sample, or are large. Agents and mysqld write them again.
LEFT_OUT = ("cluster/log/*", "cluster/run/*", "cluster/data/*/*.log", "cluster/data/*/*.cnf", "cluster/data/*/mysql/*.pem", "cluster/data/*/mysql/*.dblwr")


@dataclass
class Facts:
    """What the sample must contain."""

    revision: str
    password: str = ""
    replica_sets: int = 1
    has_backups: bool = False
    # By the tablet's alias. A clone would change it.
    server_uuids: dict[str, str] = field(default_factory=dict)
    # The name and the state of each keyspace's workflow.
    workflows: dict[str, tuple[str, str]] = field(default_factory=dict)


class Sample:
    def __init__(self, release: str) -> None:
        self.archive, self.folder = HERE / f"{release}.tar.xz", Path(f"/tmp/vitrail-{release}")
        self.export, self.backup, self.recording = (self.folder / it for it in ("topology.yaml", "topology.backup", "shop.load"))
        self.cluster = Cluster(self.folder, has_own_mount=False)
        self.facts = Facts("")

    @classmethod
    @contextmanager
    def new(cls, release: str, revision: str) -> Iterator[Self]:
        sample = cls(release)
        sample.facts.revision = revision
        until("no other sample is open", lambda: local.reserve(BASE_PORT), pause=1)
        try:
            sample.remove()
            sample.folder.mkdir(mode=0o700)
            yield sample
        except Exception:
            if (sample.cluster.local / "log").exists():
                keep_logs(sample.cluster, release)
            raise
        finally:
            sample.remove()
            local.release(BASE_PORT)

    @classmethod
    @contextmanager
    def unpacked(cls, release: str) -> Iterator[Self]:
        with cls.new(release, "") as sample:
            subprocess.run(["tar", "--extract", "--no-same-owner", "--same-permissions", "--file", sample.archive], cwd=sample.folder, check=True, timeout=300)
            sample.facts = Facts(**json.loads((sample.folder / "facts.json").read_text()))
            sample.cluster.password = sample.facts.password
            yield sample

    def remove(self) -> None:
        if (self.cluster.local / "vtctl.toml").exists():
            self.cluster.remove()
        shutil.rmtree(self.folder, ignore_errors=True)

    @property
    def coordinator(self) -> Path:
        """The configuration of the only one."""
        return self.cluster.local / "config/coordinator-1.toml"

    @contextmanager
    def coordinator_alone(self, config: Path) -> Iterator[str]:
        """Yields its export."""
        settings = tomllib.loads(config.read_text())
        export = [self.cluster.programs / "vtctl", "--dir", self.cluster.local, "--coordinators", settings["listen"], "topology", "export"]
        with (
            (self.cluster.local / f"log/{config.stem}.log").open("a") as log,
            subprocess.Popen([self.cluster.programs / "vt-coordinator", "--config", config], stdout=log, stderr=log) as process,
        ):
            try:
                yield subprocess.check_output(export, text=True, timeout=PATIENCE_SECONDS)
            finally:
                process.kill()

    def pack(self) -> None:
        (self.folder / "facts.json").write_text(json.dumps(asdict(self.facts), indent=2))
        for path in [it for pattern in LEFT_OUT for it in self.folder.glob(pattern)]:
            path.unlink()
        for config in self.cluster.local.rglob("*.toml"):
            config.write_text(re.sub(r"(?m)^(prefix|mysql_prefix|template_dir) = .*\n", "", config.read_text()))
        for spec in self.folder.glob("cluster/data/*/guard.json"):
            spec.write_text(spec.read_text().replace(os.environ["VT_MYSQL_PREFIX"], "/usr"))
        files = [it for it in self.folder.rglob("*") if it.is_file()]
        for path in files:
            expect(os.environ["VT_MYSQL_PREFIX"].encode() not in path.read_bytes(), f"{path} names a folder of this machine")

        def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
            member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
            return member

        # The servers' files of one name are almost equal, and take no room if they follow each other.
        ordered = sorted(it for it in self.folder.rglob("*") if it.is_dir()) + sorted(files, key=lambda it: (it.name, it))
        filters = [{"id": lzma.FILTER_LZMA2, "preset": 6, "dict_size": 64 << 20}]
        with lzma.open(self.archive, "wb", filters=filters) as packed, tarfile.open(fileobj=packed, mode="w|") as archive:
            for path in ordered:
                archive.add(path, str(path.relative_to(self.folder)), recursive=False, filter=anonymous)
        print(f"{self.archive} has {self.archive.stat().st_size >> 10} KiB")
