//! Recent record changes for watchers: one shared buffer, which each reads from its own position. Nothing is queued per
//! watcher, so a slow one uses no extra memory.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;
use vt_coordinator_core::publish::window::{Entry, Window};
use vt_proto::epoch::Revision;

/// The window of recent record changes, as the node's loop last published it.
pub struct Changes {
    window: Mutex<Window>,
    newest: watch::Sender<Revision>,
}

impl Default for Changes {
    fn default() -> Self {
        Self {
            window: Mutex::default(),
            newest: watch::Sender::new(Revision::ZERO),
        }
    }
}

impl Changes {
    /// Watches the revision of the newest change.
    pub fn newest(&self) -> watch::Receiver<Revision> {
        self.newest.subscribe()
    }

    /// The first `max` changes after a revision. None if some of them have been dropped from the buffer.
    pub fn after(&self, revision: Revision, max: usize) -> Option<Vec<Arc<Entry>>> {
        let window = self.lock();
        let entries = window.after(revision)?;
        Some(entries.take(max).cloned().collect())
    }

    /// Copies the new entries from the core's window.
    pub(super) fn publish(&self, window: &Window) {
        if *self.newest.borrow() == window.newest() {
            return;
        }
        self.lock().follow(window);
        self.newest.send_replace(window.newest());
    }

    fn lock(&self) -> MutexGuard<'_, Window> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
