//! `vtctl replica-set delete`: removes a replica set from the topology.

use serde::Serialize;
use vt_proto::wire::DeleteReplicaSetRequest;

use crate::{
    client::{AdminClient, Client, request_id},
    global::Global,
    output,
};

#[derive(Serialize)]
struct Deleted {
    revision: u64,
    replica_set: String,
}

pub async fn run(replica_set: String, client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let request = DeleteReplicaSetRequest {
        replica_set: replica_set.clone(),
        request_id: request_id(),
    };
    let written = client.call(request, AdminClient::delete_replica_set);
    let revision = written.await?.revision;
    output::print(
        global.output,
        &Deleted {
            revision,
            replica_set,
        },
        |it| {
            format!(
                "replica set {} is deleted; any backups of it are kept: see `vtctl backup list`",
                it.replica_set
            )
        },
    )
}
