//! Retries store requests, so that an outage of seconds does not fail a job that takes hours. A missing or damaged
//! object is never retried.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use vt_store::StoreError;

const OUTAGE_MAX: Duration = Duration::from_secs(120);
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn patiently<T, F: Future<Output = Result<T, StoreError>>>(
    request: impl Fn() -> F,
) -> Result<T, StoreError> {
    let (mut since, mut pause) = (None, Duration::from_millis(250));
    loop {
        match Box::pin(request()).await {
            Err(
                error @ (StoreError::Away { .. }
                | StoreError::Absent(_)
                | StoreError::Refused { .. }),
            ) if since.get_or_insert_with(Instant::now).elapsed() < OUTAGE_MAX => {
                tracing::warn!(%error, "retrying a failed store request")
            }
            outcome => return outcome,
        }
        sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}
