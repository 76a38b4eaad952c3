//! Parses and formats times and periods as operators write them. A time is in UTC unless it names its zone.

use chrono::{DateTime, NaiveDateTime, NaiveTime, SecondsFormat, Timelike as _, Utc};
use vt_proto::backups::{DAY_MS, HOUR_MS, MINUTE_MS};

const UNITS: [(char, u64); 4] = [
    ('d', DAY_MS),
    ('h', HOUR_MS),
    ('m', MINUTE_MS),
    ('s', 1_000),
];

/// The accepted date formats, with `TIME` in place of the time of day.
const DATES: [&str; 6] = [
    "%Y-%m-%d TIME",
    "%Y-%m-%dTTIME",
    "%Y/%m/%d TIME",
    // The formats of web server logs, of `date`, and of `date` in British locales.
    "%d/%b/%Y:TIME",
    "%a %b %d TIME %Y",
    "%a %d %b TIME %Y",
];

/// Parses a period such as `90s`, `7d`, `1h30m` or `2 hours 5 minutes` into milliseconds.
pub fn period(text: &str) -> Result<u64, String> {
    sum_of_parts(text)
        .ok_or_else(|| "write a number and a unit, as in 90s, 15m, 6h or 7d".to_owned())
}

/// Like `period`, but also takes `500ms`, and `0` for no timeout.
pub fn timeout(text: &str) -> Result<u64, String> {
    let milliseconds = text.strip_suffix("ms").or((text == "0").then_some(text));
    let parsed = milliseconds.and_then(|it| it.trim().parse().ok());
    parsed.or_else(|| sum_of_parts(text)).ok_or_else(|| {
        "write a number and a unit, as in 500ms, 30s or 2h; or 0 for none".to_owned()
    })
}

fn sum_of_parts(text: &str) -> Option<u64> {
    let (mut sum, mut rest) = (0_u64, text.trim());
    loop {
        let (number, behind) = rest.split_at(rest.find(|it: char| !it.is_ascii_digit())?);
        let end = behind.find(|it: char| it.is_ascii_digit());
        let (unit, behind) = behind.split_at(end.unwrap_or(behind.len()));
        let unit_ms = match unit.trim() {
            "s" | "sec" | "secs" | "second" | "seconds" => 1_000,
            "m" | "min" | "mins" | "minute" | "minutes" => MINUTE_MS,
            "h" | "hr" | "hrs" | "hour" | "hours" => HOUR_MS,
            "d" | "day" | "days" => DAY_MS,
            "week" | "weeks" => 7 * DAY_MS,
            _ => return None,
        };
        sum = sum.checked_add(u64::from(number.parse::<u32>().ok()?) * unit_ms)?;
        if behind.is_empty() {
            return Some(sum);
        }
        rest = behind;
    }
}

pub fn period_text(ms: u64) -> String {
    let (unit, size) = UNITS
        .into_iter()
        .find(|(_, size)| ms.is_multiple_of(*size))
        .unwrap_or(UNITS[3]);
    format!("{}{unit}", ms / size)
}

/// Parses a time such as `03:00` into milliseconds since midnight.
pub fn time_of_day(text: &str) -> Result<u64, String> {
    let time = NaiveTime::parse_from_str(text, "%H:%M")
        .map_err(|_| "write hours and minutes in UTC, as in 03:00")?;
    Ok(u64::from(time.num_seconds_from_midnight()) * 1_000)
}

/// Parses `2026-01-31T14:30:00+01:00`, `2026-01-31 13:30:00`, `@1769866200` or `15m ago` into Unix microseconds.
/// Ambiguous input is refused: a date alone, `01/02/2026`, or a zone like `CST` without its offset.
pub fn moment_us(text: &str, now: DateTime<Utc>) -> Option<u64> {
    let text = text.trim();
    if let Some(ago) = text.strip_suffix(" ago") {
        return u64::try_from(now.timestamp_micros())
            .ok()?
            .checked_sub(period(ago).ok()?.checked_mul(1_000)?);
    }
    if let Some(seconds) = text.strip_prefix('@') {
        return seconds.parse::<u64>().ok()?.checked_mul(1_000_000);
    }
    let time = match DateTime::parse_from_rfc2822(text) {
        // Require an offset or GMT: the parser reads names like CST as US zones, though other countries use them too.
        Ok(time) if text.contains(['+', '-']) || text.ends_with("GMT") => time.naive_utc(),
        _ => in_utc(text)?,
    };
    time.and_utc().timestamp_micros().try_into().ok()
}

fn in_utc(text: &str) -> Option<NaiveDateTime> {
    // `date -Ins` and Java's logs put a comma before the fraction.
    let text = text.to_uppercase().replace(',', ".");
    let bare = text.replace(" UTC", "").replace(" GMT", "");
    // Go writes the zone's name after its offset.
    let unnamed = match text.rsplit_once(' ') {
        Some((front, zone)) if zone.len() > 2 && zone.chars().all(char::is_alphabetic) => front,
        _ => text.as_str(),
    };
    let forms = DATES
        .iter()
        .flat_map(|date| ["%H:%M:%S%.f", "%H:%M"].map(|time| date.replace("TIME", time)));
    for form in forms {
        if let Ok(time) = DateTime::parse_from_str(unnamed, &format!("{form} %#z")) {
            return Some(time.naive_utc());
        }
        if let Ok(time) = NaiveDateTime::parse_from_str(&bare, &form) {
            return Some(time);
        }
    }
    None
}

/// Formats a time as RFC 3339, in whole seconds.
pub fn text(unix_ms: u64) -> String {
    exact_text((unix_ms / 1_000).saturating_mul(1_000_000))
}

/// Formats a time as RFC 3339, with fractional seconds.
pub fn exact_text(unix_us: u64) -> String {
    let time = i64::try_from(unix_us)
        .ok()
        .and_then(DateTime::from_timestamp_micros);
    time.map_or("?".to_owned(), |it| {
        it.to_rfc3339_opts(SecondsFormat::AutoSi, true)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_time_formats_parse_to_the_same_instant() {
        let now = "2026-01-31T13:45:00Z".parse().unwrap();
        for written in [
            "2026-01-31T14:30:00+01:00",
            "2026-01-31 13:30:00.0 UTC",
            "2026-01-31 13:30",
            "2026-01-31t13:30:00z",
            "2026-01-31T14:30+01",
            "2026-01-31 14:30:00 +0100",
            "2026-01-31 14:30:00 +01:00",
            "2026-01-31T08:00:00-0530",
            "2026-01-31T14:30:00,000000000+01:00",
            "2026-01-31 14:30:00 +0100 CET",
            "2026-01-31 13:30:00 +0000 UTC",
            "2026/01/31 13:30:00",
            "31/Jan/2026:14:30:00 +0100",
            "Sat, 31 Jan 2026 14:30:00 +0100",
            "Sat Jan 31 13:30:00 UTC 2026",
            "@1769866200",
            "15m ago",
            "14m60s ago",
            "900 seconds ago",
            "0 hours 15 min ago",
        ] {
            assert_eq!(
                moment_us(written, now).map(exact_text).as_deref(),
                Some("2026-01-31T13:30:00Z"),
                "{written}"
            );
        }
        for wrong in [
            "13:30",
            "2026-02-30 10:00",
            "2026-01-31",
            "01/02/2026 10:00",
            "2026-01-31 01:30:00 PM",
            "2026-01-31 14:30:00 CET",
            "Sat Jan 31 14:30:00 CET 2026",
            "Sat, 31 Jan 2026 07:30:00 CST",
            "15 ago",
            "1h30 ago",
            "1.5h ago",
            "1 month ago",
            "4000000000d ago",
        ] {
            assert_eq!(moment_us(wrong, now), None, "{wrong}");
        }
        assert_eq!(period("48h").map(period_text).unwrap(), "2d");
    }
}
