//! Handles the leader's requests that read this tablet's binary logs, for a forced move to another region.

use std::sync::Arc;

use tokio::task::spawn_blocking;
use vt_proto::{
    gtid::GtidSet,
    wire::{CommitSteps, FindKeptEnd, KeptEnd, ReadCommitSteps, SaveLost},
};

use super::queue::Queue;
use crate::mysqld::{Layout, rewind::forced_move};

pub struct Binlogs {
    layout: Arc<Layout>,
    queue: Queue,
}

impl Binlogs {
    pub fn new(layout: Layout) -> Self {
        let (layout, queue) = (Arc::new(layout), Queue::for_operator());
        Self { layout, queue }
    }

    pub async fn kept_end(&self, asked: &FindKeptEnd) -> Result<KeptEnd, String> {
        let kept = gtids(&asked.kept_gtids)?;
        self.on_disk(move |it| forced_move::kept_end(&it.mysql_dir, &kept))
            .await
    }

    pub async fn commit_steps(&self, asked: &ReadCommitSteps) -> Result<CommitSteps, String> {
        let asked = asked.clone();
        self.on_disk(move |it| forced_move::commit_steps(&it.mysql_dir, &asked))
            .await
    }

    pub async fn save_lost(&self, asked: &SaveLost) -> Result<String, String> {
        let (kept, epoch) = (gtids(&asked.kept_gtids)?, asked.epoch);
        let save = move |it: &Layout| {
            forced_move::save_lost((&it.mysql_dir, &it.lost_dir()), &kept, epoch)
        };
        Ok(self.on_disk(save).await?.to_string())
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Layout) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let layout = self.layout.clone();
        let working = async move {
            let done = spawn_blocking(move || work(&layout)).await;
            done.map_err(|it| it.to_string())?
                .map_err(|it| format!("{it:#}"))
        };
        self.queue.run(working).await
    }
}

fn gtids(text: &str) -> Result<GtidSet, String> {
    text.parse().map_err(|error| format!("kept_gtids: {error}"))
}
