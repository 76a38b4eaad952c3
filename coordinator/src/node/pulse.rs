//! Notices when reports wait unread, because the threads that serve the sockets are too busy or the node's queue is long.
//! The node has a thread of its own, so its ticks go on meanwhile, and it would take the tablets to be silent.

use vt_coordinator_core::health::OWN_STALL_MS;

/// A pulse takes the same way to the node as a report, once in every tick.
#[derive(Debug, Default)]
pub(super) struct Pulses {
    arrived_ms: Option<u64>,
    excused_up_to_ms: u64,
}

impl Pulses {
    pub(super) fn arrived(&mut self, now_ms: u64) {
        self.arrived_ms = Some(now_ms);
    }

    /// The core has excused the time up to now by itself, because its own tick was late.
    pub(super) fn skip(&mut self, now_ms: u64) {
        self.excused_up_to_ms = now_ms;
    }

    /// The time without a pulse that was not returned before, once that is long.
    pub(super) fn deaf_ms(&mut self, now_ms: u64) -> Option<u64> {
        let deaf_ms = now_ms.saturating_sub(self.arrived_ms?.max(self.excused_up_to_ms));
        (deaf_ms > OWN_STALL_MS).then(|| {
            self.excused_up_to_ms = now_ms;
            deaf_ms
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_long_time_without_a_pulse_is_excused_once() {
        let mut pulses = Pulses::default();
        assert_eq!(pulses.deaf_ms(1_000), None);
        pulses.arrived(1_000);
        let found = [1_300, 1_350, 1_400, 1_700].map(|it| pulses.deaf_ms(it));
        assert_eq!(found, [None, Some(350), None, Some(350)]);
        pulses.skip(5_000);
        assert_eq!(pulses.deaf_ms(5_000), None);
    }
}
