//! Compiles the .proto files without protoc, and their descriptors for reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message;

const FILES: &[&str] = &[
    "topology.proto",
    "follow.proto",
    "tasks.proto",
    "backups.proto",
    "workflows.proto",
    "certificates.proto",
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

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(FILES, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("vitrail.v1.bin"), descriptors.encode_to_vec())?;
    let rpc = env::var_os("CARGO_FEATURE_RPC").is_some();
    tonic_prost_build::configure()
        .build_client(rpc)
        .build_server(rpc)
        .codec_path("crate::codec::Codec")
        // Their hashes and tickets are for no log.
        .skip_debug([
            "Follow",
            "PageRequest",
            "User",
            "CreateUserRequest",
            "ChangeUserRequest",
        ])
        // One encoding of a change is sent to every subscriber.
        .bytes(".vitrail.v1.RecordsUpdate.changes")
        // Encoded once and shared by all who watch.
        .bytes(".vitrail.v1.RoutingUpdate")
        // Rare and large: they would enlarge every report and desired state.
        .boxed(".vitrail.v1.Report.tasks")
        .boxed(".vitrail.v1.Report.lock_queue")
        .boxed(".vitrail.v1.Desired.tasks")
        .boxed(".vitrail.v1.Desired.workflows")
        .boxed(".vitrail.v1.Report.workflows")
        .boxed(".vitrail.v1.Desired.follow")
        .boxed(".vitrail.v1.SessionAnswer.inspection")
        .boxed(".vitrail.v1.AgentMessage.answer")
        .boxed(".vitrail.v1.CoordinatorMessage.request")
        .compile_fds(descriptors)?;
    Ok(())
}
