//! Tests of a tablet that follows a server outside the cluster.

use vt_proto::follow::{Follow, Followed, Password, Position};

use super::*;
use crate::observed::{Foreign, OldServer};

type Change = fn(&mut Host);

fn at(offset: u64) -> Position {
    let name = "log.000001".to_owned();
    Position::File { name, offset }
}

impl Host {
    /// A host that has imported a dump of a read-only server without GTIDs, and has caught up with it.
    pub(super) fn following() -> Self {
        let mut host = Self::replica();
        host.order(5, Goal::Standby);
        host.now_ms += 1_000;
        host.desired.follow = Some(Box::new(Follow {
            ca: String::new(),
            set: "rs-1".parse().unwrap(),
            id: OTHER.to_owned(),
            source: endpoint(9),
            user: "mover".to_owned(),
            password: Password::default(),
            tls: true,
            databases: Vec::new(),
            dump: Some(at(4)),
            loaded: Vec::new(),
            base: set("A:1-3"),
        }));
        let server = host.server();
        (server.executed, server.received) = (set("A:1-3,B:1-9"), set("A:1-3,B:1-9"));
        server.replica_semi_sync = false;
        let old = OldServer {
            read_only: true,
            super_read_only: true,
            replicates: false,
            position: at(900),
        };
        let foreign = Foreign {
            applied: Some(at(900)),
            said: Some(Ok(old)),
        };
        server.channel = Some(Channel {
            foreign: Some(Box::new(foreign)),
            ..channel(9)
        });
        host
    }

    fn foreign(&mut self) -> &mut Foreign {
        self.channel().foreign.as_mut().unwrap()
    }

    fn old(&mut self) -> &mut OldServer {
        self.foreign().said.as_mut().unwrap().as_mut().unwrap()
    }

    fn has(&mut self, gtids: &str) {
        let server = self.server();
        (server.executed, server.received, server.channel) = (set(gtids), set(gtids), None);
    }
}

#[test]
fn a_tablet_importing_an_external_server_stays_read_only_and_applies_nothing_twice() {
    let rows: [(Change, &str); 10] = [
        (|h| h.server().super_read_only = false, "close-server"),
        (|h| h.server().wait_sessions = 1, "kill-mysqld"),
        (
            |h| h.server().replica_semi_sync = true,
            "set-replica-semi-sync",
        ),
        (|h| h.channel().foreign = None, "stop-io-thread"),
        (|h| h.channel().sql = ThreadState::Off, "follow-old-server"),
        (|h| h.has("A:1-3"), "follow-old-server"),
        (|h| h.has("A:1-3,B:1"), "lost its position"),
        (|h| h.has("A:1-2"), "does not have the imported dump"),
        (|h| h.desired.follow = None, "reset-replication"),
        (
            |h| {
                h.has("");
                h.desired.follow.as_mut().unwrap().dump = None;
            },
            "clone-old-server",
        ),
    ];
    for (change, expected) in rows {
        let mut host = Host::following();
        change(&mut host);
        let step = host.step();
        let found = step.action.map(|it| it.name().to_owned()).or(step.blocked);
        assert!(
            found.as_ref().is_some_and(|it| it.contains(expected)),
            "{expected}: {found:?}"
        );
    }
}

#[test]
fn an_import_is_caught_up_only_if_the_source_is_read_only_and_all_its_writes_are_applied() {
    let rows: [(Change, Option<&str>); 6] = [
        (|_| {}, None),
        (|h| h.old().read_only = false, Some("still accepts writes")),
        (|h| h.old().replicates = true, Some("a replica itself")),
        (|h| h.old().position = at(901), Some("being applied")),
        (
            |h| h.foreign().said = None,
            Some("reading the old server's"),
        ),
        (
            |h| h.channel().sql_error = Some((1062, "twice".into())),
            Some("twice (error 1062)"),
        ),
    ];
    for (change, expected) in rows {
        let mut host = Host::following();
        change(&mut host);
        let found =
            super::super::follow::progress(&host.observed, Some(&host.desired), &host.step());
        match (found, expected) {
            (Some(Followed::Level(at)), None) => assert_eq!(at, "log.000001:900"),
            (Some(Followed::Waits(why)), Some(words)) => assert!(why.contains(words), "{why}"),
            (found, _) => panic!("{expected:?}: {found:?}"),
        }
    }
}

#[test]
fn a_tablet_that_missed_the_cutover_is_cloned() {
    let mut host = Host::following();
    host.desired.follow = None;
    host.order(6, replica_goal());
    let action = host.step().action;
    assert!(
        matches!(action, Some(Action::Persist(Record::CloneNeeded { .. }))),
        "{action:?}"
    );
}

#[test]
fn failed_clones_of_the_old_server_are_retried_a_limited_number_of_times() {
    let mut host = Host::following();
    host.has("");
    host.desired.follow.as_mut().unwrap().dump = None;
    let copy = host.step().action.unwrap();
    for life in [1, 1, 1, 2, 3] {
        assert_eq!(host.step().action.as_ref(), Some(&copy));
        for (action, outcome) in [
            (&copy, Err("no room".to_owned())),
            (&Action::StartMysqld, Ok(())),
        ] {
            host.memory.note(
                action,
                outcome,
                host.persisted.promised,
                Incarnation(life),
                host.now_ms,
            );
        }
    }
    let blocked = host.step().blocked.unwrap();
    assert!(blocked.contains("have failed: no room"), "{blocked}");
    host.desired.generation = host.desired.generation.next();
    host.memory.follow(&host.desired, host.now_ms);
    assert_eq!(host.step().action, Some(copy));
}
