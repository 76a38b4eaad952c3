//! Starts and ends faults, and repairs all of them at the end of the run.

use vt_coordinator_core::{
    Core,
    event::Now,
    intent,
    log::{command::Command, refusal::Refusal},
};
use vt_proto::{report::ThreadState, topology::Phase};

use super::{
    coordinators::MEMBERS,
    faults::{CELLS, Fault, Kind},
    host::Life,
    mysqld::{Replication, Transaction, What},
    network::Node,
    sabotage::Sabotage,
    sharded,
    starvation::REPLACED_WITHIN_MS,
    world::{SimEvent, World, cell_name, node},
};
use crate::check::acked_writes::STRANGERS;
use vt_agent_core::Action;

impl World {
    /// Applies the run's deliberate bug before an action. Returns the transactions that wrongly get an OK.
    pub(super) fn spoil_action(&mut self, host: usize, action: &Action) -> Vec<Transaction> {
        let state = &mut self.hosts[host];
        match (self.sabotage, action) {
            (Some(Sabotage::CleanShutdown), Action::KillMysqld) if state.life == Life::Up => {
                state.mysqld.release_without_acknowledgement()
            }
            (Some(Sabotage::MoveUndrained), Action::RepointChannel { .. }) => {
                if let Some(replication) = &mut state.mysqld.replication {
                    replication.sql = ThreadState::Off;
                }
                // The sabotaged agent also does not record that received transactions may be lost.
                state.persisted.replaced = false;
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn fault_begins(&mut self, index: usize) {
        let fault = self.faults[index].clone();
        if self.healed_ms.is_some() {
            return;
        }
        self.note(|| format!("FAULT {index}: {:?} for {} ms", fault.kind, fault.lasts_ms));
        self.injure(&fault);
        self.suffering_begins(index, &fault.kind);
        self.after(fault.lasts_ms, SimEvent::FaultEnds { index });
    }

    fn injure(&mut self, fault: &Fault) {
        let until_ms = self.now_ms + fault.lasts_ms;
        match &fault.kind {
            Kind::KillMysqld { host } => self.hosts[*host].kill_mysqld("killed by signal 9"),
            Kind::KillAgent { host } => self.agent_stop(*host),
            Kind::KillBoth { host } => {
                self.hosts[*host].kill_mysqld("killed by signal 9");
                self.agent_stop(*host);
            }
            Kind::Reboot { host } => self.reboot(*host),
            Kind::Reinstall { host } => self.reinstall(*host),
            Kind::PauseHost { host } => {
                let host = &mut self.hosts[*host];
                host.paused_until_ms = host.paused_until_ms.max(until_ms);
            }
            Kind::HangMysqld { host } => self.hosts[*host].hang_mysqld(self.now_ms),
            Kind::StallApplier { host } => self.hosts[*host].applier_stalled = true,
            Kind::IdleReaders => {
                for host in self.hosts.iter_mut().filter(|it| it.life == Life::Up) {
                    host.mysqld.run.has_idle_reader = true;
                }
            }
            Kind::Starve { host } => self.hosts[*host].slow_until_ms = until_ms,
            Kind::StopAgent { host } => {
                self.hosts[*host].agent_stop = Some((self.now_ms, until_ms))
            }
            Kind::StarveLeader => self.network.starved = self.log.leader.map(|it| (it, until_ms)),
            Kind::LosePrimary => lose_primary(self, until_ms),
            Kind::SlowLinks => self.network.slow_until_ms = until_ms,
            Kind::BreakData { host } => {
                if self.serving_primary() != Some(*host) {
                    self.hosts[*host].mysqld.broken = true;
                }
            }
            Kind::WriteOnReplica { host } => self.write_on_replica(*host),
            Kind::IsolateHost { .. }
            | Kind::IsolateCell { .. }
            | Kind::CutFromCoordinators { .. }
            | Kind::CutFromTablets { .. }
            | Kind::CutOneWay { .. }
            | Kind::IsolateCoordinator { .. } => {
                for (from, to) in self.cut_links(&fault.kind) {
                    self.network.cut(from, to);
                }
            }
            Kind::KillCoordinator { member } => self.kill_coordinator(*member),
            Kind::PauseCoordinator { member } => self.members[*member].paused_until_ms = until_ms,
            Kind::PauseCoordinators => {
                for member in &mut self.members {
                    member.paused_until_ms = member.paused_until_ms.max(until_ms);
                }
            }
            Kind::MoveLeadership => self.move_leadership(),
            Kind::KillPrimary => {
                if let Some(primary) = self.serving_primary() {
                    self.hosts[primary].kill_mysqld("killed by signal 9");
                }
            }
            Kind::KillLeader => {
                if let Some(leader) = self.log.leader {
                    self.kill_coordinator(leader);
                }
            }
            Kind::BadDisk { .. } | Kind::Saturate { .. } => {}
            request => self.operate(request),
        }
    }

    /// The faults that are requests of an operator.
    fn operate(&mut self, kind: &Kind) {
        match kind {
            Kind::CloseCell { cell, excludes } => self.ask_cell(*cell, *excludes, true),
            Kind::PreferCell { cell } => {
                let (set, cell) = (self.set.clone(), cell_name(*cell));
                self.ask("preference", |core, id, now| {
                    intent::cells::prefer(
                        core.state(),
                        core.members(),
                        (&set, Some(&cell)),
                        id,
                        now,
                    )
                });
            }
            Kind::NameRegion { cell } => {
                let region = Some(if *cell == 0 { "east" } else { "west" }.to_owned());
                let request = intent::cells::Request {
                    region,
                    ..Default::default()
                };
                change_cell(self, *cell, &request);
            }
            Kind::SwitchRegion { to } => self.ask("region", |core, id, now| {
                intent::regions::move_to(&core.leader_view(now), (to, false), id)
            }),
            Kind::Switchover { to } => self.ask_switchover(*to),
            Kind::Policy { acks, cross_cell } => self.ask_policy(*acks, *cross_cell),
            Kind::CreateKeyspace { number } => self.ask_keyspace(*number),
            Kind::DeleteTablet { host } => self.ask_deletion(*host),
            other => unreachable!("{other:?} is not a request"),
        }
    }

    fn cut_links(&self, kind: &Kind) -> Vec<(Node, Node)> {
        let nodes = MEMBERS + self.hosts.len();
        let both = |one: Node, others: &mut dyn Iterator<Item = Node>| -> Vec<(Node, Node)> {
            others
                .filter(|other| *other != one)
                .flat_map(|other| [(one, other), (other, one)])
                .collect()
        };
        match kind {
            Kind::IsolateHost { host } => both(node(*host), &mut (0..nodes)),
            Kind::CutFromCoordinators { host } => both(node(*host), &mut (0..MEMBERS)),
            Kind::CutFromTablets { host } => both(node(*host), &mut (MEMBERS..nodes)),
            Kind::IsolateCoordinator { member } => both(*member, &mut (0..nodes)),
            Kind::IsolateCell { cell } => {
                let is_inside = |it: &Node| it.checked_sub(MEMBERS).unwrap_or(*it) % CELLS == *cell;
                let outside = || (0..nodes).filter(|it| !is_inside(it));
                let inside = (0..nodes).filter(is_inside);
                inside.flat_map(|it| both(it, &mut outside())).collect()
            }
            Kind::CutOneWay { from, to } => vec![(*from, *to)],
            _ => Vec::new(),
        }
    }

    /// Writes directly to a replica. Skips a primary, a switchover's candidate and any tablet that another still
    /// replicates from: there the row could not be told apart from a client's last writes.
    fn write_on_replica(&mut self, host: usize) {
        let receives = |it: &&Replication| it.io != ThreadState::Off;
        let own = &self.hosts[host].tablet;
        let record = self.committed.replica_sets.get(&self.set);
        let is_clients = record.is_some_and(|record| {
            let record = &record.value;
            let mut followed = self
                .hosts
                .iter()
                .filter_map(|it| it.mysqld.replication.as_ref());
            matches!(&record.phase, Phase::Switching { candidate, .. } if *candidate == own.alias)
                || record.primary.as_ref() == Some(&own.alias)
                || followed.any(|it| receives(&it) && it.source == own.mysql)
        });
        let state = &mut self.hosts[host];
        let replication = state.mysqld.replication.as_ref();
        if is_clients || state.life != Life::Up || replication.filter(receives).is_none() {
            return;
        }
        self.next_value += 1;
        state.mysqld.write(What::Write(STRANGERS + self.next_value));
    }

    fn reboot(&mut self, host: usize) {
        let keep = self.random.between(0, 5) as usize;
        self.agent_stop(host);
        let state = &mut self.hosts[host];
        state.mysqld.lose_power(keep);
        state.troubles.mysqld_ends();
        state.life = Life::Down {
            how: "the host restarted".to_owned(),
        };
        state.boot += 1;
        state.paused_until_ms = 0;
    }

    /// Reinstalls the host with empty disks. A current or just deposed primary is skipped unless the other tablets can
    /// replace it, because it may have the only complete copy of the data.
    fn reinstall(&mut self, host: usize) {
        let record = self.committed.replica_sets.get(&self.set);
        let is_needed = record.is_some_and(|record| {
            let own = &self.hosts[host].tablet.alias;
            let is_previous =
                matches!(&record.value.phase, Phase::Revoking { previous, .. } if previous == own);
            is_previous || record.value.primary.as_ref() == Some(own)
        });
        if is_needed && !self.can_go_on_without(host) {
            return;
        }
        self.agent_stop(host);
        self.hosts[host].reinstall();
        self.epochs.forgotten(host);
    }

    fn kill_coordinator(&mut self, member: usize) {
        let state = &mut self.members[member];
        state.alive = false;
        state.steps_down_ms = None;
        self.streams.retain(|(of, _), _| *of != member);
    }

    fn start_coordinator(&mut self, member: usize) {
        let state = &mut self.members[member];
        if state.alive {
            return;
        }
        state.alive = true;
        state.life += 1;
        state.paused_until_ms = 0;
        state.core = vt_coordinator_core::Core::new(state.snapshot.clone())
            .with_quiet_from(state.quiet_from);
        state.stepped_ms = self.now_ms;
        let life = state.life;
        // Raft does not let a restarted member resume leadership in its old term.
        if self.log.leader == Some(member) {
            self.log.leader = None;
        }
        self.after(1, SimEvent::CoordinatorTurn { member, life });
    }

    fn move_leadership(&mut self) {
        let others: Vec<usize> = (0..MEMBERS)
            .filter(|member| {
                Some(*member) != self.log.leader && self.members[*member].is_working(self.now_ms)
            })
            .collect();
        if !others.is_empty() {
            let leader = *self.random.pick(&others);
            self.lead(leader);
        }
    }

    fn ask_switchover(&mut self, to: usize) {
        let (set, candidate) = (self.set.clone(), self.hosts[to].tablet.alias.clone());
        self.ask("switchover", |core, request, now| {
            let (state, health) = (core.state(), core.health());
            intent::switchover(state, health, &set, Some(&candidate), request, now)
        });
    }

    fn ask_policy(&mut self, acks: u32, cross_cell: bool) {
        let set = self.set.clone();
        self.ask("policy", |core, request, now| {
            let (state, acks, cross_cell) = (core.state(), Some(acks), Some(cross_cell));
            intent::set_durability(state, &set, acks, cross_cell, request, now)
        });
    }

    fn ask_cell(&mut self, cell: usize, excludes: bool, is_on: bool) {
        let request = intent::cells::Request {
            is_drained: (!excludes).then_some(is_on),
            is_excluded: excludes.then_some(is_on),
            ..Default::default()
        };
        change_cell(self, cell, &request);
    }

    fn ask_deletion(&mut self, host: usize) {
        let alias = self.hosts[host].tablet.alias.clone();
        self.ask("deletion", |core, request, now| {
            intent::delete_tablet(core.state(), core.health(), &alias, false, request, now)
        });
    }

    fn ask_keyspace(&mut self, number: u64) {
        let set = self.set.clone();
        let name = format!("k{number}").parse().expect("a keyspace name");
        self.ask("keyspace", |core, request, now| {
            let state = core.state();
            if number.is_multiple_of(3) {
                let mut names = state.keyspaces.keys();
                let oldest = names.find(|it| it.as_str() != sharded::KEYSPACE);
                return intent::delete_keyspace(state, oldest.unwrap_or(&name), request, now);
            }
            intent::create_keyspace(state, &name, Some(&set), request, now)
        });
    }

    /// Submits an operator's request to the leader, if there is a working one.
    pub(super) fn ask(
        &mut self,
        what: &str,
        intent: impl FnOnce(&Core, &str, Now) -> Result<Command, Refusal>,
    ) {
        let leads = |leader: &usize| self.members[*leader].is_working(self.now_ms);
        let Some(leader) = self.log.leader.filter(leads) else {
            return;
        };
        let member = &self.members[leader];
        let request = format!("{what}-{}", self.now_ms);
        match intent(&member.core, &request, member.now(self.now_ms)) {
            Ok(command) => {
                if self.log.propose(leader, command) {
                    let term = self.log.term;
                    self.after(3, SimEvent::Commit { term });
                }
            }
            Err(refusal) => self.note(|| format!("the operator is refused: {refusal}")),
        }
    }

    pub(super) fn fault_ends(&mut self, index: usize) {
        if self.healed_ms.is_some() {
            return;
        }
        let kind = self.faults[index].kind.clone();
        match &kind {
            Kind::KillAgent { host }
            | Kind::KillBoth { host }
            | Kind::Reboot { host }
            | Kind::Reinstall { host } => {
                let wait_ms = self.random.between(200, 500);
                self.after(wait_ms, SimEvent::AgentStart { host: *host });
            }
            Kind::HangMysqld { host } => self.hosts[*host].wake_mysqld(),
            Kind::StallApplier { host } => self.hosts[*host].applier_stalled = false,
            Kind::BadDisk { .. } | Kind::Saturate { .. } => self.suffering_ends(index),
            Kind::CloseCell { cell, excludes } => self.ask_cell(*cell, *excludes, false),
            Kind::KillCoordinator { member } => self.start_coordinator(*member),
            Kind::KillLeader => {
                for member in 0..MEMBERS {
                    self.start_coordinator(member);
                }
            }
            other => {
                for (from, to) in self.cut_links(other) {
                    self.network.mend(from, to);
                }
            }
        }
    }

    /// Ends all faults: every link, host and coordinator is healthy from now on.
    pub(super) fn heal(&mut self) {
        self.note(|| "HEAL".to_owned());
        self.healed_ms = Some(self.now_ms);
        self.network.heal();
        for member in 0..MEMBERS {
            self.start_coordinator(member);
            let state = &mut self.members[member];
            state.paused_until_ms = state.paused_until_ms.min(self.now_ms);
        }
        for host in 0..self.hosts.len() {
            self.hosts[host].wake_mysqld();
            self.relieve(host);
            let state = &mut self.hosts[host];
            state.paused_until_ms = state.paused_until_ms.min(self.now_ms);
            state.applier_stalled = false;
            self.after(300, SimEvent::AgentStart { host });
        }
    }
}

fn lose_primary(world: &mut World, until_ms: u64) {
    let Some(host) = world.serving_primary() else {
        return;
    };
    if world.can_go_on_without(host) {
        let since_ms = world.now_ms;
        world.after(REPLACED_WITHIN_MS, SimEvent::WritesGoOn { host, since_ms });
    }
    world.hosts[host].paused_until_ms = until_ms;
}

fn change_cell(world: &mut World, cell: usize, request: &intent::cells::Request) {
    world.ask("cell", |core, id, now| {
        let change = (&cell_name(cell), request);
        intent::cells::change(core.state(), core.members(), change, id, now)
    });
}
