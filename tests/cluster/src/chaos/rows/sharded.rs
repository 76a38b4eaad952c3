//! One of the two replica sets of a sharded keyspace fails or switches over.

use nix::sys::signal::Signal::SIGKILL;

use crate::chaos::{
    Set,
    host::Program::Mysqld,
    row::{Row, row},
    step::{
        ScenarioStep::{Moves, SecondSetMoves, Signal, SwitchoverWhenFit},
        Who::{First, Primary, SecondSetPrimary},
    },
};

// The time limits are longer than in the unsharded scenarios 1 and 7: twice as many servers share the CPUs.
pub const ROWS: &[Row] = &[
    row(
        "83",
        "sharded-first-set-mysqld-killed",
        "another serves; writes to the second set go on",
        &[Signal(Primary, &[Mysqld], SIGKILL), Moves],
    )
    .moves(2_000)
    .sharded(Set::Second),
    row(
        "84",
        "sharded-second-set-mysqld-killed",
        "another serves; writes to the first set go on",
        &[Signal(SecondSetPrimary, &[Mysqld], SIGKILL), SecondSetMoves],
    )
    .gap(500)
    .sharded(Set::Main),
    row(
        "85",
        "sharded-switchover",
        "another serves; writes to the second set go on",
        &[SwitchoverWhenFit(First), Moves],
    )
    .moves(2_000)
    .sharded(Set::Second),
];
