//! Findings about one tablet.

use vt_proto::{
    audit::{FindingId as Id, Severity},
    report::{DiskState, LockQueue, MysqldState, Report, ThreadState},
    text::{bytes_text, duration_text},
    topology::{Phase, ReplicaSet, Tablet},
};

use super::{About, ClusterView};

/// The replica lag above which a finding is raised, the same as in docs/alerts.yml.
const LAG_MS_MAX: u64 = 10_000;
/// The lock wait above which a finding is raised: as long as `vtctl schema apply` waits for a table.
const LOCK_WAIT_MS_MAX: u64 = 10_000;
const DISK_FREE_BYTES_MIN: u64 = 5_000_000_000;

pub(super) fn look(
    sight: ClusterView<'_>,
    set: &ReplicaSet,
    tablet: &Tablet,
    about: &mut About<'_>,
) {
    let (alias, host) = (&tablet.alias, &tablet.mysql.host);
    if sight.core.state().drains.contains_key(alias) {
        about.add(
            Severity::Note,
            Id::Drained,
            format!("{alias} is drained"),
            format!("When the work on {host} is done: `vtctl host undrain {alias}`"),
        );
    }
    if set.stranded.contains(alias) {
        return stranded(sight, alias, about);
    }
    if let Some(ms) = sight.silent_ms(alias) {
        let next = match sight.core.refused(alias) {
            Some(why) => format!("Its reports are refused: {why}"),
            None => format!(
                "On {host}: `systemctl start vt-agent`. If the host is gone for good: `vtctl tablet delete {alias}`"
            ),
        };
        about.warn(
            Id::TabletSilent,
            format!("{alias} has been silent for {}", duration_text(ms)),
            next,
        );
    }
    let Some(report) = sight.report(alias) else {
        return;
    };
    disk(report, about);
    server(set, report, about);
    lock_wait(report, about);
    differing_rows(set, report, about);
    if !report.lost.is_empty() {
        // What a forced move has lost is saved again when the binary log is cut.
        let saved = report.lost.iter().map(|it| &it.gtids);
        let saved = saved.fold(vt_proto::gtid::GtidSet::new(), |all, it| all.union(it));
        let unnamed = report.lost.iter().filter(|it| it.gtids.is_empty());
        let count = saved.count() + unnamed.map(|it| it.transactions).sum::<u64>();
        let why = match set.forced_epoch.0 {
            0 => "no replica had acknowledged",
            _ => "a failover or a forced move did not keep",
        };
        let sentence = format!(
            "{alias} discarded {count} transactions that {why}; they are saved in a file on its host"
        );
        about.add(
            Severity::Note,
            Id::TransactionsLost,
            sentence,
            format!("Read them with `vtctl lost show {alias}`, then `vtctl lost forget`"),
        );
    }
    if set.primary.as_ref() == Some(alias) && !report.not_copied.is_empty() {
        let sentence = format!(
            "{alias} has tables that clones leave empty, and that make backups fail: {}",
            report.not_copied.join(", ")
        );
        about.warn(
            Id::TablesNotCopied,
            sentence,
            "Convert each with `ALTER TABLE ... ENGINE = InnoDB`".to_owned(),
        );
    }
}

/// Reports a tablet whose rows differ. Findings are public, so row keys are shown only by an operator's command.
fn differing_rows(set: &ReplicaSet, report: &Report, about: &mut About<'_>) {
    if report.differing_tables.is_empty() {
        return;
    }
    let (alias, name) = (&report.tablet.alias, &report.tablet.replica_set);
    let (what, remedy) = if set.primary.as_ref() == Some(alias) {
        (
            "became primary with other rows than the primary before",
            "Switch over to a tablet that is right",
        )
    } else {
        (
            "has other rows than its primary",
            "If the primary is right, clone this replica again",
        )
    };
    about.warn(
        Id::RowsDiffer,
        format!("{alias} {what}, in {}", report.differing_tables.join(", ")),
        format!("`vtctl replica-set check {name} --last` lists their keys. {remedy}: see `vtctl doctor --explain rows-differ`"),
    );
}

fn disk(report: &Report, about: &mut About<'_>) {
    let (alias, host) = (&report.tablet.alias, &report.tablet.mysql.host);
    let room = || format!("Free disk space on {host}; never remove MySQL's own files by hand");
    match (
        report.disk_probe.as_ref().map(|it| it.state),
        report.disk_free_bytes,
    ) {
        (Some(DiskState::Full), _) => {
            about.warn(Id::DiskFull, format!("the disk of {alias} is full"), room())
        }
        (Some(DiskState::Stalled | DiskState::Failed), _) => {
            about.warn(
                Id::DiskFailing,
                format!("writes to the disk of {alias} hang or fail"),
                format!("On {host}, `dmesg` names the device: repair or replace it"),
            );
        }
        (_, Some(free @ ..DISK_FREE_BYTES_MIN)) => about.warn(
            Id::DiskSoonFull,
            format!("the disk of {alias} has {} left", bytes_text(free)),
            room(),
        ),
        _ => {}
    }
}

/// Reports only the first cause of a tablet's trouble: a mysqld that is down does not replicate either.
fn server(set: &ReplicaSet, report: &Report, about: &mut About<'_>) {
    let alias = &report.tablet.alias;
    let next = || {
        format!(
            "Its agent retries automatically. If this lasts, `vtctl tablet show {alias}` says what it waits for"
        )
    };
    let down = match &report.mysqld {
        MysqldState::Running => None,
        MysqldState::Starting => Some("it is starting"),
        MysqldState::Unresponsive { .. } => Some("it does not answer"),
        MysqldState::Exited { how: why } | MysqldState::Held { why } => Some(why.as_str()),
    };
    let is_replica = set.phase == Phase::Stable && set.primary.as_ref() != Some(alias);
    let replication = report.replication.as_ref();
    let replicates =
        replication.is_some_and(|it| it.io == ThreadState::On && it.sql == ThreadState::On);
    if let Some(why) = down {
        about.warn(
            Id::MysqldDown,
            format!("the mysqld of {alias} is down: {why}"),
            next(),
        );
    } else if is_replica && !replicates {
        let why = replication
            .and_then(|it| it.error.as_deref())
            .or(report.blocked.as_deref());
        let next = || match replication.filter(|it| it.io == ThreadState::Connecting) {
            Some(_) => format!(
                "Check that {} can connect to the primary's mysqld; `vtctl tablet list -o json` has its port",
                report.tablet.mysql.host
            ),
            None => next(),
        };
        about.warn(
            Id::ReplicationStopped,
            format!(
                "{alias} does not replicate: {}",
                why.unwrap_or("it is not connected to the primary")
            ),
            next(),
        );
    } else if let Some(lag) = replication
        .and_then(|it| it.lag_ms)
        .filter(|lag| is_replica && *lag > LAG_MS_MAX)
    {
        about.warn(
            Id::Lag,
            format!("{alias} is {} behind its primary", duration_text(lag)),
            lag_advice(report),
        );
    } else if let Some(why) = report
        .blocked
        .as_ref()
        .filter(|_| set.phase == Phase::Stable)
    {
        about.warn(Id::Blocked, format!("{alias} is blocked: {why}"), next());
    }
}

fn lag_advice(report: &Report) -> String {
    match report.lock_queue.as_deref().filter(|it| it.stops_applier) {
        Some(queue) => format!("Replication waits for a lock. {}", unblock(report, queue)),
        None => "Slow down or split the largest writes: `vtctl queries top --by rows`".to_owned(),
    }
}

fn lock_wait(report: &Report, about: &mut About<'_>) {
    let queue = report.lock_queue.as_deref();
    let Some(queue) = queue.filter(|it| it.waited_ms > LOCK_WAIT_MS_MAX) else {
        return;
    };
    let who = match (queue.stops_applier, queue.statements) {
        (true, 0) => "replication waits".to_owned(),
        (true, _) => "replication and other statements wait".to_owned(),
        (false, 1) => "a statement waits".to_owned(),
        (false, count) => format!("{count} statements wait"),
    };
    let holder = match &queue.holder {
        Some(it) => {
            let state = match it.idle_ms {
                Some(ms) => format!("has been idle for {}", duration_text(ms)),
                None => "is running a statement".to_owned(),
            };
            format!(
                "connection {} of user {} holds it and {state}",
                it.connection, it.user
            )
        }
        None => "no connection holds it".to_owned(),
    };
    let sentence = format!(
        "{who} for a lock at {}: on {}, for {}; {holder}",
        report.tablet.alias,
        queue.object,
        duration_text(queue.waited_ms)
    );
    let severity = match queue.statements {
        0 => Severity::Warning,
        _ => Severity::Severe,
    };
    about.add(severity, Id::LockWait, sentence, unblock(report, queue));
}

fn unblock(report: &Report, queue: &LockQueue) -> String {
    match &queue.holder {
        Some(it) if it.is_client => format!(
            "`vtctl top` shows the session of {} that blocks others: end it with `vtctl session kill`",
            it.user
        ),
        Some(it) => format!(
            "Connection {} on the mysqld of {} does not come from a router: let it finish, or KILL it on that server",
            it.connection, report.tablet.alias
        ),
        None => "A prepared transaction may hold it: `vtctl xa list`".to_owned(),
    }
}

fn stranded(sight: ClusterView<'_>, alias: &vt_proto::ids::TabletAlias, about: &mut About<'_>) {
    let region = crate::failover::placement::region_of(sight.core.state(), alias);
    about.warn(
        Id::Stranded,
        format!(
            "a forced move has left {alias} behind; it may have writes that no other tablet has"
        ),
        format!("When its region is back: `vtctl region rejoin {region}`"),
    );
}
