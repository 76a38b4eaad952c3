//! The tables behind the import rules: declared layers, folders that must have no import cycle,
//! and the known exceptions. A crate needs no entry here to be checked for cycles.

/// The declared order of the modules in a folder.
pub struct Layers {
    /// A crate's `src`, or a folder below it.
    pub source: &'static str,
    /// The layers, from the top down. A module may import only from later groups, not from its own.
    pub groups: &'static [&'static [&'static str]],
}

/// Folders whose modules must have no import cycle, in addition to every crate's `src`.
pub const ACYCLIC_FOLDERS: &[&str] = &["agent/planner/src/sharding"];

/// Crates whose root file both defines the state that all modules share and starts those modules. In these crates,
/// importing the root does not count as a cycle.
pub const SHARED_ROOTS: &[&str] = &["agent/router/src"];

/// Imports that close a cycle and are tolerated, as folder, importing module and imported module.
/// An entry must be removed when its import is gone.
pub const TOLERATED_IMPORTS: &[(&str, &str, &str)] = &[
    // `Store` caches its `Catalog`, which is built by reading the store.
    ("proto/store/src", "store", "catalog"),
    // `vtctl completions` is a command that describes the whole command line.
    ("coordinator/vtctl/src", "commands", "lib"),
];

pub const LAYERS: &[Layers] = &[
    Layers {
        source: "coordinator/src",
        groups: &[
            &["app"],
            &["http"],
            &["console"],
            &["api", "relay"],
            &["monitor"],
            &["restore", "stores"],
            &["node"],
            &["routing_feed", "raft", "storage", "first_start"],
            &["logging"],
            &["config", "metrics", "dial", "panics"],
        ],
    },
    Layers {
        source: "proto/tls/src",
        groups: &[
            &["dial"],
            &["listen"],
            &["live", "ticket"],
            &["files"],
            &["trust"],
            &["role", "metrics"],
        ],
    },
    Layers {
        source: "coordinator/core/src",
        groups: &[
            &["findings"],
            &["consensus"],
            &["controller"],
            &["intent"],
            &["publish"],
            &["backup"],
            &["failover", "schema", "notices", "workflow"],
            &["health"],
            &["event", "effect"],
            &["log"],
            &["timing"],
        ],
    },
    Layers {
        source: "coordinator/core/src/log",
        groups: &[
            &["checks"],
            &[
                "apply",
                "codec",
                "set_members",
                "pending_schema",
                "vschema",
                "moves",
            ],
            &["state"],
            &["requests", "command"],
            &["refusal"],
            &["records"],
            &["format", "audit"],
        ],
    },
    Layers {
        source: "coordinator/core/src/workflow",
        groups: &[
            &["records", "routes", "history", "view"],
            &["kinds"],
            &["renames", "handover", "layouts"],
            &["lost"],
            &["situation"],
        ],
    },
    Layers {
        source: "agent/workflow/src",
        groups: &[
            &["kinds", "way_back"],
            &["apply", "replicas"],
            &["frame"],
            &["plan"],
            &["error"],
        ],
    },
    Layers {
        source: "agent/src",
        groups: &[
            &["app"],
            &["http"],
            &["requests"],
            &["task", "recovery", "row_check"],
            &["supervisor"],
            &["tasks"],
            &["replication"],
            &["mysqld"],
            &["uplink", "state_file"],
            &["guard", "disk_writes"],
            &["config", "metrics"],
        ],
    },
    Layers {
        source: "agent/router/src",
        groups: &[
            &["listener"],
            &["session"],
            &["local"],
            &["execute", "stream", "rewrite"],
            &["transaction", "account", "definitions", "admission"],
            &["backend"],
            &["analysis", "catalog"],
            &["rights"],
            &["state"],
            &["pool"],
            &["overload"],
            &["net", "observe"],
            &[
                "error",
                "topology",
                "users",
                "archive",
                "elsewhere",
                "spans",
            ],
        ],
    },
    Layers {
        source: "agent/planner/src/sharding",
        groups: &[
            &["scatter_template"],
            &["prepare", "template", "rules", "chosen_shard"],
            &["pass_loop"],
            &["passes"],
            &["keys"],
            &["dml"],
            &["select"],
            &["route"],
            &["lookup"],
            &["table"],
            &["sql"],
            &["context"],
            &["plan"],
            &["catalog"],
            &["refusal"],
            &["limits"],
        ],
    },
];
