//! Runs every check on random bytes, on inputs close to real ones, and on SQL assembled from fragments. `make long SUITE=fuzz`
//! searches for failures that take longer to find.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use vt_fuzz::{TARGETS, Target};

fn config(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// A mutation of a valid seed input.
#[derive(Debug, Clone)]
enum Damage {
    Set(u8),
    Insert(u8),
    Remove,
    CutOff,
}

fn any_damage() -> impl Strategy<Value = (Index, Damage)> {
    let damage = prop_oneof![
        4 => any::<u8>().prop_map(Damage::Set),
        2 => any::<u8>().prop_map(Damage::Insert),
        2 => Just(Damage::Remove),
        1 => Just(Damage::CutOff),
    ];
    (any::<Index>(), damage)
}

fn damaged(mut input: Vec<u8>, damages: Vec<(Index, Damage)>) -> Vec<u8> {
    for (place, damage) in damages {
        let place = place.index(input.len() + 1);
        match damage {
            Damage::Set(value) => input
                .iter_mut()
                .skip(place)
                .take(1)
                .for_each(|it| *it = value),
            Damage::Insert(value) => input.insert(place, value),
            Damage::Remove => drop(input.drain(place..(place + 1).min(input.len()))),
            Damage::CutOff => input.truncate(place),
        }
    }
    input
}

fn near(target: Target) -> impl Strategy<Value = Vec<u8>> {
    let seeds = (target.seeds)();
    (select(seeds), vec(any_damage(), 0..4)).prop_map(|(seed, damages)| damaged(seed, damages))
}

/// Generates fuzz inputs: five random option bytes, followed by a random mix of the target's fragments.
fn glued(target: Target) -> impl Strategy<Value = Vec<u8>> {
    let text = vec(select(target.pieces), 0..24).prop_map(|pieces| pieces.concat());
    (vec(any::<u8>(), 5), text).prop_map(|(choices, text)| [choices, text].concat())
}

fn ask(target: Target, cases: u32) {
    let mut runner = proptest::test_runner::TestRunner::new(config(cases));
    let random = vec(any::<u8>(), 0..100);
    let strategy = match target.pieces {
        [] => prop_oneof![random, near(target)].boxed(),
        _ => prop_oneof![1 => random, 1 => near(target), 4 => glued(target)].boxed(),
    };
    let asked = runner.run(&strategy, |input| {
        (target.check)(&input);
        Ok(())
    });
    if let Err(error) = asked {
        panic!("{}: {error}", target.name);
    }
}

macro_rules! tests {
    ($($name:ident $cases:literal,)*) => {
        $(#[test]
        fn $name() {
            let target = TARGETS.iter().find(|target| target.name == stringify!($name));
            ask(*target.unwrap(), $cases);
        })*

        #[test]
        fn every_fuzz_target_has_a_property_test() {
            let asked = [$(stringify!($name)),*];
            assert!(TARGETS.iter().map(|target| target.name).eq(asked));
        }
    };
}

tests! {
    answers 3_000,
    commands 3_000,
    logins 3_000,
    compression 100,
    sessions 3_000,
    prepared 2_000,
    uploads 2_000,
    large 100,
    results 2_000,
    binlogs 2_000,
    texts 4_000,
    keys 4_000,
    syntax 20_000,
}

#[test]
fn every_seed_input_passes_its_check() {
    for target in TARGETS {
        for seed in (target.seeds)() {
            (target.check)(&seed);
        }
    }
}
