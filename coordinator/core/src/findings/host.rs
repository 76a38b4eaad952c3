//! Findings about a tablet's host, from its agent's reply to the leader's latest poll.

use std::collections::BTreeMap;

use vt_proto::{
    audit::{FindingId as Id, Severity},
    backups::DAY_MS,
    text::{bytes_text, duration_text},
    topology::Tablet,
    wire::{HostFacts, ProcessFacts},
};

use super::{About, CERTIFICATE_SOON_MS, RENEW};

/// A larger clock offset is reported. Safety needs no clock, but events, lag and point-in-time restores do.
const CLOCK_OFF_MS: u64 = 2_000;
const FILES_PERCENT_MAX: u64 = 80;
const MEMORY_AVAILABLE_PERCENT_MIN: u64 = 3;
const SWAPPINESS_MAX: u64 = 10;

/// The agents' replies about their hosts, by tablet alias.
pub type Hosts = BTreeMap<String, Host>;

/// One agent's reply to the leader's poll about its host.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Host {
    /// The facts about the host. None: the agent's version is too old to report them.
    pub facts: Option<HostFacts>,
    /// The leader's clock when it sent the poll, and when it received the reply.
    pub between_unix_ms: (u64, u64),
}

fn look_at_version(tablet: &Tablet, host: &Host, about: &mut About<'_>) {
    let alias = &tablet.alias;
    let version = host.facts.as_ref().map(|it| it.version.as_str());
    if version != Some(env!("CARGO_PKG_VERSION")) {
        let effect = if version.is_some_and(|it| it.starts_with("0.4.")) {
            ", and until it is upgraded reads can see a part of a transaction"
        } else {
            ""
        };
        about.add(
            Severity::Note,
            Id::VersionMixed,
            format!(
                "the agent of {alias} and the leading coordinator run different versions{effect}"
            ),
            "Finish the upgrade: run the playbook again".to_owned(),
        );
    }
}

pub(super) fn look(tablet: &Tablet, host: &Host, about: &mut About<'_>) {
    let (alias, name) = (&tablet.alias, &tablet.mysql.host);
    look_at_version(tablet, host, about);
    let Some(facts) = &host.facts else {
        return;
    };
    let (asked_ms, answered_ms) = host.between_unix_ms;
    let behind = (asked_ms.saturating_sub(facts.unix_ms), "behind");
    let (off_ms, side) = behind.max((facts.unix_ms.saturating_sub(answered_ms), "ahead of"));
    if off_ms > CLOCK_OFF_MS {
        about.warn(
            Id::ClockOff,
            format!(
                "the clock of {alias} is {} {side} the leading coordinator's",
                duration_text(off_ms)
            ),
            format!("On {name} and on the coordinators: `timedatectl set-ntp true`"),
        );
    }
    if let Some(ms) = facts.certificate_ms.filter(|ms| *ms < CERTIFICATE_SOON_MS) {
        let sentence = format!("the certificate of {alias} expires in {} days", ms / DAY_MS);
        about.warn(Id::CertificateSoon, sentence, RENEW.to_owned());
    }
    if let Some((left, all)) = facts.memory_available_bytes.zip(facts.memory_bytes)
        && left < all / 100 * MEMORY_AVAILABLE_PERCENT_MIN
    {
        about.warn(
            Id::MemoryShort,
            format!(
                "the host of {alias} has {} of {} memory left; the kernel may kill mysqld",
                bytes_text(left),
                bytes_text(all)
            ),
            format!(
                "On {name}: stop other programs, or lower innodb_buffer_pool_size in agent.toml"
            ),
        );
    }
    if let Some(first) = facts.unresolved_names.first() {
        about.warn(
            Id::Dns,
            format!(
                "the host of {alias} cannot resolve {}",
                facts.unresolved_names.join(", ")
            ),
            format!("On {name}: fix DNS or /etc/hosts, and test it with `getent hosts {first}`"),
        );
    }
    if !facts.account_problem.is_empty() {
        about.warn(
            Id::AccountRefused,
            format!("users may lack their rights on {alias}: {}", facts.account_problem),
            format!("Remove the cause on that mysqld, or in the my.cnf of {name}; the agent keeps trying"),
        );
    }
    for facts in &facts.processes {
        process(tablet, facts, about);
    }
    table_cache(tablet, facts, about);
    settings(tablet, facts, about);
}

fn table_cache(tablet: &Tablet, facts: &HostFacts, about: &mut About<'_>) {
    let (alias, host) = (&tablet.alias, &tablet.mysql.host);
    if let Some(overflow) = &facts.table_cache_overflow {
        let (size, rate) = (overflow.size, overflow.per_second);
        let wanted = overflow.wanted.max(size.saturating_mul(2));
        about.warn(
            Id::TableCacheShort,
            format!("mysqld of {alias} closes {rate} tables per second, because its table_open_cache of {size} is full; queries over shards are slow"),
            format!("On {host}, if it has the memory: run `SET GLOBAL table_open_cache = {wanted}` on mysqld, and put that into its include file"),
        );
    }
}

fn process(tablet: &Tablet, facts: &ProcessFacts, about: &mut About<'_>) {
    let (alias, host, name) = (&tablet.alias, &tablet.mysql.host, &facts.name);
    let unit = if name == "mysqld" {
        "vt-mysqld"
    } else {
        "vt-agent"
    };
    if let Some((open, most)) = facts.open_files.zip(facts.open_files_max)
        && open.saturating_mul(100) > most.saturating_mul(FILES_PERCENT_MAX)
    {
        about.warn(
            Id::FilesShort,
            format!("{name} of {alias} has {open} of {most} files open; at the limit it refuses connections"),
            format!("On {host}: raise LimitNOFILE with `systemctl edit {unit}`, then restart that unit"),
        );
    }
    if facts.is_replaced {
        // A replaced mysqld binary is a warning: a crash would start the new version, which upgrades the data for good.
        let (severity, next) = if name == "mysqld" {
            (
                Severity::Warning,
                format!(
                    "Run `vtctl host drain {alias} --wait`, then on {host}: `systemctl restart {unit}`"
                ),
            )
        } else {
            (
                Severity::Note,
                format!("On {host}: `systemctl restart {unit}`"),
            )
        };
        let sentence = format!(
            "the {name} program of {alias} was replaced on disk, but the old version is still running"
        );
        about.add(severity, Id::ProgramReplaced, sentence, next);
    }
}

fn settings(tablet: &Tablet, facts: &HostFacts, about: &mut About<'_>) {
    let (alias, host) = (&tablet.alias, &tablet.mysql.host);
    let mut note = |what: String, next: String| {
        let (sentence, next) = (
            format!("on the host of {alias}, {what}"),
            format!("On {host}: {next}"),
        );
        about.add(Severity::Note, Id::HostSetting, sentence, next);
    };
    if let Some(value) = facts
        .swappiness
        .filter(|it| *it > SWAPPINESS_MAX && facts.swap_bytes > 0)
    {
        note(
            format!("vm.swappiness is {value}; the kernel may swap mysqld out"),
            "`sysctl vm.swappiness=1`, and keep that in /etc/sysctl.d".to_owned(),
        );
    }
    for unit in &facts.hidden_units {
        note(
            format!("/etc/systemd/system/{unit} overrides the unit in /usr/lib/systemd/system"),
            "remove one of the two, then `systemctl daemon-reload`".to_owned(),
        );
    }
    if facts
        .processes
        .iter()
        .any(|it| it.apparmor.ends_with("mysqld (enforce)"))
    {
        note(
            "AppArmor confines mysqld; it may deny access to the tablet's directories".to_owned(),
            "allow them in /etc/apparmor.d/local/usr.sbin.mysqld".to_owned(),
        );
    }
}
