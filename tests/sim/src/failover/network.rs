//! Simulated links between hosts, with delay, loss, duplication, reordering, and partitions in one or both directions.

use std::collections::BTreeMap;

use crate::random::Random;

/// The longest time between two turns of a starved coordinator. It is too short to count as a pause.
pub const TURN_MS_MAX: u64 = 290;
/// A message needs several turns to get through such a coordinator.
const MESSAGE_DELAY_MS_MAX: u64 = 4 * TURN_MS_MAX;

/// A host's number on the simulated network: the coordinators come first, then the tablets' hosts.
pub type Node = usize;

/// The rates of network faults, chosen once per seed.
#[derive(Clone, Copy, Debug)]
pub struct LinkQuality {
    pub delay_ms_max: u64,
    /// The percentage of messages that are delayed for very long.
    pub slow_percent: u64,
    pub lost_percent: u64,
    pub doubled_percent: u64,
    /// The percentage of messages that may overtake earlier ones of their stream.
    pub reordered_percent: u64,
}

/// The state of every directed link.
#[derive(Debug)]
pub struct Network {
    random: Random,
    pub quality: LinkQuality,
    /// Large transactions are delayed until this time.
    pub slow_until_ms: u64,
    /// A coordinator that is short of CPU time, and until when.
    pub starved: Option<(Node, u64)>,
    cuts: BTreeMap<(Node, Node), u32>,
    /// The arrival time of each directed stream's last message. The next one does not arrive earlier.
    last_arrival: BTreeMap<(Node, Node), u64>,
    /// Like `last_arrival`, for the connections between MySQL servers.
    last_connection_arrival: BTreeMap<(Node, Node), u64>,
}

impl Network {
    /// A network with no link cut.
    pub fn new(mut random: Random) -> Self {
        let wild = random.chance(50);
        let percent = |random: &mut Random, max: u64| {
            if wild && random.chance(50) {
                random.between(0, max)
            } else {
                0
            }
        };
        let quality = LinkQuality {
            delay_ms_max: *random.pick(&[2, 5, 20]),
            slow_percent: percent(&mut random, 5),
            lost_percent: percent(&mut random, 10),
            doubled_percent: percent(&mut random, 10),
            reordered_percent: percent(&mut random, 10),
        };
        Self {
            random,
            quality,
            slow_until_ms: 0,
            starved: None,
            cuts: BTreeMap::new(),
            last_arrival: BTreeMap::new(),
            last_connection_arrival: BTreeMap::new(),
        }
    }

    pub fn is_starved(&self, node: Node, now_ms: u64) -> bool {
        self.starved.is_some_and(|it| it.0 == node && now_ms < it.1)
    }

    /// Whether messages pass from one node to the other.
    pub fn passes(&self, from: Node, to: Node) -> bool {
        from == to || !self.cuts.contains_key(&(from, to))
    }

    /// Whether messages pass in both directions.
    pub fn connected(&self, one: Node, other: Node) -> bool {
        self.passes(one, other) && self.passes(other, one)
    }

    /// Cuts one direction of a link. Cuts are counted, and each needs its own `mend`.
    pub fn cut(&mut self, from: Node, to: Node) {
        *self.cuts.entry((from, to)).or_default() += 1;
    }

    /// Undoes one `cut`.
    pub fn mend(&mut self, from: Node, to: Node) {
        if let Some(count) = self.cuts.get_mut(&(from, to)) {
            *count -= 1;
            if *count == 0 {
                self.cuts.remove(&(from, to));
            }
        }
    }

    /// Restores all links, and ends loss, duplication, reordering and long delays.
    pub fn heal(&mut self) {
        self.cuts.clear();
        self.quality = LinkQuality {
            delay_ms_max: 5,
            slow_percent: 0,
            lost_percent: 0,
            doubled_percent: 0,
            reordered_percent: 0,
        };
    }

    fn delay_ms(&mut self) -> u64 {
        if self.random.chance(self.quality.slow_percent) {
            return self.random.between(100, 800);
        }
        self.random.between(1, self.quality.delay_ms_max)
    }

    /// The arrival time of a datagram sent now. `None` if the link is cut or the message is lost.
    pub fn arrival(&mut self, now_ms: u64, from: Node, to: Node) -> Option<u64> {
        let lost = self.random.chance(self.quality.lost_percent);
        let delay_ms = self.delay_ms();
        (self.passes(from, to) && !lost).then_some(now_ms + delay_ms)
    }

    /// The arrival time of data on a connection, which delivers in order and once. `None` if the connection breaks.
    pub fn connection_arrival(&mut self, now_ms: u64, from: Node, to: Node) -> Option<u64> {
        if !self.passes(from, to) {
            return None;
        }
        // A lost packet is retransmitted after a short delay.
        let again_ms = if self.random.chance(self.quality.lost_percent) {
            300
        } else {
            0
        };
        let at_ms = now_ms + self.delay_ms() + again_ms;
        let last = self.last_connection_arrival.entry((from, to)).or_default();
        *last = at_ms.max(*last);
        Some(*last)
    }

    /// The arrival times of a stream's message: normally after earlier ones, but sometimes reordered or duplicated.
    pub fn stream_arrivals(&mut self, now_ms: u64, from: Node, to: Node) -> Vec<u64> {
        let Some(mut at_ms) = self.arrival(now_ms, from, to) else {
            return Vec::new();
        };
        if self.is_starved(from, now_ms) || self.is_starved(to, now_ms) {
            at_ms += self.random.between(0, MESSAGE_DELAY_MS_MAX);
        }
        if self.random.chance(self.quality.reordered_percent) {
            return vec![at_ms];
        }
        let last = self.last_arrival.entry((from, to)).or_default();
        let at_ms = at_ms.max(*last);
        *last = at_ms;
        if self.random.chance(self.quality.doubled_percent) {
            let again_ms = at_ms + self.delay_ms();
            return vec![at_ms, again_ms];
        }
        vec![at_ms]
    }
}
