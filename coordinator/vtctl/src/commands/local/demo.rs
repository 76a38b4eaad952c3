//! `vtctl local demo`: starts a cluster, kills its primary under load, shards a keyspace, restores a dropped table
//! and moves shards to a second replica set.

mod cluster;
mod examples;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::{Context as _, ensure};
use serde::Serialize;

use self::{
    cluster::{DemoCluster, Failover, Sharding},
    examples::{COMMERCE, SHOP},
};
use crate::{
    failure::{Failure, Kind},
    global::{Global, named},
    local::cluster::Cluster,
    output,
    progress::Progress,
};

/// This file in a cluster's directory allows the demo to kill servers and drop tables there.
const MARKER_FILE: &str = "demo";

#[derive(Debug, clap::Args)]
#[command(after_help = "\
The cluster is kept in ${XDG_STATE_HOME:-~/.local/state}/vitrail/demo, unless --dir or VT_LOCAL_DIR names another
directory. It keeps running afterwards. Exit code 1: a step failed, or an acknowledged write was lost.")]
pub struct Arguments {
    /// The first port; all others are counted from it [default: 15000]
    #[arg(long)]
    base_port: Option<u16>,
    /// The directory that has bin/mysqld or sbin/mysqld [default: VT_MYSQL_PREFIX, ~/.cache/vitrail/mysql, PATH, /usr/sbin]
    #[arg(long, value_name = "DIR")]
    mysql_prefix: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Summary {
    dir: PathBuf,
    client_file: PathBuf,
    failovers: [Failover; 2],
    sharding: Sharding,
    restored_rows: u64,
    #[serde(rename = "move")]
    moved: Sharding,
    lost: usize,
}

impl Summary {
    fn text(&self) -> String {
        let vtctl = format!("vtctl --dir {}", self.dir.display());
        let client_file = self.client_file.display();
        let commands = output::list(&[
            (
                "connect",
                format!("mysql --defaults-extra-file={client_file} commerce"),
            ),
            ("status", format!("{vtctl} status")),
            ("console", format!("{vtctl} console")),
            ("remove", format!("{vtctl} local down --purge")),
        ]);
        let acknowledged: usize = self.failovers.iter().map(|it| it.acknowledged).sum();
        let acknowledged = acknowledged + self.sharding.acknowledged + self.moved.acknowledged;
        format!(
            "\nThe cluster keeps running:\n{commands}\n\n2 failovers, {acknowledged} writes acknowledged, {} writes lost",
            self.lost
        )
    }
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let dir = directory(global)?;
    let start = DemoCluster::start(&dir, arguments.base_port, arguments.mysql_prefix.as_deref());
    let mut demo = step(
        "1. Start three coordinators, and three MySQL servers with their agents",
        start,
    )
    .await?;
    crate::disk::write(&dir.join(MARKER_FILE), 0o644, "")?;
    result(&format!(
        "{} is the primary, with two semi-sync replicas",
        demo.primary().await?
    ));

    let loaded = step(
        "2. Create the keyspace `commerce`, and query it through each router",
        async {
            COMMERCE.load(&demo).await?;
            demo.count_at_each_router("commerce", "corder JOIN customer USING (customer_id)")
                .await
        },
    );
    result(&format!(
        "each router finds {} orders with their customers",
        loaded.await?
    ));
    let title = "3. Kill the primary's mysqld (kill -9) while twelve clients write";
    let unsharded = step(title, demo.kill_primary("commerce")).await?;
    result(&unsharded.text());

    let sharding = fill_and_shard(&demo).await?;
    let title = "6. Kill the new primary while twelve clients write into the shards";
    let sharded = step(title, demo.kill_primary("shop")).await?;
    result(&sharded.text());

    let restored_rows = back_up_and_restore(&demo).await?;
    let title = "9. Add a replica set, and move 8 shards there (vtctl shard move) while three clients write";
    let moved = step(title, demo.grow("shop")).await?;
    result(&moved.text());

    let summary = Summary {
        client_file: demo.cluster.client_file(),
        dir,
        lost: unsharded.lost + sharding.lost + sharded.lost + moved.lost,
        moved,
        sharding,
        failovers: [unsharded, sharded],
        restored_rows,
    };
    output::print(global.output, &summary, Summary::text)?;
    ensure!(
        summary.lost == 0,
        "{} acknowledged writes were lost",
        summary.lost
    );
    Ok(())
}

async fn back_up_and_restore(demo: &DemoCluster) -> anyhow::Result<u64> {
    step("7. Take an encrypted backup", back_up(demo)).await?;
    result("the backup is complete, and has passed a test restore");
    let began = Instant::now();
    let title = "8. Add an order, DROP TABLE corder, and restore the table";
    let restored_rows = step(title, drop_and_restore(demo)).await?;
    result(&format!(
        "all {restored_rows} orders are back after {} s, also the one added after the backup",
        began.elapsed().as_secs()
    ));
    Ok(restored_rows)
}

async fn fill_and_shard(demo: &DemoCluster) -> anyhow::Result<Sharding> {
    const JOIN: &str = "orders JOIN customer ON customer.id = customer_id";
    let title = "4. Create the unsharded keyspace `shop`, and fill it";
    step(title, SHOP.load(demo)).await?;
    let before = demo.count_at_each_router("shop", JOIN).await?;
    result(&format!("each router finds {before} orders"));
    let title = "5. Divide `shop` into 16 shards (vtctl keyspace shard) while three clients write";
    let sharding = step(title, demo.shard("shop", &examples::sharded_shop()?)).await?;
    let after = demo.count_at_each_router("shop", JOIN).await?;
    ensure!(
        after == before,
        "the shards have {after} of {before} orders"
    );
    result(&sharding.text());
    Ok(sharding)
}

/// The demo has a directory of its own, and never touches a cluster that somebody made for other purposes.
fn directory(global: &Global) -> anyhow::Result<PathBuf> {
    let dir = global.local_dir()?;
    if named(global.dir.as_ref(), "VT_LOCAL_DIR").is_none() {
        return Ok(dir.with_file_name("demo"));
    }
    refuse_other_cluster(&dir)?;
    Ok(dir)
}

fn refuse_other_cluster(dir: &Path) -> anyhow::Result<()> {
    if Cluster::load(dir)?.is_none() || dir.join(MARKER_FILE).is_file() {
        return Ok(());
    }
    let message = format!(
        "{} has a cluster that is not the demo's, and the demo kills servers and drops a table",
        dir.display()
    );
    let next =
        "name a new directory with --dir, or remove that cluster with `vtctl local down --purge`";
    Err(Failure::new(Kind::Refused, message).next(next).into())
}

/// Steps go to stderr, like all progress, so that stdout can be JSON.
async fn step<T>(title: &str, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let progress = Progress::start(title);
    let outcome = Box::pin(work).await;
    progress.keep();
    outcome
}

fn result(text: &str) {
    output::note(&format!("   {text}"));
}

async fn back_up(demo: &DemoCluster) -> anyhow::Result<()> {
    let store = demo.path("backups")?;
    let key = demo.path("config/backup.key")?;
    crate::disk::make_dir(store.as_ref())?;
    if !Path::new(&key).exists() {
        demo.vtctl(&["backup", "key", "new", &key]).await?;
    }
    // An operator types a backup key's last characters to prove it was saved. The demo reads them from the file.
    let text = fs::read_to_string(&key).with_context(|| format!("cannot read {key}"))?;
    let text = text.trim_end();
    let end = text.get(text.len().saturating_sub(8)..).unwrap_or_default();
    demo.vtctl(&[
        "store",
        "add",
        "demo",
        &store,
        "--key-file",
        &key,
        "--confirm",
        end,
    ])
    .await?;
    demo.vtctl(&["backup", "create", "main"]).await.map(drop)
}

/// Drops a table and restores it from the backup. Returns its number of rows, which is the same before and after.
async fn drop_and_restore(demo: &DemoCluster) -> anyhow::Result<u64> {
    const DROP: &str = "DROP TABLE corder";
    let order = "INSERT INTO corder (customer_id, sku, price_cents) VALUES (3, 'LEAD-6', 950)";
    demo.execute("commerce", order).await?;
    let before = demo.count_at_each_router("commerce", "corder").await?;
    demo.execute("commerce", DROP).await?;
    let rescue = format!("rescue_{}", chrono::Utc::now().timestamp());
    demo.vtctl(&[
        "restore",
        "table",
        "commerce.corder",
        "--as",
        &rescue,
        "--find",
        DROP,
    ])
    .await?;
    demo.execute(
        "commerce",
        &format!("RENAME TABLE {rescue}.corder TO commerce.corder"),
    )
    .await?;
    demo.vtctl(&["keyspace", "delete", &rescue]).await?;
    let after = demo.count_at_each_router("commerce", "corder").await?;
    ensure!(
        after == before,
        "only {after} of {before} orders were restored"
    );
    Ok(after)
}
