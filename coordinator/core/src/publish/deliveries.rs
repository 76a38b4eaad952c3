//! Tracks which desired state was sent to each agent, and when it must be sent again.

use std::collections::BTreeMap;

use vt_proto::{epoch::Generation, ids::TabletAlias};

use crate::event::Now;

/// How long an agent may take to report a newer generation before its desired state is sent again.
pub const RESEND_MS: u64 = 500;
/// The desired state is resent this often in any case, because a restarted agent remembers only its generation.
pub const REMIND_MS: u64 = 5_000;
/// The same for a quiet tablet, which would otherwise get an answer to each of its reports.
const REMIND_QUIET_MS: u64 = 30_000;

/// What an agent's last report says of its desired state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uptake {
    Pending,
    Taken,
    TakenAndQuiet,
}

/// The generation that was last sent to each agent, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deliveries {
    sent: BTreeMap<TabletAlias, (Generation, u64)>,
}

impl Deliveries {
    /// Whether to send a desired state: it is new, the agent has not confirmed it in time, or a refresh is due.
    pub fn is_due(
        &self,
        now: Now,
        alias: &TabletAlias,
        generation: Generation,
        uptake: Uptake,
    ) -> bool {
        match self.sent.get(alias) {
            Some((sent, at_ms)) if *sent == generation => {
                let pause_ms = match uptake {
                    Uptake::Pending => RESEND_MS,
                    Uptake::Taken => REMIND_MS,
                    Uptake::TakenAndQuiet => REMIND_QUIET_MS,
                };
                now.monotonic_ms.saturating_sub(*at_ms) >= pause_ms
            }
            _ => true,
        }
    }

    /// Records that this generation is being sent to the agent now.
    pub fn note(&mut self, now: Now, alias: &TabletAlias, generation: Generation) {
        self.sent
            .insert(alias.clone(), (generation, now.monotonic_ms));
    }

    /// Forgets what was sent to an agent, so that its next stream gets the desired state again.
    pub fn forget(&mut self, alias: &TabletAlias) {
        self.sent.remove(alias);
    }
}

#[cfg(test)]
mod tests {
    use super::{Uptake::*, *};

    #[test]
    fn a_desired_state_is_sent_when_it_is_new_unconfirmed_or_due_for_a_refresh() {
        let alias: TabletAlias = "zone1-100".parse().unwrap();
        let at = |monotonic_ms| Now {
            monotonic_ms,
            unix_ms: 0,
        };
        let mut deliveries = Deliveries::default();
        assert!(deliveries.is_due(at(0), &alias, Generation(3), Pending));
        deliveries.note(at(1_000), &alias, Generation(3));
        for (now_ms, generation, uptake, is_due) in [
            (1_000, 3, Pending, false),
            (1_000, 4, Taken, true),
            (1_000 + RESEND_MS, 3, Pending, true),
            (1_000 + RESEND_MS, 3, Taken, false),
            (1_000 + REMIND_MS, 3, Taken, true),
            (1_000 + REMIND_MS, 3, TakenAndQuiet, false),
        ] {
            let found = deliveries.is_due(at(now_ms), &alias, Generation(generation), uptake);
            assert_eq!(found, is_due, "{now_ms} {generation} {uptake:?}");
        }
        deliveries.forget(&alias);
        assert!(deliveries.is_due(at(1_000), &alias, Generation(3), Taken));
    }
}
