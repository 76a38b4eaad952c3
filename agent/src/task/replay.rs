//! Sends archived transactions to the agent, for a client of its router.

use std::io;

use tokio::{net::UnixStream, sync::Mutex};
use vt_backup::BackupError;
use vt_proto::wire::{Replay, ReplayPart};
use vt_store::{Store, StoreError};

use super::work::Work;
use crate::tasks::frames;

const PART_BYTES: usize = 1 << 20;
/// Permanent errors: the store has answered, but cannot supply the transactions.
const LASTING: [&str; 3] = ["restore.unreachable", "store.missing", "store.damaged"];

pub(super) async fn serve(work: &Work, order: &Replay, line: UnixStream) -> io::Result<()> {
    let line = Mutex::new(line);
    let mut last = ReplayPart::default();
    if let Err(error) = play(work, order, &line).await {
        let code = error.downcast_ref().map(BackupError::code);
        let code = code.or(error.downcast_ref().map(StoreError::code));
        last.problem = error.to_string();
        last.lasts = code.is_some_and(|it| LASTING.contains(&it));
    }
    frames::send(&mut line.into_inner(), &last).await
}

async fn play(work: &Work, order: &Replay, line: &Mutex<UnixStream>) -> anyhow::Result<()> {
    let store = Store::open(&work.store_config(), Some(&work.cluster_id)).await?;
    let (have, wanted) = (order.have.parse()?, order.wanted.parse()?);
    let send = |events: Vec<u8>| async move {
        for events in events.chunks(PART_BYTES) {
            let part = ReplayPart {
                events: events.to_vec(),
                ..ReplayPart::default()
            };
            frames::send(&mut *line.lock().await, &part).await?;
        }
        Ok(())
    };
    Ok(vt_backup::replay(&store, &order.replica_set, (&have, &wanted), send).await?)
}
