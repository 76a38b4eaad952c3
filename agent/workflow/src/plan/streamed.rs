//! A client of the binary log gets one ALTER TABLE in place of a copy. This decides whether a replica that runs it gets
//! the rows of the copy, and which session variables it needs for that.

use vt_planner::sharding::{Column, ColumnKind};
use vt_wire::binlog::statement::StatementSettings;

use super::flow::Flow;
use super::hashes::{adds_today, comparable};
use super::local_time::{is_time, may_set_default, parses_times, time_with_offset};
use super::table::type_name;

/// The functions, as MySQL shows them in a default, whose results do not follow from the row.
const VOLATILE: &str = "current_timestamp now( curdate( curtime( sysdate( utc_ unix_timestamp() uuid( uuid_short( rand( \
    random_bytes( connection_id( user( database( version(";
/// The settings that the binary log does not have, or has only by a number that the server assigns.
const NOT_SENT: [&str; 4] = [
    "block_encryption_mode",
    "default_week_format",
    "div_precision_increment",
    "lc_time_names",
];

const UTF8MB4: u16 = 255;

fn is_timestamp(column: &Column) -> bool {
    type_name(column) == "timestamp"
}

/// The digits after the point, if the column is a DECIMAL.
fn scale(column: &Column) -> Option<u8> {
    let digits = column.definition.split([',', ')']).nth(1)?;
    digits
        .parse()
        .ok()
        .filter(|_| column.kind == ColumnKind::Decimal)
}

impl Flow {
    /// For the way back: whether converting the table in use gives the values of the former table.
    pub fn keeps_values(&self) -> bool {
        let is_kept = |pair: &(Column, Column)| {
            let has_lost_no_digit = scale(&pair.0)
                .zip(scale(&pair.1))
                .is_some_and(|(new, old)| new >= old);
            let is_unpadded = |it| type_name(it) == "varbinary" || type_name(it).ends_with("blob");
            let has_same_bytes = is_unpadded(&pair.0) && is_unpadded(&pair.1);
            !pair.0.is_generated
                && (comparable(pair).is_some() || has_lost_no_digit || has_same_bytes)
        };
        // The former table has generated values from other sessions, and so perhaps from other time zones.
        self.extra().is_empty() && !self.needs_local_time && self.copied().iter().all(is_kept)
    }

    /// Whether the copy has values that applications wrote before `back`, which no statement could compute.
    pub fn has_own_values(&self) -> bool {
        let was_generated = self.copied().iter().any(|it| it.0.is_generated);
        self.keeps_extra && (self.saves_extra() || was_generated)
    }

    /// Why another server would get other values from the ALTER TABLE than this copy has, if it would.
    pub fn replica_problem(&self, statement: &str) -> Option<String> {
        let settings = &self.environment.settings;
        let is_zone_unknown = self.logged_zone(statement) == "SYSTEM";
        let varies = |it: &&Column| {
            let expression = it
                .default_expression
                .as_deref()
                .unwrap_or_default()
                .to_lowercase();
            it.is_numbered
                || VOLATILE
                    .split_whitespace()
                    .any(|name| expression.contains(name))
                || is_zone_unknown && self.needs_local_time && !expression.is_empty()
        };
        let converted = self.copied().iter().find(|(from, to)| {
            let is_local = is_timestamp(from) != is_timestamp(to) || parses_times(from, to);
            adds_today(from, to) || is_zone_unknown && is_local
        });
        if let Some(column) = self
            .extra()
            .iter()
            .find(varies)
            .or(converted.map(|it| &it.1))
        {
            return Some(format!(
                "column {} would get other values there",
                column.name
            ));
        }
        if let Some(date) = time_with_offset(statement).filter(|_| is_zone_unknown) {
            return Some(format!(
                "the time {date} would be read in another time zone there"
            ));
        }
        let mut defaults = self.time_defaults(statement);
        if let Some(column) = defaults.find(|it| is_zone_unknown && is_timestamp(it)) {
            return Some(format!(
                "the default of column {} would be read in another time zone there",
                column.name
            ));
        }
        if let Some(column) = self.shifted_column(statement) {
            return Some(format!(
                "daylight saving time could shift the TIMESTAMP column {} there",
                column.name
            ));
        }
        let setting = NOT_SENT
            .iter()
            .find(|it| self.adds_expressions && settings.get(it).is_some());
        setting.map(|it| format!("its expressions would be computed with another {it} there"))
    }

    /// The columns that the statement may give a time as their default.
    fn time_defaults<'a>(&'a self, statement: &'a str) -> impl Iterator<Item = &'a Column> {
        let targets = self.copied().iter().map(|it| &it.1).chain(self.extra());
        targets.filter(move |it| is_time(it) && may_set_default(statement, it))
    }

    fn needs_zone(&self, statement: &str) -> bool {
        self.needs_local_time
            || self.time_defaults(statement).next().is_some()
            || time_with_offset(statement).is_some()
            // That function gives the bounds of partitions.
            || statement.to_lowercase().contains("unix_timestamp")
    }

    /// A column that is a TIMESTAMP before and after the change.
    pub fn kept_timestamp(&self) -> Option<&Column> {
        let mut copied = self.copied().iter();
        let pair = copied.find(|(from, to)| is_timestamp(from) && is_timestamp(to));
        pair.map(|it| &it.1)
    }

    /// In a zone with daylight saving time, MySQL's own ALTER TABLE can move a TIMESTAMP in the hour that repeats. This
    /// is such a column, if a replica cannot be given UTC in place of that zone.
    pub fn shifted_column(&self, statement: &str) -> Option<&Column> {
        let keeps_zone = self.needs_zone(statement) || self.server_computes_local_times;
        self.kept_timestamp()
            .filter(|_| self.environment.utc_offset.is_none() && keeps_zone)
    }

    /// The time zone for a replica. SYSTEM would be that of its own host.
    fn logged_zone(&self, statement: &str) -> &str {
        let environment = &self.environment;
        match environment.utc_offset {
            Some(0) => "+00:00",
            None if self.kept_timestamp().is_some() && !self.needs_zone(statement) => "+00:00",
            _ => environment.settings.get("time_zone").unwrap_or("SYSTEM"),
        }
    }

    /// The status variables for the ALTER TABLE. That of the way back is not in the user's words, but in the server's.
    pub fn statement_status(&self, statement: &str, is_way_back: bool) -> Vec<u8> {
        let settings = &self.environment.settings;
        let value = |name| settings.get(name).unwrap_or_default();
        let own = value("sql_mode").split(',');
        let own = own.filter(|it| !is_way_back || *it == "NO_UNSIGNED_SUBTRACTION");
        // Like the copy, the replica must keep ids of 0 and invalid dates.
        let modes = Vec::from_iter(own.chain(["NO_AUTO_VALUE_ON_ZERO", "ALLOW_INVALID_DATES"]));
        StatementSettings {
            sql_mode: &modes.join(","),
            time_zone: self.logged_zone(if is_way_back { "" } else { statement }),
            connection_collation: if is_way_back {
                UTF8MB4
            } else {
                self.environment.connection_collation
            },
            foreign_key_checks: settings.checks_foreign_keys(),
            explicit_defaults_for_timestamp: is_way_back
                || value("explicit_defaults_for_timestamp") != "0",
            default_collation_for_utf8mb4: value("default_collation_for_utf8mb4"),
        }
        .status()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{key::Key, table::tests::table};

    fn flow(from: &str, to: &str, default: Option<&str>, zone: &str) -> Flow {
        let (from, mut to) = (
            table(&["id int", from], &["id"]),
            table(&["id int", to], &["id"]),
        );
        to.columns[1].default_expression = default.map(str::to_owned);
        let mut flow = Flow::new((&from, Key::default()), (&to, Key::default()), |it| {
            Some(it.to_owned())
        });
        flow.environment.settings.set("time_zone", zone);
        flow
    }

    #[test]
    fn a_replica_can_repeat_what_follows_from_the_row_and_a_known_time_zone() {
        for (from, to, default, zone, can) in [
            ("a timestamp", "a datetime", None, "Europe/Berlin", true),
            ("a timestamp", "a datetime", None, "SYSTEM", false),
            ("a int", "a bigint", None, "SYSTEM", true),
            ("a time", "a datetime", None, "+01:00", false),
            ("a int", "b int", Some("(`id` + 1)"), "+01:00", true),
            (
                "a int",
                "b datetime",
                Some("CURRENT_TIMESTAMP(3)"),
                "+01:00",
                false,
            ),
            (
                "a int",
                "b binary(16)",
                Some("uuid_to_bin(uuid())"),
                "+01:00",
                false,
            ),
        ] {
            let problem = flow(from, to, default, zone).replica_problem("");
            assert_eq!(problem.is_none(), can, "{from}, {to}, {zone}");
        }
    }

    #[test]
    fn a_time_in_the_statement_needs_a_known_zone_if_mysql_converts_it() {
        for (to_text, time, can) in [
            ("b datetime", "2020-01-01 10:00:00", true),
            ("b datetime", "2020-01-01 10:00:00-05:00", false),
            ("a timestamp", "2020-01-01 10:00:00", false),
            ("a timestamp", "2020/1/1", false),
            ("a timestamp", "0000-00-00 00:00:00", true),
        ] {
            let (from, mut to) = (table(&["a timestamp"], &[]), table(&[to_text], &[]));
            to.columns[0].default = Some("DEFAULT".to_owned());
            let flow = Flow::new((&from, Key::default()), (&to, Key::default()), |it| {
                Some(it.to_owned())
            });
            assert_eq!(
                flow.replica_problem(&format!("MODIFY {to_text} DEFAULT '{time}'"))
                    .is_none(),
                can,
                "{time}"
            );
        }
    }

    #[test]
    fn a_replica_keeps_timestamps_in_the_hour_that_repeats_or_stops() {
        let berlin = "Europe/Berlin";
        for (statement, zone, offset, wanted) in [
            ("MODIFY n BIGINT", "SYSTEM", None, Some("+00:00")),
            (
                "ADD data INT DEFAULT 20200101",
                berlin,
                None,
                Some("+00:00"),
            ),
            ("MODIFY n BIGINT", "+01:00", Some(3600), Some("+01:00")),
            (
                "ALTER a SET DEFAULT 101",
                "+01:00",
                Some(3600),
                Some("+01:00"),
            ),
            ("ALTER `A` SET DEFAULT N'2020/01/01'", berlin, None, None),
            (
                "modify a timestamp default /* c */ +101",
                berlin,
                None,
                None,
            ),
            ("PARTITION BY RANGE (UNIX_TIMESTAMP(a))", berlin, None, None),
        ] {
            let mut table = table(&["a timestamp"], &[]);
            table.columns[0].default = Some("DEFAULT".to_owned());
            let mut flow = Flow::unchanged(&table);
            flow.environment.settings.set("time_zone", zone);
            flow.environment.utc_offset = offset;
            let goes_on = flow.replica_problem(statement).is_none();
            let found = goes_on.then(|| flow.logged_zone(statement));
            assert_eq!(found, wanted, "{statement} in {zone}");
            flow.server_computes_local_times = true;
            let goes_on = flow.replica_problem(statement).is_none();
            assert_eq!(goes_on, offset.is_some(), "{statement} in {zone}");
        }
    }

    #[test]
    fn the_way_back_of_a_decimal_keeps_its_values_unless_the_change_has_rounded_them() {
        let keeps = |new| flow(new, "a decimal(8,3)", None, "+00:00").keeps_values();
        assert!(keeps("a decimal(20,6)") && keeps("a decimal(9,3)"));
        assert!(!keeps("a decimal(20,2)") && !keeps("a double(20,6)"));
    }

    #[test]
    fn the_way_back_of_a_blob_keeps_its_values_unless_the_change_has_padded_them() {
        let keeps = |new| flow(new, "a blob", None, "+00:00").keeps_values();
        assert!(keeps("a longblob") && keeps("a varbinary(300)"));
        assert!(!keeps("a binary(9)"));
    }
}
