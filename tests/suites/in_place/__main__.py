"""Applications are sharded while they run, with the vschema that `vtctl vschema suggest` finds for them."""

import sys
import tempfile
from pathlib import Path

from movement.cluster import Cluster

from . import blog, late_joins, warehouses

APPLICATIONS = {"in-place-tpcc": warehouses.play, "in-place-wordpress": blog.play, "in-place-late-joins": late_joins.play}


def main(names: list[str]) -> None:
    if unknown := [it for it in names if it not in APPLICATIONS]:
        raise SystemExit(f"suites: {unknown[0]} cannot run beside {' and '.join(APPLICATIONS)}")
    with tempfile.TemporaryDirectory(prefix="vt-in-place-") as folder:
        cluster = Cluster(Path(folder), has_own_mount=False)
        try:
            cluster.start(1, 3)
            for name in names:
                APPLICATIONS[name](cluster)
                print(f"{name}: passed", flush=True)
        finally:
            cluster.remove()


if __name__ == "__main__":
    main(sys.argv[1:])
