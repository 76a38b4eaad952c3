//! What a thread knows of the tables whose stored values depend on the time zone, by the numbers of replica sets.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

#[derive(Default)]
pub struct LocalTimes {
    /// The schemas without such a table. Routers keep them so.
    pub clean: RefCell<BTreeSet<(usize, String)>>,
    pub found: RefCell<BTreeMap<usize, (String, Instant)>>,
}
