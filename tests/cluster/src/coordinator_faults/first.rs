//! Prepares the coordinators for the test clients: waits for a leader, registers a tablet to create a replica set, and
//! creates a keyspace on it.

use std::time::{Duration, Instant};

use anyhow::bail;
use tokio_stream::{StreamExt, once, pending};
use tonic::{Code, Status};
use vt_proto::wire::{self, agent_uplink_client::AgentUplinkClient};
use vt_sim::report::first_report;

use super::{
    MEMBERS,
    register::{KEYSPACE, Register},
};

const REPLICA_SET: &str = "main";
/// The pause between two attempts.
const AGAIN: Duration = Duration::from_millis(100);
/// How long one attempt may take.
const ATTEMPT: Duration = Duration::from_secs(2);

/// Tries the members in turn until the keyspace has been created.
pub async fn prepare(agent: &Register, operator: &Register, limit: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    for member in (0..MEMBERS).cycle() {
        let attempt = tokio::time::timeout(ATTEMPT, make_keyspace(agent, operator, member));
        match attempt.await {
            Ok(Ok(())) => return Ok(()),
            last if Instant::now() > deadline => bail!("no member makes a keyspace: {last:?}"),
            _ => tokio::time::sleep(AGAIN).await,
        }
    }
    Ok(())
}

async fn make_keyspace(agent: &Register, operator: &Register, member: usize) -> Result<(), Status> {
    let message = wire::AgentMessage {
        cluster_id: String::new(),
        report: Some(first_report(REPLICA_SET).into()),
        ..Default::default()
    };
    let mut uplink = AgentUplinkClient::new(agent.channel(member));
    // Append a stream that never ends, so that the request stays open until the coordinator answers.
    let reports = once(message).chain(pending());
    let mut answers = uplink.attach(reports).await?.into_inner();
    if answers.message().await?.is_none() {
        return Err(Status::unavailable("the stream has ended"));
    }
    let request = wire::CreateKeyspaceRequest {
        name: KEYSPACE.to_owned(),
        replica_set: REPLICA_SET.to_owned(),
        // No request id: a refusal is cached under its id, and would be returned to every retry.
        request_id: String::new(),
        ..Default::default()
    };
    match operator.admin(member).create_keyspace(request).await {
        Err(refused) if refused.code() != Code::AlreadyExists => Err(refused),
        _ => Ok(()),
    }
}
