//! Chooses the tablet that takes or verifies a backup.

use vt_proto::{
    backups::{Backup, BackupState},
    ids::TabletAlias,
    report::MysqldState,
    topology::{Tablet, TabletKind},
};

use super::BackupContext;

/// A replica that lags more than this is not used for a backup.
const LAG_MS_MAX: u64 = 60_000;
/// The maximum number of backups that are taken or verified at once for one store.
const AT_ONCE_MAX: usize = 4;

/// Ranks a tablet for backup work, lowest first: `rdonly`, then replicas that are not ackers, ackers, and the primary.
pub(super) fn rank(context: &BackupContext<'_>, tablet: &Tablet) -> impl Ord + use<> {
    let alias = &tablet.alias;
    (
        context.is_primary(alias),
        context.state.drains.contains_key(alias),
        tablet.kind != TabletKind::Rdonly,
        context.set.ackers.contains(alias),
    )
}

/// Whether the tablet's agent is reporting, and is of a version that supports backup tasks.
pub(super) fn takes_tasks(context: &BackupContext<'_>, alias: &TabletAlias) -> bool {
    context.answer(alias).is_some_and(|it| it.tasks.is_some())
}

/// The reason, if any, why a tablet must not work on a backup, even on one that it has begun.
pub(super) fn is_needed(context: &BackupContext<'_>, alias: &TabletAlias) -> Option<&'static str> {
    let awaits_copy = |alias| context.answer(alias).is_some_and(|it| it.awaits_copy);
    if context.state.drains.contains_key(alias) {
        Some("is drained")
    } else if awaits_copy(alias) {
        Some("is waiting for a copy of the primary's data")
    } else if context.answer(alias).is_some_and(|it| it.amnesiac) {
        Some("has not caught up since its host or its data changed")
    } else if context.is_primary(alias) && context.tablets().any(|it| awaits_copy(&it.alias)) {
        Some("is needed as the source of a copy for another tablet")
    } else {
        None
    }
}

/// Why a tablet cannot begin to work on a backup.
pub(crate) fn unfit(
    context: &BackupContext<'_>,
    backup: &Backup,
    alias: &TabletAlias,
) -> Option<&'static str> {
    if context.is_primary(alias) && !backup.allow_primary {
        return Some("is the primary (see --allow-primary)");
    }
    let Some(report) = context.answer(alias) else {
        return Some("does not answer");
    };
    let is_near = report.replication.as_ref().is_some_and(|it| {
        it.hears_source()
            && it.applier_error.is_none()
            && it.lag_ms.is_none_or(|lag| lag <= LAG_MS_MAX)
    });
    if report.mysqld != MysqldState::Running || report.has_bad_disk() {
        Some("has a stopped or unresponsive mysqld, or a bad disk")
    } else if !context.is_primary(alias) && !is_near {
        Some("is not replicating, or lags by more than a minute")
    } else {
        is_needed(context, alias)
    }
}

/// Chooses the tablet that takes or verifies a backup. The error says why none can do so now.
pub(super) fn choose<'a>(
    context: &BackupContext<'a>,
    backup: &Backup,
) -> Result<&'a TabletAlias, String> {
    let state = context.state;
    let workers = state
        .backups
        .values()
        .filter_map(|it| it.value.worker.as_ref());
    let busy: Vec<&Tablet> = workers
        .filter_map(|it| Some(&state.tablets.get(it)?.value))
        .collect();
    let policies = busy
        .iter()
        .filter_map(|it| state.backup_policies.get(&it.replica_set));
    if policies
        .filter(|it| it.value.store == context.policy.store)
        .count()
        >= AT_ONCE_MAX
    {
        return Err(format!("{AT_ONCE_MAX} other backups use the store"));
    }
    let asked = backup
        .asked_tablet
        .as_ref()
        .filter(|_| backup.state == BackupState::Copying);
    let (mut fit, mut reasons) = (Vec::new(), Vec::new());
    for tablet in context
        .tablets()
        .filter(|it| asked.is_none_or(|asked| *asked == it.alias))
    {
        let alias = &tablet.alias;
        match unfit(context, backup, alias) {
            Some(why) => reasons.push(format!("{alias} {why}")),
            None if !takes_tasks(context, alias) => {
                reasons.push(format!("{alias} does not accept backup tasks yet"))
            }
            None if busy.iter().any(|it| it.mysql.host == tablet.mysql.host) => {
                reasons.push(format!("the host of {alias} is busy with another backup"))
            }
            None => fit.push(tablet),
        }
    }
    // Prefers the last backup's tablet. Pages differ between tablets even for equal rows, so another needs a full copy.
    let last = context.backups().filter_map(|it| it.copy.as_ref()).last();
    let best = fit.into_iter().min_by_key(|it| {
        let is_other = last.is_none_or(|copy| copy.tablet != it.alias.to_string());
        // Among equals the last alias is chosen, because failovers and switchovers prefer the first.
        (
            context
                .answer(&it.alias)
                .is_some_and(|it| !it.differing_tables.is_empty()),
            backup.failed_on.contains(&it.alias),
            rank(context, it),
            is_other,
            std::cmp::Reverse(&it.alias),
        )
    });
    best.map(|it| &it.alias).ok_or_else(|| reasons.join("; "))
}
