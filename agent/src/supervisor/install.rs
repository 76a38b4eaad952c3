//! Replaces the tablet's data with restored data, between two actions of the loop. It can be repeated after a crash at
//! any step.

use std::io;

use vt_agent_core::{Action, Memory, Record, tasks::may_install};
use vt_proto::{backups::RestoreFacts, epoch::Epoch};

use super::{Supervisor, actions};
use crate::mysqld::{rewind::forget_start, staged::Staged};

impl Supervisor {
    pub(super) async fn take_install(&mut self) {
        if let Ok(order) = self.installs.try_recv()
            && !order.outcome.is_closed()
        {
            // First take the newest desired state, because the one that allows this install may have only just arrived.
            self.take_arrival().await;
            let outcome = Box::pin(self.install(order.staged, order.epoch)).await;
            // Ignore a failed send: the restore job may have been cancelled, so that nobody waits for the result.
            let _ = order.outcome.send(outcome);
        }
    }

    async fn install(&mut self, staged: Staged, epoch: Epoch) -> Result<RestoreFacts, String> {
        if let Some(facts) = staged.installed() {
            return Ok(facts);
        }
        let facts = staged
            .sealed()
            .ok_or_else(|| format!("the restored data in {} is missing", staged.dir().display()))?;
        let desired = self
            .desired
            .clone()
            .filter(|it| may_install(&it.goal, it.epoch, epoch));
        let desired = desired
            .ok_or("the replica set is changing its primary, so the tablet keeps its data")?;
        self.foreseen = None;
        self.stop_work();
        // From now on older desired states are refused, and failovers do not rely on this tablet's acknowledgements.
        self.persist(&Record::Promise {
            epoch,
            generation: desired.generation,
        })
        .await?;
        self.persist(&Record::InDoubt).await?;
        actions::carry_out(&mut self.host, &Action::KillMysqld).await?;
        let (former, layout) = (staged.clone(), self.host.layout.clone());
        self.on_disk(move || former.set_aside().and_then(|()| forget_start(&layout)))
            .await?;
        self.persist(&Record::Cloned).await?;
        actions::carry_out(&mut self.host, &Action::RemoveRoleMarker).await?;
        self.on_disk(move || staged.move_in()).await?;
        self.memory = Memory::default();
        self.memory.follow(&desired, self.now_ms());
        Ok(facts)
    }

    async fn on_disk(
        &self,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> Result<(), String> {
        self.host
            .marks
            .run(work)
            .await
            .map_err(|error| format!("the data directory cannot be renamed: {error}"))
    }
}
