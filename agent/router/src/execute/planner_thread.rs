//! Plans large statements on a thread of their own. The session's thread serves its other clients meanwhile.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{io, mem, thread};

use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;
use vt_interpreter::{Planner, Servers};
use vt_planner::sharding::{Answers, Plan, Refusal};

use super::Executor;
use crate::STACK_BYTES;
use crate::backend::Failure;
use crate::catalog::StatementCatalog;
use crate::error::RouterError;

/// A statement of this length takes about a millisecond to plan, which is far more than starting a thread.
const BRIEF_BYTES_MAX: usize = 16 << 10;
/// How often a waiting session looks whether its statement was killed or has run out of time.
const PERIOD: Duration = Duration::from_millis(20);
/// More statements wait for their turn, which bounds the memory for stacks.
static THREADS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(64)));

/// Stops the planner when nobody waits for it any more.
#[derive(Default)]
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// One run of the planner.
pub(super) struct PlannerRun<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl PlannerRun<'_, '_> {
    pub(super) async fn plan_once(
        &mut self,
        catalog: &mut StatementCatalog,
        planner: Planner,
        sql: &[u8],
        answers: &mut Answers,
    ) -> Result<Plan, Failure> {
        let (options, modes) = self.executor.dialect();
        if sql.len() <= BRIEF_BYTES_MAX {
            match catalog.briefly(|it| planner(sql, &options, modes, it, answers)) {
                Err(Refusal::Stopped) => {}
                planned => return Ok(planned?),
            }
        }
        Box::pin(self.plan_elsewhere(catalog, planner, sql, answers)).await
    }

    async fn plan_elsewhere(
        &mut self,
        catalog: &mut StatementCatalog,
        planner: Planner,
        sql: &[u8],
        answers: &mut Answers,
    ) -> Result<Plan, Failure> {
        let (stop, (options, modes)) = (StopOnDrop::default(), self.executor.dialect());
        let planning = async {
            let turn = Arc::clone(&THREADS).acquire_owned().await;
            let (sender, receiver) = oneshot::channel();
            let detached = catalog.detach(Arc::clone(&stop.0));
            let (sql, known) = (sql.to_vec(), mem::take(answers));
            let thread = thread::Builder::new().name("planner".to_owned());
            let started = thread.stack_size(STACK_BYTES).spawn(move || {
                let plan = planner(&sql, &options, modes, &detached, &known);
                drop((sender.send((plan, detached.memory, known)), turn));
            });
            started.map_err(|it| {
                RouterError::construct(format!(
                    "a large statement, for which no thread could be started: {it}"
                ))
            })?;
            let plan;
            (plan, catalog.memory, *answers) = receiver.await.map_err(|_| Refusal::Confused)?;
            Ok(plan?)
        };
        let interrupted = async {
            loop {
                sleep(PERIOD).await;
                self.executor.state.check_interrupt()?;
            }
        };
        tokio::select! {
            biased;
            planned = planning => planned,
            error = interrupted => error,
            () = self.executor.client.closed() => Err(Failure::Client(io::ErrorKind::ConnectionReset.into())),
        }
    }
}
