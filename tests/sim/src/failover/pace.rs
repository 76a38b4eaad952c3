//! How often a simulated agent reports: the same rule as in `agent/src/uplink/pace.rs`.

use vt_proto::{
    ids::TabletAlias,
    report::{QUIET_MS, Report},
    wire::ReportPace,
};

use super::{
    host::Agent,
    world::{SimEvent, World, node},
};

/// Agents report this often when nothing changes, unless they are quiet.
const REPORT_MS: u64 = 200;
/// The same in a large cluster.
const CROWDED_MS: u64 = 500;

impl Agent {
    /// Adds the pause that the report announces, and returns whether it is due even without news.
    pub(super) fn is_report_due(&self, report: &mut Report, now_ms: u64) -> bool {
        if self.pace == ReportPace::Quiet && report.is_calm() {
            report.quiet_ms = QUIET_MS;
        }
        let announced_ms = self.last_report.as_ref().map_or(0, |it| it.quiet_ms);
        let pause_ms = match self.pace {
            ReportPace::Quiet | ReportPace::Watched if announced_ms == 0 => CROWDED_MS,
            _ => REPORT_MS + announced_ms.min(report.quiet_ms),
        };
        now_ms >= self.reported_ms + pause_ms
    }
}

pub(super) fn send(world: &mut World, member: usize, alias: &TabletAlias, pace: ReportPace) {
    let Some(host) = world.host_of(alias) else {
        return;
    };
    let Some(connection) = world.streams.get(&(member, host)).copied() else {
        return;
    };
    for at_ms in world
        .network
        .stream_arrivals(world.now_ms, member, node(host))
    {
        world.at(
            at_ms,
            SimEvent::PaceArrives {
                host,
                connection,
                pace,
            },
        );
    }
}

pub(super) fn arrives(world: &mut World, host: usize, connection: u64, pace: ReportPace) {
    if let Some(agent) = &mut world.hosts[host].agent
        && agent.uplink.is_some_and(|it| it.1 == connection)
    {
        agent.pace = pace;
    }
}
