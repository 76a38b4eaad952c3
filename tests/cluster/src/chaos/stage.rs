//! The context of a running scenario: which host has which role, the resources that it holds open, and how each step is
//! executed. It checks no guarantees.

use std::{
    fs,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use mysql_async::{Conn, Opts, prelude::Queryable};
use nix::sys::signal::Signal;
use tokio::task::JoinSet;

use super::{
    FRONT, HOSTS, KEYSPACE, REPLICA_SET, Set, alias, backups,
    files::MYSQLD_PORT,
    prepared::Prepared,
    starve::StarvedThreads,
    step::{Load, ScenarioStep, Who},
    testbed::{EVERYTHING, PATIENCE, Testbed, primary},
};
use crate::testbed::{
    network::{self, GRPC_PORT},
    shell::run_with,
};

/// The timeout of the test's own statements, since a mysqld may be hanging.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel's boot id, which changes at every reboot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The pause before a refused switchover is retried.
const REFUSED_PAUSE: Duration = Duration::from_millis(500);
/// A shell busy loop for CPU overload. It ends after 30 s, so that it cannot starve the rest of a soak test.
const BUSY: &str = "while (( SECONDS < 30 )); do :; done";
/// A write that waits for an acknowledgement, in a table that no check reads.
const COMMIT: &str = "INSERT INTO commerce.waiting () VALUES ()";
/// The pause before a refused session reconnects.
const SESSION_PAUSE: Duration = Duration::from_millis(20);

/// The test cluster, with the state of the scenario that is running on it.
pub struct Stage<'a> {
    pub bed: &'a mut Testbed,
    /// The host whose tablet was the primary when the scenario started.
    primary: usize,
    /// How the last switchover ended.
    pub switchover: Option<anyhow::Result<String>>,
    pub prepared: Option<Prepared>,
    held: Vec<Conn>,
    children: Vec<Child>,
    tasks: JoinSet<()>,
}

impl<'a> Stage<'a> {
    pub fn new(bed: &'a mut Testbed, primary: usize) -> Self {
        Self {
            bed,
            primary,
            switchover: None,
            prepared: None,
            held: Vec::new(),
            children: Vec::new(),
            tasks: JoinSet::new(),
        }
    }

    /// The hosts that `who` refers to.
    pub async fn hosts(&self, who: Who) -> anyhow::Result<Vec<usize>> {
        let next = |steps| (self.primary + steps) % HOSTS;
        Ok(match who {
            Who::Primary => vec![self.primary],
            Who::First => vec![next(1)],
            Who::Second => vec![next(2)],
            Who::Replicas => vec![next(1), next(2)],
            Who::All => (0..HOSTS).collect(),
            Who::Front => vec![FRONT],
            Who::Donor => vec![backups::donor(self.bed).await?],
            Who::Leader => vec![self.bed.leader().await?],
            Who::SecondSetPrimary => vec![primary(&self.bed.show(Set::Second).await?)?],
            Who::Present => vec![primary(&self.bed.replica_set().await?)?],
        })
    }

    /// The single host that `who` refers to; an error if there are several.
    pub async fn host(&self, who: Who) -> anyhow::Result<usize> {
        match self.hosts(who).await?[..] {
            [host] => Ok(host),
            _ => bail!("{who:?} is not one host"),
        }
    }

    /// Executes a step that is an action, not an expectation.
    pub async fn inject(&mut self, step: ScenarioStep) -> anyhow::Result<()> {
        match step {
            ScenarioStep::Cut(from, to) => return self.pairs(from, to, network::cut).await,
            ScenarioStep::CutControl(from, to) => {
                let cut = |from, to| network::cut_port(from, to, GRPC_PORT);
                return self.pairs(from, to, cut).await;
            }
            ScenarioStep::CutData(from, to) => {
                let cut = |from, to| network::cut_port(from, to, MYSQLD_PORT);
                return self.pairs(from, to, cut).await;
            }
            ScenarioStep::CutAcknowledgements(from, to) => {
                let cut = |from, to| network::cut_words(from, to, MYSQLD_PORT);
                return self.pairs(from, to, cut).await;
            }
            ScenarioStep::Lose(percent) => return network::lose(percent),
            ScenarioStep::HealNetwork => return network::heal(self.bed.hosts.len()),
            ScenarioStep::Pause(pause_ms) => {
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                return Ok(());
            }
            ScenarioStep::RefuseSchema(text) => {
                let words = ["schema", "apply", "--keyspace", KEYSPACE, "--sql", text];
                ensure!(self.bed.vtctl(&words).await.is_err(), "it was carried out");
                return Ok(());
            }
            ScenarioStep::BeginBackup => return backups::begin(self.bed).await,
            ScenarioStep::Switchover(who) => return self.switch_over(who).await,
            ScenarioStep::SwitchoverWhenFit(who) => return self.switchover_when_fit(who).await,
            ScenarioStep::BeginSwitchover(who) => {
                let to = alias(self.host(who).await?);
                let words = [
                    "replica-set",
                    "switchover",
                    REPLICA_SET,
                    "--to",
                    &to,
                    "--no-wait",
                ];
                return self.bed.vtctl(&words).await.map(drop);
            }
            ScenarioStep::Repeat(times, steps) => {
                for step in (0..times).flat_map(|_| steps) {
                    Box::pin(self.inject(*step)).await?;
                }
                return Ok(());
            }
            ScenarioStep::Flap(who, time_ms, times) => {
                for _ in 0..times {
                    Box::pin(self.inject(ScenarioStep::Isolate(who))).await?;
                    tokio::time::sleep(Duration::from_millis(time_ms)).await;
                    network::heal(self.bed.hosts.len())?;
                    tokio::time::sleep(Duration::from_millis(time_ms)).await;
                }
                return Ok(());
            }
            _ => {}
        }
        let Some(who) = step.target() else {
            bail!("{step:?} is nothing that is done");
        };
        for host in self.hosts(who).await? {
            self.inject_at(step, host).await?;
        }
        Ok(())
    }

    async fn pairs(
        &self,
        from: Who,
        to: Who,
        cut: impl Fn(usize, usize) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let to = self.hosts(to).await?;
        for from in self.hosts(from).await? {
            let others = to.iter().filter(|to| **to != from);
            others.copied().try_for_each(|to| cut(from, to))?;
        }
        Ok(())
    }

    async fn inject_at(&mut self, step: ScenarioStep, number: usize) -> anyhow::Result<()> {
        let host = &mut self.bed.hosts[number];
        if matches!(step, ScenarioStep::Fill(_) | ScenarioStep::Freeze(_)) {
            let disk = host.disk()?;
            // On a frozen disk this step would hang, and on a broken one it would have no effect.
            ensure!(
                !disk.is_frozen() && !disk.is_broken(),
                "its disk is no more"
            );
        }
        match step {
            ScenarioStep::Signal(_, programs, signal) => host.signal(programs, signal),
            ScenarioStep::Start(_) => host.start(),
            ScenarioStep::Isolate(_) => network::isolate(number, self.bed.hosts.len()),
            ScenarioStep::Freeze(_) => host.disk()?.freeze(),
            ScenarioStep::Thaw(_) => host.disk()?.thaw(),
            ScenarioStep::Fill(_) => host.disk()?.fill(),
            ScenarioStep::TurnReadOnly(_) => host.disk()?.turn_read_only(),
            ScenarioStep::Break(_) => host.disk()?.forget(),
            ScenarioStep::FreezeCoordinator(_) => host.coordinator_disk()?.freeze(),
            ScenarioStep::FillCoordinator(_) => host.coordinator_disk()?.fill(),
            ScenarioStep::LosePower(_) => self.lose_power(number),
            ScenarioStep::Sql(_, statements) => self.sql(number, statements).await.map(drop),
            ScenarioStep::Hold(_, statements) => {
                let session = self.sql(number, statements).await?;
                self.held.push(session);
                Ok(())
            }
            ScenarioStep::HoldAsClient(_, statements) => {
                self.hold_as_client(number, statements).await
            }
            ScenarioStep::Begin(_, statements) => {
                let options = self.bed.files.admin(number);
                self.tasks.spawn(async move {
                    if let Ok(mut session) = Conn::new(options).await {
                        for statement in statements {
                            drop(session.query_drop(*statement).await);
                        }
                    }
                });
                Ok(())
            }
            ScenarioStep::BeginAsRoot(_, statement) => {
                let mut client = self.bed.files.root(number)?;
                client.args(["--execute", statement]);
                self.children.push(client.spawn()?);
                Ok(())
            }
            ScenarioStep::Load(_, load) => self.load(number, load),
            ScenarioStep::Starve(_, threads, ms) => self.starve(number, threads, ms).await,
            ScenarioStep::SlowDown(_, rate_kbit) => network::slow_down(number, rate_kbit),
            ScenarioStep::Prepare(_) => {
                let login = self.bed.files.mysqld(number);
                self.prepared.insert(Prepared::random()).begin(&login).await
            }
            ScenarioStep::CommitPrepared(_) => {
                let prepared = self.prepared.as_mut().context("nothing is prepared")?;
                prepared.commit(self.bed.files.mysqld(number));
                Ok(())
            }
            _ => bail!("{step:?} is done to no host"),
        }
    }

    async fn starve(&mut self, number: usize, condition: &str, ms: u64) -> anyhow::Result<()> {
        let threads = StarvedThreads::prepare(self.sql(number, &[]).await?, condition).await?;
        self.tasks.spawn(threads.starve(ms));
        Ok(())
    }

    /// Simulates a power loss: the host stops instantly, and restarts with a new boot id.
    fn lose_power(&mut self, number: usize) -> anyhow::Result<()> {
        let host = &mut self.bed.hosts[number];
        host.signal(EVERYTHING, Signal::SIGKILL)?;
        host.disk()?.forget()?;
        host.start_over()?;
        let file = self.bed.files.directory.join("boot_id");
        let id = format!("{:032x}", rand::random::<u128>());
        let parts = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]];
        fs::write(&file, parts.join("-") + "\n")?;
        let arguments = ["--bind".as_ref(), file.as_os_str(), BOOT_ID.as_ref()];
        run_with("mount", arguments)?;
        self.bed.hosts[number].start()
    }

    /// Opens a session on a host's mysqld, runs these statements, and returns the session.
    pub async fn sql(&self, host: usize, statements: &[&str]) -> anyhow::Result<Conn> {
        session_after(self.bed.files.admin(host), statements).await
    }

    async fn hold_as_client(&mut self, host: usize, statements: &[&str]) -> anyhow::Result<()> {
        let options = self.bed.files.mysqld(host).options(None);
        self.held.push(session_after(options, statements).await?);
        Ok(())
    }

    fn load(&mut self, host: usize, load: Load) -> anyhow::Result<()> {
        match load {
            // Each client that gets a connection keeps it busy with a long sleep.
            Load::Sessions(count) => self.sessions(host, count, "DO SLEEP(60)"),
            Load::Commits(count) => self.sessions(host, count, COMMIT),
            Load::Processors(count) => {
                for _ in 0..count {
                    let mut busy = Command::new("bash");
                    busy.args(["-c", BUSY]);
                    self.children.push(busy.stdin(Stdio::null()).spawn()?);
                }
            }
        }
        Ok(())
    }

    /// Starts `count` sessions that each run `statement`, and reconnect whenever they end.
    fn sessions(&mut self, host: usize, count: usize, statement: &'static str) {
        let login = self.bed.files.mysqld(host);
        for _ in 0..count {
            let login = login.clone();
            self.tasks.spawn(async move {
                loop {
                    if let Ok(mut session) = Conn::new(login.options(None)).await {
                        drop(session.query_drop(statement).await);
                    }
                    tokio::time::sleep(SESSION_PAUSE).await;
                }
            });
        }
    }

    /// Ends the scenario's own tasks, sessions and processes. [`Testbed::heal`] repairs the rest.
    pub async fn clear(&mut self) -> anyhow::Result<()> {
        self.tasks.shutdown().await;
        self.held.clear();
        for mut child in self.children.drain(..) {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    async fn switch_over(&mut self, who: Who) -> anyhow::Result<()> {
        let to = alias(self.host(who).await?);
        let words = ["replica-set", "switchover", REPLICA_SET, "--to", &to];
        self.switchover = Some(self.bed.vtctl(&words).await);
        Ok(())
    }

    async fn switchover_when_fit(&mut self, who: Who) -> anyhow::Result<()> {
        let until = Instant::now() + PATIENCE;
        loop {
            self.switch_over(who).await?;
            let has_moved = matches!(self.switchover, Some(Ok(_)));
            if has_moved || Instant::now() >= until {
                return Ok(());
            }
            tokio::time::sleep(REFUSED_PAUSE).await;
        }
    }

    /// Checks that the last switchover did not take place.
    pub fn refusal(&self) -> anyhow::Result<()> {
        let outcome = self.switchover.as_ref().context("a switchover")?;
        ensure!(outcome.is_err(), "the switchover took place: {outcome:?}");
        Ok(())
    }
}

async fn session_after(options: Opts, statements: &[&str]) -> anyhow::Result<Conn> {
    let mut session = tokio::time::timeout(STATEMENT_TIMEOUT, Conn::new(options))
        .await
        .context("wait for a session")??;
    for statement in statements {
        tokio::time::timeout(STATEMENT_TIMEOUT, session.query_drop(*statement))
            .await
            .with_context(|| format!("wait for {statement}"))??;
    }
    Ok(session)
}

/// The instant `time_ms` from now.
pub fn in_ms(time_ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(time_ms)
}
