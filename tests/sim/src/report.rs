//! A sample agent report, which tests modify to build their own.

use vt_proto::{
    report::Report,
    topology::{Endpoint, Tablet, TabletKind},
};

/// The first report of the tablet `zone1-100`, whose mysqld is still starting.
pub fn first_report(replica_set: &str) -> Report {
    Report::starting(Tablet {
        alias: "zone1-100".parse().expect("an alias"),
        kind: TabletKind::Replica,
        replica_set: replica_set.parse().expect("a name"),
        mysql: Endpoint {
            host: "127.0.0.1".to_owned(),
            port: 3306,
        },
        router: None,
    })
}
