//! The options that a restore's temporary mysqld takes from the tablet's include file. Paths, ports and memory of the
//! tablet are never taken.

use anyhow::ensure;

use crate::mysqld::safe_settings::{SAME_EVERYWHERE, corrections};

/// The options that affect the replay of archived binary logs: FULLTEXT words, table storage, and which DDL is valid.
const SHARED: &[&str] = &[
    "default_time_zone",
    "innodb_ft_user_stopword_table",
    "mecab_rc_file",
    "innodb_default_row_format",
    "innodb_file_per_table",
    "innodb_strict_mode",
    "innodb_native_foreign_keys",
    "restrict_fk_on_non_standard_key",
    "replica_type_conversions",
    "slave_type_conversions",
];
/// The option group that only the temporary mysqld reads. The tablet's mysqld ignores it.
const OWN_GROUP: &str = "vitrail-restore";
const OWN: [&str; 3] = [
    "innodb_buffer_pool_size",
    "innodb_parallel_read_threads",
    "replica_parallel_workers",
];

/// Extracts a restore's options from an include file. `series`, such as `8.4`, selects the group `[mysqld-8.4]`.
pub(super) fn of_include(text: &str, series: &str) -> anyhow::Result<Vec<String>> {
    let (mut group, mut options) = (String::new(), Vec::new());
    for line in text.lines() {
        let line = line.split('#').next().unwrap_or_default().trim();
        if let Some(name) = line.strip_prefix('[') {
            group = name.trim_end_matches(']').trim().to_lowercase();
            continue;
        }
        if line.is_empty() || line.starts_with(';') {
            continue;
        }
        let (key, value) = match line.split_once('=') {
            Some((key, value)) => (key, format!("={}", value.trim().trim_matches(['"', '\'']))),
            None => (line, String::new()),
        };
        let key = key.trim().to_lowercase().replace('-', "_");
        let key = key.trim_start_matches("loose_");
        let name = ["skip_", "disable_", "enable_"]
            .iter()
            .find_map(|prefix| key.strip_prefix(*prefix))
            .unwrap_or(key);
        let is_tablets = matches!(group.as_str(), "mysqld" | "server")
            || group.strip_prefix("mysqld-") == Some(series);
        if group == OWN_GROUP {
            ensure!(
                OWN.contains(&key),
                "[{OWN_GROUP}] cannot set {key}: it accepts only {}",
                OWN.join(", ")
            );
            // Validate the value here, because a mysqld that fails to start would be taken for a damaged backup.
            let number = value.trim_start_matches('=');
            let number = number
                .strip_suffix(['K', 'M', 'G', 'k', 'm', 'g'])
                .unwrap_or(number);
            ensure!(
                number.parse::<u64>().is_ok(),
                "{key} in [{OWN_GROUP}] must be a number, as in 4 or 8G"
            );
            options.push(format!("--{key}{value}"));
        } else if is_tablets
            && (SHARED.contains(&name) || SAME_EVERYWHERE.contains(&name))
            && corrections(line).is_empty()
        {
            // `loose`, because not every MySQL release knows all of these options.
            options.push(format!("--loose-{key}{value}"));
        }
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_uses_the_tablets_fulltext_settings_but_not_its_buffer_pool_size() {
        let text = "[mysqld]\ninnodb_ft_min_token_size = 2 # for 'tv'\ninnodb_buffer_pool_size=64G\nskip-innodb-ft-enable-stopword\n\
            ;ngram_token_size=9\n[mysqld-8.0]\nngram_token_size=1\n[mysqld-8.4]\nloose-ngram-token-size=3\r\n\
            [client]\ninnodb_strict_mode=0\n[server]\ninnodb_ft_server_stopword_table='shop/stop'\n";
        assert_eq!(
            of_include(text, "8.4").unwrap(),
            [
                "--loose-innodb_ft_min_token_size=2",
                "--loose-skip_innodb_ft_enable_stopword",
                "--loose-ngram_token_size=3",
                "--loose-innodb_ft_server_stopword_table=shop/stop",
            ]
        );
    }

    #[test]
    fn a_restore_takes_the_tablets_time_zone_and_week_format() {
        let text = "[mysqld]\ndefault-time-zone='+01:00'\ndefault_week_format=3\nslave_type_conversions=ALL_LOSSY\n";
        assert_eq!(
            of_include(text, "8.4").unwrap(),
            [
                "--loose-default_time_zone=+01:00",
                "--loose-default_week_format=3"
            ]
        );
    }

    #[test]
    fn the_restore_section_of_the_option_file_may_set_the_buffer_pool_size_but_not_paths() {
        let own = "[vitrail-restore]\ninnodb-buffer-pool-size = 8G\n";
        assert_eq!(
            of_include(own, "8.4").unwrap(),
            ["--innodb_buffer_pool_size=8G"]
        );
        let refused = of_include("[vitrail-restore]\ntmpdir=/tmp\n", "8.4").unwrap_err();
        assert!(refused.to_string().contains("cannot set tmpdir"));
        assert!(of_include(&own.replace("8G", "8 GiB"), "8.4").is_err());
    }
}
