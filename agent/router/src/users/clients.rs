//! Counts the clients that have logged in, against `clients_max`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// So many more may log in as operators, who must be able to find and end what has filled the router.
const OPERATORS_MAX: usize = 16;

#[derive(Debug)]
pub struct Clients {
    count: AtomicUsize,
    pub maximum: usize,
}

/// Counts one client until it is dropped.
#[derive(Debug)]
pub struct ClientPlace(Arc<Clients>);

impl Clients {
    #[must_use]
    pub fn new(maximum: usize) -> Arc<Self> {
        let count = AtomicUsize::new(0);
        Arc::new(Self { count, maximum })
    }

    /// `None` if the router is full.
    pub fn enter(self: &Arc<Self>, is_operator: bool) -> Option<ClientPlace> {
        let maximum = self.maximum + if is_operator { OPERATORS_MAX } else { 0 };
        let more = |count| (count < maximum).then_some(count + 1);
        self.count
            .try_update(Ordering::Relaxed, Ordering::Relaxed, more)
            .ok()?;
        Some(ClientPlace(Arc::clone(self)))
    }
}

impl Drop for ClientPlace {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_router_admits_only_a_few_operators() {
        let clients = Clients::new(1);
        let application = clients.enter(false).unwrap();
        assert!(clients.enter(false).is_none());
        let operators = Vec::from_iter(std::iter::from_fn(|| clients.enter(true)));
        assert_eq!(operators.len(), OPERATORS_MAX);
        drop((application, operators));
        assert!(clients.enter(false).is_some());
    }
}
