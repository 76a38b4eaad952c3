//! Tests of the rendered file, and of the checks of the include file.

use super::*;

fn settings(directory: &Path) -> Settings {
    Settings {
        layout: Layout::new(directory, None),
        version: "9.7.4".parse().unwrap(),
        server_id: 7,
        host: "127.0.0.1".to_owned(),
        port: 15206,
        innodb_buffer_pool_size: None,
        include: None,
        tls: None,
        user: None,
    }
}

#[test]
fn mysqld_shows_the_agents_certificate_unless_the_include_file_names_another() {
    let directory = tempfile::tempdir().unwrap();
    let (include, mut settings) = (directory.path().join("own"), settings(directory.path()));
    settings.include = Some(include.clone());
    settings.tls = Some(TlsFiles {
        certificate: "/c.pem".into(),
        key: "/k.pem".into(),
        ca: "/ca.pem".into(),
    });
    for (own, is_shown) in [("", true), ("ssl-cert = /own.pem", false)] {
        fs::write(&include, format!("[mysqld]\n{own}\n")).unwrap();
        let text = settings.render(Purpose::Run).unwrap();
        let lines = "ssl_cert=/c.pem\nssl_key=/k.pem\nssl_ca=/ca.pem\n";
        assert_eq!(text.contains(lines), is_shown, "{text}");
    }
}

#[test]
fn settings_that_vitrail_controls_come_after_the_include_file() {
    let directory = tempfile::tempdir().unwrap();
    let include = directory.path().join("user.cnf");
    fs::write(
        &include,
        "[mysqld]\nmax_connections = 77 # measured\nslave-skip-errors=all\n",
    )
    .unwrap();
    let mut settings = settings(directory.path());
    settings.include = Some(include);

    let text = settings.render(Purpose::Run).unwrap();
    let at = |part: &str| {
        text.find(part)
            .unwrap_or_else(|| panic!("no {part} in {text}"))
    };
    assert!(at("max_connections=512") < at("!include "));
    assert!(at("innodb_native_foreign_keys=ON") < at("!include "));
    assert!(at("binlog_row_metadata=FULL") < at("!include "));
    assert!(at("binlog_transaction_dependency_history_size=25000") < at("!include "));
    assert!(
        text.contains("max_user_connections=68"),
        "of the user's 77: {text}"
    );
    for owned in [
        "gtid_mode=ON",
        "replica_skip_errors=OFF",
        "relay_log_recovery=OFF",
        "super_read_only=ON",
        "rpl_semi_sync_source_timeout=1000000000000000000",
        "bind_address=127.0.0.1",
    ] {
        assert!(at("!include ") < at(owned), "{owned}");
    }
    let initial = settings.render(Purpose::Initialise).unwrap();
    assert!(!initial.contains("semi_sync") && !initial.contains("plugin"));
}

#[test]
fn controlled_settings_in_the_include_file_are_refused_in_any_spelling() {
    let cases = [
        ("sync_binlog=0", "sync_binlog"),
        ("  Sync-Binlog = 0", "sync_binlog"),
        ("loose-gtid_mode=OFF", "gtid_mode"),
        ("skip-log-bin", "skip_log_bin"),
        ("disable_log_bin", "disable_log_bin"),
        ("server_id 4", "server_id"),
        ("replicate-do-db=x", "replicate_do_db"),
        ("tls_version = ''", "tls_version"),
        ("skip-ssl", "skip_ssl"),
        ("ssl=OFF", "ssl"),
    ];
    let directory = tempfile::tempdir().unwrap();
    let include = directory.path().join("user.cnf");
    let mut settings = settings(directory.path());
    settings.include = Some(include.clone());
    for (line, key) in cases {
        fs::write(&include, format!("[mysqld]\n# gtid_mode\n{line}\n")).unwrap();
        match settings.render(Purpose::Run) {
            Err(MyCnfError::Owned { keys, .. }) => assert_eq!(keys, [key], "{line}"),
            other => panic!("{line}: {other:?}"),
        }
    }
    fs::write(&include, "[mysqld]\ntls_version = TLSv1.3\nssl = ON\n").unwrap();
    settings.render(Purpose::Run).unwrap();
    fs::write(&include, "!includedir /etc/mysql\n").unwrap();
    let refused = settings.render(Purpose::Run);
    assert!(
        matches!(refused, Err(MyCnfError::Include { .. })),
        "{refused:?}"
    );
}

#[test]
fn overlong_socket_paths_and_paths_with_special_characters_are_refused() {
    let long = PathBuf::from(format!("/{}", "a".repeat(120)));
    let refused = settings(&long).render(Purpose::Run);
    assert!(
        matches!(refused, Err(MyCnfError::SocketTooLong(_))),
        "{refused:?}"
    );
    let refused = settings(Path::new("/data/#1")).render(Purpose::Run);
    assert!(
        matches!(refused, Err(MyCnfError::Unwritable(_))),
        "{refused:?}"
    );
}
