//! Findings about settings that are weaker than those of a new cluster, and about changes of the internal passwords.
//! Each names all its hosts at once, because one run of a playbook mends them all.

use std::collections::BTreeMap;

use vt_proto::{
    audit::{FindingId as Id, Severity},
    wire::SecurityFacts,
};

use super::{About, Hosts};

const NAMED_MAX: usize = 3;
const FINISH: &str = "Run the playbook change-passwords.yml, unless it is running";

/// A tablet's alias, or the host of a router without a tablet.
fn name<'a>(key: &'a str, http_url: &'a str) -> &'a str {
    let address = http_url.split_once("://").filter(|_| key.contains(':'));
    let host = address.and_then(|(_, address)| address.rsplit_once(':'));
    host.map_or(key, |(host, _)| host)
}

fn listed(names: &[&str]) -> Option<String> {
    let (named, others) = names.split_at(names.len().min(NAMED_MAX));
    match (named.join(", "), others.len()) {
        (named, _) if named.is_empty() => None,
        (named, 0) => Some(named),
        (named, others) => Some(format!("{named} and {others} more")),
    }
}

pub(super) fn look(hosts: &Hosts, about: &mut About<'_>) {
    let all = Vec::from_iter(hosts.iter().filter_map(|(key, host)| {
        let facts = host.facts.as_ref()?;
        Some((name(key, &facts.http_url), facts.security.as_ref()?))
    }));
    let those = |has: &dyn Fn(&SecurityFacts) -> bool| {
        let found = all.iter().filter(|(_, facts)| has(facts));
        listed(&Vec::from_iter(found.map(|(name, _)| *name)))
    };
    for (hosts, what, step) in [
        (
            those(&|it| it.servers_unverified),
            "connections to other hosts' mysqld accept any certificate",
            "Set vitrail_server_tls=verify, then run site.yml, restart-mysqld.yml and site.yml again",
        ),
        (
            those(&|it| it.tls_optional),
            "clients may connect to the router without TLS",
            "Once all applications use TLS, set vitrail_tls_required=true and run site.yml",
        ),
        (
            those(&|it| it.surplus_passwords),
            "a router without a tablet has the admin and replication passwords",
            "Run site.yml, which removes them, and then change-passwords.yml",
        ),
    ] {
        if let Some(hosts) = hosts {
            let sentence = format!("on {hosts}, {what}");
            about.add(Severity::Note, Id::WeakSetting, sentence, step.to_owned());
        }
    }
    let mut users = BTreeMap::<&str, usize>::new();
    for (_, facts) in &all {
        *users.entry(&facts.password_print).or_default() += 1;
    }
    let usual = users.into_iter().max_by_key(|(_, count)| *count);
    let is_unusual =
        |it: &SecurityFacts| usual.is_some_and(|(print, _)| print != it.password_print);
    if let Some(hosts) = those(&|it| it.changing_passwords) {
        let sentence = format!(
            "a change of the internal passwords is unfinished on {hosts}; the old ones still work"
        );
        about.warn(Id::PasswordChange, sentence, FINISH.to_owned());
    } else if let Some(hosts) = those(&is_unusual) {
        let sentence = format!(
            "the internal passwords on {hosts} differ from those of other hosts; logins between them fail"
        );
        about.warn(Id::PasswordChange, sentence, FINISH.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::wire::HostFacts;

    use super::*;
    use crate::{findings::Host, log::command::RecordKey};

    /// The findings for four tablets and a router. `change` edits the security facts of each, given its number.
    fn found(change: impl Fn(usize, &mut SecurityFacts)) -> Vec<String> {
        let keys = ["z-1", "z-2", "z-3", "z-4", "0.0.0.0:15306 https://app:1"];
        let hosts = keys.iter().enumerate().map(|(number, key)| {
            let mut security = SecurityFacts::default();
            change(number, &mut security);
            let facts = Some(HostFacts {
                http_url: "https://app:1".to_owned(),
                security: Some(security),
                ..HostFacts::default()
            });
            let host = Host {
                facts,
                ..Host::default()
            };
            ((*key).to_owned(), host)
        });
        let mut all = Vec::new();
        let mut about = About {
            subject: RecordKey::Coordinator(1),
            set: None,
            all: &mut all,
        };
        look(&hosts.collect(), &mut about);
        Vec::from_iter(all.iter().map(|it| format!("{}: {}", it.id, it.sentence)))
    }

    #[test]
    fn each_security_weakness_is_reported_once_with_the_affected_hosts() {
        type Change = fn(usize, &mut SecurityFacts);
        assert!(found(|_, _| {}).is_empty());
        let cases: [(Change, &str); 5] = [
            (
                |_, it| it.servers_unverified = true,
                "weak-setting: on app, z-1, z-2 and 2 more, connections",
            ),
            (
                |number, it| it.tls_optional = number == 1,
                "weak-setting: on z-2, clients",
            ),
            (
                |number, it| it.surplus_passwords = number == 4,
                "weak-setting: on app, a router",
            ),
            (
                |number, it| {
                    (it.changing_passwords, it.password_print) = (number == 0, number.to_string())
                },
                "password-change: a change of the internal passwords is unfinished on z-1;",
            ),
            (
                |number, it| it.password_print = (number == 2).to_string(),
                "password-change: the internal passwords on z-3 differ",
            ),
        ];
        for (change, begins) in cases {
            let all = found(change);
            assert!(all.len() == 1 && all[0].starts_with(begins), "{all:?}");
        }
    }
}
