//! A short soak test: sessions of every kind on all routers at once, while server connections are killed and
//! misbehaving clients connect.

use anyhow::ensure;
use vt_tests::{cluster::local::LocalCluster, router_soak};

const SEED: u64 = 1;
/// Long enough for a few hundred sessions. Resource growth would show only in a run of an hour.
const SECONDS: u64 = 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn no_session_sees_the_state_of_another_session() -> anyhow::Result<()> {
    super::on_a_cluster(live_together).await
}

async fn live_together(cluster: &LocalCluster) -> anyhow::Result<()> {
    let report = router_soak::run_on(cluster, SEED, SECONDS).await?;
    ensure!(report.wrong_count == 0, "{report:#?}");
    for what in [
        "session",
        "write",
        "server connection killed",
        "lock inherited",
    ] {
        ensure!(report.done.contains_key(what), "no {what}: {report:#?}");
    }
    Ok(())
}
