//! The keys in `[router]` for the SQL audit log, and for load balancers that use the PROXY protocol.

use vt_router::{AuditSettings, net::proxy::Network};

use vt_process::config::Section;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditConfig {
    /// None: there is no audit log.
    log: Option<AuditSettings>,
    proxies: Vec<Network>,
}

impl AuditConfig {
    pub(super) fn resolve(section: &mut Section<'_>) -> Self {
        let is_on = section.flag("audit_log");
        let users = section.list("audit_users", |name| {
            if name.is_empty() {
                Err("a user's name is empty".to_owned())
            } else {
                Ok(name.to_owned())
            }
        });
        if !is_on && !users.is_empty() {
            section.mistake("audit_users needs audit_log = true");
        }
        Self {
            log: is_on.then_some(AuditSettings { users }),
            proxies: section.list("proxy_protocol_from", str::parse),
        }
    }

    pub(crate) fn apply(&self, routing: &mut vt_router::Config) {
        routing.audit.clone_from(&self.log);
        routing.proxies.clone_from(&self.proxies);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audit_configuration_error_names_its_key() {
        for (text, words) in [
            (
                "audit_log = true\naudit_users = ['ann']\nproxy_protocol_from = ['10.0.0.0/8']",
                "",
            ),
            ("audit_users = ['ann']", "needs audit_log = true"),
            (
                "audit_log = true\naudit_users = 'ann'",
                "audit_users: must be a list",
            ),
            (
                "proxy_protocol_from = ['lb1']",
                "proxy_protocol_from: 'lb1' is not",
            ),
        ] {
            let resolve = |mut it: Section<'_>| Some(AuditConfig::resolve(&mut it));
            let read = vt_process::config::parse("a.toml".as_ref(), text, resolve);
            let errors = read.err().map(|it| it.0).unwrap_or_default();
            assert_eq!(errors.is_empty(), words.is_empty(), "{errors:?}");
            assert!(errors.concat().contains(words), "{errors:?}");
        }
    }
}
