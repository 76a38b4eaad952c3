//! Tests of replicating from an outside MySQL: the set has no primary meanwhile, and opens only with all transactions.

use vt_proto::follow::{Follow, Followed, Password, Position};

use vt_proto::wire::WayBackAction as Action;

use super::*;
use crate::intent::ways_back::check_replicable;

const PASSWORD: &str = "a secret";

fn asked(dump: Option<Position>) -> Follow {
    Follow {
        ca: String::new(),
        set: set_name(0),
        id: "0000000c-0000-0000-0000-000000000000".to_owned(),
        source: endpoint(9),
        user: "mover".to_owned(),
        password: Password(PASSWORD.to_owned()),
        tls: true,
        databases: vec!["shop".parse().unwrap()],
        dump,
        loaded: Vec::new(),
        base: GtidSet::new(),
    }
}

impl Stage {
    fn new_set() -> Self {
        let mut stage = Self::stable(1);
        stage.all(|it| it.mysql_version = Some(80_403));
        stage
    }

    fn all(&mut self, change: impl Fn(&mut Report)) {
        self.reports.values_mut().for_each(change);
        self.everybody_reports();
    }

    fn at_desk(
        &mut self,
        make: impl Fn(intent::backups::LeaderView<'_>, &str) -> Result<Command, Refusal>,
    ) -> Result<(), String> {
        let made = make(
            self.core.leader_view(self.now),
            &format!("asked-{}", self.index),
        );
        let done = made.and_then(|command| self.submit(command));
        done.map(drop).map_err(|refusal| refusal.to_string())
    }

    fn open(&mut self) -> Result<(), String> {
        self.everybody_reports();
        self.at_desk(|leader, id| leader.open_following(&set_name(0), id))
    }

    fn level() -> Self {
        let mut stage = Self::stable(1);
        stage.all(|it| it.mysql_version = Some(80_403));
        stage
            .at_desk(|leader, id| leader.follow(&asked(None), id))
            .unwrap();
        (0..3).for_each(|index| stage.position(index, "B:1-7,C:1", "B:1-7,C:1"));
        stage.all(|it| {
            (it.serving, it.replication) = (None, None);
            it.followed = Some(Followed::Level("end".to_owned()));
        });
        stage
    }
}

#[test]
fn no_primary_is_chosen_until_all_tablets_stop_replicating_from_the_external_server() {
    let mut stage = Stage::level();
    stage.pass(20_000, &[]);
    assert_eq!(
        (&stage.set(0).phase, stage.goal(0)),
        (&Phase::Forming, Goal::Standby)
    );
    stage.open().unwrap();
    stage.pass(20_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Forming);
    stage.all(|it| it.followed = None);
    let set = stage.set(0);
    assert_eq!(
        (&set.phase, &set.start_gtid),
        (&Phase::Establishing, &gtids("B:1-7,C:1"))
    );
    assert!(set.history[0].kept.contains(&set.start_gtid));
}

#[test]
fn a_way_back_blocks_what_the_old_server_cannot_follow_until_it_is_given_up() {
    let mut stage = Stage::level();
    let (set, shop) = (set_name(0), "shop".parse().unwrap());
    let change = |stage: &mut Stage, action| {
        stage.at_desk(|leader, id| leader.change_way_back(&set_name(0), action, id))
    };
    let forget =
        |stage: &mut Stage| stage.at_desk(|leader, id| leader.forget_following(&set_name(0), id));
    let refusal = |stage: &Stage| check_replicable(stage.core.state(), &shop, "that").err();
    change(&mut stage, Action::Open).unwrap();
    let way = &stage.core.state().ways_back[&set].value;
    assert_eq!(way.opened_at, gtids("B:1-7,C:1"));
    assert!(
        refusal(&stage)
            .unwrap()
            .to_string()
            .contains("replica-set stay")
    );
    assert!(forget(&mut stage).unwrap_err().contains("is open"));
    change(&mut stage, Action::Return).unwrap();
    assert!(
        change(&mut stage, Action::GiveUp)
            .unwrap_err()
            .contains("--cancel")
    );
    change(&mut stage, Action::CancelReturn).unwrap();
    change(&mut stage, Action::GiveUp).unwrap();
    assert_eq!(refusal(&stage), None);
    assert!(stage.core.state().keyspaces.contains_key(&shop));

    let mut stage = Stage::level();
    for action in [Action::Open, Action::Return] {
        change(&mut stage, action).unwrap();
    }
    forget(&mut stage).unwrap();
    assert!(!stage.core.state().keyspaces.contains_key(&shop));
}

#[test]
fn a_migration_enables_writes_only_when_all_tablets_reached_the_same_final_gtid_position() {
    type Change = fn(&mut Stage);
    let rows: [(Change, &str); 5] = [
        (
            |it| it.report(1).followed = Some(Followed::Waits("late".into())),
            "zone1-101: late",
        ),
        (|it| it.report(1).followed = None, "not begun"),
        (
            |it| it.report(1).followed = Some(Followed::Level("later".into())),
            "still grows",
        ),
        (
            |it| it.position(1, "B:1-7,C:1-2", "B:1-7,C:1-2"),
            "different numbers",
        ),
        (
            |it| {
                it.reports.remove(&1);
                it.pass(5_000, &[]);
            },
            "not reporting",
        ),
    ];
    for (change, words) in rows {
        let mut stage = Stage::level();
        change(&mut stage);
        let refusal = stage.open().unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn a_replica_set_keeps_its_primary_until_every_tablet_has_imported_the_external_servers_dump() {
    let mut stage = Stage::new_set();
    let mut follow = asked(Some(Position::Gtids(gtids("B:1-5"))));
    stage
        .at_desk(|leader, id| leader.follow(&follow, id))
        .unwrap();
    assert_eq!(stage.set(0).phase, Phase::Stable);
    assert!(stage.open().unwrap_err().contains("not imported"));
    let other = asked(Some(Position::Gtids(gtids("B:1-6"))));
    assert!(
        stage
            .at_desk(|leader, id| leader.follow(&other, id))
            .unwrap_err()
            .contains("differ")
    );
    follow.loaded.clone_from(&follow.databases);
    for (base, has, refusal) in [
        ("A:1-9", "A:1-8", "lacks rows"),
        ("A:1-9,B:1-6", "A:1-9,B:1-6", "beyond the dump"),
        ("A:1-9", "A:1-9", ""),
    ] {
        follow.base = gtids(base);
        (0..3).for_each(|index| stage.position(index, has, has));
        stage.everybody_reports();
        let found = stage
            .at_desk(|leader, id| leader.follow(&follow, id))
            .err()
            .unwrap_or_default();
        assert!(found.contains(refusal), "{found}");
    }
    assert_eq!(
        (&stage.set(0).phase, stage.set(0).epoch),
        (&Phase::Forming, Epoch(2))
    );
}

#[test]
fn a_replica_set_cannot_both_migrate_from_an_external_server_and_hold_another_keyspace() {
    let mut stage = Stage::level();
    let create = |leader: intent::backups::LeaderView<'_>, id: &str| {
        intent::create_keyspace(leader.state, &"live".parse().unwrap(), None, id, leader.now)
    };
    assert!(
        stage
            .at_desk(create)
            .unwrap_err()
            .contains("follows an old server")
    );
    stage
        .at_desk(|leader, id| leader.forget_following(&set_name(0), id))
        .unwrap();
    assert!(stage.core.state().keyspaces.is_empty());
    stage.at_desk(create).unwrap();
    let refusal = stage
        .at_desk(|leader, id| leader.follow(&asked(None), id))
        .unwrap_err();
    assert!(refusal.contains("holds keyspace live"), "{refusal}");
}

fn has_password(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains(PASSWORD)
}

#[test]
fn no_raft_log_entry_state_or_backup_contains_the_migration_sources_password() {
    let stage = Stage::level();
    let command = stage
        .core
        .leader_view(stage.now)
        .follow(&asked(None), "again");
    assert!(!has_password(&codec::encode_command(&command.unwrap())));
    assert!(!has_password(&codec::encode_state(stage.core.state())));
    // A record with the password in it, as an earlier version stored it.
    let mut state = stage.core.state().clone();
    let record = &mut state.follows.get_mut(&set_name(0)).unwrap().value;
    record.take_password_of(&asked(None));
    let shown = command::RecordValue::Follow(record.clone()).without_secrets();
    assert!(!has_password(&prost::Message::encode_to_vec(
        &shown.into_wire()
    )));
    assert!(has_password(&codec::encode_state(&state)));
    assert!(!has_password(&codec::encode_backup(&state)));
    assert!(!format!("{state:?}").contains(PASSWORD));
}

#[test]
fn a_password_is_not_used_for_a_different_source_server() {
    let mut other = Follow {
        source: endpoint(8),
        ..asked(None).without_password()
    };
    other.take_password_of(&asked(None));
    assert_eq!(other.password.0, "");
}

#[test]
fn the_error_for_a_lost_password_explains_how_to_fix_it() {
    let mut stage = Stage::level();
    let denied = "Access denied for user 'mover'@'host' (using password: NO)";
    stage.all(|it| it.followed = Some(Followed::Waits(denied.to_owned())));
    let refusal = stage.open().unwrap_err();
    assert!(refusal.contains("kept in memory only"), "{refusal}");
}
