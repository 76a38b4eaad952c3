//! Generates from a seed which faults hit which members, and for how long. The same seed gives the same plan. It
//! executes nothing.

use std::{fmt, time::Duration};

use vt_sim::random::Random;

use super::MEMBERS;

/// The target of a fault. Leader and follower are determined when the fault starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    Leader,
    Follower,
    Member(usize),
    /// The leader and one other member, so that no majority is left.
    Two,
    All,
}

impl fmt::Display for Whom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("the leader"),
            Self::Follower => f.write_str("a follower"),
            Self::Member(number) => write!(f, "member {}", number + 1),
            Self::Two => f.write_str("the leader and one more"),
            Self::All => f.write_str("all"),
        }
    }
}

/// The fault that is applied to each target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Injury {
    /// Kills the process with SIGKILL.
    Kill,
    /// Simulates a power loss: kills the process and discards its unsynced writes.
    LosePower,
    /// Stops the process with SIGTERM, so that it transfers leadership first.
    Stop,
    /// Pauses the process with SIGSTOP.
    Pause,
    /// Cut off from members and clients, in both directions.
    Isolate,
    /// The network link is taken down, like an unplugged cable.
    Unplug,
    /// Cut off from the other members; clients still reach it.
    CutFromPeers,
    /// Cut off from one other member only.
    CutOneLink,
    /// All packets to the member are dropped; its own still arrive.
    Deafen,
    /// All packets from the member are dropped; it still receives.
    Mute,
    /// The member's filesystem is full.
    FillDisk,
    /// The member's filesystem hangs.
    FreezeDisk,
    /// The member's incoming traffic is rate-limited.
    SlowDown,
    /// Some packets between members are dropped.
    LosePackets,
}

/// All combinations of fault and target. They are drawn without replacement, so that a short run covers all of them.
const CARDS: &[(Injury, Whom)] = &[
    (Injury::Kill, Whom::Leader),
    (Injury::Kill, Whom::Follower),
    (Injury::Kill, Whom::Two),
    (Injury::Kill, Whom::All),
    (Injury::LosePower, Whom::Leader),
    (Injury::LosePower, Whom::Follower),
    (Injury::LosePower, Whom::All),
    (Injury::Stop, Whom::Leader),
    (Injury::Stop, Whom::Follower),
    (Injury::Pause, Whom::Leader),
    (Injury::Pause, Whom::Leader),
    (Injury::Pause, Whom::Follower),
    (Injury::Isolate, Whom::Leader),
    (Injury::Isolate, Whom::Follower),
    (Injury::Unplug, Whom::Leader),
    (Injury::CutFromPeers, Whom::Leader),
    (Injury::CutFromPeers, Whom::Follower),
    (Injury::CutFromPeers, Whom::All),
    (Injury::CutOneLink, Whom::Leader),
    (Injury::CutOneLink, Whom::Follower),
    (Injury::Deafen, Whom::Leader),
    (Injury::Deafen, Whom::Follower),
    (Injury::Mute, Whom::Leader),
    (Injury::Mute, Whom::Follower),
    (Injury::FillDisk, Whom::Leader),
    (Injury::FillDisk, Whom::Follower),
    (Injury::FillDisk, Whom::All),
    (Injury::FreezeDisk, Whom::Leader),
    (Injury::FreezeDisk, Whom::Follower),
    (Injury::SlowDown, Whom::Leader),
    (Injury::SlowDown, Whom::All),
    (Injury::LosePackets, Whom::All),
];

/// Simultaneous faults that last for `hold` and are then repaired. The group may or may not recover during `rest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Episode {
    pub injuries: Vec<(Injury, Whom)>,
    pub hold: Duration,
    pub rest: Duration,
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (injury, whom) in &self.injuries {
            write!(f, "{injury:?} {whom}, ")?;
        }
        let (hold, rest) = (self.hold.as_millis(), self.rest.as_millis());
        write!(f, "held for {hold} ms, then {rest} ms of rest")
    }
}

/// The percentage of episodes with two simultaneous faults.
const TWO_AT_ONCE_PERCENT: u64 = 25;
/// The percentage of episodes that last long enough for timeouts to expire.
const LONG_PERCENT: u64 = 15;

/// Generates enough episodes to fill `seconds`.
pub fn plan(seed: u64, seconds: u64) -> Vec<Episode> {
    let mut random = Random::new(seed);
    let mut deck = Vec::new();
    let mut episodes = Vec::new();
    let mut planned = Duration::ZERO;
    while planned < Duration::from_secs(seconds) {
        let mut injuries = vec![deal(&mut random, &mut deck)];
        if random.chance(TWO_AT_ONCE_PERCENT) {
            injuries.push(deal(&mut random, &mut deck));
        }
        let hold = if random.chance(LONG_PERCENT) {
            random.between(3_000, 8_000)
        } else {
            random.between(200, 2_500)
        };
        let rest = random.between(300, 3_000);
        let episode = Episode {
            injuries,
            hold: Duration::from_millis(hold),
            rest: Duration::from_millis(rest),
        };
        planned += episode.hold + episode.rest;
        episodes.push(episode);
    }
    episodes
}

fn deal(random: &mut Random, deck: &mut Vec<(Injury, Whom)>) -> (Injury, Whom) {
    if deck.is_empty() {
        deck.extend(CARDS);
    }
    let drawn = random.between(0, deck.len() as u64 - 1) as usize;
    let (injury, whom) = deck.swap_remove(drawn);
    // Sometimes target a member by number, so that either follower can be hit.
    let member = random.between(0, MEMBERS as u64 - 1) as usize;
    match whom {
        Whom::Follower if random.chance(50) => (injury, Whom::Member(member)),
        whom => (injury, whom),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_plan_of_the_requested_length() {
        for seed in 0..50 {
            let episodes = plan(seed, 60);
            assert_eq!(episodes, plan(seed, 60));
            let all: Duration = episodes.iter().map(|it| it.hold + it.rest).sum();
            assert!(all >= Duration::from_secs(60) && all < Duration::from_secs(71));
        }
        assert_ne!(plan(1, 60), plan(2, 60));
    }

    #[test]
    fn a_three_minute_plan_contains_every_kind_of_fault() {
        for seed in 0..50 {
            let episodes = plan(seed, 180);
            let dealt: Vec<_> = episodes.iter().flat_map(|it| &it.injuries).collect();
            for (injury, _) in CARDS {
                assert!(dealt.iter().any(|(it, _)| it == injury), "{injury:?}");
            }
        }
    }
}
