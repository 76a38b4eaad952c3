"""What a program that plays on clusters needs around them: namespaces, a folder, and the logs of a failure."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .cluster import Cluster
from .network import start_loopback

INSIDE = "VT_OWN_NAMESPACES"


def enter_namespaces(own_network: bool = False) -> None:
    """Starts this program again in a mount namespace, where a cluster gets a file system in memory that a scenario can shrink.

    `own_network` is for delaying and dropping packets. Without it, a machine that allows no namespaces will do.
    """
    unshare = ["unshare", "--mount", *["--net"] * own_network, *["--map-root-user"] * (os.geteuid() != 0)]
    if own_network and INSIDE not in os.environ:
        subprocess.run([Path(__file__).parents[1] / "scripts/need", "ip=iproute2", "iptables=iptables"], check=True)
    if INSIDE not in os.environ and (own_network or subprocess.run([*unshare, "true"], capture_output=True, check=False).returncode == 0):
        os.execvpe(unshare[0], [*unshare, sys.executable, *sys.orig_argv[1:]], {**os.environ, INSIDE: "1"})
    if own_network:
        start_loopback()


@contextmanager
def running_cluster(shape: tuple[int, int], running: Path | None = None, my_cnf: tuple[str, ...] = (), cells: str = "zone1") -> Iterator[Cluster]:
    """`shape` is the number of replica sets, and of tablets in each. Outside namespaces of our own, the data are on the disk."""
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="vt-"))
        mount = ["mount", "-t", "tmpfs", "-o", "mode=700", "tmpfs", folder]
        is_mounted = INSIDE in os.environ and subprocess.run(mount, check=False).returncode == 0
        if is_mounted:
            stack.callback(subprocess.run, ["umount", "--lazy", folder], check=False)
        cluster = Cluster(Path(folder), is_mounted)
        if running:
            cluster.attach(running)
        else:
            stack.callback(cluster.remove)
            cluster.start(*shape, my_cnf, cells)
        yield cluster


def keep_logs(cluster: Cluster, name: str) -> None:
    folder = Path(os.environ["VT_LOGS"]) / name
    shutil.copytree(cluster.local / "log", folder, dirs_exist_ok=True)
    for log in cluster.local.glob("data/*/mysqld.log"):
        shutil.copy(log, folder / f"mysqld-{log.parent.name}.log")
    print(f"the logs are in {folder}")
