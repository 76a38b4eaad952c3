"""The processes of `vtctl local`."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path

from kit.cluster import Cluster
from kit.expect import equal
from kit.local import free_base_port
from kit.stage import Stage

from cluster.scenarios import scenario


def processes_in(folder: Path) -> dict[int, bytes]:
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):
            found[int(process.name)] = (process / "cmdline").read_bytes()
    return {pid: command for pid, command in found.items() if bytes(folder) + b"/" in command}


@scenario()
def a_cluster_that_is_stopped_while_it_starts_leaves_no_process(stage: Stage) -> None:
    cluster = Cluster(stage.cluster.folder / "brief", has_own_mount=False)
    stage.callback(cluster.remove)
    base_port = free_base_port()
    try:
        # The pauses move the stop through the agents' start.
        for pause_ms in range(0, 200, 4):
            cluster.vtctl("local", "up", f"--base-port={base_port}", "--replica-sets=2", "--no-wait")
            time.sleep(pause_ms / 1000)
            cluster.remove()
            equal(processes_in(cluster.local), {}, f"the processes after a stop at {pause_ms} ms")
    finally:
        for pid in processes_in(cluster.local):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
