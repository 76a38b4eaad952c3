//! The types for the steps of a fault scenario: actions, pauses and expected observations.

use nix::sys::signal::Signal;

use super::host::Program;

/// Selects hosts by role. Roles are fixed when the scenario starts, unless the variant says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// The host of the original primary.
    Primary,
    /// The host after the primary's; its tablet is the first semi-sync replica.
    First,
    /// The host two after the primary's; its tablet is the second semi-sync replica.
    Second,
    Replicas,
    /// The host of the current or incoming primary.
    Present,
    /// The host of the current coordinator leader.
    Leader,
    /// The host most recently chosen as the donor of a backup.
    Donor,
    /// All three hosts of the first replica set.
    All,
    /// The application's host, which runs only a router.
    Front,
    /// The host of the second replica set's current primary.
    SecondSetPrimary,
}

/// A kind of overload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// This many sessions at the host's mysqld, more than it accepts.
    Sessions(usize),
    /// This many sessions that write continuously, more than mysqld can handle.
    Commits(usize),
    /// This many CPU-bound processes.
    Processors(usize),
}

/// One action or expectation of a scenario. Times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ScenarioStep {
    Signal(Who, &'static [Program], Signal),
    /// Starts the host's stopped programs, as a service manager would, and repairs nothing else.
    Start(Who),
    /// Drops all packets to and from the host.
    Isolate(Who),
    /// Drops packets from the first hosts to the second.
    Cut(Who, Who),
    /// Drops packets from the first hosts to the coordinator port of the second.
    CutControl(Who, Who),
    /// Drops packets from the first hosts to the mysqld port of the second.
    CutData(Who, Who),
    /// Drops data from the first hosts to the mysqlds of the second. The other direction and TCP ACKs still work.
    CutAcknowledgements(Who, Who),
    /// Limits the hosts' incoming traffic to this many kbit/s.
    SlowDown(Who, u32),
    /// Drops this percentage of packets.
    Lose(u64),
    HealNetwork,
    /// Isolates and reconnects the host, each for the given time, the given number of times.
    Flap(Who, u64, u32),
    Freeze(Who),
    Thaw(Who),
    Fill(Who),
    TurnReadOnly(Who),
    /// Makes all reads and writes on the host's disk fail.
    Break(Who),
    /// Freezes the disk of the host's coordinator.
    FreezeCoordinator(Who),
    FillCoordinator(Who),
    /// Kills the host's processes and discards unsynced data. The host restarts with a new boot id.
    LosePower(Who),
    /// Runs statements on the host's mysqld, with a fully privileged account.
    Sql(Who, &'static [&'static str]),
    /// Starts statements on the host's mysqld with a fully privileged account, without waiting for the result.
    Begin(Who, &'static [&'static str]),
    /// Starts one statement as the host's root user, without waiting for the result.
    BeginAsRoot(Who, &'static str),
    /// Runs statements on the host's mysqld, and keeps the session open.
    Hold(Who, &'static [&'static str]),
    /// Runs statements on the host's mysqld with the applications' account, and keeps the session open.
    HoldAsClient(Who, &'static [&'static str]),
    Load(Who, Load),
    /// Leaves the threads of the host's mysqld that meet a condition almost without CPU time for this long, in the
    /// background.
    Starve(Who, &'static str, u64),
    /// A client prepares an XA transaction and disconnects.
    Prepare(Who),
    /// Another client commits the prepared transaction; the step does not wait for the result.
    CommitPrepared(Who),
    /// A schema change that must be refused.
    RefuseSchema(&'static str),
    Switchover(Who),
    /// Like `Switchover`, but retries while it is refused because the candidate lags or has just come back.
    SwitchoverWhenFit(Who),
    /// Starts a switchover without waiting for it.
    BeginSwitchover(Who),
    /// Adds a store and starts a backup, without waiting for it.
    BeginBackup,

    /// Repeats these steps this many times.
    Repeat(u32, &'static [ScenarioStep]),
    Pause(u64),
    /// A pause whose length differs from trial to trial.
    Swept,

    /// Expects another tablet to serve as primary in a later epoch, and writes to resume.
    Moves,
    /// Expects another tablet of the second replica set to serve as its primary in a later epoch.
    SecondSetMoves,
    /// Expects writes to continue, on any primary.
    Writes,
    /// Expects no write to be acknowledged for this long.
    NoWrites(u64),
    /// Expects the replica set to be blocked, with a reason that contains this text.
    Blocked(&'static str),
    /// Expects that the last switchover was refused or rolled back.
    Refused,
    /// Expects an event of this kind.
    Told(&'static str),
    /// Expects exactly one backup, which has passed its test restore.
    BackedUp,
    /// Expects all tablets to be healthy within this time.
    Repaired(u64),
}

impl ScenarioStep {
    /// Whether this step only checks something, instead of acting.
    pub fn is_expectation(self) -> bool {
        matches!(
            self,
            Self::Moves
                | Self::SecondSetMoves
                | Self::Writes
                | Self::NoWrites(_)
                | Self::Blocked(_)
                | Self::Refused
                | Self::Told(_)
                | Self::BackedUp
                | Self::Repaired(_)
        )
    }

    /// The target of a step that acts on each selected host independently.
    pub fn target(self) -> Option<Who> {
        match self {
            Self::Signal(who, ..)
            | Self::Start(who)
            | Self::Isolate(who)
            | Self::Freeze(who)
            | Self::Thaw(who)
            | Self::Fill(who)
            | Self::TurnReadOnly(who)
            | Self::Break(who)
            | Self::FreezeCoordinator(who)
            | Self::FillCoordinator(who)
            | Self::LosePower(who)
            | Self::SlowDown(who, _)
            | Self::Prepare(who)
            | Self::CommitPrepared(who)
            | Self::BeginAsRoot(who, _)
            | Self::Sql(who, _)
            | Self::Begin(who, _)
            | Self::Hold(who, _)
            | Self::HoldAsClient(who, _)
            | Self::Starve(who, ..)
            | Self::Load(who, _) => Some(who),
            _ => None,
        }
    }
}
