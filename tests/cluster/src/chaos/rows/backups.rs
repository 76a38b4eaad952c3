//! Faults during a backup. Each scenario leaves a store and an archive behind, which other scenarios do not expect.

use nix::sys::signal::Signal::SIGKILL;

use crate::chaos::{
    host::Program::{Agent, Coordinator, Mysqld},
    row::{Row, row},
    step::{
        ScenarioStep::{
            self, BackedUp, BeginBackup, Moves, Pause, Signal, Start, SwitchoverWhenFit, Told,
            Writes,
        },
        Who::{All, Donor, Primary},
    },
};

const BEGUN: ScenarioStep = Told("backup.begun");

pub const ROWS: &[Row] = &[
    with_a_backup(
        "57a",
        "primary-killed-during-backup",
        "another serves, the backup is verified",
        &[
            BeginBackup,
            BEGUN,
            Signal(Primary, &[Mysqld], SIGKILL),
            Moves,
            BackedUp,
        ],
    )
    .moves(3_000),
    with_a_backup(
        "57b",
        "donor-killed-during-backup",
        "nothing moves, the backup is verified",
        &[
            BeginBackup,
            BEGUN,
            Signal(Donor, &[Mysqld], SIGKILL),
            Writes,
            BackedUp,
        ],
    ),
    with_a_backup(
        "57c",
        "agent-killed-during-backup",
        "nothing moves, another tablet gives the backup",
        &[
            BeginBackup,
            BEGUN,
            Signal(Donor, &[Agent], SIGKILL),
            BackedUp,
            Told("backup.yielded"),
        ],
    ),
    with_a_backup(
        "57d",
        "switchover-to-the-donor",
        "it serves, the backup is verified",
        &[
            BeginBackup,
            BEGUN,
            SwitchoverWhenFit(Donor),
            Moves,
            BackedUp,
        ],
    )
    .epochs(1, 1),
    with_a_backup(
        "57e",
        "coordinators-lost-during-backup",
        "nothing moves, one backup is recorded later",
        &[
            BeginBackup,
            BEGUN,
            Pause(500),
            Signal(All, &[Coordinator], SIGKILL),
            Pause(15_000),
            Start(All),
            BackedUp,
        ],
    ),
];

/// A scenario with a backup. It allows a longer gap, since the backup and its test restore compete with the writers.
const fn with_a_backup(
    number: &'static str,
    name: &'static str,
    expected: &'static str,
    steps: &'static [ScenarioStep],
) -> Row {
    row(number, name, expected, steps)
        .gap(2_000)
        .weight(0)
        // A tablet that an earlier scenario has rebuilt lacks old binary logs. If it archives, that gap rightly starts
        // a second backup.
        .needs_fresh_bed()
        .spoils_bed()
}
