//! Compiles the .proto files without protoc, and their descriptors for reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message;
use tonic_prost_build::Builder;

const FILES: &[&str] = &[
    "topology.proto",
    "follow.proto",
    "tasks.proto",
    "backups.proto",
    "workflows.proto",
    "certificates.proto",
    "overload.proto",
    "cells.proto",
    "regions.proto",
    "records.proto",
    "agent.proto",
    "routing.proto",
    "inspection.proto",
    "requests.proto",
    "router.proto",
    "admin.proto",
    "oncall.proto",
    "maintenance.proto",
    "raft.proto",
    "storage.proto",
];

/// Protobuf messages that vtctl prints as JSON unconverted, so their fields and field order are a public interface. The
/// test in `coordinator/vtctl/tests/json` checks both.
const PRINTED: &str = "CellView ClusterView ConnectedCertificate CoordinatorView Count Evidence Finding \
    KeptPart ListCertificatesResponse LossPreview LostTransactions ReleasedTablet ReplicaSetLoss TableDifference TaskProblem \
    TendStoreResponse TornCommit TornCommits";
/// Protobuf messages that vtctl both prints unconverted and parses from files.
const PRINTED_AND_READ: &str = "CellPolicy FinishedEpoch Hold PreferredCell QueryRule RestoreFacts Revocation RoutingRule RoutingRules Store";
const NULL_IF_EMPTY: &str = r#"serialize_with = "null_if_empty""#;
const SERDE_FIELDS: &[(&str, &str)] = &[
    ("Finding.replica_set", NULL_IF_EMPTY),
    ("LostTransactions.cut_at", NULL_IF_EMPTY),
    (
        "Revocation.link_ends_unix_ms",
        r#"skip_serializing_if = "Option::is_none""#,
    ),
    ("RoutingRules.rules", "default"),
    // Accept camelCase too, because Vitess writes routing rules in both snake_case and camelCase.
    ("RoutingRule.from_table", r#"alias = "fromTable""#),
    ("RoutingRule.to_tables", r#"default, alias = "toTables""#),
];

fn with_serde(mut builder: Builder) -> Builder {
    let path = |name| format!(".vitrail.v1.{name}");
    for name in PRINTED.split(' ') {
        builder = builder.message_attribute(path(name), "#[derive(serde::Serialize)]");
    }
    for name in PRINTED_AND_READ.split(' ') {
        let derive =
            "#[derive(serde::Serialize, serde::Deserialize)] #[serde(deny_unknown_fields)]";
        builder = builder.message_attribute(path(name), derive);
    }
    for (name, options) in SERDE_FIELDS {
        builder = builder.field_attribute(path(name), format!("#[serde({options})]"));
    }
    builder
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(FILES, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("vitrail.v1.bin"), descriptors.encode_to_vec())?;
    let rpc = env::var_os("CARGO_FEATURE_RPC").is_some();
    with_serde(tonic_prost_build::configure())
        // A retry of a request must have the same checksum.
        .btree_map(".vitrail.v1.ApplyVschemaRequest.tables")
        .build_client(rpc)
        .build_server(rpc)
        .codec_path("crate::codec::Codec")
        // These messages contain hashes and tickets, which must not appear in logs.
        .skip_debug([
            "Follow",
            "PageRequest",
            "User",
            "CreateUserRequest",
            "ChangeUserRequest",
        ])
        // Use `Bytes`, so that a change is encoded once and shared by all subscribers.
        .bytes(".vitrail.v1.RecordsUpdate.changes")
        // Encoded once and shared by all subscribers.
        .bytes(".vitrail.v1.RoutingUpdate")
        // These fields are rare and large. Without boxing they would enlarge every report and desired state.
        .boxed(".vitrail.v1.Report.tasks")
        .boxed(".vitrail.v1.Report.lock_queue")
        .boxed(".vitrail.v1.Desired.tasks")
        .boxed(".vitrail.v1.Desired.workflows")
        .boxed(".vitrail.v1.Report.workflows")
        .boxed(".vitrail.v1.Desired.follow")
        .boxed(".vitrail.v1.AgentAnswer.inspection")
        .boxed(".vitrail.v1.AgentMessage.answer")
        .boxed(".vitrail.v1.CoordinatorMessage.request")
        .compile_fds(descriptors)?;
    Ok(())
}
