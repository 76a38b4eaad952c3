//! UTC date arithmetic for backup ids and retention. This crate is pure, so it uses no time library.

use vt_proto::backups::DAY_MS;

/// Year, month and day.
fn date(unix_ms: u64) -> (u64, u64, u64) {
    let is_leap = |year: u64| {
        year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400))
    };
    // The calendar repeats after 400 years.
    const CYCLE_DAYS: u64 = 146_097;
    let days = unix_ms / DAY_MS;
    let (mut year, mut month, mut left) = (1970 + days / CYCLE_DAYS * 400, 1, days % CYCLE_DAYS);
    while let Some(rest) = left.checked_sub(365 + u64::from(is_leap(year))) {
        (year, left) = (year + 1, rest);
    }
    loop {
        let length = match month {
            2 => 28 + u64::from(is_leap(year)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if left < length {
            return (year, month, left + 1);
        }
        left -= length;
        month += 1;
    }
}

/// A number for the month of this time, which grows by one each month.
pub fn month(unix_ms: u64) -> u64 {
    let (year, month, _) = date(unix_ms);
    year * 12 + month
}

/// The number of the week since 1970. Weeks begin on Monday; the first day of 1970 was a Thursday.
pub fn week(unix_ms: u64) -> u64 {
    (unix_ms / DAY_MS + 3) / 7
}

/// An unused id such as `PREFIX-20260131-030000`, for this second or the next free one. Ids sort by time.
pub fn free_id(prefix: &str, mut unix_ms: u64, is_taken: impl Fn(&str) -> bool) -> String {
    loop {
        let ((year, month, day), second) = (date(unix_ms), unix_ms % DAY_MS / 1_000);
        let (hour, minute, second) = (second / 3_600, second / 60 % 60, second % 60);
        let id = format!("{prefix}-{year}{month:02}{day:02}-{hour:02}{minute:02}{second:02}");
        if !is_taken(&id) {
            return id;
        }
        unix_ms += 1_000;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_ids_contain_the_utc_date_and_time() {
        for (seconds, id) in [
            (0, "a-19700101-000000"),
            (951_868_799, "a-20000229-235959"),
            (1_704_067_199, "a-20231231-235959"),
            (4_107_542_400, "a-21000301-000000"),
        ] {
            assert_eq!(free_id("a", seconds * 1_000, |_| false), id);
        }
        assert_eq!(free_id("a", 0, |id| id.ends_with('0')), "a-19700101-000001");
        assert_eq!((week(4 * DAY_MS - 1), week(4 * DAY_MS)), (0, 1));
    }
}
