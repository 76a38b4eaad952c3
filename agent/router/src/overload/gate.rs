//! Lets a limited number of statements run at a time, over all threads of a router. A pool's `Limit` cannot do that,
//! because a limit of 1 cannot be divided among threads. Only slow or limited statements pay for the lock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

use super::{Class, lock};

/// The class that has fewest running goes next.
#[derive(Debug)]
pub struct Gate(Mutex<Queues>);

#[derive(Debug)]
struct Queues {
    limit: usize,
    /// How many may run beyond the limit, if each is the only one of its class.
    spare: usize,
    running: usize,
    classes: BTreeMap<Option<Class>, Queue>,
    newest: u64,
}

#[derive(Debug, Default)]
struct Queue {
    running: usize,
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    /// A waiter has given up since the last one was let in. The oldest are about to do so too, so the newest goes next.
    is_hopeless: bool,
}

/// A place in a gate's queue, and then the right to run. Dropping it gives up either.
#[derive(Debug)]
pub struct Pass {
    gate: Arc<Gate>,
    class: Option<Class>,
    number: u64,
    granted: Option<oneshot::Receiver<()>>,
}

impl Gate {
    #[must_use]
    pub fn new(limit: usize, spare: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Queues {
            limit,
            spare,
            running: 0,
            classes: BTreeMap::new(),
            newest: 0,
        })))
    }

    pub fn join(self: &Arc<Self>, class: Option<Class>) -> Pass {
        let (grant, granted) = oneshot::channel();
        let mut queues = lock(&self.0);
        queues.newest += 1;
        let number = queues.newest;
        queues
            .classes
            .entry(class)
            .or_default()
            .waiting
            .insert(number, grant);
        queues.grant();
        Pass {
            gate: Arc::clone(self),
            class,
            number,
            granted: Some(granted),
        }
    }

    pub fn set_limit(&self, limit: usize) {
        let mut queues = lock(&self.0);
        queues.limit = limit;
        queues.grant();
    }

    /// Lets all that wait in this class run.
    pub fn open_for(&self, class: Class) {
        let mut queues = lock(&self.0);
        while queues.grant_one(Some(class), None) {}
    }

    /// How many of this class run, and how many wait.
    #[must_use]
    pub fn counts(&self, class: Class) -> (usize, usize) {
        let queues = lock(&self.0);
        let queue = queues.classes.get(&Some(class));
        queue.map_or((0, 0), |it| (it.running, it.waiting.len()))
    }
}

impl Queues {
    fn grant(&mut self) {
        loop {
            let heads = self.classes.iter().filter_map(|(class, queue)| {
                Some((queue.running, *queue.waiting.keys().next()?, *class))
            });
            let Some((running, _, class)) = heads.min() else {
                return;
            };
            let spare = if running == 0 { self.spare } else { 0 };
            if self.running >= self.limit.saturating_add(spare) {
                return;
            }
            self.grant_one(class, None);
        }
    }

    /// Lets the waiter with this number run, or else the class's next. False if there is none.
    fn grant_one(&mut self, class: Option<Class>, number: Option<u64>) -> bool {
        let Some(queue) = self.classes.get_mut(&class) else {
            return false;
        };
        let mut numbers = queue.waiting.keys().copied();
        let next = if std::mem::take(&mut queue.is_hopeless) {
            numbers.next_back()
        } else {
            numbers.next()
        };
        let number = number.or(next);
        let Some(grant) = number.and_then(|it| queue.waiting.remove(&it)) else {
            return false;
        };
        // The receiver lives as long as its pass waits.
        let _ = grant.send(());
        queue.running += 1;
        self.running += 1;
        true
    }
}

impl Pass {
    pub async fn turn(&mut self) {
        if let Some(granted) = &mut self.granted {
            let _ = granted.await;
            self.granted = None;
        }
    }

    /// Counts the statement as running, even beyond the limit. Returns whether it would have had to wait.
    pub fn force(&mut self) -> bool {
        lock(&self.gate.0).grant_one(self.class, Some(self.number))
    }

    #[must_use]
    pub fn is_waiting(&self) -> bool {
        let queues = lock(&self.gate.0);
        let queue = queues.classes.get(&self.class);
        queue.is_some_and(|it| it.waiting.contains_key(&self.number))
    }

    #[must_use]
    pub fn is_for(&self, gate: &Arc<Gate>) -> bool {
        Arc::ptr_eq(&self.gate, gate)
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        let queues = &mut *lock(&self.gate.0);
        let Some(queue) = queues.classes.get_mut(&self.class) else {
            return;
        };
        if queue.waiting.remove(&self.number).is_some() {
            queue.is_hopeless = true;
        } else {
            queue.running -= 1;
            queues.running -= 1;
        }
        if queue.running == 0 && queue.waiting.is_empty() {
            queues.classes.remove(&self.class);
        }
        queues.grant();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overload::server::tests::class;

    fn waits(passes: &[Pass]) -> Vec<bool> {
        passes.iter().map(Pass::is_waiting).collect()
    }

    #[test]
    fn the_class_with_fewest_running_goes_next_and_each_class_keeps_one() {
        let gate = Gate::new(2, 1);
        let mut passes =
            Vec::from(["a", "a", "a", "b", "b", "c"].map(|it| gate.join(Some(class(it)))));
        assert_eq!(waits(&passes), [false, false, true, false, true, true]);
        passes.remove(0);
        assert_eq!(waits(&passes), [false, true, false, true, false]);
        gate.open_for(class("b"));
        assert_eq!(
            (gate.counts(class("a")), gate.counts(class("b"))),
            ((1, 1), (2, 0))
        );
        gate.set_limit(5);
        assert!(!waits(&passes).contains(&true));
    }

    #[test]
    fn the_newest_goes_next_once_a_waiter_has_given_up() {
        let gate = Gate::new(1, 0);
        let mut passes = Vec::from_iter((0..5).map(|_| gate.join(None)));
        passes.remove(1);
        passes.remove(0);
        assert_eq!(waits(&passes), [true, true, false]);
        passes.pop();
        assert_eq!(waits(&passes), [false, true]);
    }

    #[test]
    fn waiting_granted_and_forced_passes_leave_nothing_behind() {
        let gate = Gate::new(1, 0);
        let mut passes = Vec::from_iter((0..4).map(|_| gate.join(None)));
        assert_eq!([passes[0].force(), passes[3].force()], [false, true]);
        passes.remove(1);
        passes.remove(0);
        assert_eq!(waits(&passes), [true, false]);
        drop(passes);
        let queues = lock(&gate.0);
        assert!(queues.running == 0 && queues.classes.is_empty());
    }
}
