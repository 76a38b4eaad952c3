//! Tests with valid configuration files, and with files that contain every mistake at once.

use super::*;

fn write(dir: &Path, name: &str, mode: u32, text: &str) -> PathBuf {
    let path = dir.join(name);
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    path
}

const CREDENTIALS: &str =
    "[admin]\npassword = 'a'\n[replication]\npassword = 'r'\n[app]\npassword = 'p'\n";

fn complete(dir: &Path) -> String {
    let dir = dir.display();
    format!(
        "coordinators = ['127.0.0.1:15100', 'h2:15110']\ntls.certificate = '/c.pem'\ntls.key = '/k.pem'\n\
         tls.ca = '/ca.pem'\ndata_dir = '{dir}/agent'\nhttp_listen = '127.0.0.1:15201'\n\
         credentials_file = '{dir}/credentials.toml'\n[tablet]\nalias = 'zone1-100'\nreplica_set = 'main'\n\
         kind = 'rdonly'\nhost = '127.0.0.1'\n[mysqld]\nport = 15206\n[router]\nlisten = '127.0.0.1:15306'\n\
         users_file = '{dir}/users.toml'\nstatement_time_max_s = 30\ntransaction_time_max_s = 60\nclient_write_time_max_s = 20\nread_wait_ms = 0\ncell = 'zone2'\nreplica_lag_max_ms = 2000\nslow_statement_ms = 500\nlog_one_of = 1000\nserver_version = '9.7.4'\nmemory_max_mb = 256\nshipped_max_mb = 16\nserver_tls = 'verify'\nserver_connections_max = 200\nserver_connection_life_s = 600\n[tracing]\ncollector = 'h3:4317'\none_of = 1000\ntell_server = true\n[log]\nformat = 'json'\nfilter = 'debug'\n"
    )
}

fn load_text(text: impl Fn(&Path) -> String) -> (tempfile::TempDir, Result<Config, ConfigErrors>) {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "credentials.toml", 0o600, CREDENTIALS);
    write(dir.path(), "users.toml", 0o600, "");
    let path = write(dir.path(), "agent.toml", 0o644, &text(dir.path()));
    let loaded = load(&path);
    (dir, loaded)
}

#[test]
fn a_complete_configuration_file_loads_and_omitted_settings_get_defaults() {
    let (dir, loaded) = load_text(complete);
    let config = loaded.unwrap();
    let (tablet, mysqld) = config.tablet.clone().unwrap();
    assert_eq!(tablet.alias.to_string(), "zone1-100");
    assert_eq!(tablet.kind, TabletKind::Rdonly);
    assert_eq!(mysqld.data_dir, dir.path().join("agent/mysql"));
    assert_eq!(config.coordinators[1].host, "h2");
    let router = config.router.as_ref().unwrap();
    assert_eq!(router.statement_time_max, Some(Duration::from_secs(30)));
    assert_eq!(router.transaction_time_max, Some(Duration::from_secs(60)));
    assert_eq!(router.client_write_time_max, Some(Duration::from_secs(20)));
    assert_eq!(router.read_wait, Some(Duration::ZERO));
    assert_eq!(router.cell, Some("zone2".parse().unwrap()));
    assert_eq!(router.replica_lag_max, Some(Duration::from_secs(2)));
    assert_eq!(router.slow_statement, Some(Duration::from_millis(500)));
    assert_eq!(router.log_one_of, NonZeroU32::new(1_000));
    assert_eq!(router.server_version.as_deref(), Some("9.7.4"));
    let limits = RouterLimits {
        memory_max_mb: NonZeroU32::new(256),
        shipped_max_mb: NonZeroU32::new(16),
        server_connections_max: NonZeroU32::new(200),
        server_connection_life: Some(Duration::from_secs(600)),
        ..RouterLimits::default()
    };
    assert_eq!(router.limits, limits);
    assert_eq!(config.server_ca(), Some(Path::new("/ca.pem")));
    let tracing = config.tracing.as_ref().unwrap();
    assert_eq!(
        (tracing.collector.host.as_str(), tracing.collector.port),
        ("h3", 4317)
    );
    assert_eq!(tracing.one_of, NonZeroU32::new(1_000));
    assert!(tracing.tell_server);
    assert!(config.log.is_json);
    assert_eq!(config.credentials.replication.expose(), "r");
    assert!(
        !format!("{config:?}").contains("\"r\""),
        "secrets are masked"
    );
}

#[test]
fn a_tablet_without_a_router_may_enable_verification_of_server_certificates() {
    let with = |value: &str, end: &str| {
        let text = |dir: &Path| {
            format!(
                "server_tls = '{value}'\n{}",
                complete(dir).split(end).next().unwrap()
            )
        };
        load_text(text).1
    };
    assert!(with("verify", "[router]").unwrap().server_ca().is_some());
    assert!(with("encrypt", "[router]").unwrap().server_ca().is_none());
    let error = with("encrypt", "[tracing]").unwrap_err().to_string();
    assert!(error.contains("another value in [router]"), "{error}");
}

#[test]
fn servers_are_verified_by_default_unless_the_agent_is_on_loopback() {
    for (address, verifies) in [("0.0.0.0:15201", true), ("127.0.0.1:15201", false)] {
        let (_dir, loaded) = load_text(|dir| {
            let text = complete(dir).replace("server_tls = 'verify'\n", "");
            text.replace("127.0.0.1:15201", address)
        });
        assert_eq!(loaded.unwrap().server_ca().is_some(), verifies);
    }
}

#[test]
fn applier_wait_max_defaults_to_five_seconds_and_can_be_configured() {
    for (line, seconds) in [("", 5), ("applier_wait_max_s = 600\n", 600)] {
        let section = format!("[mysqld]\n{line}");
        let (_dir, loaded) = load_text(|dir| complete(dir).replace("[mysqld]\n", &section));
        let (_, mysqld) = loaded.unwrap().tablet.unwrap();
        assert_eq!(mysqld.applier_wait_max, Duration::from_secs(seconds));
    }
}

#[test]
fn a_configuration_with_a_router_and_no_tablet_is_valid() {
    let alone = |dir: &Path| {
        let text = complete(dir);
        let (head, rest) = text.split_once("[tablet]").unwrap();
        let (_, router) = rest.split_once("[router]").unwrap();
        format!("{head}[router]{router}")
    };
    let (_dir, loaded) = load_text(alone);
    assert_eq!(loaded.unwrap().tablet, None);
}

#[test]
fn every_mistake_is_reported_with_file_and_key() {
    let wrong = |dir: &Path| {
        complete(dir)
            .replace("zone1-100", "Zone")
            .replace("15206", "70000")
            .replace("'h2:15110'", "'h2'")
            .replace("'127.0.0.1:15306'", "'here'")
            .replace("'json'", "'xml'")
            .replace("'verify'", "'on'")
            .replace("time_max_s = 30", "time_max_s = 0")
            .replace("'h3:4317'\none_of = 1000", "'http://h3:4317'\none_of = 0")
            .replace("kind = 'rdonly'", "kind = 'master'\ncolour = 'red'")
            .replace("users.toml'", "users.toml'\ntls_key = '/k.pem'")
            + "\n[extra]\n"
    };
    let (_dir, loaded) = load_text(wrong);
    let text = loaded.unwrap_err().to_string();
    for expected in [
        "tablet.alias:",
        "mysqld.port: must be a port",
        "coordinators: 'h2'",
        "router.listen: 'here'",
        "router.statement_time_max_s: must be a whole number",
        "format: 'xml'",
        "router.server_tls: 'on' is not \"off\", \"encrypt\" or",
        "tracing.collector: 'http://h3:4317' is not host:port",
        "tracing.one_of: must be a whole number above zero",
        "tablet.kind: 'master'",
        "tablet.colour: is not a known key",
        "tls_certificate and tls_key",
        "extra: is not a known key",
    ] {
        assert!(text.contains(expected), "no '{expected}' in:\n{text}");
    }
    assert!(
        text.lines().all(|line| line.contains("agent.toml: ")),
        "{text}"
    );
}

#[test]
fn secrets_that_others_may_read_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "credentials.toml", 0o644, CREDENTIALS);
    write(dir.path(), "users.toml", 0o640, "");
    let path = write(dir.path(), "agent.toml", 0o644, &complete(dir.path()));
    let text = load(&path).unwrap_err().to_string();
    assert!(text.contains("chmod 0600"), "{text}");
    assert_eq!(text.lines().count(), 2, "{text}");
}

#[test]
fn the_client_ca_file_is_validated() {
    let own = "tls_certificate = '/c.pem'\ntls_key = '/k.pem'\n";
    for (own, ca, expected) in [
        (own, "ca.pem", ""),
        ("", "ca.pem", "tls_client_ca needs tls_certificate"),
        (own, "users.toml", "users.toml contains no PEM certificate"),
        (own, "none.pem", "none.pem cannot be used"),
    ] {
        let (_dir, loaded) = load_text(|dir| {
            let key = rcgen::KeyPair::generate().unwrap();
            let ca_of_clients = rcgen::CertificateParams::default().self_signed(&key);
            write(dir, "ca.pem", 0o644, &ca_of_clients.unwrap().pem());
            let path = dir.join(ca);
            let ours = format!("{own}tls_client_ca = '{}'\nusers_file", path.display());
            complete(dir).replace("users_file", &ours)
        });
        let told = loaded.err().map_or_else(String::new, |it| it.to_string());
        assert!(
            told.contains(expected) && told.is_empty() == expected.is_empty(),
            "{told}"
        );
    }
}

#[test]
fn a_tablet_section_without_a_mysqld_section_is_refused() {
    let (_dir, loaded) = load_text(|dir| complete(dir).replace("[mysqld]\nport = 15206\n", ""));
    let text = loaded.unwrap_err().to_string();
    assert!(
        text.contains("[tablet] and [mysqld] belong together"),
        "{text}"
    );
}

#[test]
fn plaintext_is_allowed_only_on_loopback() {
    let plain = |dir: &Path, from: &str, to: &str| {
        let text = complete(dir).replace(", 'h2:15110'", "");
        let lines = text.lines().filter(|line| !line.starts_with("tls."));
        let text: Vec<_> = lines.collect();
        let text = text.join("\n").replace("server_tls = 'verify'\n", "");
        format!("plaintext = true\n{text}\n").replace(from, to)
    };
    let (_dir, loaded) = load_text(|dir| plain(dir, "", ""));
    let config = loaded.unwrap();
    assert_eq!(config.tls, None);
    assert_eq!(config.server_tls, ServerTls::Encrypt);
    for (from, to, expected) in [
        ("plaintext = true", "", "[tls] is missing"),
        ("plaintext = true", "plaintext = 1", "plaintext: must be"),
        (
            "['127.0.0.1:15100'",
            "['localhost:1', 'h2:15110'",
            "h2:15110 is not on loopback",
        ),
        (
            "'127.0.0.1:15201'",
            "'0.0.0.0:15201'",
            "http_listen: 0.0.0.0:15201",
        ),
        (
            "data_dir",
            "tls.ca = '/ca.pem'\ndata_dir",
            "remove one of them",
        ),
        (
            "data_dir",
            "tls.ca = '/ca.pem'\ndata_dir",
            "tls.key: is missing",
        ),
        (
            "[tracing]",
            "server_tls = 'verify'\n[tracing]",
            "router.server_tls: \"verify\" needs [tls]",
        ),
    ] {
        let (_dir, loaded) = load_text(|dir| plain(dir, from, to));
        let text = loaded.unwrap_err().to_string();
        assert!(text.contains(expected), "no '{expected}' in:\n{text}");
    }
}
