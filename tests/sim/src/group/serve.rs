//! Serves client requests on a simulated machine: plans a write as the records API does, proposes it, and reports the
//! outcome.

use vt_coordinator_core::{
    consensus::member::{Input, ReadError, Token, WriteError},
    intent::{self, Attempt, Plan},
    log::{apply, command::Command, refusal::Refusal},
};
use vt_proto::epoch::Revision;

use super::{
    client::{self, Reply, Request, What},
    host::{Host, WaitingRequest},
    network::CLIENTS,
    operator,
    sabotage::Sabotage,
    world::{SimEvent, World},
};

impl World {
    /// Queues a client's request, which the member serves when it next runs.
    pub(super) fn request(&mut self, host: usize, request: Request) {
        if let Some(process) = &mut self.hosts[host].process {
            process.arrived.push(request);
            self.wake(host);
        }
    }

    /// Starts serving the queued client requests.
    pub(super) fn serve(&mut self, host: usize) {
        let process = self.hosts[host].process.as_mut();
        let arrived = process.map(|process| std::mem::take(&mut process.arrived));
        for request in arrived.unwrap_or_default() {
            let Some(process) = &mut self.hosts[host].process else {
                return;
            };
            process.last_token += 1;
            let token = Token(process.last_token);
            let asked = WaitingRequest {
                request: request.clone(),
                confirms: false,
            };
            process.asked.insert(token, asked);
            match (&request.what, client::changes(&request.what)) {
                (What::Read(_), _) if self.sabotage == Some(Sabotage::SkipReadIndex) => {
                    let told = self.read(host, token);
                    self.tell(host, token, told);
                }
                (What::Read(_), _) => self.ask(host, token, false),
                // Bypass planning: it would give the keyspace shards and replica sets that the simulation doesn't need.
                (What::Prepare, changes) => {
                    let command = Command::new(request.request_id, changes, Vec::new());
                    self.propose(host, token, command);
                }
                (What::Write(_), _) => self.write(host, token, &request, false),
            }
        }
    }

    fn ask(&mut self, host: usize, token: Token, of_leader: bool) {
        self.input(host, Input::Read { token, of_leader });
    }

    fn propose(&mut self, host: usize, token: Token, command: Command) {
        self.input(
            host,
            Input::Propose {
                token,
                command,
                deadline_ms: None,
            },
        );
    }

    /// Plans and executes a write. Before refusing it, the leader confirms with the group that it is up to date.
    fn write(&mut self, host: usize, token: Token, request: &Request, confirmed: bool) {
        let Some(plan) = self.plan(host, request, confirmed) else {
            let status = self.hosts[host].status();
            let leader = status.and_then(|status| status.leader_address);
            let told = self.again(leader.as_deref());
            return self.tell(host, token, told);
        };
        match plan {
            Plan::Done(outcome) => {
                let told = self.told(outcome);
                self.tell(host, token, told);
            }
            Plan::Propose(command) => self.propose(host, token, command),
            Plan::Refuse(refusal) if confirmed => {
                let told = self.told(Err(refusal));
                self.tell(host, token, told);
            }
            Plan::Refuse(_) => {
                let process = self.hosts[host].process.as_mut();
                if let Some(asked) = process.and_then(|p| p.asked.get_mut(&token)) {
                    asked.confirms = true;
                    self.ask(host, token, true);
                }
            }
        }
    }

    /// Plans a write. `None` if the member is not the leader.
    fn plan(&self, host: usize, request: &Request, confirmed: bool) -> Option<Plan> {
        let machine = &self.hosts[host];
        let process = machine.process.as_ref().filter(|p| p.member.leads())?;
        let state = process.member.core().state();
        let forgets = self.sabotage == Some(Sabotage::ForgetConflicts);
        let attempt = Attempt {
            request_id: request.request_id.clone(),
            named: !forgets,
            confirmed,
        };
        let make = || {
            let changes = client::changes(&request.what);
            let now = machine.now(self.now_us);
            let command = intent::write_records(state, &changes, &request.request_id, now)?;
            if forgets {
                apply::check(state, &command)?;
            }
            Ok(command)
        };
        Some(intent::plan(state, &attempt, make))
    }

    /// Sends the outcome of a proposal to its client.
    pub(super) fn done(
        &mut self,
        host: usize,
        token: Token,
        outcome: Result<Revision, WriteError>,
    ) {
        let told = match outcome {
            Ok(revision) => self.told(Ok(revision)),
            Err(WriteError::Refused(refusal)) => self.told(Err(refusal)),
            Err(error) => {
                let id = self.hosts[host].id;
                self.note(|| format!("member {id} does not write: {error}"));
                match &error {
                    WriteError::NotLeader { leader } => self.again(leader.as_deref()),
                    _ => self.again(None),
                }
            }
        };
        self.tell(host, token, told);
    }

    /// Continues a request once the member knows whether its state is current enough to read.
    pub(super) fn readable(&mut self, host: usize, token: Token, outcome: Result<(), ReadError>) {
        let process = self.hosts[host].process.as_ref();
        let asked = process.and_then(|p| p.asked.get(&token)).cloned();
        let told = match (outcome, asked) {
            (Ok(()), Some(asked)) if asked.confirms => {
                self.write(host, token, &asked.request, true);
                return;
            }
            (Ok(()), _) => self.read(host, token),
            (Err(ReadError::NotLeader { leader }), _) => self.again(leader.as_deref()),
            (Err(_), _) => self.again(None),
        };
        self.tell(host, token, told);
    }

    fn told(&self, outcome: Result<Revision, Refusal>) -> Reply {
        match outcome {
            Ok(revision) => Reply::Written(revision.0),
            Err(refusal) => client::told_refusal(&refusal, self.records),
        }
    }

    /// A response that asks the client to retry, at the machine that has this address.
    fn again(&self, leader: Option<&str>) -> Reply {
        let is_it = |host: &Host| Some(operator::address(host.id).as_str()) == leader;
        let leader = self.hosts.iter().position(is_it);
        Reply::Again { leader }
    }

    fn read(&self, host: usize, token: Token) -> Reply {
        let process = self.hosts[host].process.as_ref();
        let asked = process.and_then(|p| Some((p, &p.asked.get(&token)?.request.what)));
        let Some((process, What::Read(records))) = asked else {
            return self.again(None);
        };
        let state = process.member.core().state();
        let found = records.iter().map(|record| client::found(state, *record));
        Reply::Read(found.collect(), state.applied)
    }

    fn tell(&mut self, host: usize, token: Token, told: Reply) {
        let process = self.hosts[host].process.as_mut();
        let Some(asked) = process.and_then(|p| p.asked.remove(&token)) else {
            return;
        };
        let (client, operation) = (asked.request.client, asked.request.operation);
        for at_us in self
            .network
            .arrivals(self.now_us, self.hosts[host].id, CLIENTS)
        {
            let told = Box::new(told.clone());
            self.at(
                at_us,
                SimEvent::Answer {
                    client,
                    operation,
                    host,
                    told,
                },
            );
        }
    }
}
