//! A watch of whether this member is the leader. Unlike the node's status it does not change with every tick, so many
//! tasks can wait on it cheaply.

use tokio::sync::watch;
use tonic::Status;

use super::{error, require_leader};
use crate::node::{Handle, NodeStatus};

/// Lets a stream wait for the loss of leadership. Clones are cheap, and wake only when leadership changes.
#[derive(Clone)]
pub struct Leadership {
    status: watch::Receiver<NodeStatus>,
    leads: watch::Receiver<bool>,
}

impl Leadership {
    /// Watches the node's status until the node stops.
    pub fn of(node: &Handle) -> Self {
        let status = node.status();
        let (sender, leads) = watch::channel(status.borrow().is_leader);
        let mut followed = status.clone();
        tokio::spawn(async move {
            while followed.changed().await.is_ok() {
                let is_leader = followed.borrow_and_update().is_leader;
                sender.send_if_modified(|leads| std::mem::replace(leads, is_leader) != is_leader);
            }
        });
        Self { status, leads }
    }

    /// Waits until this member leads, or its node has stopped.
    pub async fn gained(mut self) {
        drop(self.leads.wait_for(|leads| *leads).await);
    }

    /// Waits until this member no longer leads.
    pub async fn lost(mut self) -> Status {
        match self.leads.wait_for(|leads| !leads).await {
            Ok(_) => require_leader(&self.status.borrow())
                .err()
                .unwrap_or_else(|| error::not_leader(None)),
            Err(_) => error::stopping(),
        }
    }
}
