//! The thread of the node and of the connections between members. Thousands of agents can keep the other threads busy for
//! seconds, and a heartbeat that waited behind them would start an election.

use std::io;

use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::mpsc,
};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use vt_tls::{
    listen::{Connection, Incoming},
    role::Role,
};

/// The most connections of members that wait for this thread. Further ones are closed, and opened again.
const WAITING_MAX: usize = 64;

/// Dropping it ends the thread, with all its tasks.
pub struct RaftThread {
    pub handle: Handle,
    runtime: Option<Runtime>,
}

impl RaftThread {
    pub fn start() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("raft")
            .enable_all()
            .build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }
}

impl Drop for RaftThread {
    fn drop(&mut self) {
        // Asynchronous code must not wait for a runtime's threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Divides a port's connections into those of other members, and the rest. Only polling the rest accepts any. Without
/// TLS no member is recognised.
pub fn split_members(
    incoming: Incoming,
) -> (
    impl Stream<Item = io::Result<Connection>>,
    impl Stream<Item = io::Result<Connection>>,
) {
    let (sender, members) = mpsc::channel(WAITING_MAX);
    let rest = incoming.filter_map(move |accepted| {
        let identity = accepted
            .as_ref()
            .ok()
            .and_then(|it| it.peer().identity.as_ref());
        if identity.and_then(|it| it.role) != Some(Role::Coordinator) {
            return Some(accepted);
        }
        drop(sender.try_send(accepted));
        None
    });
    (ReceiverStream::new(members), rest)
}
