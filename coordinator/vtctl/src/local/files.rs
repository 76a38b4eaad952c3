//! Writes the files of a local cluster: configuration, credentials and the router's user. Passwords are random, and only the
//! owner can read them.

use std::{fs, path::Path};

use anyhow::Context as _;
use toml::{Table, Value};
use vt_tls::{files::TlsFiles, role::Role};

use super::{
    cluster::{Cluster, HOST, Member, MemberKind, OPERATOR, SETTINGS_FILE, USER},
    user_dir,
};
use crate::{
    disk::{make_dir, write},
    password::hash,
    pki::{self, LEAF_DAYS, Pki, Request, authority::Authority},
};
use vt_sql::value::hex;

/// 26 characters from an alphabet of 36 give 134 bits of entropy.
const PASSWORD_LENGTH: usize = 26;
const PASSWORD_CHARACTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";

/// Writes all files of a new cluster. The settings file is last, so an incomplete directory is not taken for a cluster.
pub fn write_all(cluster: &Cluster) -> anyhow::Result<()> {
    for folder in ["config", "data", "log", "run"] {
        make_dir(&cluster.dir.join(folder))?;
    }
    if cluster.settings.tls {
        make_certificates(cluster)?;
    }
    let password = password();
    write(&cluster.credentials_file(), 0o600, &credentials_text()?)?;
    write(&cluster.users_file(), 0o600, &users_text(&password)?)?;
    write(
        &cluster.client_file(),
        0o600,
        client_text(cluster, &password),
    )?;
    for member in cluster.members() {
        make_dir(&cluster.member_data_dir(&member))?;
        let config = config_of(cluster, &member);
        let text = toml::to_string(&config).context("cannot write a configuration file")?;
        write(&cluster.config_file(&member), 0o644, &text)?;
    }
    write(
        &cluster.dir.join(SETTINGS_FILE),
        0o644,
        &cluster.settings_text()?,
    )
}

fn config_of(cluster: &Cluster, member: &Member) -> Table {
    match &member.kind {
        MemberKind::Coordinator { .. } => coordinator_config(cluster, member),
        MemberKind::Agent { .. } => agent_config(cluster, member),
    }
}

/// Writes new members' files, and updates the coordinators' addresses in the agents' files. Manual edits are kept.
pub fn write_coordinators(cluster: &Cluster) -> anyhow::Result<()> {
    for member in cluster.members() {
        let path = cluster.config_file(&member);
        let config = match member.kind {
            MemberKind::Coordinator { .. } if path.exists() => continue,
            _ if !path.exists() => {
                if cluster
                    .tls(&member)
                    .is_some_and(|it| !it.certificate.exists())
                {
                    issue_to(&Pki::open(&cluster.pki_dir())?, &member)?;
                }
                make_dir(&cluster.member_data_dir(&member))?;
                config_of(cluster, &member)
            }
            _ => {
                let read = || format!("cannot read {}", path.display());
                let mut config: Table = fs::read_to_string(&path)
                    .with_context(read)?
                    .parse()
                    .with_context(read)?;
                config.insert(
                    "coordinators".to_owned(),
                    cluster.coordinator_addresses().into(),
                );
                config
            }
        };
        write(
            &path,
            0o644,
            &toml::to_string(&config).context("cannot write a configuration file")?,
        )?;
    }
    write(
        &cluster.dir.join(SETTINGS_FILE),
        0o644,
        &cluster.settings_text()?,
    )
}

/// Creates the cluster's CA, and a certificate for each member and for vtctl.
fn make_certificates(cluster: &Cluster) -> anyhow::Result<()> {
    let pki = Pki::init(&cluster.pki_dir(), &Authority::new()?)?;
    for member in cluster.members() {
        issue_to(&pki, &member)?;
    }
    issue(&pki, (Role::Operator, OPERATOR.to_owned()), Vec::new())
}

fn issue_to(pki: &Pki, member: &Member) -> anyhow::Result<()> {
    issue(
        pki,
        member.holder(),
        vec![HOST.to_owned(), "localhost".to_owned()],
    )
}

fn issue(pki: &Pki, (role, name): (Role, String), hosts: Vec<String>) -> anyhow::Result<()> {
    let request = Request {
        role,
        name,
        hosts,
        valid: pki::days(LEAF_DAYS),
    };
    pki.issue(&request).map(drop)
}

fn client_text(cluster: &Cluster, password: &str) -> String {
    let port = cluster.router_port();
    format!("[client]\nuser={USER}\npassword={password}\nhost={HOST}\nport={port}\nprotocol=tcp\n")
}

fn password() -> String {
    let character = |_| {
        let index = rand::random_range(0..PASSWORD_CHARACTERS.len());
        char::from(PASSWORD_CHARACTERS[index])
    };
    (0..PASSWORD_LENGTH).map(character).collect()
}

fn credentials_text() -> anyhow::Result<String> {
    let account = |name: &str| {
        (
            name.to_owned(),
            Value::Table(table([("password", password().into())])),
        )
    };
    let accounts: Table = ["admin", "replication", "app"]
        .map(account)
        .into_iter()
        .collect();
    toml::to_string(&accounts).context("cannot write the credentials file")
}

fn users_text(password: &str) -> anyhow::Result<String> {
    let hashes = hash(password.as_bytes());
    let user = table([
        ("name", USER.into()),
        ("native", hex(&hashes.native).into()),
        ("sha2", hex(&hashes.sha2).into()),
    ]);
    let users = table([("user", Value::Array(vec![Value::Table(user)]))]);
    toml::to_string(&users).context("cannot write the users file")
}

fn coordinator_config(cluster: &Cluster, member: &Member) -> Table {
    let MemberKind::Coordinator { id, grpc, http } = member.kind else {
        unreachable!("only coordinators are configured here");
    };
    let group = cluster.local_coordinators().into_iter();
    let members = group.map(|it| (it.id.to_string(), it.address().into()));
    let mut config = table([
        ("cluster", "local".into()),
        ("member_id", i64::from(id).into()),
        ("data_dir", path_value(&cluster.member_data_dir(member))),
        ("listen", format!("{HOST}:{grpc}").into()),
        ("http_listen", format!("{HOST}:{http}").into()),
        ("members", Value::Table(members.collect())),
    ]);
    add_tls(&mut config, cluster.tls(member));
    config
}

/// Adds the TLS files to a member's configuration, or `plaintext = true` if there are none.
fn add_tls(config: &mut Table, files: Option<TlsFiles>) {
    let (key, value) = match files {
        None => ("plaintext", true.into()),
        Some(files) => {
            let files = table([
                ("certificate", path_value(&files.certificate)),
                ("key", path_value(&files.key)),
                ("ca", path_value(&files.ca)),
            ]);
            ("tls", Value::Table(files))
        }
    };
    config.insert(key.to_owned(), value);
}

fn agent_config(cluster: &Cluster, member: &Member) -> Table {
    let MemberKind::Agent {
        alias,
        replica_set,
        http,
        mysqld,
        router,
    } = &member.kind
    else {
        unreachable!("only agents are configured here");
    };
    let addresses = cluster.coordinator_addresses().into_iter().map(Value::from);
    let tablet = table([
        ("alias", alias.as_str().into()),
        ("replica_set", replica_set.as_str().into()),
        ("kind", "replica".into()),
        ("host", HOST.into()),
    ]);
    let mut server = table([("port", i64::from(*mysqld).into())]);
    if let Some(prefix) = &cluster.settings.mysql_prefix {
        server.insert("prefix".to_owned(), path_value(prefix));
    }
    // A cache for the freshly initialized MySQL data that every local tablet starts from.
    if let Some(cache) = user_dir("XDG_CACHE_HOME", ".cache") {
        let dir = cache.join("vitrail/data");
        server.insert("template_dir".to_owned(), path_value(&dir));
    }
    let front = table([
        ("listen", format!("{HOST}:{router}").into()),
        ("users_file", path_value(&cluster.users_file())),
    ]);
    let mut config = table([
        ("coordinators", Value::Array(addresses.collect())),
        ("data_dir", path_value(&cluster.member_data_dir(member))),
        ("http_listen", format!("{HOST}:{http}").into()),
        ("credentials_file", path_value(&cluster.credentials_file())),
        ("tablet", Value::Table(tablet)),
        ("mysqld", Value::Table(server)),
        ("router", Value::Table(front)),
    ]);
    add_tls(&mut config, cluster.tls(member));
    config
}

fn table<const N: usize>(entries: [(&str, Value); N]) -> Table {
    entries
        .map(|(key, value)| (key.to_owned(), value))
        .into_iter()
        .collect()
}

fn path_value(path: &Path) -> Value {
    path.to_string_lossy().into_owned().into()
}

/// The MySQL prefix in the first agent's configuration, which may have been edited since the cluster was created.
pub fn mysql_prefix(cluster: &Cluster) -> Option<std::path::PathBuf> {
    let text = fs::read_to_string(cluster.config_file(&cluster.agents().next()?)).ok()?;
    let config: toml::Table = text.parse().ok()?;
    Some(config.get("mysqld")?.get("prefix")?.as_str()?.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::local::cluster::tests::cluster;
    use crate::local::login::Login;

    #[test]
    fn files_with_secrets_are_readable_only_by_their_owner() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = cluster(dir.path());
        write_all(&cluster).unwrap();
        for path in [
            cluster.credentials_file(),
            cluster.users_file(),
            cluster.client_file(),
            cluster.operator_tls().unwrap().key,
        ] {
            let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
            assert_eq!(mode, 0o600, "{}", path.display());
        }
        assert_eq!(Cluster::load(dir.path()).unwrap(), Some(cluster));
    }

    #[test]
    fn the_user_file_holds_hashes_and_no_password() {
        // SHA1(SHA1("secret")) is what MySQL's mysql_native_password stores.
        let text = users_text("secret").unwrap();
        assert!(
            text.contains("14e65567abdb5135d0cfd9a70b3032c179a49ee7"),
            "{text}"
        );
        assert!(!text.contains("secret"));
    }

    #[test]
    fn the_generated_client_option_file_parses_to_the_same_login() {
        let cluster = cluster(Path::new("/c"));
        let expected = Login {
            user: "app".to_owned(),
            password: "secret".to_owned(),
            host: "127.0.0.1".to_owned(),
            port: 15306,
            ..Login::default()
        };
        assert_eq!(Login::parse(&client_text(&cluster, "secret")), expected);
    }

    #[test]
    fn member_configurations_have_the_right_ids_and_addresses() {
        let cluster = cluster(Path::new("/c"));
        let members = cluster.members();
        let coordinator = coordinator_config(&cluster, &members[1]);
        assert_eq!(coordinator["member_id"].as_integer(), Some(2));
        assert_eq!(
            coordinator["members"]["3"].as_str(),
            Some("127.0.0.1:15120")
        );
        let agent = agent_config(&cluster, &members[4]);
        assert_eq!(agent["tablet"]["alias"].as_str(), Some("zone1-101"));
        assert_eq!(agent["mysqld"]["port"].as_integer(), Some(15216));
        assert_eq!(agent["router"]["listen"].as_str(), Some("127.0.0.1:15316"));
        let key = |config: &Table| config["tls"]["key"].as_str().map(ToOwned::to_owned);
        let expected = "/c/pki/issued/agent-zone1-101/key.pem";
        assert_eq!(key(&agent).as_deref(), Some(expected));
        let expected = "/c/pki/issued/coordinator-2/key.pem";
        assert_eq!(key(&coordinator).as_deref(), Some(expected));
        let mut plain = cluster;
        plain.settings.tls = false;
        let agent = agent_config(&plain, &members[4]);
        assert_eq!(agent["plaintext"].as_bool(), Some(true));
        assert!(!agent.contains_key("tls"));
    }
}
