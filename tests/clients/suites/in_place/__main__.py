"""Applications are sharded while they run, with the vschema that `vtctl vschema suggest` finds for them."""

import sys

from kit.surroundings import running_cluster

from . import blog, late_joins, warehouses

APPLICATIONS = {"in-place-tpcc": warehouses.play, "in-place-wordpress": blog.play, "in-place-late-joins": late_joins.play}


def main(names: list[str]) -> None:
    if unknown := [it for it in names if it not in APPLICATIONS]:
        raise SystemExit(f"suites: {unknown[0]} cannot run beside {' and '.join(APPLICATIONS)}")
    with running_cluster((1, 3)) as cluster:
        for name in names:
            APPLICATIONS[name](cluster)
            print(f"{name}: passed", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
