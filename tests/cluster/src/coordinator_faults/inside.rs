//! One run: sets up the fixture, clients and faults, then checks the result. It must already be inside its own
//! namespaces: see [`crate::testbed::namespaces`].

use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::Context;
use tokio::task::JoinSet;
use tonic::transport::ClientTlsConfig;
use vt_sim::{
    check::linearizable::{Answer, History},
    random::Random,
};

use super::{
    MEMBERS,
    clients::{CLIENTS, Client, Stage},
    diary::Diary,
    faults::Faults,
    first,
    observer::{self, Observed},
    plan::plan,
    recorder::Recorder,
    register::Register,
    testbed::Testbed,
    verdict::{self, CONVERGENCE},
    watchers::{ReceivedChanges, WATCHERS, Watcher},
};
use crate::{pki, testbed::network};

/// How long the members may take to elect their first leader.
const FIRST_LEADER: Duration = Duration::from_secs(30);
/// How long clients may take to finish their last operation; longer than a client keeps retrying.
const LAST_ANSWERS: Duration = Duration::from_secs(45);

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    pub seed: u64,
    pub seconds: u64,
    /// The path of the vt-coordinator under test.
    pub program: PathBuf,
    /// The directory for configurations, disks and logs.
    pub directory: PathBuf,
}

/// Runs the test, prints a summary, and returns the violations. An error means that the test could not be run.
pub async fn run(settings: &Settings) -> anyhow::Result<Vec<String>> {
    let plan = plan(settings.seed, settings.seconds);
    let hosts: Vec<String> = (0..MEMBERS).map(network::address).collect();
    let shown = pki::make(&settings.directory, &hosts)?;
    let bed = Testbed::make(&settings.program, &settings.directory)?;
    let began = Instant::now();
    let diary = Arc::new(Diary::begin(began));
    let stage = Stage {
        recorder: Arc::new(Recorder::begin(began)),
        diary: diary.clone(),
        stop: Arc::default(),
    };
    let observed = Arc::new(Observed::default());
    let register = Register::new(&shown.operator)?;
    for member in 0..MEMBERS {
        let (register, observed) = (register.clone(), observed.clone());
        tokio::spawn(observer::observe(register, member, observed, diary.clone()));
    }
    first::prepare(&Register::new(&shown.agent)?, &register, FIRST_LEADER).await?;
    let mut random = Random::new(settings.seed);
    let crowd = Crowd::gather(&mut random, &shown.operator, &stage)?;
    let faults = Faults {
        bed,
        diary: diary.clone(),
        observed,
        random: random.fork("faults"),
        stop: Arc::new(AtomicBool::new(false)),
    };
    let carried_out = tokio::task::spawn_blocking(move || faults.carry_out(&plan)).await?;
    stage.stop.store(true, Ordering::Relaxed);
    let outcome = finish(carried_out, crowd, &register, &stage).await;
    tell(settings, &diary, &stage, outcome)
}

/// The running clients and watchers.
struct Crowd {
    clients: JoinSet<()>,
    watchers: JoinSet<(usize, ReceivedChanges)>,
    /// The revision at which the watchers stop.
    until: Arc<AtomicU64>,
}

impl Crowd {
    fn gather(random: &mut Random, shown: &ClientTlsConfig, stage: &Stage) -> anyhow::Result<Self> {
        let mut crowd = Self {
            clients: JoinSet::new(),
            watchers: JoinSet::new(),
            until: Arc::new(AtomicU64::new(u64::MAX)),
        };
        for number in 0..CLIENTS as u64 {
            let register = Register::new(shown)?;
            let client = Client::new(number, random.fork("client"), register, stage.clone());
            crowd.clients.spawn(client.run());
        }
        for number in 1..=WATCHERS {
            let (register, until) = (Register::new(shown)?, crowd.until.clone());
            let watcher = Watcher::new(number, random.fork("watcher"), register, until);
            crowd.watchers.spawn(watcher.run());
        }
        Ok(crowd)
    }

    /// Waits for the clients to finish their current operations.
    async fn clients_end(&mut self) -> anyhow::Result<()> {
        let all = async { while self.clients.join_next().await.is_some() {} };
        let ended = tokio::time::timeout(LAST_ANSWERS, all).await;
        ended.context("clients do not end")
    }

    /// Waits for the watchers, and reports wrong updates, or that a watcher never received the last revision.
    async fn watchers_end(&mut self, history: &History) -> Vec<String> {
        let newest = history
            .operations()
            .iter()
            .filter_map(|it| match it.answer {
                Some((_, Answer::Written { revision })) => Some(revision),
                _ => None,
            });
        let newest = newest.max().unwrap_or(0);
        self.until.store(newest, Ordering::Relaxed);
        let mut found = Vec::new();
        let deadline = tokio::time::Instant::now() + CONVERGENCE;
        while let Ok(Some(ended)) =
            tokio::time::timeout_at(deadline, self.watchers.join_next()).await
        {
            let Ok((number, seen)) = ended else {
                found.push("a watcher panicked".to_owned());
                continue;
            };
            println!("watcher {number} was sent {}", seen.summary());
            let wrong = seen.judge(history).into_iter();
            found.extend(wrong.map(|what| format!("watcher {number}: {what}")));
        }
        if !self.watchers.is_empty() {
            let late = self.watchers.len();
            found.push(format!("{late} watchers are not sent revision {newest}"));
        }
        found
    }
}

async fn finish(
    carried_out: anyhow::Result<Faults>,
    mut crowd: Crowd,
    register: &Register,
    stage: &Stage,
) -> anyhow::Result<Vec<String>> {
    let mut faults = carried_out.context("carry out the plan")?;
    crowd.clients_end().await?;
    let mut found = Vec::new();
    let converged = verdict::converge(register).await;
    found.extend(converged.err().map(|it| it.to_string()));
    let read = verdict::read_everywhere(register, &stage.recorder).await;
    found.extend(read.err().map(|it| it.to_string()));
    if !found.is_empty() {
        for member in &faults.bed.members {
            member.tell_threads()?;
        }
    }
    faults.wait(Duration::ZERO)?;
    found.extend(stage.diary.findings());
    found.extend(verdict::bad_words(&faults.bed));
    let (history, places) = (stage.recorder.so_far(), stage.recorder.places());
    found.extend(crowd.watchers_end(&history).await);
    let judge = move || verdict::judge(&history, &places);
    found.extend(tokio::task::spawn_blocking(judge).await?);
    Ok(found)
}

fn tell(
    settings: &Settings,
    diary: &Diary,
    stage: &Stage,
    outcome: anyhow::Result<Vec<String>>,
) -> anyhow::Result<Vec<String>> {
    let history = stage.recorder.so_far();
    println!("{}", verdict::summary(&history));
    fs::write(settings.directory.join("diary"), diary.entries().join("\n"))?;
    let lines = history.operations().iter().map(ToString::to_string);
    let lines: Vec<_> = lines.collect();
    fs::write(settings.directory.join("history"), lines.join("\n"))?;
    outcome
}
