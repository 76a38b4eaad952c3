//! Copies neighbouring ranges of a table at once, each worker on connections of its own, for a short time.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::sync::Mutex;

use crate::error::{Error, Result};
use crate::plan::{key::RowKey, throttle::ChunkSize};

/// No range is begun later in a round. Changed rows, a new pace and a lagging replica must wait for its end.
pub const ROUND: Duration = Duration::from_millis(400);
/// A smaller table is not worth more connections.
pub const PARALLEL_ROWS_MIN: u64 = 50_000;

pub trait RangeWorker {
    /// The key that ends a range of about `rows` rows after `from`. None: the rest of the table is smaller.
    async fn find_end(&mut self, from: Option<&str>, rows: u64) -> Result<Option<RowKey>>;

    /// Begins a transaction, copies the rows after `from` up to and including `to`, and returns their number.
    async fn copy(&mut self, from: Option<&str>, to: Option<&str>) -> Result<u64>;

    /// Sends COMMIT or ROLLBACK.
    async fn end(&mut self, statement: &str) -> Result<()>;
}

/// What the workers of a round share.
pub struct Round {
    began: Instant,
    from: Option<RowKey>,
    pub chunk: ChunkSize,
    /// The end of each range that was begun, and its number of rows once it is committed.
    ranges: Vec<(Option<RowKey>, Option<u64>)>,
    /// The first error. After one, the copy may have rows beyond [`Self::committed`], and the workers must be dropped.
    pub failure: Option<Error>,
}

impl Round {
    pub async fn run(
        workers: impl Iterator<Item = impl RangeWorker>,
        from: Option<RowKey>,
        chunk: ChunkSize,
    ) -> Self {
        let round = Mutex::new(Self {
            began: Instant::now(),
            from,
            chunk,
            ranges: Vec::new(),
            failure: None,
        });
        join_all(workers.map(|it| work(&round, it))).await;
        round.into_inner()
    }

    /// The end and the row count of each range, up to the first that is not committed. An end of None is the table's.
    pub fn committed(&self) -> impl Iterator<Item = (Option<RowKey>, u64)> {
        let ranges = self.ranges.iter();
        ranges.map_while(|(end, rows)| Some((end.clone(), (*rows)?)))
    }
}

async fn work(round: &Mutex<Round>, mut worker: impl RangeWorker) {
    let error = loop {
        match copy_next(round, &mut worker).await {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => break error,
        }
    };
    // Releases its locks, for which another worker may wait. If this fails, the connection is lost anyway.
    let _ = worker.end("ROLLBACK").await;
    round.lock().await.failure.get_or_insert(error);
}

/// Returns false if the round is over.
async fn copy_next(shared: &Mutex<Round>, worker: &mut impl RangeWorker) -> Result<bool> {
    let mut round = shared.lock().await;
    let from = match round.ranges.last() {
        Some((None, _)) => return Ok(false),
        Some(_) if round.failure.is_some() || round.began.elapsed() >= ROUND => return Ok(false),
        Some((end, _)) => end.clone(),
        None => round.from.clone(),
    };
    let (number, chunk, began) = (round.ranges.len(), round.chunk, Instant::now());
    let to = worker.find_end(from.as_deref(), chunk.rows).await?;
    round.ranges.push((to.clone(), None));
    drop(round);
    let count = worker.copy(from.as_deref(), to.as_deref()).await?;
    let took = began.elapsed();
    worker.end("COMMIT").await?;
    let mut round = shared.lock().await;
    round.ranges[number].1 = Some(count);
    round.chunk = chunk.after(took);
    Ok(true)
}
