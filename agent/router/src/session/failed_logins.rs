//! Slows the guessing of passwords. After many failures from one address for one user, each answer waits, also one to the
//! right password: a guesser could otherwise take silence for a refusal. Nobody is locked out.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

const FREE_FAILURES: u32 = 10;
const DELAY_STEP: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(1);
const ENTRIES_MAX: usize = 10_000;

#[derive(Default)]
pub struct FailedLogins {
    hasher: RandomState,
    /// The failures in a row, by a hash of user and address.
    counts: Mutex<HashMap<u64, u32>>,
}

impl FailedLogins {
    /// Counts an attempt, and returns how long its answer must wait.
    pub fn note(&self, who: (&[u8], IpAddr), is_right: bool) -> Duration {
        let key = self.hasher.hash_one(who);
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let before = counts.remove(&key).unwrap_or(0);
        if !is_right {
            if counts.len() >= ENTRIES_MAX {
                // A flood of names must not erase the guessers, who have the high counts.
                let mut all = Vec::from_iter(counts.drain());
                all.sort_unstable_by_key(|it| it.1);
                counts.extend(&mut all.drain(ENTRIES_MAX / 2..));
            }
            counts.insert(key, before.saturating_add(1));
        }
        DELAY_MAX.min(DELAY_STEP * before.saturating_sub(FREE_FAILURES - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_wait_after_many_failures_until_one_login_succeeds() {
        let (logins, here) = (FailedLogins::default(), IpAddr::from([10, 0, 0, 1]));
        let delays = Vec::from_iter((0..30).map(|_| logins.note((b"ann", here), false)));
        assert_eq!(
            [delays[9], delays[10], delays[29]],
            [Duration::ZERO, DELAY_STEP, DELAY_MAX]
        );
        for name in 0..3 * ENTRIES_MAX {
            assert_eq!(
                logins.note((&name.to_be_bytes(), here), false),
                Duration::ZERO
            );
        }
        assert!(logins.counts.lock().unwrap().len() <= ENTRIES_MAX);
        assert_eq!(
            logins.note((b"ann", [10, 0, 0, 2].into()), true),
            Duration::ZERO
        );
        assert_eq!(logins.note((b"ann", here), true), DELAY_MAX);
        assert_eq!(logins.note((b"ann", here), true), Duration::ZERO);
    }
}
