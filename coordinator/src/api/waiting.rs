//! Matches the replies on one stream to the waiting requests, by request number.

use std::collections::VecDeque;

use tokio::sync::oneshot;

/// At most `MAX` that wait: who never answers keeps nobody else from asking, for the oldest is given up.
#[derive(Debug)]
pub struct Waiting<A, const MAX: usize> {
    newest: u64,
    /// By number, the oldest first.
    waiting: VecDeque<(u64, oneshot::Sender<A>)>,
}

impl<A, const MAX: usize> Default for Waiting<A, MAX> {
    fn default() -> Self {
        Self {
            newest: 0,
            waiting: VecDeque::new(),
        }
    }
}

impl<A, const MAX: usize> Waiting<A, MAX> {
    /// The number that the question shall bear.
    pub fn add(&mut self, waiter: oneshot::Sender<A>) -> u64 {
        self.newest += 1;
        self.waiting.retain(|(_, waiter)| !waiter.is_closed());
        if self.waiting.len() >= MAX {
            self.waiting.pop_front();
        }
        self.waiting.push_back((self.newest, waiter));
        self.newest
    }

    /// Hands an answer to who waits for it.
    pub fn answered(&mut self, id: u64, answer: A) {
        let found = self.waiting.iter().position(|(number, _)| *number == id);
        if let Some((_, waiter)) = found.and_then(|found| self.waiting.remove(found)) {
            // Who asked may have gone.
            drop(waiter.send(answer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_find_who_asked_and_the_oldest_is_given_up() {
        let mut waiting = Waiting::<&str, 2>::default();
        let ask = |waiting: &mut Waiting<&'static str, 2>| {
            let (waiter, answered) = oneshot::channel();
            (waiting.add(waiter), answered)
        };
        let (first, mut first_answer) = ask(&mut waiting);
        let (second, mut second_answer) = ask(&mut waiting);
        waiting.answered(second, "two");
        waiting.answered(second, "again");
        assert_eq!(second_answer.try_recv(), Ok("two"));
        let (third, third_answer) = ask(&mut waiting);
        drop(third_answer);
        let (_, mut fourth_answer) = ask(&mut waiting);
        assert!(
            first_answer.try_recv().is_err(),
            "the third had gone and made room"
        );
        waiting.answered(third, "three");
        waiting.answered(first, "one");
        assert_eq!(first_answer.try_recv(), Ok("one"));
        let (_, _fifth) = ask(&mut waiting);
        let (_, _sixth) = ask(&mut waiting);
        assert!(fourth_answer.try_recv() == Err(oneshot::error::TryRecvError::Closed));
    }
}
