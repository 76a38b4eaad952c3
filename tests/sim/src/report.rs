//! A report from which tests derive theirs.

use vt_proto::{
    epoch::{Epoch, Generation, Incarnation},
    report::{MysqldState, Report},
    topology::{Endpoint, Tablet, TabletKind},
};

/// The first report of the tablet `zone1-100`, whose mysqld is still starting.
pub fn first_report(replica_set: &str) -> Report {
    Report {
        tablet: Tablet {
            alias: "zone1-100".parse().expect("an alias"),
            kind: TabletKind::Replica,
            replica_set: replica_set.parse().expect("a name"),
            mysql: Endpoint {
                host: "127.0.0.1".to_owned(),
                port: 3306,
            },
            router: None,
        },
        boot_id: "boot".to_owned(),
        promised: Epoch::ZERO,
        generation: Generation::ZERO,
        mysqld: MysqldState::Starting,
        incarnation: Incarnation::ZERO,
        server_uuid: None,
        gtid: None,
        replication: None,
        super_read_only: None,
        semi_sync_source: None,
        semi_sync_replica: None,
        revoked: None,
        fenced: None,
        demoted: None,
        serving: None,
        amnesiac: false,
        awaits_copy: false,
        schema_results: Vec::new(),
        blocked: None,
        disk_free_bytes: None,
        silent: None,
        confirmed: None,
        locked_out: None,
        prepared: None,
        write_probe: None,
        disk_probe: None,
        lost: Default::default(),
        stop_asked: false,
        mysql_version: None,
        committing: None,
        knows_users: false,
        has_keyspace_accounts: false,
        atomic_commits: Default::default(),
        not_copied: Vec::new(),
        lacks_rows: false,
        starved: false,
        lock_queue: None,
        differing_tables: Vec::new(),
        followed: None,
        tasks: None,
        workflows: None,
    }
}
