//! The other tablets' replication accounts are created everywhere before they are needed, and locked when the primary
//! is told to refuse a tablet.

use super::{
    table::{Expect::*, check},
    *,
};

fn accounts(uids: &[u32]) -> Vec<String> {
    uids.iter().map(|uid| format!("vtr_zone1-{uid}")).collect()
}

fn settle(uids: &[u32]) -> Action {
    Action::SettleAccounts {
        open: accounts(uids),
    }
}

fn lock_out(uids: &[u32]) -> Action {
    Action::LockOut {
        accounts: accounts(uids),
    }
}

/// The goal for the primary of tablets 101 and 102, with the tablets in `uids` locked out.
fn refusing(uids: &[u32]) -> Goal {
    let mut goal = primary_goal();
    if let Goal::Primary { locked_out, .. } = &mut goal {
        *locked_out = accounts(uids);
    }
    goal
}

fn primary() -> Host {
    let mut host = Host::primary();
    host.desired.replicas = accounts(&[101, 102]);
    host
}

impl Host {
    fn fails(&mut self, action: &Action) {
        let life = self.observed.incarnation;
        let outcome = Err("no".to_owned());
        self.memory
            .note(action, outcome, Epoch(4), life, self.now_ms);
    }
}

#[test]
fn every_tablet_creates_the_other_tablets_accounts_once_per_mysqld_run() {
    for goal in [Goal::Standby, replica_goal(), primary_goal()] {
        let mut host = match goal {
            Goal::Primary { .. } => Host::primary(),
            _ => Host::replica(),
        };
        host.desired.goal = goal;
        if host.desired.goal == Goal::Standby {
            host.server().channel = None;
        }
        host.desired.replicas = accounts(&[101, 102]);
        check("at first", &Do(settle(&[101, 102])), &host);
        // A failure to create the accounts does not block other steps.
        host.fails(&settle(&[101, 102]));
        check("not at once again", &Rest, &host);
        host.now_ms += 200;
        host.carry_out(&settle(&[101, 102]));
        check("then", &Rest, &host);
        host.desired.replicas = accounts(&[101, 102, 103]);
        check("one more", &Do(settle(&[101, 102, 103])), &host);
        host.carry_out(&settle(&[101, 102, 103]));
        host.observed.incarnation = Incarnation(8);
        check("another life", &Do(settle(&[101, 102, 103])), &host);
    }
}

/// Without the update, a deleted tablet could be a write's only acker, and a failover would not ask it.
#[test]
fn a_primary_accepts_no_writes_before_its_replication_accounts_are_updated() {
    let mut host = primary();
    host.order(5, primary_goal());
    host.desired.replicas = accounts(&[101, 102]);
    check("first", &Do(settle(&[101, 102])), &host);
    host.fails(&settle(&[101, 102]));
    check("not at once again", &Blocked("settle-accounts"), &host);
    host.now_ms += 200;
    check("again", &Do(settle(&[101, 102])), &host);
    host.carry_out(&settle(&[101, 102]));
    let begins = Action::Persist(Record::PrimaryshipBegins {
        epoch: Epoch(5),
        server_uuid: host.server().server_uuid.clone(),
    });
    check("then", &Do(begins), &host);
}

#[test]
fn a_replica_account_lock_is_reported_only_once_persisted_and_only_until_mysqld_restarts() {
    let mut host = primary();
    host.desired.generation = Generation(21);
    host.desired.goal = refusing(&[102]);
    host.memory.follow(&host.desired, host.now_ms);
    let promise = Record::Promise {
        epoch: Epoch(4),
        generation: Generation(21),
    };
    check("first", &Do(Action::Persist(promise.clone())), &host);
    host.carry_out(&lock_out(&[102]));
    assert_eq!(host.claims().locked_out, None, "it is not on disk");
    host.persisted.apply(&promise);
    host.carry_out(&settle(&[101]));
    assert_eq!(
        host.claims().locked_out,
        None,
        "an account was opened since"
    );
    check("after the others", &Do(lock_out(&[102])), &host);
    host.fails(&lock_out(&[102]));
    check("not at once again", &Rest, &host);
    assert_eq!(host.claims().locked_out, None);
    host.carry_out(&lock_out(&[102]));
    assert_eq!(host.claims().locked_out, Some(Generation(21)));
    let other_life = host.observed.incarnation.next();
    host.observed.incarnation = other_life;
    assert_eq!(host.claims().locked_out, None);
}

/// An earlier unlock that failed may still take effect, so the lock-out can no longer be claimed.
#[test]
fn an_account_that_may_have_been_unlocked_is_locked_again() {
    let mut host = primary();
    host.order(4, refusing(&[102]));
    for action in [settle(&[101]), lock_out(&[102])] {
        check("in turn", &Do(action.clone()), &host);
        host.carry_out(&action);
    }
    host.order(4, refusing(&[]));
    check("let in", &Do(settle(&[101, 102])), &host);
    host.fails(&settle(&[101, 102]));
    host.order(4, refusing(&[102]));
    assert_eq!(host.claims().locked_out, None);
    for action in [settle(&[101]), lock_out(&[102])] {
        check("again", &Do(action.clone()), &host);
        host.carry_out(&action);
    }
    assert_eq!(host.claims().locked_out, Some(host.desired.generation));
    host.order(4, refusing(&[]));
    check("and let in again", &Do(settle(&[101, 102])), &host);
}

#[test]
fn a_channel_using_another_tablets_account_is_reconfigured_before_it_connects() {
    let mut host = Host::replica();
    host.channel().own_account = false;
    check("running", &Do(Action::StopIoThread), &host);
    host.channel().io = ThreadState::Off;
    let source = host.channel().source.clone();
    let repoint = Action::RepointChannel { source };
    check("stopped", &Do(repoint.clone()), &host);
    host.carry_out(&repoint);
    check("its own", &Do(Action::StartIoThread), &host);
}
