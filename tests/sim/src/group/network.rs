//! Simulated links between members and to clients, with delay, loss, duplication, reordering, and partitions in one or
//! both directions. Any message may be lost here, which is harsher than the real streams: they lose only the last
//! messages before a disconnect.

use std::collections::BTreeMap;

use crate::random::Random;

/// Microseconds in a millisecond.
pub(super) const MS: u64 = 1_000;

/// The network address shared by all clients. A member's address is its id.
pub(super) const CLIENTS: u64 = 0;

/// The rates of network faults.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkQuality {
    pub(super) delay_us_max: u64,
    /// The percentage of messages that are delayed for very long.
    pub(super) slow_percent: u64,
    /// The percentage of client requests that are so delayed that they may arrive after a retry was answered.
    pub(super) late_requests_percent: u64,
    pub(super) lost_percent: u64,
    pub(super) doubled_percent: u64,
    /// The percentage of messages that may overtake earlier ones.
    pub(super) reordered_percent: u64,
}

impl LinkQuality {
    /// The settings of a healthy network.
    pub(super) const FAIR: LinkQuality = LinkQuality {
        delay_us_max: MS,
        slow_percent: 0,
        late_requests_percent: 0,
        lost_percent: 0,
        doubled_percent: 0,
        reordered_percent: 0,
    };

    /// Random settings for the start of a run.
    pub(super) fn drawn(random: &mut Random) -> Self {
        let wild = random.chance(50);
        let mut percent = |max: u64| {
            if wild && random.chance(50) {
                random.between(0, max)
            } else {
                0
            }
        };
        let (slow, lost, doubled, reordered) = (percent(4), percent(10), percent(15), percent(30));
        LinkQuality {
            delay_us_max: *random.pick(&[MS, 3 * MS, 20 * MS]),
            slow_percent: slow,
            late_requests_percent: *random.pick(&[0, 5, 30]),
            lost_percent: lost,
            doubled_percent: doubled,
            reordered_percent: reordered,
        }
    }
}

/// The state of all links.
#[derive(Debug)]
pub(super) struct Network {
    random: Random,
    pub(super) quality: LinkQuality,
    /// For each direction of a link, the number of faults that currently cut it.
    cuts: BTreeMap<(u64, u64), u32>,
    last_arrival: BTreeMap<(u64, u64), u64>,
}

impl Network {
    pub(super) fn new(mut random: Random) -> Self {
        Self {
            quality: LinkQuality::drawn(&mut random),
            random,
            cuts: BTreeMap::new(),
            last_arrival: BTreeMap::new(),
        }
    }

    fn passes(&self, from: u64, to: u64) -> bool {
        !self.cuts.contains_key(&(from, to))
    }

    /// Cuts one direction of a link. Cuts are counted, and each needs its own `mend`.
    pub(super) fn cut(&mut self, from: u64, to: u64) {
        *self.cuts.entry((from, to)).or_default() += 1;
    }

    /// Undoes one `cut`.
    pub(super) fn mend(&mut self, from: u64, to: u64) {
        if let Some(count) = self.cuts.get_mut(&(from, to)) {
            *count -= 1;
            if *count == 0 {
                self.cuts.remove(&(from, to));
            }
        }
    }

    /// Restores all links, and makes the network healthy from now on.
    pub(super) fn heal(&mut self) {
        self.cuts.clear();
        self.quality = LinkQuality::FAIR;
    }

    /// The arrival times of a message sent now: none, one or two.
    pub(super) fn arrivals(&mut self, now_us: u64, from: u64, to: u64) -> Vec<u64> {
        let quality = self.quality;
        if self.random.chance(quality.lost_percent) || !self.passes(from, to) {
            return Vec::new();
        }
        let slow_percent = match from {
            CLIENTS => quality.slow_percent.max(quality.late_requests_percent),
            _ => quality.slow_percent,
        };
        let slow = self.random.chance(slow_percent);
        let delay_us = if slow {
            self.random.between(100 * MS, 1_500 * MS)
        } else {
            self.random.between(50, quality.delay_us_max)
        };
        let mut at_us = now_us + delay_us;
        if !slow && !self.random.chance(quality.reordered_percent) {
            let last = self.last_arrival.entry((from, to)).or_default();
            at_us = at_us.max(*last + 1);
            *last = at_us;
        }
        if self.random.chance(quality.doubled_percent) {
            let again_us = at_us + self.random.between(0, 300 * MS);
            return vec![at_us, again_us];
        }
        vec![at_us]
    }
}
