//! Adds the size and load of each shard to a primary's reports.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use vt_backup::Server;
use vt_proto::desired::Goal;
use vt_workflow::Meter;

use crate::uplink::report::TaskChannels;

const PERIOD: Duration = Duration::from_secs(5);
/// The pause is at least this many times as long as a measurement took, which is slow with thousands of tables.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The most shards that are reported, because every report contains them.
const SHARDS_MAX: usize = 1_024;

pub(super) async fn measure(server: Server, line: TaskChannels) {
    let (mut meter, mut pause) = (Meter::default(), PERIOD);
    loop {
        sleep(pause).await;
        let started = Instant::now();
        let schemas = match line.orders.borrow().as_ref().map(|it| &it.desired.goal) {
            Some(Goal::Primary { schemas, .. }) => {
                Vec::from_iter(schemas.iter().take(SHARDS_MAX).cloned())
            }
            _ => Vec::new(),
        };
        let mut shards = Vec::new();
        if schemas.is_empty() {
            meter = Meter::default();
        } else if let Ok(Ok(measured)) =
            timeout(PERIOD, Box::pin(meter.measure(&server, &schemas))).await
        {
            shards = measured;
        }
        pause = (started.elapsed() * PAUSE_FACTOR).clamp(PERIOD, PAUSE_MAX);
        line.workflows.send_modify(|all| all.shards = shards);
    }
}
