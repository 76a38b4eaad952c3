//! The session variables under which rows are copied, so that the copy computes what ALTER TABLE would.

use vt_planner::sharding::ColumnKind;
use vt_sql::ddl::AlterSettings;

use super::flow::Flow;
use super::table::{has_same_type, joined, type_name};

/// The settings of the session that requested a schema change, or else the server's defaults.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    /// The settings, with those that a client of the binary log gets as the server shows them.
    pub settings: AlterSettings,
    /// The time zone's UTC offset in seconds, or `None` if it may have daylight saving time.
    pub utc_offset: Option<i64>,
    /// The id of the collation that the statement's strings have.
    pub connection_collation: u16,
}

impl Environment {
    pub fn has_mode(&self, mode: &str) -> bool {
        let modes = self.settings.get("sql_mode").unwrap_or_default();
        modes.split(',').any(|it| it == mode)
    }
}

impl Flow {
    /// The UTC offset of the copying session. It is needed because the binary log has TIMESTAMP keys in UTC.
    pub fn utc_offset(&self) -> i64 {
        self.environment
            .utc_offset
            .filter(|_| self.needs_local_time)
            .unwrap_or(0)
    }

    /// The SET statement for a session that copies or compares rows. It is always strict, so that a value that would be
    /// truncated stops the copy.
    pub fn session_settings(&self) -> String {
        let environment = &self.environment;
        let mut modes = vec!["STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION"];
        let mut inherited = vec!["TIME_TRUNCATE_FRACTIONAL", "NO_UNSIGNED_SUBTRACTION"];
        if self.makes_dates() {
            inherited.extend(["NO_ZERO_DATE", "NO_ZERO_IN_DATE", "ALLOW_INVALID_DATES"])
        } else {
            modes.push("ALLOW_INVALID_DATES")
        }
        if self.adds_expressions {
            inherited.push("ERROR_FOR_DIVISION_BY_ZERO");
        }
        modes.extend(inherited.into_iter().filter(|it| environment.has_mode(it)));
        let zone = if self.needs_local_time {
            environment.settings.value("time_zone")
        } else {
            "'+00:00'".to_owned()
        };
        let others = [
            "default_week_format",
            "div_precision_increment",
            "lc_time_names",
            "auto_increment_increment",
            "auto_increment_offset",
            "block_encryption_mode",
        ];
        let others = others.map(|it| format!("{it} = {}", environment.settings.value(it)));
        format!(
            "SET SESSION time_zone = {zone}, sql_mode = '{}', {}",
            modes.join(","),
            joined(others, ", ")
        )
    }

    /// Why copying with this time zone or `sql_mode` would store wrong values, if it would.
    pub fn environment_problem(&self) -> Option<String> {
        let (environment, table) = (&self.environment, &self.table);
        // MySQL converts a TIMESTAMP via the session's zone, so one in the repeated DST hour would shift by an hour.
        let may_shift = self.needs_local_time && environment.utc_offset.is_none();
        // The copy cannot use PAD_CHAR_TO_FULL_LENGTH, because the keys in the binary log are not padded.
        let pads = environment.has_mode("PAD_CHAR_TO_FULL_LENGTH") && !self.is_exact;
        self.copied().iter().find_map(|(from, to)| {
            let (column, is_read) = (&from.name, self.adds_expressions || !has_same_type(from, to));
            if may_shift && [from, to].iter().all(|it| type_name(it) == "timestamp") {
                Some(format!(
                    "table {table} needs values that are computed in the time zone {}, where daylight saving time could shift \
                     its TIMESTAMP column {column}; set default_time_zone, or time_zone before an ALTER TABLE, to an offset such as +00:00",
                    environment.settings.value("time_zone")
                ))
            } else {
                (pads && is_read && from.kind == ColumnKind::FixedText).then(|| {
                    format!("a copy cannot pad column {column} of {table}; remove PAD_CHAR_TO_FULL_LENGTH from sql_mode")
                })
            }
        })
    }
}
