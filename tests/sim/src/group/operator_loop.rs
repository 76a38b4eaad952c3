//! Drives the simulated operator: adds, removes and wipes machines, and retries each change of members.

use super::operator::*;
use super::{
    host::Host,
    world::{SimEvent, World},
};
use vt_coordinator_core::{
    consensus::member::Input,
    log::command::{Command, RecordKey},
};

impl World {
    /// The addresses of all machines, which members know before any records exist.
    pub(super) fn contacts(&self) -> std::collections::BTreeMap<u64, String> {
        self.hosts
            .iter()
            .map(|host| (host.id, address(host.id)))
            .collect()
    }

    /// Adds a machine, and a goal for it to join the group.
    pub(super) fn add_machine(&mut self, at_once: bool) -> Option<usize> {
        let leaving = self
            .goals
            .iter()
            .filter(|goal| matches!(goal, Goal::Leave { .. }))
            .count();
        if self.hosts.len() >= MACHINES_MAX || self.hosts.len() - leaving >= COORDINATORS_MAX {
            return None;
        }
        let id = self.hosts.len() as u64 + 1;
        self.hosts.push(Host::new(id, &mut self.random));
        self.goals.push(Goal::Join { id, at_once });
        self.open_goals += 1;
        self.note(|| format!("operator: member {id} is to join"));
        self.start(self.hosts.len() - 1);
        Some(self.hosts.len() - 1)
    }

    /// Adds a goal to remove a member, if enough voters remain and it is not leaving already.
    pub(super) fn remove_machine(&mut self, host: usize) {
        let id = self.hosts[host].id;
        let leaving = self.goals.contains(&Goal::Leave { id });
        let mut staying = wanted_voters(self.judge.state());
        staying.retain(|other| *other != id && !self.goals.contains(&Goal::Leave { id: *other }));
        if !leaving && staying.len() >= 2 {
            self.goals.push(Goal::Leave { id });
            self.open_goals += 1;
            self.note(|| format!("operator: member {id} is to leave"));
        }
    }

    /// Wipes a member's disk, giving it a new directory id, and replaces the member. Done at most once, and only if the
    /// other members are a majority, because safety is not guaranteed after a lost quorum.
    pub(super) fn wipe(&mut self, host: usize) {
        let id = self.hosts[host].id;
        let lost_before = self.hosts.iter().any(|host| host.times_emptied > 0);
        let wanted = wanted_voters(self.judge.state());
        let group = self.judge.membership();
        let settled = self.open_goals == 0
            && group.is_none_or(|group| {
                group.voters == wanted
                    && group.learners.is_empty()
                    && group.voters_before.is_empty()
            });
        let enough = wanted.len() >= 3 && wanted.contains(&id);
        if lost_before || !settled || !enough || self.hosts.len() >= MACHINES_MAX {
            return;
        }
        self.crash(host);
        let machine = &mut self.hosts[host];
        machine.times_emptied += 1;
        machine.disk.stored = Default::default();
        self.note(|| format!("member {id} loses its disk"));
        self.start(host);
        self.goals.push(Goal::Leave { id });
        self.open_goals += 1;
        self.add_machine(true);
    }

    /// Checks the operator's goals, and sends the leader a request for any that is not reached yet.
    pub(super) fn operate(&mut self) {
        self.after(LOOK_US, SimEvent::Operate);
        let mut open = Vec::new();
        for goal in self.goals.clone() {
            let id = match goal {
                Goal::Join { id, .. } | Goal::Leave { id } => id,
            };
            let name = directory(id, self.hosts[id as usize - 1].times_emptied);
            // New members are requested in the order of their ids.
            let later =
                matches!(goal, Goal::Join { id, .. } if id > self.judge.state().next_coordinator);
            if later || change(goal, self.judge.state(), &name).is_some() {
                open.push((goal, name));
            }
        }
        self.open_goals = open.len();
        let Some(leader) = self.hosts.iter().position(Host::leads) else {
            return;
        };
        for (goal, name) in open {
            let Some(process) = &self.hosts[leader].process else {
                return;
            };
            let Some(change) = change(goal, process.member.core().state(), &name) else {
                continue;
            };
            let RecordKey::Coordinator(id) = change.key else {
                continue;
            };
            let request_id = format!("operator-{id}-{}-{}", change.expected, self.now_us);
            let command = Command::new(request_id, vec![change], Vec::new());
            let (token, deadline_ms) = (NOBODY, None);
            self.input(
                leader,
                Input::Propose {
                    token,
                    command,
                    deadline_ms,
                },
            );
        }
    }

    /// The machines that must be running at the end of the run.
    pub(super) fn wanted(&self) -> Vec<usize> {
        let ids = wanted_voters(self.judge.state());
        ids.into_iter().map(|id| id as usize - 1).collect()
    }
}
