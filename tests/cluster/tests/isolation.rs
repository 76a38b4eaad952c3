//! Sessions that write at the same time get what one MySQL server gives them.

use anyhow::{Context as _, ensure};
use mysql_async::Opts;
use serde::Deserialize;
use vt_judge::interleave::{self, Keyspaces, Wish};
use vt_kit::Mysqld;
use vt_tests::cluster::{
    local::{LocalCluster, REPLICA_SET, SECOND_SET, Shape},
    shared::on_own_cluster,
};

use super::sharding::{apply, create};

/// The replica sets of each keyspace that schedules are played on. They mostly wait, so several are played at once.
const LAYOUTS: [&[&str]; 4] = [
    &[REPLICA_SET, SECOND_SET],
    &[REPLICA_SET, SECOND_SET],
    &[SECOND_SET, REPLICA_SET],
    &[SECOND_SET],
];

/// The number in an environment variable.
pub fn setting(name: &str, default: u64) -> anyhow::Result<u64> {
    std::env::var(name).map_or(Ok(default), |it| it.parse().context(name.to_owned()))
}

pub async fn primary_of(cluster: &LocalCluster, set: &str) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct Shown {
        primary: String,
    }
    let shown: Shown = cluster.json(&["replica-set", "show", set]).await?;
    Ok(shown.primary)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=interleavings"]
async fn interleaved_sessions_get_what_one_server_gives() -> anyhow::Result<()> {
    on_own_cluster(Shape::TwoSets, interleavings).await
}

async fn interleavings(cluster: &LocalCluster) -> anyhow::Result<()> {
    let mut keyspaces = Vec::new();
    for (number, sets) in LAYOUTS.iter().enumerate() {
        let (sharded, office) = (format!("woven{number}"), format!("office{number}"));
        let unsharded = ["keyspace", "create", &office, "--replica-set", sets[0]];
        cluster.vtctl(&unsharded).await?;
        apply(cluster, &office, interleave::OFFICE_VSCHEMA).await?;
        create(cluster, &sharded, sets, &interleave::vschema(&office)).await?;
        let mut primaries = Vec::new();
        for set in *sets {
            primaries.push(cluster.admin(&primary_of(cluster, set).await?, "mysql")?);
        }
        keyspaces.push(Keyspaces {
            sharded,
            office,
            primaries,
        });
    }
    let plain = Mysqld::start(&["--skip-log-bin", "--performance-schema=ON"]).await?;
    let routers = cluster.routers().await?;
    let (first, count) = (setting("VT_JUDGE_SEED", 1)?, setting("VT_SCHEDULES", 400)?);
    let report = interleave::compare(Wish {
        routers: routers.iter().map(|it| it.options(None)).collect(),
        plain: Opts::from(plain.root_options()),
        keyspaces,
        seeds: first..first + count,
    })
    .await?;
    println!("{report}");
    let has_met = report.waits * 10 > report.schedules;
    ensure!(
        report.wrong == 0
            && has_met
            && report.missed_passes().is_empty()
            && report.extra_errors * 100 < report.schedules
            && report.refused * 100 < report.statements,
        "{report}"
    );
    Ok(())
}
