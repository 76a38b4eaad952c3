//! Runs a script of steps on the modelled servers alone, without agents or coordinators. The model must behave as a
//! real mysqld does for the same steps, so the state after each step is described in terms that apply to both.

use vt_agent_core::{Action, Channel, Server};
use vt_proto::{
    epoch::Epoch,
    ids::{ReplicaSetName, TabletAlias},
    report::ThreadState,
    topology::{Endpoint, replication_user},
};

use super::{
    ackers,
    effects::local_effect,
    host::{Host, HostFaults, Life},
    mysqld::{Mysqld, What, uuid},
    plan::Plan,
    world::{FIRST_PORT, SimEvent, World, node, tablet},
};

/// Long enough for any step to finish in the model, which notices a silent source after 4 s and retries each second.
const SETTLE_MS: u64 = 7_000;

/// The errors with which a source refuses a replica: fatal binlog error, access denied, account locked.
const REFUSALS: [u32; 3] = [1236, 1045, 3118];
/// The index of the script's first write that inserts a row. The earlier writes create the table.
pub const FIRST_ROW: usize = 2;

/// One step of a script. Servers are numbered from 0.
#[derive(Clone, Debug)]
pub enum ScriptStep {
    /// Executes an agent's action on the server.
    Do(usize, Action),
    StopApplier(usize),
    /// One transaction, written by a new client.
    Write(usize),
    /// Like `Write`, but the given replica's connection is cut in mid-transaction and stays down.
    WriteHalf(usize, usize),
    /// Restores the connection between a source and its replica.
    Mend(usize, usize),
    /// Kills the server's mysqld with SIGKILL.
    Kill(usize),
    /// The host loses power. Only the applied part of the relay log, plus a few bytes, is on disk.
    LosePower(usize),
    /// Truncates the stopped first server's binary log, dropping its own transactions that the second lacks.
    CutTail(usize, usize),
    Start(usize),
    /// Pauses mysqld with SIGSTOP; `Thaw` resumes it with SIGCONT.
    Freeze(usize),
    Thaw(usize),
}

/// The outcome of a write so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Waits,
    Ok,
    Refused,
    /// The server died, so the outcome is unknown.
    Lost,
}

/// The observed state of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerState {
    Down,
    Frozen,
    Up(Box<ServerStatus>),
}

/// The state that a running server reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerStatus {
    pub read_only: bool,
    pub super_read_only: bool,
    pub offline_mode: bool,
    pub source_semi_sync: bool,
    pub acks: u32,
    pub replica_semi_sync: bool,
    pub acknowledges: bool,
    /// A commit waits for acknowledgements.
    pub waits: bool,
    /// The number of connected semi-sync replicas (`Rpl_semi_sync_source_clients`).
    pub clients: usize,
    /// The server has a connection from a replica that sends acknowledgements.
    pub has_acker: bool,
    pub executed: String,
    pub received: String,
    /// The writes that another client sees.
    pub writes: Vec<u64>,
    pub link: Option<Link>,
}

/// The status of a replica's replication channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    pub source_port: u16,
    pub own_account: bool,
    /// The name of the source that the channel last connected to.
    pub reached: Option<String>,
    pub io: ThreadState,
    pub sql: ThreadState,
    /// The error code with which the source refused the replica. An unreachable source is not a refusal.
    pub refused: Option<u32>,
    pub sql_error: Option<u32>,
}

impl ServerStatus {
    /// Builds this from a server's observed state; `named` replaces server uuids by names.
    pub fn of(
        server: &Server,
        clients: usize,
        writes: Vec<u64>,
        named: impl Fn(String) -> String,
    ) -> Self {
        Self {
            read_only: server.read_only,
            super_read_only: server.super_read_only,
            offline_mode: server.offline_mode,
            source_semi_sync: server.source_semi_sync,
            acks: server.wait_for_replica_count,
            replica_semi_sync: server.replica_semi_sync,
            acknowledges: server.replica_acknowledges,
            waits: server.wait_sessions > 0,
            clients,
            has_acker: server.newest_acker.is_some(),
            executed: ordered(&named(server.executed.to_string())),
            received: ordered(&named(server.received.to_string())),
            writes,
            link: server.channel.as_ref().map(|it| Link::of(it, &named)),
        }
    }
}

/// Sorts a GTID set by server name, because the uuids of real servers are random.
fn ordered(set: &str) -> String {
    let mut sources: Vec<&str> = set.split(',').map(str::trim).collect();
    sources.sort_unstable();
    sources.join(",")
}

impl Link {
    fn of(channel: &Channel, named: impl Fn(String) -> String) -> Self {
        let code = |error: &Option<(u32, String)>| error.as_ref().map(|(code, _)| *code);
        Self {
            source_port: channel.source.port,
            own_account: channel.own_account,
            reached: channel.source_uuid.clone().map(named),
            io: channel.io,
            sql: channel.sql,
            refused: code(&channel.io_error).filter(|code| REFUSALS.contains(code)),
            sql_error: code(&channel.sql_error),
        }
    }
}

/// The state observed after a step: whether the step was refused, each server, and each write's outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub refused: bool,
    pub servers: Vec<ServerState>,
    pub answers: Vec<Answer>,
}

/// Modelled servers, which start out running, read-only and without replication.
pub struct Models {
    world: World,
    answers: Vec<(usize, Answer)>,
}

impl Models {
    pub fn new(count: usize) -> Self {
        let mut world = World::bare(&Plan::of(1));
        let set: ReplicaSetName = "rs-1".parse().expect("a name");
        world.hosts = (0..count)
            .map(|index| {
                let mut host = Host::new(index, tablet(index, &set));
                host.troubles = HostFaults::none(false);
                host.incarnation = host.incarnation.next();
                host.life = Life::Up;
                host
            })
            .collect();
        world.network.heal();
        for host in 0..count {
            world.at(0, SimEvent::IoStep { host });
            world.at(0, SimEvent::ApplyStep { host });
        }
        Self {
            world,
            answers: Vec::new(),
        }
    }

    /// Executes a step, waits for its effects, and returns the observed state.
    pub fn step(&mut self, step: &ScriptStep) -> Observation {
        let refused = self.take(step).is_err();
        self.world.run_until(self.world.now_ms + SETTLE_MS);
        for (value, (_, answer)) in self.answers.iter_mut().enumerate() {
            if *answer == Answer::Waits && self.world.acked_writes.has(value as u64) {
                *answer = Answer::Ok;
            }
        }
        let servers = (0..self.world.hosts.len()).map(|host| self.look(host));
        Observation {
            refused,
            servers: servers.collect(),
            answers: self.answers.iter().map(|(_, answer)| *answer).collect(),
        }
    }

    fn take(&mut self, step: &ScriptStep) -> Result<(), String> {
        let world = &mut self.world;
        let now_ms = world.now_ms;
        match *step {
            ScriptStep::Do(host, ref action) => return self.act(host, action),
            ScriptStep::StopApplier(host) => {
                if let Some(replication) = &mut world.hosts[host].mysqld.replication {
                    replication.sql = ThreadState::Off;
                }
            }
            ScriptStep::Write(host) => self.write(host),
            ScriptStep::WriteHalf(host, replica) => {
                let (from, to) = (node(host), node(replica));
                world.network.cut(from, to);
                self.write(host);
            }
            ScriptStep::Mend(host, replica) => {
                let (from, to) = (node(host), node(replica));
                world.network.mend(from, to);
            }
            ScriptStep::Kill(host) => self.die(host, |mysqld| mysqld.die()),
            ScriptStep::LosePower(host) => self.die(host, |mysqld| {
                mysqld.relay_synced = 0;
                mysqld.lose_power(0);
            }),
            ScriptStep::CutTail(host, keeper) => {
                let kept = world.hosts[keeper].mysqld.received.clone();
                let epoch = Epoch(1);
                return local_effect(
                    &mut world.hosts[host],
                    &Action::CutTail { kept, epoch },
                    now_ms,
                );
            }
            ScriptStep::Start(host) => return world.start_mysqld(host),
            ScriptStep::Freeze(host) => world.hosts[host].life = Life::Hung { since_ms: now_ms },
            ScriptStep::Thaw(host) => world.hosts[host].life = Life::Up,
        }
        Ok(())
    }

    fn act(&mut self, host: usize, action: &Action) -> Result<(), String> {
        let world = &mut self.world;
        match action {
            Action::EnableSourceSemiSync { acks } => world.switch_semi_sync(host, Some(*acks)),
            Action::DisableSourceSemiSync => world.switch_semi_sync(host, None),
            Action::LockOut { accounts } => world.lock_out(host, accounts),
            Action::Clone {
                donor,
                may_lose,
                followed,
            } => world.clone_tablet(host, donor, may_lose, followed.as_deref()),
            _ => local_effect(&mut world.hosts[host], action, world.now_ms),
        }
    }

    fn die(&mut self, host: usize, how: impl Fn(&mut Mysqld)) {
        self.world.hosts[host].kill_mysqld("killed");
        how(&mut self.world.hosts[host].mysqld);
        for (_, answer) in self.answers.iter_mut().filter(|(on, _)| *on == host) {
            if *answer == Answer::Waits {
                *answer = Answer::Lost;
            }
        }
    }

    /// Writes a value with an account that is exempt from `read_only`.
    fn write(&mut self, host: usize) {
        let value = self.answers.len() as u64;
        let mysqld = &mut self.world.hosts[host].mysqld;
        if mysqld.run.super_read_only {
            self.answers.push((host, Answer::Refused));
            return;
        }
        self.answers.push((host, Answer::Waits));
        if let Some(done) = mysqld.write(What::Write(value)) {
            self.world.committed(host, &done);
        }
    }

    fn look(&self, host: usize) -> ServerState {
        let state = &self.world.hosts[host];
        match state.life {
            Life::Down { .. } | Life::Starting => ServerState::Down,
            Life::Hung { .. } => ServerState::Frozen,
            Life::Up => {
                let ackers = ackers::ackers_seen(&self.world.hosts, host);
                let server = state.server(self.world.now_ms, ackers);
                let clients = ackers::ackers_of(&self.world.hosts, host);
                let values = state.mysqld.values().into_keys();
                let rows = values.filter(|value| *value >= FIRST_ROW as u64).collect();
                let looks = ServerStatus::of(&server, clients, rows, |text| self.named(text));
                ServerState::Up(Box::new(looks))
            }
        }
    }

    fn named(&self, mut text: String) -> String {
        for host in &self.world.hosts {
            for generation in 1..=host.uuids {
                let name = name(host.index, generation);
                text = text.replace(&uuid(host.index, generation), &name);
            }
        }
        text
    }
}

/// The address of a modelled server.
pub fn endpoint(server: usize) -> Endpoint {
    Endpoint {
        host: "sim".to_owned(),
        port: FIRST_PORT + server as u16,
    }
}

/// The tablet of a modelled server.
pub fn alias(server: usize) -> TabletAlias {
    tablet(server, &"rs-1".parse().expect("a name")).alias
}

/// The account with which a server replicates.
pub fn account(server: usize) -> String {
    let tablet = tablet(server, &"rs-1".parse().expect("a name"));
    replication_user(&tablet.alias, &tablet.mysql)
}

/// The name that stands for a server's `generation`-th uuid in GTID sets, such as `A1`.
pub fn name(server: usize, generation: u64) -> String {
    format!("{}{generation}", ["A", "B", "C", "D"][server])
}
