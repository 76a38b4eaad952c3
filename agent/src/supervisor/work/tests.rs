//! Tests on real servers: a replica never acknowledges what it received before it became an acker. Its acknowledgement
//! of a later commit also releases the earlier ones, and the core detects when such a commit is needed.

use std::time::Duration;

use vt_agent_core::{Action, Memory, Observed, Persisted, Process, Record, Work, converge};
use vt_kit::eventually;
use vt_proto::{
    desired::{Desired, Goal, SchemaTask},
    epoch::{Epoch, Generation, Incarnation},
    gtid::GtidSet,
    report::ThreadState,
    topology::Endpoint,
};

use super::{LOGIN_LIMIT, carry_out};
use crate::{
    config::Secret,
    mysqld::{
        APP_USER,
        admin_conn::{AdminConn, AdminError},
        testing::{OPEN_WITH_TABLE, TestTablet, value},
    },
    replication::{
        accounts, control, semisync,
        status::{Interest, PreviousPoll, observe},
    },
};

const NEVER: Duration = Duration::from_secs(3600);
/// The replica's account at the source.
const USER: &str = "vtr_z-2";
const EPOCH: Epoch = Epoch(4);
const GENERATION: Generation = Generation(7);
const LIFE: Incarnation = Incarnation(1);

type Waiting = tokio::task::JoinHandle<Result<(), AdminError>>;

/// A primary that waits for one acknowledgement, and a replica.
struct Pair {
    source: TestTablet,
    replica: TestTablet,
    ours: AdminConn,
    theirs: AdminConn,
    spare: AdminConn,
}

impl Pair {
    async fn up() -> Self {
        let (source, replica) = (TestTablet::up("z-1").await, TestTablet::up("z-2").await);
        let mut ours = source.admin().await;
        let (mut theirs, spare) = (replica.admin().await, replica.admin().await);
        ours.carry_out(&OPEN_WITH_TABLE).await;
        let endpoint = Endpoint {
            host: "127.0.0.1".to_owned(),
            port: source.settings.port,
        };
        let password = &source.passwords.replication;
        let mut beside = source.admin().await;
        let others = [USER.to_owned()];
        let settled = accounts::settle(source.admin().await, &mut beside, &others, password);
        settled.await.unwrap();
        let configured = control::configure(
            &mut theirs,
            &endpoint,
            (USER, password),
            Default::default(),
            true,
        )
        .await;
        configured.unwrap();
        semisync::enable_source(&mut ours, 1).await.unwrap();
        Self {
            source,
            replica,
            ours,
            theirs,
            spare,
        }
    }

    /// Reconnects the replica, with or without semi-sync, and waits until the source has nothing more to send.
    async fn connect(&mut self, acknowledges: bool) {
        let beats = "SELECT CAST(count_received_heartbeats AS CHAR) FROM performance_schema.replication_connection_status";
        let theirs = &mut self.theirs;
        let stopped = control::stop_io_thread(theirs, &mut self.spare).await;
        stopped.unwrap();
        semisync::set_replica(theirs, acknowledges).await.unwrap();
        let before = value(theirs, beats).await;
        control::start_io_thread(theirs).await.unwrap();
        eventually("a heartbeat of this connection", async || {
            let seen = observe(
                theirs,
                &Interest::default(),
                USER,
                &mut PreviousPoll::default(),
            )
            .await
            .ok()?;
            let is_on = seen.channel?.io == ThreadState::On;
            (is_on && value(theirs, beats).await != before).then_some(())
        })
        .await
        .unwrap();
    }

    /// Starts a commit that waits on the source, and returns once it is in the replica's relay log.
    async fn received_commit(&mut self, statement: &'static str) -> Waiting {
        let mut writer = self.source.admin().await;
        let waiting = tokio::spawn(async move { writer.execute_within(statement, NEVER).await });
        let (ours, theirs) = (&mut self.ours, &mut self.theirs);
        eventually("the waiting commit in the relay log", async || {
            let here = observe(
                ours,
                &Interest::default(),
                USER,
                &mut PreviousPoll::default(),
            )
            .await
            .ok()?;
            let there = observe(
                theirs,
                &Interest::default(),
                USER,
                &mut PreviousPoll::default(),
            )
            .await
            .ok()?;
            let of_source = |set: &GtidSet| set.of_server(&here.server_uuid).count();
            // The source sends a commit before its session begins to wait.
            let is_received = of_source(&there.received) > of_source(&here.executed);
            (is_received && here.wait_sessions > 0).then_some(())
        })
        .await
        .unwrap();
        waiting
    }

    /// The action that the agent's decision logic chooses for the primary at time `now_ms`.
    async fn next(&mut self, memory: &mut Memory, now_ms: u64) -> Option<Action> {
        let interest = Interest {
            ackers: memory.is_late(now_ms),
            ..Interest::default()
        };
        let server = observe(
            &mut self.ours,
            &interest,
            USER,
            &mut PreviousPoll::default(),
        )
        .await
        .unwrap();
        let (persisted, desired) = orders(&server.server_uuid);
        let observed = Observed {
            boot_id: "boot".to_owned(),
            process: Process::Up,
            incarnation: LIFE,
            fence_marker: None,
            role_marker: true,
            server: Some(server),
            unresponsive_ms: None,
            disk_free_bytes: None,
            write_probe: None,
            disk_probe: None,
            lost: Default::default(),
            stop_asked: false,
            users: Default::default(),
            not_copied: Default::default(),
            starved: false,
            has_undone_rename: false,
            has_loaded_foreign_keys: true,
        };
        memory.follow(&desired, now_ms);
        memory.look(&observed, now_ms);
        let action = converge(&observed, &persisted, memory, Some(&desired), now_ms).action;
        if let Some(action) = &action {
            memory.note(action, Ok(()), EPOCH, LIFE, now_ms);
        }
        action
    }
}

/// The stored and the desired state of an open primary that has nothing else to do.
fn orders(server_uuid: &str) -> (Persisted, Desired) {
    let mut persisted = Persisted::default();
    let (epoch, generation) = (EPOCH, GENERATION);
    for record in [
        Record::Promise { epoch, generation },
        Record::PrimaryshipBegins {
            epoch,
            server_uuid: server_uuid.to_owned(),
        },
        Record::Opened { incarnation: LIFE },
    ] {
        persisted.apply(&record);
    }
    let desired = Desired {
        clone_base: Default::default(),
        forced_epoch: Default::default(),
        alias: "z-1".parse().unwrap(),
        replica_set: "main".parse().unwrap(),
        generation,
        epoch,
        replicas: Vec::new(),
        follow: None,
        tasks: None,
        workflows: None,
        goal: Goal::Primary {
            start_gtid: GtidSet::new(),
            acks: 1,
            restart_after: None,
            schemas: Vec::new(),
            schema_tasks: Vec::new(),
            confirm: false,
            locked_out: Vec::new(),
        },
    };
    (persisted, desired)
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_received_before_a_replica_enables_semi_sync_are_acknowledged_only_with_a_later_one()
 {
    let mut pair = Pair::up().await;
    let mut memory = Memory {
        kept: Some(GENERATION),
        ..Memory::default()
    };
    let socket = pair.source.layout().socket();
    let passwords = secrets(&pair.source);
    // Each statement waits for an acknowledgement in turn. In a first epoch, even creating `epochs` can wait.
    let internal = [
        "CREATE DATABASE vitrail",
        "CREATE TABLE vitrail.epochs (id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY, epoch BIGINT UNSIGNED NOT NULL, \
         tablet VARCHAR(64) NOT NULL, incarnation BIGINT UNSIGNED NOT NULL, opened_at DATETIME(6) NOT NULL)",
        "CREATE TABLE vitrail.schema_changes (id INT PRIMARY KEY)",
        "INSERT INTO d.t VALUES (1)",
    ];
    for (round, statement) in internal.into_iter().enumerate() {
        let now_ms = 100_000 * (1 + round as u64);
        pair.connect(false).await;
        let waiting = pair.received_commit(statement).await;
        assert_eq!(pair.next(&mut memory, now_ms).await, None);
        assert_eq!(
            pair.next(&mut memory, now_ms + 5_000).await,
            None,
            "nobody acknowledges"
        );
        pair.connect(true).await;
        assert!(
            !waiting.is_finished(),
            "real servers have learned it: {statement}"
        );

        let action = pair.next(&mut memory, now_ms + 5_000).await;
        let Some(Action::StartWork(push @ Work::Push { .. })) = action else {
            panic!("{statement}: {action:?} with {memory:?}");
        };
        let alias = "z-1".parse().unwrap();
        let pushed = carry_out(socket.clone(), passwords.clone(), &push, &alias).await;
        pushed.unwrap();
        waiting.await.unwrap().unwrap();
        assert_eq!(pair.next(&mut memory, now_ms + 9_000).await, None);
    }
    let rows = "SELECT CAST(COUNT(*) AS CHAR) FROM vitrail.epochs";
    assert_eq!(value(&mut pair.ours, rows).await, "1");
    drop(pair.replica);
}

#[tokio::test]
#[ignore = "make long SUITE=servers"]
async fn a_schema_change_times_out_on_a_table_that_is_in_use() {
    let tablet = TestTablet::up("z-1").await;
    let (mut admin, mut user) = (tablet.admin().await, tablet.admin().await);
    admin.carry_out(&OPEN_WITH_TABLE).await;
    user.carry_out(&["BEGIN", "SELECT * FROM d.t"]).await;
    let alias = "z-1".parse().unwrap();
    for (id, outcome) in [(1, "Lock wait timeout"), (2, "done")] {
        let change = Work::SchemaChange(SchemaTask {
            id,
            schema: "d".to_owned(),
            statements: vec!["ALTER TABLE t ADD COLUMN j INT".to_owned()],
        });
        let done = carry_out(tablet.layout().socket(), secrets(&tablet), &change, &alias).await;
        done.unwrap();
        let query = format!(
            "SELECT CONCAT_WS(': ', state, error) FROM vitrail.schema_changes WHERE id = {id}"
        );
        let told = value(&mut admin, &query).await;
        assert!(told.contains(outcome), "{told}");
        user.carry_out(&["COMMIT"]).await;
    }
}

/// The passwords of the agent's account and of the routers' account.
fn secrets(tablet: &TestTablet) -> (Secret, Secret) {
    let passwords = &tablet.passwords;
    (
        Secret::new(passwords.admin.clone()),
        Secret::new(passwords.app.clone()),
    )
}

#[tokio::test]
async fn a_schema_change_is_validated_first_and_creates_objects_as_the_routers_account() {
    let tablet = TestTablet::up("z-1").await;
    let mut admin = tablet.admin().await;
    admin.carry_out(&OPEN_WITH_TABLE).await;
    // A procedure with the agent as its definer, as earlier versions of schema changes created them.
    admin
        .carry_out(&["CREATE PROCEDURE d.old() SELECT 1"])
        .await;
    let changes: [(&[&str], &str); 3] = [
        (
            &[
                "CREATE TABLE made (id INT PRIMARY KEY)",
                "SET sql_log_bin = 0",
            ],
            "failed: nothing was run, because of statement 2",
        ),
        (
            &[
                "DROP PROCEDURE old",
                "CREATE PROCEDURE p() SELECT 1",
                "CREATE VIEW v AS SELECT * FROM t",
            ],
            "done",
        ),
        (
            &["CREATE TABLE made (id INT)", "CREATE TABLE t (id INT)"],
            "failed: ",
        ),
    ];
    let alias = "z-1".parse().unwrap();
    for ((statements, outcome), id) in changes.into_iter().zip(1..) {
        let change = Work::SchemaChange(SchemaTask {
            id,
            schema: "d".to_owned(),
            statements: statements.iter().map(ToString::to_string).collect(),
        });
        let done = carry_out(tablet.layout().socket(), secrets(&tablet), &change, &alias).await;
        done.unwrap();
        let query = format!(
            "SELECT CONCAT_WS(': ', state, error) FROM vitrail.schema_changes WHERE id = {id}"
        );
        let told = value(&mut admin, &query).await;
        assert!(told.starts_with(outcome), "{told}");
    }
    let definers = "SELECT GROUP_CONCAT(DISTINCT definer) FROM (SELECT definer FROM information_schema.routines \
                    WHERE routine_schema = 'd' UNION SELECT definer FROM information_schema.views WHERE table_schema = 'd') AS made";
    assert_eq!(value(&mut admin, definers).await, "vt_app@%");
}

/// A router cannot inspect SQL in a variable, so mysqld must refuse: a new password would lock out all routers.
#[tokio::test]
async fn clients_cannot_change_the_password_of_the_shared_account() {
    let tablet = TestTablet::up("z-1").await;
    let mut admin = tablet.admin().await;
    admin.carry_out(&OPEN_WITH_TABLE).await;
    let (socket, password) = (tablet.layout().socket(), &tablet.passwords.app);
    let login = (APP_USER, password.as_str());
    let mut client = AdminConn::connect_as(&socket, login, LOGIN_LIMIT)
        .await
        .unwrap();
    for attempt in [
        "ALTER USER USER() IDENTIFIED BY 'mine'",
        "SET PASSWORD = 'mine'",
        "CREATE TABLE d.archived (id INT) ENGINE = ARCHIVE",
    ] {
        let refused = client.execute(attempt).await;
        assert!(refused.is_err(), "{attempt}");
    }
    let temporary = "CREATE TEMPORARY TABLE d.passing (id INT) ENGINE = MEMORY";
    client.execute(temporary).await.unwrap();
    assert!(
        AdminConn::connect_as(&socket, login, LOGIN_LIMIT)
            .await
            .is_ok()
    );
}
