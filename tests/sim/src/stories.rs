//! Runs a simulation for many seeds in parallel, and shrinks a failing run to its shortest form.
//!
//! For a simulation with the prefix `VT_SIM`: `VT_SIM_SEEDS=1000` sets the number of seeds, `VT_SIM_FIRST=5000` the
//! first seed, and `VT_SIM_SEED=17` replays one seed with a full trace.

use std::{
    env,
    fmt::Debug,
    fs,
    panic::{self, RefUnwindSafe},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Instant,
};

use crate::check::Violation;

/// Failing seeds after which no more are looked for.
const FAILING_ENOUGH: usize = 10;
/// Lines of the shortest story that are shown.
const TRACE_LINES_SHOWN: usize = 120;
/// Times that a story is told again to find a shorter one.
const SHRINK_RUNS_MAX: u64 = 150;
/// Seeds between two lines about how far a run is.
const PROGRESS_EVERY: usize = 1_000;

/// How much of a story is told.
#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    /// Only these faults of the seed's schedule happen; all if none are named.
    pub only_faults: Option<Vec<usize>>,
    /// Line by line.
    pub aloud: bool,
}

/// A world with its seed.
pub trait Simulation: Clone + Sync + RefUnwindSafe {
    /// What is counted in it, beside what must not happen.
    type Seen: Clone + Debug + Default + PartialEq;

    fn telling(&mut self) -> &mut RunOptions;

    fn run(&self) -> RunResult<Self::Seen>;

    /// The same world with these faults of its schedule alone.
    fn with_faults(&self, only: Vec<usize>) -> Self {
        let mut story = self.clone();
        story.telling().only_faults = Some(only);
        story
    }

    /// The same world, told line by line.
    fn aloud(&self) -> Self {
        let mut story = self.clone();
        story.telling().aloud = true;
        story
    }
}

/// How a story ended.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunResult<Seen> {
    pub violation: Option<Violation>,
    pub trace: Vec<String>,
    /// How many faults the seed's schedule has.
    pub faults: usize,
    pub healed_in_ms: Option<u64>,
    pub seen: Seen,
}

impl<Seen> RunResult<Seen> {
    /// The end of the story.
    fn last_lines(&self) -> String {
        let from = self.trace.len().saturating_sub(TRACE_LINES_SHOWN);
        self.trace[from..].join("\n")
    }
}

/// Tells a story; a panic of the code under test is a violation like any other.
pub fn tell<S: Simulation>(story: &S) -> RunResult<S::Seen> {
    panic::catch_unwind(|| story.run()).unwrap_or_else(|cause| {
        let text = cause
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| cause.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        RunResult {
            violation: Some(format!("panic: {}", text.unwrap_or_default())),
            ..RunResult::default()
        }
    })
}

/// Tells the stories of many seeds on both processors; returns those that fail as wanted, lowest first, once there are enough.
pub fn failing<S: Simulation>(
    seeds: impl IntoIterator<Item = u64>,
    story: impl Fn(u64) -> S + Sync,
    wanted: impl Fn(&str) -> bool + Sync,
    enough: usize,
) -> Vec<(u64, Violation)> {
    let seeds: Vec<u64> = seeds.into_iter().collect();
    let next = AtomicUsize::new(0);
    let found = Mutex::new(Vec::new());
    let found = || found.lock().unwrap_or_else(PoisonError::into_inner);
    let started = Instant::now();
    let tell_some = || {
        while found().len() < enough {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(seed) = seeds.get(index) else {
                return;
            };
            if index > 0 && index.is_multiple_of(PROGRESS_EVERY) {
                let seconds = started.elapsed().as_secs();
                println!("{index} of {} seeds in {seconds} s", seeds.len());
            }
            if let Some(violation) = tell(&story(*seed)).violation
                && wanted(&violation)
            {
                println!("seed {seed}: {violation}");
                found().push((*seed, violation));
            }
        }
    };
    thread::scope(|scope| {
        scope.spawn(tell_some);
        tell_some();
    });
    let mut found = found().clone();
    found.sort();
    found
}

/// Demands that no story fails; the first that does is shown in its shortest form.
pub fn hold<S: Simulation>(seeds: impl IntoIterator<Item = u64>, story: impl Fn(u64) -> S + Sync) {
    let found = failing(seeds, &story, |_| true, FAILING_ENOUGH);
    let Some((seed, violation)) = found.first() else {
        return;
    };
    let (faults, shortest) = shortest(&story(*seed));
    panic!(
        "seed {seed}: {violation}\nit needs the faults {faults:?}: {}\n{}\nall that fail: {found:#?}",
        shortest.violation.as_deref().unwrap_or_default(),
        shortest.last_lines()
    );
}

/// The fewest faults with which the story still fails, found by leaving out ever smaller parts.
fn shortest<S: Simulation>(story: &S) -> (Vec<usize>, RunResult<S::Seen>) {
    let mut kept: Vec<usize> = (0..tell(story).faults).collect();
    let mut part = kept.len().div_ceil(2);
    let mut runs = 0;
    while part >= 1 && runs < SHRINK_RUNS_MAX {
        let mut start = 0;
        while start < kept.len() && runs < SHRINK_RUNS_MAX {
            let mut fewer = kept.clone();
            fewer.drain(start..(start + part).min(kept.len()));
            runs += 1;
            if tell(&story.with_faults(fewer.clone())).violation.is_some() {
                kept = fewer;
            } else {
                start += part;
            }
        }
        part = if part == 1 { 0 } else { part.div_ceil(2) };
    }
    let outcome = tell(&story.with_faults(kept.clone()).aloud());
    (kept, outcome)
}

/// The seeds of a world that are told where nobody asks for others.
pub struct Seeds {
    /// What the names of the variables begin with, by which people ask for others.
    pub variables: &'static str,
    pub usual: u64,
}

impl Seeds {
    /// Demands that the stories hold, one in `share` of them; or replays the one that was asked for.
    pub fn hold<S: Simulation>(&self, share: u64, story: impl Fn(u64) -> S + Sync) {
        if let Some(seed) = self.number("SEED") {
            return replay(seed, &story(seed));
        }
        let first = self.number("FIRST").unwrap_or(1);
        let count = self.number("SEEDS").unwrap_or(self.usual) / share;
        hold(first..first + count, story);
    }

    fn number(&self, name: &str) -> Option<u64> {
        let name = format!("{}_{name}", self.variables);
        let text = env::var(&name).ok()?;
        let number = text.parse();
        Some(number.unwrap_or_else(|_| panic!("{name} is '{text}' and not a number")))
    }
}

fn replay<S: Simulation>(seed: u64, story: &S) {
    let outcome = tell(&story.aloud());
    for line in &outcome.trace {
        println!("{line}");
    }
    println!(
        "seed {seed}: {:?}, whole {:?} ms after healing",
        outcome.seen, outcome.healed_in_ms
    );
    assert_eq!(outcome.violation, None);
}

/// The seeds in a file of regressions: each begins a line, what was wrong stands behind it.
pub fn once_failed(file: &str) -> Vec<u64> {
    let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{file}: {error}"));
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| {
            let word = line.split_whitespace().next();
            let seed = word.and_then(|word| word.parse().ok());
            seed.unwrap_or_else(|| panic!("{file}: '{line}' starts with no seed"))
        })
        .collect()
}

/// A seed is a story: told twice, it is the same one.
pub fn replays<S: Simulation>(story: impl Fn(u64) -> S) {
    for seed in [1, 2, 3] {
        let [once, again] = [(); 2].map(|()| tell(&story(seed).aloud()));
        assert!(once == again, "seed {seed} told two stories");
    }
}
