//! Findings about settings of mysqld that can make its rows differ from those of other servers.
//!
//! They are notes, because a rolling restart, which is their remedy, waits until there are no warnings.

use vt_proto::{
    audit::{FindingId, Severity},
    ids::TabletAlias,
    topology::ReplicaSet,
};

use super::{About, Hosts};

pub(super) fn look(hosts: &Hosts, set: &ReplicaSet, alias: &TabletAlias, about: &mut About<'_>) {
    let of = |alias: &TabletAlias| {
        hosts
            .get(&alias.to_string())?
            .facts
            .as_ref()?
            .mysqld_settings
            .as_ref()
    };
    let Some(own) = of(alias) else {
        return;
    };
    let primary = set.primary.as_ref().and_then(of).unwrap_or(own);
    let unlike = own.shared.iter().filter_map(|setting| {
        let (name, _) = setting.split_once('=')?;
        let theirs = primary
            .shared
            .iter()
            .find(|it| it.split('=').next() == Some(name))?;
        (theirs != setting).then(|| name.to_owned())
    });
    let unlike = Vec::from_iter(unlike);
    let restart = "then run the playbook restart-mysqld.yml and `vtctl replica-set check`";
    for (names, what, next) in [
        (
            &own.not_safe,
            "runs with unsafe values of",
            format!("Remove these settings if its include file has them, {restart}"),
        ),
        (
            &unlike,
            "differs from its primary in",
            format!("Give all tablets the same values, {restart}"),
        ),
        (
            &own.overridden,
            "ignores its include file's unsafe values of",
            "Remove these settings from that file".to_owned(),
        ),
    ] {
        if !names.is_empty() {
            let sentence = format!("the mysqld of {alias} {what} {}", names.join(", "));
            about.add(Severity::Note, FindingId::MysqldSetting, sentence, next);
            break;
        }
    }
}
