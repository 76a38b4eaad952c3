//! `vtctl local status`: shows the processes and replica sets of a local cluster.

use std::time::Duration;

use super::{existing, overview::Overview, up};
use crate::{
    client::Client,
    commands::status::add_findings,
    failure::{Failure, Kind},
    global::Global,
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
    match up::sets(&cluster, &mut client).await {
        Ok((mut sets, missing)) => {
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
