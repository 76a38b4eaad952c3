//! The members, ports and paths of a local cluster. All are computed from a few settings, which are stored in `vtctl.toml`.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use vt_tls::{files::TlsFiles, role::Role};

use crate::{
    failure::{Failure, Kind},
    pki::Pki,
};

/// The settings file of a local cluster. Its presence marks a directory as managed by `vtctl local`.
pub const SETTINGS_FILE: &str = "vtctl.toml";
/// The maximum number of members of one kind: each takes 10 ports out of a block of 100.
pub const MEMBERS_MAX: u16 = 9;
/// The tablets after the first `MEMBERS_MAX` take ports between those of the others.
const ALL_TABLETS_MAX: u16 = 2 * MEMBERS_MAX;
/// The names of a local cluster's replica sets after the first.
const FURTHER_SETS: [&str; 5] = ["second", "third", "fourth", "fifth", "sixth"];
/// Two tablets are needed, because a replica must acknowledge each write.
pub const TABLETS_MIN: u16 = 2;
/// All ports of a local cluster lie within this distance above its base port.
pub const PORT_SPAN: u16 = 400;
/// The uid of the first tablet. The others follow consecutively.
const UID_FIRST: u32 = 100;
/// The limit on a data directory's path length: the Unix socket path limit minus the longest socket file name.
const DATA_PATH_LENGTH_MAX: usize = 107 - "/mysql.sock.lock".len();
/// Everything listens on loopback only.
pub const HOST: &str = "127.0.0.1";
/// The operator name in the certificate that vtctl uses for a local cluster.
pub const OPERATOR: &str = "local";
/// The user that may connect to the routers.
pub const USER: &str = "app";

/// The `--help` text that explains how ports are derived from the base port.
pub const PORTS_HELP: &str = "\
Ports, with B = --base-port and n counting from 0:
  coordinator n  B+100+10n gRPC, +1 status page and metrics
  tablet n       B+201+10n status page and metrics, B+206+10n mysqld, B+306+10n router
  tablet 9+n     those of tablet n, +2";

/// The options with which the local cluster was created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    pub coordinators: u16,
    /// The number of tablets in each replica set.
    pub tablets: u16,
    pub base_port: u16,
    /// The name of the first replica set.
    pub replica_set: String,
    #[serde(default = "one")]
    pub replica_sets: u16,
    /// One cell, or several with commas between them.
    pub cell: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mysql_prefix: Option<PathBuf>,
    /// Whether the cluster's programs use TLS certificates rather than plaintext.
    #[serde(default)]
    pub tls: bool,
    /// The current coordinators. Only set once the membership has changed since the cluster was created.
    #[serde(rename = "seats", default, skip_serializing_if = "Vec::is_empty")]
    pub changed_group: Vec<LocalCoordinator>,
}

/// A coordinator's id and gRPC port. Its HTTP pages are on the next port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalCoordinator {
    pub id: u16,
    pub port: u16,
}

impl LocalCoordinator {
    pub fn address(self) -> String {
        format!("{HOST}:{}", self.port)
    }

    pub fn member(self) -> Member {
        Member {
            name: format!("coordinator-{}", self.id),
            kind: MemberKind::Coordinator {
                id: self.id,
                grpc: self.port,
                http: self.port.saturating_add(1),
            },
        }
    }
}

fn one() -> u16 {
    1
}

impl Settings {
    /// The names of all replica sets.
    pub fn all_sets(&self) -> Vec<&str> {
        let further = FURTHER_SETS
            .into_iter()
            .take(usize::from(self.replica_sets) - 1);
        std::iter::once(self.replica_set.as_str())
            .chain(further)
            .collect()
    }

    /// The number of tablets in all replica sets together.
    pub fn all_tablets(&self) -> u16 {
        self.tablets.saturating_mul(self.replica_sets)
    }
}

/// The settings file: the coordinators' addresses for clients, and the settings from which they are derived.
#[derive(Debug, Serialize, Deserialize)]
struct SettingsFile {
    coordinators: Vec<String>,
    local: Settings,
}

/// A local cluster: its directory and its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    pub dir: PathBuf,
    pub settings: Settings,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub kind: MemberKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberKind {
    Coordinator {
        id: u16,
        grpc: u16,
        http: u16,
    },
    Agent {
        alias: String,
        replica_set: String,
        http: u16,
        mysqld: u16,
        router: u16,
    },
}

impl Member {
    /// The role and name in this member's certificate.
    pub fn holder(&self) -> (Role, String) {
        match &self.kind {
            MemberKind::Coordinator { id, .. } => (Role::Coordinator, id.to_string()),
            MemberKind::Agent { alias, .. } => (Role::Agent, alias.clone()),
        }
    }
}

impl MemberKind {
    /// The ports that the process itself listens on. mysqld's port is excluded, because the guard runs mysqld.
    pub fn ports(&self) -> Vec<u16> {
        match self {
            MemberKind::Coordinator { grpc, http, .. } => vec![*grpc, *http],
            MemberKind::Agent { http, router, .. } => vec![*http, *router],
        }
    }

    /// The port of the member's status page and metrics.
    pub fn http(&self) -> u16 {
        match self {
            MemberKind::Coordinator { http, .. } | MemberKind::Agent { http, .. } => *http,
        }
    }
}

impl Cluster {
    /// Loads the cluster in `dir`. Returns `None` if there is no settings file.
    pub fn load(dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = dir.join(SETTINGS_FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", path.display()));
            }
        };
        let file: SettingsFile = toml::from_str(&text).with_context(|| {
            format!(
                "{} is not a valid settings file of a local cluster",
                path.display()
            )
        })?;
        let cluster = Self {
            dir: dir.to_owned(),
            settings: file.local,
        };
        cluster.check()?;
        Ok(Some(cluster))
    }

    /// The contents of the cluster's settings file.
    pub fn settings_text(&self) -> anyhow::Result<String> {
        let file = SettingsFile {
            coordinators: self.coordinator_addresses(),
            local: self.settings.clone(),
        };
        let text = toml::to_string(&file).context("cannot write the settings")?;
        Ok(format!(
            "# The local cluster of this directory, as `vtctl local up` made it.\n{text}"
        ))
    }

    /// Refuses settings that cannot work.
    pub fn check(&self) -> Result<(), Failure> {
        let settings = &self.settings;
        let refuse = |what: String, next: &str| Err(Failure::new(Kind::Usage, what).next(next));
        if ![1, 3, 5].contains(&settings.coordinators) {
            let what = format!(
                "a local cluster cannot have {} coordinators: an odd number is needed for a majority",
                settings.coordinators
            );
            return refuse(what, "use 1, 3 or 5 coordinators");
        }
        if !(TABLETS_MIN..=MEMBERS_MAX).contains(&settings.tablets) {
            return refuse(
                format!("a local cluster cannot have {} tablets", settings.tablets),
                "use 2 to 9 tablets: each write is stored on at least two",
            );
        }
        if !(1..=1 + FURTHER_SETS.len() as u16).contains(&settings.replica_sets)
            || settings.all_tablets() > ALL_TABLETS_MAX
        {
            let (sets, each) = (settings.replica_sets, settings.tablets);
            return refuse(
                format!("a local cluster cannot have {sets} replica sets of {each} tablets"),
                "use up to 6 replica sets with up to 18 tablets in all: --tablets is how many each has",
            );
        }
        if settings.base_port < 1024 || settings.base_port > u16::MAX - PORT_SPAN {
            return refuse(
                format!("the base port {} is out of range", settings.base_port),
                "use a base port from 1024 to 65135",
            );
        }
        for cell in settings.cell.split(',') {
            cell.parse::<vt_proto::ids::CellName>()
                .map_err(|error| Failure::new(Kind::Usage, error))?;
        }
        settings
            .replica_set
            .parse::<vt_proto::ids::ReplicaSetName>()
            .map_err(|error| Failure::new(Kind::Usage, error))?;
        let aliases = (0..settings.all_tablets()).map(|it| self.alias(it));
        let longest = self.data_dir(&aliases.max_by_key(String::len).unwrap_or_default());
        if longest.as_os_str().len() > DATA_PATH_LENGTH_MAX {
            let what = format!(
                "{} is too long for the path of a Unix socket",
                longest.display()
            );
            return refuse(what, "choose a shorter directory with --dir");
        }
        Ok(())
    }

    /// The coordinators' addresses, as `host:port`.
    pub fn coordinator_addresses(&self) -> Vec<String> {
        self.local_coordinators()
            .into_iter()
            .map(LocalCoordinator::address)
            .collect()
    }

    pub fn local_coordinators(&self) -> Vec<LocalCoordinator> {
        let made = |index| LocalCoordinator {
            id: index + 1,
            port: self.coordinator_port(index),
        };
        if self.settings.changed_group.is_empty() {
            (0..self.settings.coordinators).map(made).collect()
        } else {
            self.settings.changed_group.clone()
        }
    }

    pub fn coordinators(&self) -> impl Iterator<Item = Member> + '_ {
        self.local_coordinators()
            .into_iter()
            .map(LocalCoordinator::member)
    }

    pub fn agents(&self) -> impl Iterator<Item = Member> + '_ {
        (0..self.settings.all_tablets()).map(|index| {
            let alias = self.alias(index);
            let base =
                self.settings.base_port + 10 * (index % MEMBERS_MAX) + 2 * (index / MEMBERS_MAX);
            Member {
                name: format!("agent-{alias}"),
                kind: MemberKind::Agent {
                    alias,
                    replica_set: self.settings.all_sets()
                        [usize::from(index / self.settings.tablets)]
                    .to_owned(),
                    http: base + 201,
                    mysqld: base + 206,
                    router: base + 306,
                },
            }
        })
    }

    /// All processes, in the order in which they start.
    pub fn members(&self) -> Vec<Member> {
        self.coordinators().chain(self.agents()).collect()
    }

    pub fn router_port(&self) -> u16 {
        self.settings.base_port + 306
    }

    fn coordinator_port(&self, index: u16) -> u16 {
        self.settings.base_port + 100 + 10 * index
    }

    fn alias(&self, index: u16) -> String {
        let mut cells = self.settings.cell.split(',').cycle();
        let cell = cells.nth(usize::from(index % self.settings.tablets));
        format!(
            "{}-{}",
            cell.unwrap_or_default(),
            UID_FIRST + u32::from(index)
        )
    }

    /// The data directory of a member: `name` is a tablet's alias or a coordinator's name.
    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.dir.join("data").join(name)
    }

    pub fn member_data_dir(&self, member: &Member) -> PathBuf {
        match &member.kind {
            MemberKind::Coordinator { .. } => self.data_dir(&member.name),
            MemberKind::Agent { alias, .. } => self.data_dir(alias),
        }
    }

    /// The directory of the cluster's certificates.
    pub fn pki_dir(&self) -> PathBuf {
        self.dir.join("pki")
    }

    /// The TLS files of a member, or `None` if the cluster uses plaintext.
    pub fn tls(&self, member: &Member) -> Option<TlsFiles> {
        let (role, name) = member.holder();
        self.settings
            .tls
            .then(|| Pki::files_of(&self.pki_dir(), role, &name))
    }

    /// The TLS files with which vtctl connects to the coordinators, or `None` if the cluster uses plaintext.
    pub fn operator_tls(&self) -> Option<TlsFiles> {
        self.settings
            .tls
            .then(|| Pki::files_of(&self.pki_dir(), Role::Operator, OPERATOR))
    }

    pub fn config_file(&self, member: &Member) -> PathBuf {
        self.dir
            .join("config")
            .join(format!("{}.toml", member.name))
    }

    pub fn log_file(&self, member: &Member) -> PathBuf {
        self.dir.join("log").join(format!("{}.log", member.name))
    }

    pub fn pid_file(&self, member: &Member) -> PathBuf {
        self.dir.join("run").join(format!("{}.json", member.name))
    }

    pub fn credentials_file(&self) -> PathBuf {
        self.dir.join("config/credentials.toml")
    }

    pub fn users_file(&self) -> PathBuf {
        self.dir.join("config/users.toml")
    }

    /// The option file that the `mysql` client reads to connect to the first router.
    pub fn client_file(&self) -> PathBuf {
        self.dir.join("client.cnf")
    }
}

#[cfg(test)]
pub mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// A cluster definition for tests. Its processes are never started.
    pub fn cluster(dir: &Path) -> Cluster {
        Cluster {
            dir: dir.to_owned(),
            settings: Settings {
                coordinators: 3,
                tablets: 2,
                base_port: 15000,
                replica_set: "main".to_owned(),
                replica_sets: 1,
                cell: "zone1".to_owned(),
                mysql_prefix: None,
                tls: true,
                changed_group: Vec::new(),
            },
        }
    }

    #[test]
    fn settings_are_saved_and_loaded_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Cluster::load(dir.path()).unwrap(), None);
        let cluster = cluster(dir.path());
        fs::write(
            dir.path().join(SETTINGS_FILE),
            cluster.settings_text().unwrap(),
        )
        .unwrap();
        assert_eq!(Cluster::load(dir.path()).unwrap(), Some(cluster));
        fs::write(dir.path().join(SETTINGS_FILE), "x = 1").unwrap();
        assert!(Cluster::load(dir.path()).is_err());
    }

    #[test]
    fn ports_are_unique_and_within_the_port_span() {
        let mut cluster = cluster(Path::new("/c"));
        cluster.settings.tablets = MEMBERS_MAX;
        cluster.settings.replica_sets = 2;
        cluster.settings.coordinators = 5;
        let mut all = BTreeSet::new();
        for member in cluster.members() {
            let mut ports = member.kind.ports();
            if let MemberKind::Agent { mysqld, .. } = member.kind {
                ports.push(mysqld);
            }
            for port in ports {
                assert!(all.insert(port), "{port} twice");
            }
        }
        assert!(
            all.iter()
                .all(|port| (15000..15000 + PORT_SPAN).contains(port))
        );
        assert_eq!(all.len(), 5 * 2 + 18 * 3);
        assert_eq!(cluster.coordinator_addresses()[1], "127.0.0.1:15110");
    }

    #[test]
    fn invalid_cluster_settings_are_refused() {
        type Break = fn(&mut Cluster);
        let cases: [(&str, Break); 8] = [
            ("3 replica sets", |c| {
                c.settings.tablets = 7;
                c.settings.replica_sets = 3;
            }),
            ("majority", |c| c.settings.coordinators = 2),
            ("1 tablets", |c| c.settings.tablets = 1),
            ("10 tablets", |c| c.settings.tablets = 10),
            ("out of range", |c| c.settings.base_port = 65300),
            ("cell 'Zone'", |c| c.settings.cell = "Zone".to_owned()),
            ("replica set ''", |c| c.settings.replica_set.clear()),
            ("too long", |c| {
                c.dir = PathBuf::from(format!("/{}", "x".repeat(90)))
            }),
        ];
        for (words, spoil) in cases {
            let mut cluster = cluster(Path::new("/c"));
            spoil(&mut cluster);
            let failure = cluster.check().unwrap_err();
            assert!(failure.message.contains(words), "{failure}");
        }
    }
}
