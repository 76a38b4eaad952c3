//! The cluster scenarios that `make test` runs, in name order so that each cluster layout is started only once. Add a
//! new scenario here if it takes seconds, and to a long suite otherwise.

use std::time::Duration;

use tokio::process::Command;
use vt_kit::root;
use vt_tests::cluster::{
    local::{LocalCluster, Shape},
    shared::on_shared_cluster,
};

use super::{
    backups, create_keyspace, defaults, demo, failover, one_database, overload, policy, races,
    references, router_tls, sharded_changes, sharded_keys, sharding, succeeds, users,
};

/// It is long, because the first run downloads Python packages.
const PYTHON_TIMEOUT: Duration = Duration::from_secs(280);

/// Defines one test for each scenario.
macro_rules! scenarios {
    ($play:ident: $($name:ident => $scenario:expr,)*) => {
        $(
            #[tokio::test(flavor = "multi_thread")]
            async fn $name() -> anyhow::Result<()> {
                $play($scenario).await
            }
        )*
    };
}

/// Each sample is a cluster of its own.
#[tokio::test]
async fn every_release_has_stored_what_today_opens_whole() -> anyhow::Result<()> {
    let mut open = Command::new("../scripts/python");
    let said = succeeds(open.args(["cluster.releases", "open"]), PYTHON_TIMEOUT).await?;
    let releases = std::fs::read_to_string(root().join("docs/reference/releases.md"))?;
    for row in releases
        .lines()
        .filter(|it| it.starts_with("| 0.") && !it.contains("`main`"))
    {
        let release = row.split(' ').nth(1).unwrap_or_default();
        anyhow::ensure!(said.contains(release), "{release} has no sample: {said}");
    }
    Ok(())
}

mod one_set {
    use super::*;

    async fn play(
        scenario: impl AsyncFnOnce(&LocalCluster) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        on_shared_cluster(Shape::OneSet, async |cluster| {
            create_keyspace(cluster).await?;
            scenario(cluster).await
        })
        .await
    }

    scenarios! { play:
        a_cluster_comes_up_and_stays_up => failover::come_up,
        a_block_holds_for_a_prepared_statement_on_every_router => overload::block_a_prepared_statement,
        a_dead_host_of_the_primary_is_replaced_and_returns => failover::kill_host,
        a_dropped_table_comes_back_with_the_writes_of_two_epochs => backups::restore_a_dropped_table,
        a_failover_outlives_the_coordinator_that_leads_it => failover::kill_leader,
        a_killed_mysqld_of_the_primary_is_replaced => failover::kill_primary,
        a_policy_changes_under_load_and_holds_after_a_failover => policy::change_the_policy,
        agents_restart_under_open_transactions => overload::restart_agents,
        clients_do_not_notice_a_planned_switchover => failover::switch_over,
        four_shards_answer_as_one_server => sharding::answers_as_one_server,
        killed_agents_leave_mysqld_alone => failover::kill_agents,
        leadership_is_transferred_although_its_first_message_is_lost => failover::kill_next_leader,
        queries_go_on_without_coordinators => failover::kill_coordinators,
        the_demo_refuses_a_cluster_that_is_not_its_own => demo::refuses_another_cluster,
        users_are_created_changed_and_dropped_under_their_sessions => users::come_and_go,
        vtctl_verifies_routers => router_tls::vtctl_verifies_routers,
    }
}

mod two_sets {
    use super::*;

    async fn play(
        scenario: impl AsyncFnOnce(&LocalCluster) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        on_shared_cluster(Shape::TwoSets, scenario).await
    }

    /// Plays scenarios of `tests/cluster/scenarios`, by a part of their names.
    async fn python(cluster: &LocalCluster, names: &[&str]) -> anyhow::Result<()> {
        let mut run = Command::new("./run");
        let run = run.arg("--cluster").arg(cluster.dir()).args(names);
        succeeds(run, PYTHON_TIMEOUT).await.map(drop)
    }

    scenarios! { play:
        a_sharded_keyspace_behaves_as_one_database => one_database::behaves_as_one_database,
        a_sharded_keyspace_lies_on_two_replica_sets => sharding::lies_on_two_sets,
        a_sharded_keyspace_stays_right_through_a_failover => sharded_changes::stays_right,
        no_read_sees_a_part_of_a_transaction => async |it| python(it, &["no_way_to_read_sees"]).await,
        a_tenant_cannot_reach_the_data_of_another => async |it| python(it, &["a_tenant_can_neither"]).await,
        commits_on_two_replica_sets_are_atomic => async |it| python(it, &["every_way_to_commit"]).await,
        copies_of_reference_tables_are_compared_and_repaired => references::are_compared_and_repaired,
        default_settings_are_safe => defaults::are_safe,
        every_column_type_survives_an_online_alter_and_a_sharding => async |it| python(it, &["every_column_type_survives"]).await,
        every_kind_of_table_moves_there_and_back => async |it| python(it, &["every_type_and_kind_of_table"]).await,
        keys_hold_over_two_replica_sets => sharded_keys::keys_hold,
        races_within_a_statement_end_as_on_one_server => races::end_as_on_one_server,
        generated_ddl_keeps_every_row_findable => sharded_changes::generated_changes,
        generated_statements_answer_as_on_one_server => sharding::generated_statements,
    }
}
