//! The passwords of the outside MySQL servers that replica sets follow. They are never in a record, log, snapshot or
//! backup. The leader that receives one keeps it in memory and adds it to the desired states of the replica set's
//! agents, which remember it across a change of leader.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use vt_proto::{follow::Follow, ids::ReplicaSetName};

/// The last accepted request of each replica set that follows a server, with the raft term in which it came.
#[derive(Default)]
pub struct Passwords(Mutex<BTreeMap<ReplicaSetName, (u64, Follow)>>);

impl Passwords {
    /// Keeps the password of a request.
    pub fn keep(&self, asked: &Follow, term: u64) {
        self.lock().insert(asked.set.clone(), (term, asked.clone()));
    }

    /// Drops the password of a set that no longer follows a server.
    pub fn forget(&self, set: &ReplicaSetName) {
        self.lock().remove(set);
    }

    /// Adds the password to an agent's desired state, if it was given in this raft term. A password from an earlier
    /// term may be outdated: another leader may since have sent the agents a newer one.
    pub fn complete(&self, follow: &mut Follow, term: u64) {
        if let Some((given_in, asked)) = self.lock().get(&follow.set)
            && *given_in == term
        {
            follow.take_password_of(asked);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ReplicaSetName, (u64, Follow)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::{follow::Password, gtid::GtidSet, topology::Endpoint};

    use super::*;

    #[test]
    fn an_external_servers_password_is_used_only_in_the_raft_term_in_which_it_was_given() {
        let asked = Follow {
            ca: String::new(),
            set: "main".parse().unwrap(),
            id: String::new(),
            source: Endpoint {
                host: "db1".to_owned(),
                port: 3306,
            },
            user: "mover".to_owned(),
            password: Password("secret".to_owned()),
            tls: true,
            databases: Vec::new(),
            dump: None,
            loaded: Vec::new(),
            base: GtidSet::new(),
        };
        let passwords = Passwords::default();
        passwords.keep(&asked, 3);
        for (term, expected) in [(3, "secret"), (5, "")] {
            let mut told = asked.clone().without_password();
            passwords.complete(&mut told, term);
            assert_eq!(told.password.0, expected, "term {term}");
        }
    }
}
