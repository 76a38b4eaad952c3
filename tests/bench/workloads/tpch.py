"""The tables of TPC-H, filled by tpchgen-cli.

TPC-H is a benchmark and a trademark of the Transaction Processing Performance Council (TPC). This workload is derived
from it and does not follow its rules, so its figures are not TPC results and cannot be compared with them.
"""

import os
import subprocess
from datetime import datetime
from pathlib import Path

from .model import BenchError, Table, Workload

# TPC-H's scale factor when BENCH_SCALE is 1.
SCALE_FACTOR = 0.1

TABLES = (
    Table("region", "r_regionkey INT, r_name CHAR(25), r_comment VARCHAR(152)", "PRIMARY KEY (r_regionkey)", None),
    Table(
        "nation",
        "n_nationkey INT, n_name CHAR(25), n_regionkey INT, n_comment VARCHAR(152)",
        "PRIMARY KEY (n_nationkey), KEY (n_regionkey)",
        None,
    ),
    Table(
        "supplier",
        "s_suppkey INT, s_name CHAR(25), s_address VARCHAR(40), s_nationkey INT, s_phone CHAR(15), "
        "s_acctbal DECIMAL(15,2), s_comment VARCHAR(101)",
        "PRIMARY KEY (s_suppkey), KEY (s_nationkey)",
        "s_suppkey",
    ),
    Table(
        "customer",
        "c_custkey INT, c_name VARCHAR(25), c_address VARCHAR(40), c_nationkey INT, c_phone CHAR(15), "
        "c_acctbal DECIMAL(15,2), c_mktsegment CHAR(10), c_comment VARCHAR(117)",
        "PRIMARY KEY (c_custkey), KEY (c_nationkey)",
        "c_custkey",
    ),
    Table(
        "part",
        "p_partkey INT, p_name VARCHAR(55), p_mfgr CHAR(25), p_brand CHAR(10), p_type VARCHAR(25), p_size INT, "
        "p_container CHAR(10), p_retailprice DECIMAL(15,2), p_comment VARCHAR(23)",
        "PRIMARY KEY (p_partkey)",
        "p_partkey",
    ),
    Table(
        "partsupp",
        "ps_partkey INT, ps_suppkey INT, ps_availqty INT, ps_supplycost DECIMAL(15,2), ps_comment VARCHAR(199)",
        "PRIMARY KEY (ps_partkey, ps_suppkey), KEY (ps_suppkey)",
        "ps_partkey",
    ),
    Table(
        "orders",
        "o_orderkey INT, o_custkey INT, o_orderstatus CHAR(1), o_totalprice DECIMAL(15,2), o_orderdate DATE, "
        "o_orderpriority CHAR(15), o_clerk CHAR(15), o_shippriority INT, o_comment VARCHAR(79)",
        "PRIMARY KEY (o_orderkey), KEY (o_custkey)",
        "o_orderkey",
    ),
    Table(
        "lineitem",
        "l_orderkey INT, l_partkey INT, l_suppkey INT, l_linenumber INT, l_quantity DECIMAL(15,2), "
        "l_extendedprice DECIMAL(15,2), l_discount DECIMAL(15,2), l_tax DECIMAL(15,2), l_returnflag CHAR(1), "
        "l_linestatus CHAR(1), l_shipdate DATE, l_commitdate DATE, l_receiptdate DATE, l_shipinstruct CHAR(25), "
        "l_shipmode CHAR(10), l_comment VARCHAR(44)",
        "PRIMARY KEY (l_orderkey, l_linenumber), KEY (l_partkey, l_suppkey), KEY (l_suppkey)",
        "l_orderkey",
    ),
)


def generate(folder: Path, scale: float) -> None:
    command = [os.environ["BENCH_TPCHGEN"], f"--scale-factor={SCALE_FACTOR * scale:g}", f"--output-dir={folder}", "--quiet"]
    if subprocess.run(command, check=False).returncode != 0:
        raise BenchError("tpchgen-cli failed")


def parameters(scale: float, _now: datetime) -> dict[str, object]:
    return {"q11_fraction": f"{0.0001 / (SCALE_FACTOR * scale):.10f}"}


WORKLOAD = Workload(
    "tpch", TABLES, generate, parameters, note="Derived from TPC-H, a benchmark of the TPC. These figures are not TPC results."
)
