//! Timestamps, and the formats in which dkron writes them: RFC 3339 in JSON and logs, and RFC 9110 in HTTP headers.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::fmt::temporal::Pieces;
use jiff::{SignedDuration, civil};
use serde::{Deserialize, Serialize};

/// Nanoseconds since the Unix epoch. 0 represents Go's zero time, which dkron shows for events that have not happened.
pub type UnixNanos = u64;

pub const NANOS_PER_SECOND: u64 = 1_000_000_000;

const GO_ZERO_TIME: &str = "0001-01-01T00:00:00Z";

pub fn now() -> UnixNanos {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}

/// Adds `interval` to `from` and rounds down to a whole second, as dkron's `@every` does. The interval is counted in
/// whole seconds, and is at least one second.
pub fn add_whole_seconds(from: UnixNanos, interval: Duration) -> UnixNanos {
    let interval_nanos = interval.as_secs().max(1) * NANOS_PER_SECOND;
    (from + interval_nanos) / NANOS_PER_SECOND * NANOS_PER_SECOND
}

/// Formats a timestamp like `2026-11-23T18:15:41.007311059Z`. The fraction has no trailing zeros.
pub fn format_rfc3339(timestamp: UnixNanos) -> String {
    if timestamp == 0 {
        return GO_ZERO_TIME.to_owned();
    }
    let DateTime { year, month, day, hour, minute, second, .. } = DateTime::from_unix_nanos(timestamp);
    let fraction = match timestamp % NANOS_PER_SECOND {
        0 => String::new(),
        nanos => format!(".{}", format!("{nanos:09}").trim_end_matches('0')),
    };
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}{fraction}Z")
}

/// Formats a timestamp like `Mon, 23 Nov 2026 18:15:36 GMT`.
pub fn format_http_date(timestamp: UnixNanos) -> String {
    const WEEKDAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let DateTime { year, month, day, hour, minute, second, weekday } = DateTime::from_unix_nanos(timestamp);
    let name_at =
        |names: &[&'static str], index: u64| names.get(usize::try_from(index).unwrap_or(0)).copied().unwrap_or("");
    let weekday = name_at(&WEEKDAYS, weekday);
    let month = name_at(&MONTHS, month - 1);
    format!("{weekday}, {day:02} {month} {year:04} {hour:02}:{minute:02}:{second:02} GMT")
}

/// A time in a field of a job, in UTC. Users choose these times, and neither [`UnixNanos`] nor jiff's `Timestamp` can
/// hold all of them, such as the last second of the year 9999. The default is Go's zero time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct JobTime(civil::DateTime);

impl JobTime {
    pub fn now() -> Self {
        now().into()
    }
}

impl Default for JobTime {
    fn default() -> Self {
        Self(civil::datetime(1, 1, 1, 0, 0, 0, 0))
    }
}

impl From<UnixNanos> for JobTime {
    fn from(timestamp: UnixNanos) -> Self {
        if timestamp == 0 {
            return Self::default();
        }
        Self(civil::datetime(1970, 1, 1, 0, 0, 0, 0) + Duration::from_nanos(timestamp))
    }
}

impl TryFrom<String> for JobTime {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let invalid = || format!("parsing time {text:?}");
        let pieces = Pieces::parse(&text).map_err(|_| invalid())?;
        let offset = pieces.to_numeric_offset().map_or(0, jiff::tz::Offset::seconds);
        let on_local_clock = pieces.date().to_datetime(pieces.time().ok_or_else(invalid)?);
        Ok(Self(on_local_clock.saturating_sub(SignedDuration::from_secs(offset.into()))))
    }
}

impl From<JobTime> for String {
    fn from(time: JobTime) -> Self {
        format!("{}Z", time.0)
    }
}

/// A calendar date and time in UTC.
pub struct DateTime {
    pub year: u64,
    /// From 1 to 12.
    pub month: u64,
    /// From 1 to 31.
    pub day: u64,
    pub hour: u64,
    pub minute: u64,
    pub second: u64,
    /// From 0 (Sunday) to 6.
    pub weekday: u64,
}

impl DateTime {
    pub fn from_unix_nanos(timestamp: UnixNanos) -> Self {
        let seconds = timestamp / NANOS_PER_SECOND;
        let days = seconds / 86_400;
        // Count days from 1 March of the year 0, so that a leap day is the last day of its year.
        let shifted_days = days + 719_468;
        // An era is the 400-year cycle of the Gregorian calendar, which has 146,097 days.
        let era = shifted_days / 146_097;
        let day_of_era = shifted_days % 146_097;
        let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let months_since_march = (5 * day_of_year + 2) / 153;
        let month = if months_since_march < 10 { months_since_march + 3 } else { months_since_march - 9 };
        Self {
            year: year_of_era + era * 400 + u64::from(month <= 2),
            month,
            day: day_of_year - (153 * months_since_march + 2) / 5 + 1,
            hour: seconds / 3600 % 24,
            minute: seconds / 60 % 60,
            second: seconds % 60,
            // 1 January 1970 was a Thursday.
            weekday: (days + 4) % 7,
        }
    }
}
