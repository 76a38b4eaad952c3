//! Determines a source's ackers: the simulated replicas that send it semi-sync acknowledgements.

use vt_proto::report::ThreadState;

use super::{
    host::{Ackers, Host},
    world::host_at,
};

/// The semi-sync replicas that are currently connected to `source`, as it sees them.
pub(super) fn ackers_seen(hosts: &[Host], source: usize) -> Ackers {
    let known = hosts[source].mysqld.run.ackers.iter();
    let newest = known
        .filter(|(host, _)| acknowledges(&hosts[**host], source, ThreadState::On))
        .map(|(_, connection)| *connection)
        .max();
    Ackers {
        count: ackers_of(hosts, source) as u32,
        newest,
    }
}

pub(super) fn ackers_of(hosts: &[Host], source: usize) -> usize {
    let on = |host: &&Host| acknowledges(host, source, ThreadState::On);
    hosts.iter().filter(on).count()
}

pub(super) fn is_locked_out(host: &Host, source: &Host) -> bool {
    source.mysqld.accounts.get(&host.account) != Some(&false)
}

pub(super) fn acknowledges(host: &Host, source: usize, io: ThreadState) -> bool {
    let replication = host.mysqld.replication.as_ref();
    host.has_process()
        && replication.is_some_and(|r| r.io == io && r.acknowledges && host_at(&r.source) == source)
}
