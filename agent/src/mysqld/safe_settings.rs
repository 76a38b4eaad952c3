//! The settings of mysqld that can make replicas, copies or restores differ.
//!
//! An include file that has one is not refused, because that would keep mysqld down after an upgrade of Vitrail. The
//! setting is overridden, and the operator gets a finding.

use std::path::Path;

use vt_proto::wire::MysqldSettings;

use super::admin_conn::{AdminConn, AdminError};

/// Each setting with its safe values. An unsafe value is replaced by the first safe one.
const SAFE: &[(&str, &[&str])] = &[
    // With other values, a replica would silently skip or alter changes.
    ("replica_skip_errors", &["OFF", ""]),
    ("replica_exec_mode", &["STRICT"]),
    ("replica_type_conversions", &["", "ALL_NON_LOSSY"]),
    ("init_replica", &[""]),
    ("server_id_bits", &["32"]),
    // With other values, corruption would be applied or copied unnoticed.
    ("binlog_checksum", &["CRC32"]),
    ("replica_sql_verify_checksum", &["ON"]),
    ("innodb_log_checksums", &["ON"]),
    ("innodb_force_load_corrupted", &["OFF"]),
    // With other values, the tables might not match the binary log after a crash.
    (
        "innodb_flush_method",
        &["fsync", "O_DSYNC", "O_DIRECT", "O_DIRECT_NO_FSYNC"],
    ),
    ("tc_heuristic_recover", &["OFF"]),
    ("master_info_repository", &["TABLE"]),
    ("relay_log_info_repository", &["TABLE"]),
    // With OFF, a consistent snapshot would match no position in the binary log.
    ("binlog_order_commits", &["ON"]),
    // With MINIMAL, the log names no primary keys, and a stream would lose a row that moves to another replica set.
    ("binlog_row_metadata", &["FULL"]),
    // With other values, copies would lack changes, a column or all rows.
    ("log_bin_use_v1_row_events", &["OFF"]),
    ("show_gipk_in_create_table_and_information_schema", &["ON"]),
    ("default_storage_engine", &["InnoDB"]),
    // With other values, routers and agents would be wrong about where a transaction ends.
    ("autocommit", &["ON"]),
    ("completion_type", &["NO_CHAIN", "0"]),
    ("innodb_rollback_on_timeout", &["OFF"]),
    ("xa_detach_on_prepare", &["ON"]),
    // An account's password is derived from its rights, so earlier rights bring an earlier password back.
    ("password_history", &["0"]),
    ("password_reuse_interval", &["0"]),
];

/// With OFF, MySQL 9.6 and newer store orphaned rows, and a REPLACE has a different effect on the replicas.
pub const NATIVE_FOREIGN_KEYS: &str = "innodb_native_foreign_keys";

/// Settings that must match the primary's, or a replica or restore computes different rows or indexes.
pub const SAME_EVERYWHERE: [&str; 9] = [
    "innodb_ft_min_token_size",
    "innodb_ft_max_token_size",
    "innodb_ft_enable_stopword",
    "innodb_ft_server_stopword_table",
    "ngram_token_size",
    "div_precision_increment",
    "default_week_format",
    "lc_time_names",
    "block_encryption_mode",
];

/// The settings in all groups of an option file, with normalised names.
fn entries(text: &str) -> impl Iterator<Item = (String, &str)> {
    text.lines().map(|line| {
        let line = line.split('#').next().unwrap_or_default();
        let (key, value) = line.split_once('=').unwrap_or((line, "ON"));
        let key = key.trim().to_ascii_lowercase().replace('-', "_");
        let (mut key, mut value) = (key.as_str(), value.trim().trim_matches(['"', '\'']));
        while let Some((prefix @ ("loose" | "skip" | "disable" | "enable"), rest)) =
            key.split_once('_')
        {
            key = rest;
            if matches!(prefix, "skip" | "disable") {
                value = if value == "0" { "ON" } else { "OFF" };
            }
        }
        (key.replace("slave", "replica"), value)
    })
}

pub fn is_on(include: &str, name: &str) -> bool {
    let last = entries(include).filter(|it| it.0 == name).last();
    last.is_some_and(|it| ["on", "1", "true"].contains(&&*it.1.to_ascii_lowercase()))
}

/// The setting with its safe value, if this value is not safe.
fn correction(key: &str, value: &str) -> Option<(&'static str, &'static str)> {
    let (key, safe) = SAFE.iter().find(|it| it.0 == key)?;
    let value = value.to_ascii_lowercase();
    let is_same = |safe: &&str| {
        safe.eq_ignore_ascii_case(&value)
            || matches!(
                (*safe, value.as_str()),
                ("ON", "1" | "true") | ("OFF", "0" | "false")
            )
    };
    (!safe.iter().any(is_same)).then_some((*key, safe[0]))
}

/// The safe values that my.cnf must set after this include file, to override its unsafe ones.
pub fn corrections(include: &str) -> Vec<(&'static str, &'static str)> {
    let mut found =
        Vec::from_iter(entries(include).filter_map(|(key, value)| correction(&key, value)));
    found.sort_unstable();
    found.dedup();
    found
}

/// Returns a setting, if any, that puts InnoDB files outside the data directory, where a restore cannot replace them.
pub fn outside_data_directory(include: &str, data: &Path) -> Option<String> {
    const FOLDERS: [&str; 3] = [
        "innodb_data_home_dir",
        "innodb_log_group_home_dir",
        "innodb_undo_directory",
    ];
    let is_outside =
        |(key, value): &(String, &str)| FOLDERS.contains(&key.as_str()) && data.join(value) != data;
    entries(include).find(is_outside).map(|it| it.0)
}

/// Reads the safety-related settings from the running mysqld, which an earlier release of Vitrail may have started.
pub async fn find(
    socket: &Path,
    password: &str,
    include: &str,
) -> Result<MysqldSettings, AdminError> {
    let names = SAFE
        .iter()
        .map(|it| it.0)
        .chain(SAME_EVERYWHERE)
        .chain([NATIVE_FOREIGN_KEYS]);
    let sql = format!(
        "SHOW GLOBAL VARIABLES WHERE variable_name IN ('{}')",
        Vec::from_iter(names).join("','")
    );
    let mut conn = AdminConn::connect(socket, password).await?;
    let mut found = MysqldSettings {
        overridden: corrections(include)
            .iter()
            .map(|it| it.0.to_owned())
            .collect(),
        ..MysqldSettings::default()
    };
    for (key, value) in conn.rows::<(String, String)>(&sql).await? {
        if SAME_EVERYWHERE.contains(&key.as_str()) {
            found.shared.push(format!("{key}={value}"));
        } else if correction(&key, &value).is_some()
            || (key == NATIVE_FOREIGN_KEYS && value != "ON")
        {
            found.not_safe.push(key);
        }
    }
    // The zone name SYSTEM depends on the host, so compare the local times of a January and a July date.
    let zone = "SELECT CONCAT_WS(',', FROM_UNIXTIME(1767225600), FROM_UNIXTIME(1782864000))";
    let zone = conn.rows::<String>(zone).await?.concat();
    found.shared.push(format!("time_zone={zone}"));
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_mysqld_settings_are_detected_in_any_spelling() {
        for (line, corrected) in [
            (
                "slave-skip-errors = 1062,1032",
                ("replica_skip_errors", "OFF"),
            ),
            (
                " Loose-Replica_Exec_Mode='IDEMPOTENT'#x",
                ("replica_exec_mode", "STRICT"),
            ),
            (
                "loose-skip-binlog-order-commits",
                ("binlog_order_commits", "ON"),
            ),
            (
                "innodb_rollback_on_timeout",
                ("innodb_rollback_on_timeout", "OFF"),
            ),
            ("init_slave = 'DO 1'", ("init_replica", "")),
            (
                "innodb_flush_method=nosync",
                ("innodb_flush_method", "fsync"),
            ),
        ] {
            assert_eq!(corrections(line), [corrected], "{line}");
        }
        let safe = "[mysqld]\nautocommit=1\n#autocommit=0\n;autocommit=0\ninnodb_flush_method = o_direct # fast\n\
            skip-innodb-rollback-on-timeout\nbinlog_row_image=MINIMAL\nsql_mode=''\n";
        assert_eq!(corrections(safe), []);
    }

    #[test]
    fn settings_that_point_outside_the_data_directory_are_detected() {
        for (value, is_outside) in [
            ("/fast", true),
            ("undo", true),
            ("./", false),
            ("/data/", false),
        ] {
            let found = outside_data_directory(
                &format!("innodb-undo-directory = {value}"),
                Path::new("/data"),
            );
            assert_eq!(found.is_some(), is_outside, "{value}");
        }
    }
}
