//! Injects the planned faults into the coordinators on a separate thread, logs them, and detects unexpected exits.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use vt_sim::random::Random;

use super::{
    MEMBERS,
    diary::Diary,
    observer::Observed,
    plan::{Episode, Injury, Whom},
    testbed::Testbed,
};
use crate::testbed::network;

/// The rate of a slowed link, low enough that packets queue.
const SLOW_KBIT: u32 = 256;
/// The interval at which members are checked for unexpected exits.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Executes a fault plan.
pub struct Faults {
    pub bed: Testbed,
    pub diary: Arc<Diary>,
    pub observed: Arc<Observed>,
    pub random: Random,
    /// Set by another thread to stop injecting faults early.
    pub stop: Arc<AtomicBool>,
}

impl Faults {
    /// Executes the plan, and repairs all faults at the end. An error means that the fixture itself failed.
    pub fn carry_out(mut self, plan: &[Episode]) -> anyhow::Result<Self> {
        for episode in plan {
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            for (injury, whom) in &episode.injuries {
                self.injure(*injury, *whom)?;
            }
            self.wait(episode.hold)?;
            self.diary.note("heal");
            self.bed.heal()?;
            self.wait(episode.rest)?;
        }
        Ok(self)
    }

    /// Waits for `time`, and reports any member that exits meanwhile.
    pub fn wait(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        loop {
            for found in self.bed.ended_by_themselves()? {
                self.diary.find(found);
            }
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            thread::sleep(left.min(LOOK_INTERVAL));
        }
    }

    fn injure(&mut self, injury: Injury, whom: Whom) -> anyhow::Result<()> {
        let hit = self.who(whom);
        let names: Vec<_> = hit.iter().map(|it| (it + 1).to_string()).collect();
        let names = names.join(" and ");
        let what = format!("{injury:?} {whom}: member {names}");
        self.diary.note(&what);
        if injury == Injury::LosePackets {
            return network::lose(self.random.between(5, 30));
        }
        hit.iter().try_for_each(|member| self.hit(injury, *member))
    }

    fn who(&mut self, whom: Whom) -> Vec<usize> {
        let leader = self.observed.leader();
        let another = self.random.between(1, MEMBERS as u64 - 1) as usize;
        let follower = (leader + another) % MEMBERS;
        match whom {
            Whom::Leader => vec![leader],
            Whom::Follower => vec![follower],
            Whom::Member(number) => vec![number],
            Whom::Two => vec![leader, follower],
            Whom::All => (0..MEMBERS).collect(),
        }
    }

    fn hit(&mut self, injury: Injury, number: usize) -> anyhow::Result<()> {
        let member = &mut self.bed.members[number];
        let mut peers = network::others(number, MEMBERS);
        match injury {
            Injury::Kill => member.kill(),
            Injury::LosePower => member.lose_power(),
            Injury::Stop => member.stop(),
            Injury::Pause => member.pause(),
            Injury::FillDisk => member.fill_disk(),
            Injury::FreezeDisk => member.freeze_disk(),
            Injury::Unplug => network::unplug(number),
            Injury::SlowDown => network::slow_down(number, SLOW_KBIT),
            Injury::LosePackets => Ok(()),
            Injury::Isolate => network::isolate(number, MEMBERS),
            Injury::CutFromPeers => peers.try_for_each(|peer| {
                network::cut(number, peer)?;
                network::cut(peer, number)
            }),
            Injury::CutOneLink => {
                let peer = (number + self.random.between(1, MEMBERS as u64 - 1) as usize) % MEMBERS;
                network::cut(number, peer)?;
                network::cut(peer, number)
            }
            Injury::Deafen => network::deafen(number, MEMBERS),
            Injury::Mute => network::mute(number, MEMBERS),
        }
    }
}
