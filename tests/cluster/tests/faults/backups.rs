//! Faults of the backup store.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};
use tokio::time::sleep;

use super::{Done, Stage};

/// Ensures that there is a store with a verified backup, and returns its folder.
async fn store(stage: &Stage) -> anyhow::Result<PathBuf> {
    let folder = stage.cluster.dir().join("store");
    if !folder.exists() {
        fs::create_dir(&folder)?;
        stage
            .vtctl(&format!(
                "store add main {} --no-encryption",
                folder.display()
            ))
            .await?;
        stage.vtctl("backup schedule main --every 0s").await?;
        stage.vtctl("backup create main").await?;
    }
    Ok(folder)
}

/// Makes the leader scan the store now, by changing the retention rules. Otherwise it does so every ten minutes.
async fn look_now(stage: &Stage, weeks: u32) -> Done {
    stage
        .vtctl(&format!("backup schedule main --keep-weekly {weeks}"))
        .await
        .map(drop)
}

pub async fn slow_restore(stage: &mut Stage) -> Done {
    store(stage).await?;
    stage.vtctl("backup schedule main --rto 1s").await?;
    let told = stage.is_told().await;
    stage.vtctl("backup schedule main --rto 0s").await?;
    told
}

pub async fn store_away(stage: &mut Stage) -> Done {
    let folder = store(stage).await?;
    let aside = folder.with_extension("aside");
    fs::rename(&folder, &aside)?;
    fs::write(&folder, "")?;
    look_now(stage, 1).await?;
    stage.vtctl("backup create main --no-wait").await?;
    let told = stage.is_told().await;
    fs::remove_file(&folder)?;
    fs::rename(&aside, &folder)?;
    stage.vtctl("backup create main").await?;
    told
}

pub async fn segments_removed(stage: &mut Stage) -> Done {
    let folder = store(stage).await?;
    // Write for some seconds to archive binlog segments (one per second) that are newer than the last backup.
    for _ in 0..8 {
        stage.sql("INSERT INTO t VALUES ()").await?;
        sleep(Duration::from_secs(1)).await;
    }
    let (mut folders, mut segments) = (vec![folder], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            match path.is_dir() {
                true => folders.push(path),
                false if folder.parent().context("a parent")?.ends_with("log") => {
                    segments.push(path)
                }
                false => {}
            }
        }
    }
    segments.sort();
    ensure!(segments.len() > 2, "{segments:?}");
    fs::remove_file(&segments[segments.len() - 3])?;
    look_now(stage, 2).await?;
    let told = stage.is_told().await;
    stage.vtctl("backup create main").await?;
    told
}
