//! The faults that can be injected into a primary, its host and the coordinators.

use nix::sys::signal::Signal;

use super::{
    FRONT, HOSTS, REPLICA_SET, alias,
    host::Program,
    testbed::{EVERYTHING, Testbed},
};
use crate::testbed::network;

/// A fault that is injected into a healthy cluster with a known primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Switchover,
    KillMysqld,
    /// Kills all processes of the host at once. Its kernel stays up and resets connections.
    KillHost,
    /// Drops the host's packets in both directions, without any connection reset.
    CutHost,
    /// Pauses all processes of the host. Connections stay open, and new ones are still accepted.
    FreezeHost,
    StopMysqld,
    FreezeDisk,
    FillDisk,
    /// Cuts off the primary's host while its coordinator is the leader.
    CutHostOfLeader,
    KillAgent,
    KillCoordinators,
}

impl Fault {
    /// The host whose coordinator must be leader before the fault; only `CutHostOfLeader` hits that host.
    pub fn leader(self, primary: usize) -> usize {
        match self {
            Self::CutHostOfLeader => primary,
            _ => (primary + 1) % HOSTS,
        }
    }

    /// Whether another primary has to take over.
    pub fn moves_primary(self) -> bool {
        !matches!(self, Self::KillAgent | Self::KillCoordinators)
    }

    /// Whether the old primary's mysqld exits, immediately or after another has taken over.
    pub fn ends_mysqld(self) -> bool {
        self.moves_primary() && self != Self::Switchover
    }

    /// Whether the old primary recovers without the test repairing anything.
    pub fn heals_itself(self) -> bool {
        matches!(self, Self::Switchover | Self::KillMysqld)
    }

    pub async fn inject(self, bed: &mut Testbed, primary: usize) -> anyhow::Result<()> {
        let next = alias((primary + 1) % HOSTS);
        let host = &mut bed.hosts[primary];
        match self {
            Self::Switchover => {
                let words = ["replica-set", "switchover", REPLICA_SET, "--to", &next];
                bed.vtctl(&words).await.map(drop)
            }
            Self::KillMysqld => host.signal(&[Program::Mysqld], Signal::SIGKILL),
            Self::KillHost => host.signal(EVERYTHING, Signal::SIGKILL),
            Self::CutHost | Self::CutHostOfLeader => network::isolate(primary, FRONT + 1),
            Self::FreezeHost => host.signal(EVERYTHING, Signal::SIGSTOP),
            Self::StopMysqld => host.signal(&[Program::Mysqld], Signal::SIGSTOP),
            Self::FreezeDisk => host.disk()?.freeze(),
            Self::FillDisk => host.disk()?.fill(),
            Self::KillAgent => host.signal(&[Program::Agent], Signal::SIGKILL),
            Self::KillCoordinators => {
                let mut hosts = bed.hosts.iter_mut();
                hosts.try_for_each(|it| it.signal(&[Program::Coordinator], Signal::SIGKILL))
            }
        }
    }
}
