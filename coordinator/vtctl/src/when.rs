//! Times and periods as operators write and read them. Everything is in UTC unless it names its zone.

use chrono::{DateTime, NaiveDateTime, NaiveTime, SecondsFormat, Timelike as _, Utc};
use vt_proto::backups::{DAY_MS, HOUR_MS, MINUTE_MS};

const UNITS: [(char, u64); 4] = [
    ('d', DAY_MS),
    ('h', HOUR_MS),
    ('m', MINUTE_MS),
    ('s', 1_000),
];

/// Milliseconds of `90s`, `15m`, `6h` or `7d`.
pub fn period(text: &str) -> Result<u64, String> {
    let found = UNITS.iter().find_map(|(unit, ms)| {
        Some(u64::from(text.strip_suffix(*unit)?.parse::<u32>().ok()?) * ms)
    });
    found.ok_or_else(|| "write a number and a unit, as in 90s, 15m, 6h or 7d".to_owned())
}

pub fn period_text(ms: u64) -> String {
    let (unit, size) = UNITS
        .into_iter()
        .find(|(_, size)| ms.is_multiple_of(*size))
        .unwrap_or(UNITS[3]);
    format!("{}{unit}", ms / size)
}

/// Milliseconds since midnight of `03:00`.
pub fn time_of_day(text: &str) -> Result<u64, String> {
    let time = NaiveTime::parse_from_str(text, "%H:%M")
        .map_err(|_| "write hours and minutes in UTC, as in 03:00")?;
    Ok(u64::from(time.num_seconds_from_midnight()) * 1_000)
}

/// Unix microseconds of `2026-01-31T14:30:00+01:00`, `2026-01-31 13:30:00` or `15m ago`.
pub fn moment_us(text: &str, now: DateTime<Utc>) -> Option<u64> {
    if let Some(ago) = text.strip_suffix(" ago") {
        return u64::try_from(now.timestamp_micros())
            .ok()?
            .checked_sub(period(ago).ok()?.checked_mul(1_000)?);
    }
    let bare = text.trim_end_matches(" UTC").replace('T', " ");
    let bare = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"]
        .iter()
        .find_map(|form| NaiveDateTime::parse_from_str(&bare, form).ok());
    let time = bare.or_else(|| Some(DateTime::parse_from_rfc3339(text).ok()?.naive_utc()))?;
    time.and_utc().timestamp_micros().try_into().ok()
}

/// RFC 3339, to the second.
pub fn text(unix_ms: u64) -> String {
    exact_text((unix_ms / 1_000).saturating_mul(1_000_000))
}

/// RFC 3339, with the fraction.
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
    fn one_moment_is_written_in_many_ways() {
        let now = "2026-01-31T13:45:00Z".parse().unwrap();
        for written in [
            "2026-01-31T14:30:00+01:00",
            "2026-01-31 13:30:00.0 UTC",
            "2026-01-31 13:30",
            "15m ago",
        ] {
            assert_eq!(
                moment_us(written, now).map(exact_text).unwrap(),
                "2026-01-31T13:30:00Z"
            );
        }
        for wrong in ["13:30", "2026-02-30 10:00", "15 ago", "4000000000d ago"] {
            assert_eq!(moment_us(wrong, now), None, "{wrong}");
        }
        assert_eq!(period("48h").map(period_text).unwrap(), "2d");
    }
}
