//! Sorts and describes sessions and statements, in the same way for the console and for `vtctl top`.

use crate::{
    text::duration_text,
    wire::{BusySession, StatementKind},
};

/// What follows the name of a router whose agent has been replaced.
pub const PREVIOUS_ROUTER: &str = "/previous";

/// The keyspace of a session's current database, which may also name a shard or a kind of tablet.
pub fn keyspace_of(database: &str) -> &str {
    database.split(['@', ':', '/']).next().unwrap_or_default()
}

impl BusySession {
    fn is_idle(&self) -> bool {
        self.command == "Sleep"
    }

    /// A sort key for how likely a session is to block others: known blockers, then transaction age, then running time.
    pub fn weight(&self) -> (u32, Option<u64>, bool, u64) {
        (
            self.blocks,
            self.transaction_ms,
            !self.is_idle(),
            self.time_ms,
        )
    }

    /// Describes what the session is doing, and for how long.
    pub fn doing(&self) -> String {
        let time = duration_text(self.time_ms);
        let doing = match self.state.as_str() {
            _ if self.is_idle() => format!("idle for {time}"),
            _ if !self.waits_for.is_empty() => {
                format!("waits for a lock held by {}, {time}", self.waits_for)
            }
            "" => format!("runs for {time}"),
            state => format!("{state}, {time}"),
        };
        match self.blocks {
            0 => doing,
            count => format!("blocks {count}; {doing}"),
        }
    }
}

/// The sort orders for a list of statements: a name and a sort key. The first is the default.
pub const ORDERS: [Order; 6] = [
    ("total", StatementKind::cost_us),
    ("count", |it| it.count),
    ("p99", |it| it.p99_us),
    ("errors", |it| it.errors),
    ("rows", |it| it.rows),
    ("new", |it| it.first_seen_unix_ms),
];
pub type Order = (&'static str, fn(&StatementKind) -> u64);

impl StatementKind {
    pub fn shown(&self) -> &str {
        match self.text.as_str() {
            "" => "(others)",
            text => text,
        }
    }

    /// The time that the statement has taken, or that connections were held for it if that is longer.
    pub fn cost_us(&self) -> u64 {
        self.total_us.max(self.held_us)
    }

    pub fn average_us(&self) -> u64 {
        self.total_us / self.count.max(1)
    }

    /// The number of shards queried, summed over all executions of this statement.
    pub fn shards(&self) -> u64 {
        self.count.saturating_add(self.further_shards)
    }

    pub fn average_shards(&self) -> f64 {
        self.shards() as f64 / self.count.max(1) as f64
    }

    /// Whether any execution of this statement queried more than one shard.
    pub fn asked_several_shards(&self) -> bool {
        self.further_shards > 0
    }

    /// This statement's cost as a percentage of `all_us`.
    pub fn share(&self, all_us: u64) -> u64 {
        (100.0 * self.cost_us() as f64 / all_us.max(1) as f64).round() as u64
    }
}
