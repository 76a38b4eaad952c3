//! Reads and validates the configuration file, and reports all errors at once. It touches no other file.

use std::{collections::BTreeMap, net::SocketAddr, path::Path, path::PathBuf};

use vt_coordinator_core::QUIET_FROM_TABLETS;
use vt_process::{
    config::{self, ConfigErrors, Section, absolute, socket_address},
    logging::LogConfig,
    transport,
};
use vt_proto::topology::Endpoint;
use vt_tls::{files::TlsFiles, listen::Limits};

/// The most members in a configuration: five, one more during a replacement, and one spare.
const MEMBERS_MAX: usize = 7;

/// The configuration of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub cluster: String,
    pub member_id: u64,
    pub data_dir: PathBuf,
    /// The gRPC address for the admin API, agents, routers and Raft.
    pub listen: SocketAddr,
    /// The HTTP address for metrics, health checks and the status page.
    pub http_listen: SocketAddr,
    /// Where each member serves gRPC, as host:port.
    pub members: BTreeMap<u64, String>,
    /// The TLS certificate files. None: all connections are plaintext, and allowed only on loopback.
    pub tls: Option<TlsFiles>,
    /// The limits on incoming connections.
    pub limits: Limits,
    /// From this many tablets on, those of healthy replica sets report less often.
    pub quiet_from_tablets: usize,
    pub log: LogConfig,
}

impl Config {
    /// Reads and checks the file.
    pub fn load(path: &Path) -> Result<Self, ConfigErrors> {
        config::load(path, resolve)
    }
}

fn resolve(mut root: Section<'_>) -> Option<Config> {
    let cluster = root.required("cluster", cluster_name);
    let member_id =
        root.require("member_id")
            .number("member_id", 1..=u64::MAX, "a whole number above zero");
    let data_dir = root.required("data_dir", absolute);
    let listen = root.required("listen", socket_address);
    let http_listen = root.required("http_listen", socket_address);
    let quiet_from_tablets = count(&mut root, "quiet_from_tablets", QUIET_FROM_TABLETS);
    let members = members(&mut root);
    if let Some(id) = member_id.filter(|id| !members.is_empty() && !members.contains_key(id)) {
        root.wrong(
            "member_id",
            format!("member {id} is not listed in [members]"),
        );
    }
    if listen.is_some() && listen == http_listen {
        root.wrong("http_listen", "is the same as listen: choose another port");
    }
    let tls = transport::resolve(
        &mut root,
        &[("listen", listen), ("http_listen", http_listen)],
    );
    let mut limits = Limits::default();
    if let Some(section) = &mut root.section("limits") {
        limits.connections = count(section, "connections", limits.connections);
        limits.connections_per_address = count(
            section,
            "connections_per_address",
            limits.connections_per_address,
        );
    }
    let log = LogConfig::resolve(&mut root);
    Some(Config {
        cluster: cluster?,
        member_id: member_id?,
        data_dir: data_dir?,
        listen: listen?,
        http_listen: http_listen?,
        members,
        limits: if tls.is_none() {
            limits.plaintext()
        } else {
            limits
        },
        tls,
        quiet_from_tablets,
        log,
    })
}

fn count(section: &mut Section<'_>, key: &str, usual: usize) -> usize {
    let number = section.number(key, 1..=u64::MAX, "a whole number above zero");
    number.map_or(usual, |it| it.try_into().unwrap_or(usize::MAX))
}

fn cluster_name(text: &str) -> Result<String, String> {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if text.is_empty() || text.len() > 32 || !text.chars().all(good) {
        return Err("use 1 to 32 characters a-z, 0-9 and -".to_owned());
    }
    Ok(text.to_owned())
}

fn members(root: &mut Section<'_>) -> BTreeMap<u64, String> {
    let mut members = BTreeMap::new();
    let Some(mut section) = root.require("members").section("members") else {
        return members;
    };
    let keys = section.keys();
    if !(1..=MEMBERS_MAX).contains(&keys.len()) {
        root.wrong(
            "members",
            format!("list 1 to {MEMBERS_MAX} members, not {}", keys.len()),
        );
    }
    for key in keys {
        let member = section.optional(key, |address| {
            let id = key.parse::<u64>().ok().filter(|id| *id > 0);
            let id = id.ok_or("write a member as 1 = \"host:port\"")?;
            address.parse::<Endpoint>()?;
            if members.values().any(|other| other == address) {
                return Err(format!("{address} is the address of another member too"));
            }
            Ok((id, address.to_owned()))
        });
        members.extend(member);
    }
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
cluster = "demo"
member_id = 1
data_dir = "/var/lib/vitrail/coordinator"
listen = "127.0.0.1:15100"
http_listen = "127.0.0.1:15101"
plaintext = true
[members]
1 = "127.0.0.1:15100"
2 = "127.0.0.1:15110"
3 = "db.example:15120"
"#;

    fn parse(text: &str) -> Result<Config, Vec<String>> {
        config::parse("a.toml".as_ref(), text, resolve).map_err(|it| it.0)
    }

    #[test]
    fn a_valid_configuration_is_parsed() {
        let config = parse(GOOD).unwrap();
        assert_eq!(config.members.len(), 3);
        assert_eq!(config.log.filter, "info");
        let json = format!("{GOOD}\n[log]\nformat = \"json\"\n");
        assert!(parse(&json).unwrap().log.is_json);
    }

    #[test]
    fn configuration_errors_name_the_key_and_the_problem() {
        let cases = [
            ("cluster = \"demo\"", "", "cluster: is missing"),
            ("\"demo\"", "\"De mo\"", "cluster: use 1 to 32"),
            ("\"demo\"", "7", "cluster: must be a string"),
            ("member_id = 1", "member_id = 9", "member 9 is not listed"),
            ("member_id = 1", "member_id = -1", "member_id: must be"),
            ("\"/var", "\"var", "data_dir: 'var/lib"),
            ("15101", "x", "http_listen: '127.0.0.1:x' is not"),
            ("15101", "15100", "http_listen: is the same"),
            (
                "3 = \"db",
                "8 = \"c:1\"\n7 = \"d:1\"\n6 = \"e:1\"\n5 = \"f:1\"\n4 = \"g:1\"\n3 = \"db",
                "list 1 to 7 members, not 8",
            ),
            ("db.example:15120", "db.example", "members.3: 'db.example'"),
            ("db.example:15120", "127.0.0.1:15110", "another member too"),
            ("3 = \"db", "x = \"db", "members.x: write a member as"),
            (
                "[members]",
                "colour = 1\n[members]",
                "colour: is not a known",
            ),
            ("[members]", "log = 1\n[members]", "log: must be a section"),
            (
                "[members]",
                "[log]\nformat = \"x\"\n[members]",
                "log.format: 'x'",
            ),
            (
                "[members]",
                "[log]\nlevel = \"x\"\n[members]",
                "log.level: is not a known",
            ),
            (
                "[members]",
                "[log]\nfilter = \"a=b=c\"\n[members]",
                "log.filter",
            ),
            ("cluster =", "cluster", "is not TOML: line 2"),
        ];
        for (from, to, expected) in cases {
            let mistakes = parse(&GOOD.replace(from, to)).unwrap_err();
            let found = mistakes.iter().any(|mistake| mistake.contains(expected));
            assert!(found, "{expected}: {mistakes:?}");
        }
    }

    #[test]
    fn insecure_settings_are_refused() {
        let cases = [
            (
                "plaintext = true",
                "",
                "[tls] is missing: set certificate, key and ca",
            ),
            (
                "listen = \"127.0.0.1:15100\"",
                "listen = \"10.0.0.1:15100\"",
                "listen: 10.0.0.1:15100 is not on loopback",
            ),
            (
                "http_listen = \"127.0.0.1",
                "http_listen = \"0.0.0.0",
                "http_listen: 0.0.0.0:15101 is not on loopback",
            ),
            ("plaintext = true", "plaintext = 1", "plaintext: must be"),
            (
                "[members]",
                "[tls]\ncertificate = \"/a\"\nkey = \"/b\"\nca = \"/c\"\n[members]",
                "both [tls] and plaintext",
            ),
            (
                "[members]",
                "[tls]\ncertificate = \"a\"\n[members]",
                "tls.certificate: 'a' is not an absolute path",
            ),
            (
                "[members]",
                "[tls]\nkey = \"/a\"\n[members]",
                "tls.ca: is missing",
            ),
            (
                "[members]",
                "[limits]\nconnections = 0\n[members]",
                "limits.connections: must be",
            ),
        ];
        for (from, to, expected) in cases {
            let mistakes = parse(&GOOD.replace(from, to)).unwrap_err();
            let found = mistakes.iter().any(|mistake| mistake.contains(expected));
            assert!(found, "{expected}: {mistakes:?}");
        }
    }

    #[test]
    fn certificates_and_limits_are_read() {
        let tls =
            "[limits]\nconnections = 7\n[tls]\ncertificate = \"/a\"\nkey = \"/b\"\nca = \"/c\"";
        let text = GOOD.replace("plaintext = true", tls);
        let config = parse(&text.replace("127.0.0.1:15101", "10.0.0.1:15101")).unwrap();
        let files = config.tls.unwrap();
        assert_eq!(files.ca, Path::new("/c"));
        assert_eq!(config.limits.connections, 7);
        assert_eq!(parse(GOOD).unwrap().tls, None);
    }

    #[test]
    fn all_mistakes_are_reported_at_once() {
        let mistakes = parse("listen = 1\nfoo = 2\n").unwrap_err();
        assert_eq!(mistakes.len(), 8, "{mistakes:?}");
    }
}
