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

/// The search stops after this many failing seeds.
const FAILING_ENOUGH: usize = 10;
/// How many trace lines of the shortest failing run are shown.
const TRACE_LINES_SHOWN: usize = 120;
/// The most reruns that are spent on shrinking a failing run.
const SHRINK_RUNS_MAX: u64 = 150;
/// Progress is printed after every this many seeds.
const PROGRESS_EVERY: usize = 1_000;

/// Options of a run: which faults are injected, and whether it is traced.
#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    /// The indexes of the scheduled faults to inject; `None` means all.
    pub only_faults: Option<Vec<usize>>,
    /// Whether to record a trace.
    pub aloud: bool,
}

/// One run of a simulation, determined by its seed.
pub trait Simulation: Clone + Sync + RefUnwindSafe {
    /// The counters that a run collects, apart from its violations.
    type Seen: Clone + Debug + Default + PartialEq;

    fn run_options(&mut self) -> &mut RunOptions;

    fn run(&self) -> RunResult<Self::Seen>;

    /// The same run with only these faults of its schedule.
    fn with_faults(&self, only: Vec<usize>) -> Self {
        let mut simulation = self.clone();
        simulation.run_options().only_faults = Some(only);
        simulation
    }

    /// The same run with tracing enabled.
    fn aloud(&self) -> Self {
        let mut simulation = self.clone();
        simulation.run_options().aloud = true;
        simulation
    }
}

/// The result of a run.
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
    /// The last lines of the trace.
    fn last_lines(&self) -> String {
        let from = self.trace.len().saturating_sub(TRACE_LINES_SHOWN);
        self.trace[from..].join("\n")
    }
}

/// Executes a run. A panic in the code under test is reported as a violation.
pub fn tell<S: Simulation>(simulation: &S) -> RunResult<S::Seen> {
    panic::catch_unwind(|| simulation.run()).unwrap_or_else(|cause| {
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

/// Runs the seeds on two threads until `enough` fail with a `wanted` violation. Returns those, lowest seed first.
pub fn failing<S: Simulation>(
    seeds: impl IntoIterator<Item = u64>,
    simulation: impl Fn(u64) -> S + Sync,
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
            if let Some(violation) = tell(&simulation(*seed)).violation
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

/// Asserts that no run fails. The first failing one is shrunk and shown.
pub fn hold<S: Simulation>(
    seeds: impl IntoIterator<Item = u64>,
    simulation: impl Fn(u64) -> S + Sync,
) {
    let found = failing(seeds, &simulation, |_| true, FAILING_ENOUGH);
    let Some((seed, violation)) = found.first() else {
        return;
    };
    let (faults, shortest) = shortest(&simulation(*seed));
    panic!(
        "seed {seed}: {violation}\nit needs the faults {faults:?}: {}\n{}\nall that fail: {found:#?}",
        shortest.violation.as_deref().unwrap_or_default(),
        shortest.last_lines()
    );
}

/// The fewest faults with which the run still fails, found by leaving out ever smaller groups of them.
fn shortest<S: Simulation>(simulation: &S) -> (Vec<usize>, RunResult<S::Seen>) {
    let mut kept: Vec<usize> = (0..tell(simulation).faults).collect();
    let mut part = kept.len().div_ceil(2);
    let mut runs = 0;
    while part >= 1 && runs < SHRINK_RUNS_MAX {
        let mut start = 0;
        while start < kept.len() && runs < SHRINK_RUNS_MAX {
            let mut fewer = kept.clone();
            fewer.drain(start..(start + part).min(kept.len()));
            runs += 1;
            if tell(&simulation.with_faults(fewer.clone()))
                .violation
                .is_some()
            {
                kept = fewer;
            } else {
                start += part;
            }
        }
        part = if part == 1 { 0 } else { part.div_ceil(2) };
    }
    let outcome = tell(&simulation.with_faults(kept.clone()).aloud());
    (kept, outcome)
}

/// The seeds that a simulation runs by default.
pub struct Seeds {
    /// The prefix of the environment variables that select other seeds.
    pub variables: &'static str,
    pub usual: u64,
}

impl Seeds {
    /// Runs the default number of seeds divided by `share` and asserts that all pass, or replays one chosen seed.
    pub fn hold<S: Simulation>(&self, share: u64, simulation: impl Fn(u64) -> S + Sync) {
        if let Some(seed) = self.number("SEED") {
            return replay(seed, &simulation(seed));
        }
        hold(self.chosen(share), simulation);
    }

    /// The seeds that [`Self::hold`] runs.
    pub fn chosen(&self, share: u64) -> std::ops::Range<u64> {
        let first = self.number("FIRST").unwrap_or(1);
        first..first + self.number("SEEDS").unwrap_or(self.usual) / share
    }

    /// Whether the environment asks for other seeds than the usual ones.
    pub fn are_other(&self) -> bool {
        ["SEED", "SEEDS", "FIRST"]
            .iter()
            .any(|it| self.number(it).is_some())
    }

    fn number(&self, name: &str) -> Option<u64> {
        let name = format!("{}_{name}", self.variables);
        let text = env::var(&name).ok()?;
        let number = text.parse();
        Some(number.unwrap_or_else(|_| panic!("{name} is '{text}' and not a number")))
    }
}

fn replay<S: Simulation>(seed: u64, simulation: &S) {
    let outcome = tell(&simulation.aloud());
    for line in &outcome.trace {
        println!("{line}");
    }
    println!(
        "seed {seed}: {:?}, whole {:?} ms after healing",
        outcome.seen, outcome.healed_in_ms
    );
    assert_eq!(outcome.violation, None);
}

/// Reads the seeds in a regression file. Each line has a seed, followed by a description of the failure.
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

/// Asserts that runs are deterministic: the same seed twice gives the same trace and outcome.
pub fn replays<S: Simulation>(simulation: impl Fn(u64) -> S) {
    for seed in [1, 2, 3] {
        let [once, again] = [(); 2].map(|()| tell(&simulation(seed).aloud()));
        assert!(once == again, "seed {seed} told two stories");
    }
}
