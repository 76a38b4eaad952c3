//! The numbered fault scenarios, grouped by what fails, and a list of those that cannot be run here.

use super::row::Row;

mod backups;
mod clients;
mod control;
mod crashes;
mod disks;
mod load;
mod networks;
mod replication;
mod sharded;

/// The highest number of a scenario that is scripted or listed in `OUT`. Later ones are left to the soak test.
pub const SCENARIOS: u32 = 85;

/// All runnable scenarios, by subject.
pub const ALL: &[(&str, &[Row])] = &[
    ("crashes", crashes::ROWS),
    ("networks", networks::ROWS),
    ("control", control::ROWS),
    ("replication", replication::ROWS),
    ("disks", disks::ROWS),
    ("load", load::ROWS),
    ("clients", clients::ROWS),
    ("backups", backups::ROWS),
    ("sharded", sharded::ROWS),
];

/// Scenarios that cannot be run here, and why.
pub const OUT: &[(&str, &str)] = &[
    (
        "18",
        "the kernel here cannot delay packets (no netem), and a forwarder in user space would be what is measured",
    ),
    ("27", "durability `none` (k = 0) is refused by this version"),
    (
        "28",
        "the lost and restored group is played with real processes by tests/scripts/operations-test",
    ),
    (
        "39",
        "a foreign replica needs the password of the replication account; one that has it is not watched for",
    ),
    (
        "58",
        "the machine's wall clock belongs to all, and no program here gives a process another one",
    ),
    (
        "59",
        "a coordinator that was suspended is row 30: no running process can be moved to another boot time",
    ),
    ("67", "an upgrade of MySQL is scenario 81"),
    (
        "73",
        "the lock that logins wait for is held in row 71, a storm of logins is row 52",
    ),
    (
        "81",
        "several releases of MySQL in one replica set are played by tests/scripts/upgrade-mysql",
    ),
];

/// Scenarios that are known to fail, and why. They are run and counted, but do not fail the run.
pub const KNOWN: &[(&str, &str)] = &[];
