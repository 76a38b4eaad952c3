//! `vtctl local status`: shows the processes and replica sets of a local cluster.

use std::time::Duration;

use super::{existing, overview::Overview};
use crate::{
    client::Client,
    commands::status::add_findings,
    failure::{Failure, Kind},
    fetch::fetch_sets,
    global::Global,
    local::cluster::MemberKind,
    output,
};

/// A short timeout: the processes are shown even if the coordinators have no leader.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

pub async fn run(global: &Global) -> anyhow::Result<()> {
    let cluster = existing(&global.local_dir()?)?;
    let mut overview = Overview::of(&cluster).await?;
    let mut client = Client::new(
        cluster.coordinator_addresses(),
        cluster.operator_tls(),
        global.timeout_or(QUERY_TIMEOUT),
    );
    match fetch_sets(&mut client, "").await {
        Ok(mut sets) => {
            let own = cluster.settings.all_sets();
            let own = Vec::from_iter(own.into_iter().map(|it| it.to_string()));
            sets.retain(|it| own.contains(&it.name));
            sets.sort_by_key(|it| own.iter().position(|name| *name == it.name));
            // The processes of a deleted replica set are meant to be down.
            let is_deleted =
                |name: &String| !sets.is_empty() && sets.iter().all(|it| it.name != *name);
            for member in cluster.agents() {
                if matches!(&member.kind, MemberKind::Agent { replica_set, .. } if is_deleted(replica_set))
                {
                    overview
                        .processes
                        .retain(|it| it.name != member.name || it.pid.is_some());
                }
            }
            let tablets = usize::from(cluster.settings.tablets);
            let missing = sets.iter().find_map(|it| it.missing(tablets));
            add_findings(&mut client, &mut sets).await;
            overview = overview.with_sets(sets);
            overview.missing = missing;
        }
        Err(failure) => overview.missing = Some(failure.message),
    }
    output::print(global.output, &overview, Overview::text)?;
    if overview.whole() {
        return Ok(());
    }
    Err(Failure::new(Kind::Failed, "the local cluster is not healthy")
        .next("`vtctl local up` starts the stopped processes; the logs are in the cluster's `log` directory")
        .into())
}
