//! Checks from the clients' side that there is one primary at a time (invariant 1): an earlier primary never
//! acknowledges a write that began after the first OK of a later primary.
//!
//! Clients do not know epochs. They know when a write began and ended, and the row records which server wrote it. The
//! checker finds the fewest changes of the writing server that explain all OKs; each must be a change that the
//! coordinators decided.

use std::time::Instant;

use super::Violation;

/// More changes of writer than any run has. It is reached only if two servers alternate with every write.
const CHANGES_MAX: usize = 1_000;

/// An acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub server: String,
    pub began: Instant,
    pub ended: Instant,
}

/// Checks that the acknowledged writes are consistent with this sequence of primaries.
pub fn check(writes: Vec<Write>, primaries: &[String]) -> Result<(), Violation> {
    let writers = writers(writes);
    let mut known = primaries.iter();
    if writers.iter().all(|writer| known.any(|it| it == writer)) {
        return Ok(());
    }
    Err(format!(
        "clients were told OK by {}, where the primaries were {}",
        shortened(&writers),
        shortened(primaries)
    ))
}

/// The sequence of writing servers. A write counts for the earlier server if it began before the next one's first OK.
fn writers(mut writes: Vec<Write>) -> Vec<String> {
    let mut found = Vec::new();
    while let Some(first) = writes.iter().min_by_key(|it| it.ended) {
        let server = first.server.clone();
        let others = writes.iter().filter(|it| it.server != server);
        let next = others.map(|it| it.ended).min();
        let is_later = |it: &Write| it.server != server || next.is_some_and(|at| it.began >= at);
        writes.retain(is_later);
        found.push(server);
        if found.len() >= CHANGES_MAX {
            break;
        }
    }
    found
}

fn shortened(names: &[String]) -> String {
    const SHOWN: usize = 12;
    let rest = if names.len() > SHOWN { ", ..." } else { "" };
    format!("{}{rest}", names[..names.len().min(SHOWN)].join(", "))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn check_names(writes: &[(&str, u64, u64)], primaries: &[&str]) -> bool {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let write = |(server, began, ended): &(&str, u64, u64)| Write {
            server: (*server).to_owned(),
            began: at(*began),
            ended: at(*ended),
        };
        let primaries: Vec<_> = primaries.iter().map(|it| (*it).to_owned()).collect();
        check(writes.iter().map(write).collect(), &primaries).is_ok()
    }

    #[test]
    fn servers_must_accept_writes_in_the_order_in_which_they_became_primary() {
        let moved = [("a", 0, 1), ("a", 1, 5), ("b", 3, 4), ("b", 5, 6)];
        assert!(check_names(&moved, &["a", "b"]));
        assert!(check_names(&moved, &["a", "c", "b"]));
        assert!(!check_names(&moved, &["b", "a"]));
        assert!(!check_names(&moved, &["a"]));
        let back = [("a", 0, 1), ("b", 3, 4), ("a", 5, 6)];
        assert!(check_names(&back, &["a", "b", "a"]));
        assert!(!check_names(&back, &["a", "b"]));
    }

    #[test]
    fn two_servers_that_write_concurrently_are_detected() {
        let both = [("a", 0, 1), ("b", 3, 4), ("a", 4, 5), ("b", 5, 6)];
        assert!(!check_names(&both, &["a", "b"]));
        // A late OK for a write that was already in flight is not a violation.
        let late = [("a", 0, 1), ("a", 2, 9), ("b", 3, 4), ("b", 5, 6)];
        assert!(check_names(&late, &["a", "b"]));
    }
}
