//! Fetches tablets and replica sets from the coordinators, for the commands and the import.

use vt_proto::wire::{ListReplicaSetsRequest, ListTabletsRequest};

use crate::{
    client::{AdminClient, Client},
    failure::{Failure, Kind},
    views::{replica_set::ReplicaSet, tablet::Tablet},
};

/// Fetches the tablet with this alias, or all tablets if `alias` is empty.
pub async fn fetch_tablets(client: &mut Client, alias: String) -> Result<Vec<Tablet>, Failure> {
    let request = ListTabletsRequest {
        stale: false,
        alias,
    };
    let answer = client.call(request, AdminClient::list_tablets).await?;
    Ok(answer.tablets.into_iter().map(Tablet::from).collect())
}

/// Fetches the replica set with this name, or all replica sets if `name` is empty.
pub async fn fetch_sets(client: &mut Client, name: &str) -> Result<Vec<ReplicaSet>, Failure> {
    let request = ListReplicaSetsRequest {
        stale: false,
        name: name.to_owned(),
    };
    let answer = client.call(request, AdminClient::list_replica_sets).await?;
    Ok(answer
        .replica_sets
        .into_iter()
        .map(ReplicaSet::from)
        .collect())
}

pub async fn fetch_set(client: &mut Client, name: &str) -> Result<ReplicaSet, Failure> {
    let sets = fetch_sets(client, name).await?;
    sets.into_iter()
        .find(|set| set.name == name)
        .ok_or_else(|| {
            Failure::new(Kind::NotFound, format!("there is no replica set {name}"))
                .next("`vtctl replica-set list` shows all replica sets")
        })
}
