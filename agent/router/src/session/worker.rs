//! Makes the worker that the sessions of a thread share.

use std::rc::Rc;
use std::sync::Arc;

use crate::Shared;
use crate::backend::Worker;
use crate::catalog::CatalogCache;
use crate::observe::digests::ThreadDigests;
use crate::observe::metrics::Metrics;
use crate::observe::spans::Sampler;
use crate::observe::statement_log::StatementLog;
use crate::pool::Pool;

pub fn new_worker(
    shared: &Shared,
    pool: Rc<Pool>,
    (digests, metrics): (&Arc<ThreadDigests>, &Metrics),
) -> Worker {
    Worker {
        topology: shared.topology.clone(),
        pool,
        hold: Arc::clone(&shared.hold),
        metrics: metrics.clone(),
        cell: shared.cell.clone(),
        statement_time_max: shared.statement_time_max,
        client_write_time_max: shared.client_write_time_max,
        reads: shared.reads,
        applied: Default::default(),
        digests: Arc::clone(digests),
        statement_log: StatementLog::new(shared.logged),
        sampler: shared.tracing.clone().map(Sampler::new),
        shunned: Default::default(),
        strangers: Default::default(),
        catalog: CatalogCache::new(Arc::clone(&shared.notices)),
        closings: Arc::clone(&shared.closings),
        habits: Default::default(),
        statements: Default::default(),
        side: None,
    }
}
