//! Works out when a job is due, the way dkron's scheduler does. The library `croner` evaluates cron expressions, and
//! this module adds dkron's own syntax and its handling of time zones. Does no I/O.

use chrono::DateTime;
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use k8s_openapi::jiff::tz::TimeZone;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::zones::{LOCAL, Zones};
use crate::dkron::types::Job;

/// A longer schedule is not evaluated. Listing every value of every field takes about 550 bytes.
const MAX_SCHEDULE_BYTES: usize = 1024;

const DAY_OF_MONTH: usize = 3;
const DAY_OF_WEEK: usize = 5;

#[derive(Clone, Debug)]
pub enum Schedule {
    Cron {
        cron: Box<Cron>,
        zone: TimeZone,
    },
    /// `@at` or `@after`.
    Once(Timestamp),
    /// `@every`. dkron counts the period from the start of its scheduler, so the schedule has no fixed due times.
    Every(SignedDuration),
    /// `@manually`.
    Never,
}

impl Schedule {
    /// The schedule by which dkron starts a job. It ignores the schedule of a child job.
    ///
    /// # Errors
    /// The same as for [`Self::parse`].
    pub fn of(job: &Job, zones: &Zones) -> Result<Self, String> {
        let schedule = if job.parent_job.is_empty() { &*job.schedule } else { "" };
        Self::parse(&job.name, schedule, &job.timezone, zones)
    }

    /// Parses a job's `schedule` and `timezone`.
    ///
    /// # Errors
    /// Returns the reason why the schedule cannot be evaluated.
    pub fn parse(job_name: &str, schedule: &str, timezone: &str, zones: &Zones) -> Result<Self, String> {
        let unsupported = || "dkron-ha cannot evaluate the schedule".to_owned();
        if schedule.len() > MAX_SCHEDULE_BYTES {
            return Err(unsupported());
        }
        if schedule.is_empty() || schedule == "@manually" {
            return Ok(Self::Never);
        }
        if let Some(arguments) = one_off_arguments(schedule) {
            let time = arguments.split_whitespace().next().and_then(|time| time.parse().ok());
            return time.map(Self::Once).ok_or_else(unsupported);
        }
        let schedule = replace_tildes(job_name, schedule);
        let Zoned { zone, expression } = Zoned::new(&schedule, timezone);
        if let Some(period) = every_period(expression.trim()) {
            return Ok(Self::Every(period));
        }
        let zone = zones.get(zone).ok_or("the time zone cannot be read from dkron's container")?;
        if has_partial_hour_shift(&zone) {
            return Err("dkron skips runs unpredictably in a time zone whose clocks change by half an hour".into());
        }
        let parser = CronParser::builder().seconds(Seconds::Required).year(Year::Disallowed).sloppy_ranges(true);
        let cron = parser.build().parse(&to_croner_syntax(expression.trim())).map_err(|_| unsupported())?;
        Ok(Self::Cron { cron: Box::new(cron), zone })
    }

    /// Returns the first due time after `after`. For `@every`, `after` must be the previous due time.
    pub fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Cron { cron, zone } => next_match(cron, zone, after),
            Self::Once(time) => Some(*time).filter(|time| *time > after),
            Self::Every(period) => after.checked_add(*period).ok(),
            Self::Never => None,
        }
    }

    /// Whether `time` is one of the schedule's fixed due times. An `@every` schedule has none.
    pub fn includes(&self, time: Timestamp) -> bool {
        self.has_fixed_times() && self.next_after(time - SignedDuration::from_nanos(1)) == Some(time)
    }

    pub fn has_fixed_times(&self) -> bool {
        matches!(self, Self::Cron { .. } | Self::Once(_))
    }
}

/// Whether a job with this `schedule` is due only once.
pub fn is_one_off(schedule: &str) -> bool {
    one_off_arguments(schedule).is_some()
}

fn one_off_arguments(schedule: &str) -> Option<&str> {
    schedule.strip_prefix("@at ").or_else(|| schedule.strip_prefix("@after "))
}

/// A schedule, divided into the name of its time zone and the rest.
pub struct Zoned<'a> {
    pub zone: &'a str,
    pub expression: &'a str,
}

impl<'a> Zoned<'a> {
    /// Takes a job's `schedule` and `timezone`.
    pub fn new(schedule: &'a str, timezone: &'a str) -> Self {
        let (zone, expression) = match strip_zone_prefix(schedule) {
            Some(rest) => rest.split_once(' ').unwrap_or((rest, "")),
            // dkron ignores the job's time zone for a descriptor such as `@daily`.
            None if schedule.starts_with('@') => (LOCAL, schedule),
            None => (timezone, schedule),
        };
        Self { zone: if zone == "Local" { LOCAL } else { zone }, expression }
    }
}

pub fn strip_zone_prefix(text: &str) -> Option<&str> {
    text.strip_prefix("CRON_TZ=").or_else(|| text.strip_prefix("TZ="))
}

/// dkron replaces `~` with a number that it derives from the job's name, to spread jobs over time. It takes the number's
/// range from the position among the parts between single spaces, so two spaces in a row shift the ranges.
pub fn replace_tildes(job_name: &str, schedule: &str) -> String {
    let hash: u64 = job_name.chars().map(u64::from).sum();
    let mut numbers = [hash % 60, hash % 60, hash % 24, hash % 28 + 1, hash % 12 + 1, hash % 7].into_iter();
    let replace = |part: &str| match strip_zone_prefix(part).is_none().then(|| numbers.next().unwrap_or(hash % 60)) {
        Some(number) if part.contains('~') => part.replace('~', &number.to_string()),
        _ => part.to_owned(),
    };
    schedule.split(' ').map(replace).collect::<Vec<_>>().join(" ")
}

/// Returns the period of an `@every` schedule, which dkron rounds down to whole seconds.
pub fn every_period(schedule: &str) -> Option<SignedDuration> {
    let period: SignedDuration = schedule.strip_prefix("@every ")?.parse().ok()?;
    Some(SignedDuration::from_secs(period.as_secs().max(1)))
}

/// Whether the zone's daylight saving changes the clocks by part of an hour, as on Lord Howe Island.
fn has_partial_hour_shift(zone: &TimeZone) -> bool {
    /// A time in the year 2100, by which only the zone's current rule applies.
    const FAR_FUTURE: Timestamp = Timestamp::constant(4_102_444_800, 0);
    let shift =
        zone.following(FAR_FUTURE).next().map(|next| next.offset().seconds() - zone.to_offset(FAR_FUTURE).seconds());
    shift.is_some_and(|seconds| seconds % 3600 != 0)
}

/// Finds the next second at which the wall clock of `zone` matches `cron`.
///
/// Each stretch with a constant UTC offset is searched separately. As in dkron, a time that daylight saving skips is
/// therefore never due, and a time that it repeats is due twice.
fn next_match(cron: &Cron, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let mut from = Timestamp::from_second(after.as_second() + 1).ok()?;
    loop {
        let offset = i64::from(zone.to_offset(from).seconds());
        let wall_clock = DateTime::from_timestamp(from.as_second() + offset, 0)?.naive_utc();
        let found = cron.find_next_occurrence(&wall_clock, true).ok()?;
        let due = Timestamp::from_second(found.and_utc().timestamp() - offset).ok()?;
        match zone.following(from).next().map(|transition| transition.timestamp()) {
            Some(transition) if transition <= due => from = transition,
            _ => return Some(due),
        }
    }
}

/// Rewrites a cron expression so that `croner` reads it as dkron does.
fn to_croner_syntax(expression: &str) -> String {
    let expression = match expression {
        "@yearly" | "@annually" => "0 0 0 1 1 *",
        "@monthly" => "0 0 0 1 * *",
        "@weekly" => "0 0 0 * * 0",
        "@daily" | "@midnight" => "0 0 0 * * *",
        "@hourly" => "0 0 * * * *",
        "@minutely" => "0 * * * * *",
        other => other,
    };
    let fields = expression.split_whitespace().enumerate().map(|(index, field)| {
        let field = field.replace('?', "*");
        let items = field.split(',').filter(|item| !item.is_empty());
        if items.clone().any(|item| item == "*" || item == "*/1") {
            return "*".to_owned();
        }
        items.map(|item| with_explicit_range(index, item)).collect::<Vec<_>>().join(",")
    });
    fields.collect::<Vec<_>>().join(" ")
}

/// Spells out the range of a step in a day field. In dkron, `*/2` restricts the field like a list of days does, and the
/// week ends with Saturday, whereas `croner` also counts Sunday as day 7.
fn with_explicit_range(field: usize, item: &str) -> String {
    match (field, item.split_once('/')) {
        (DAY_OF_MONTH, Some(("*", step))) => format!("1-31/{step}"),
        (DAY_OF_WEEK, Some(("*", step))) => format!("0-6/{step}"),
        (DAY_OF_WEEK, Some((first, step))) if !first.contains('-') => format!("{first}-6/{step}"),
        _ => item.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::iter::successors;

    use super::*;

    /// Returns the first three due times after `after`, in a container whose local zone is Asia/Tokyo.
    fn due_times(schedule: &str, timezone: &str, after: &str) -> String {
        let zones = Zones::BuiltIn { local: Zones::UTC.get("Asia/Tokyo") };
        let schedule = Schedule::parse("abc", schedule, timezone, &zones).unwrap();
        let times = successors(after.parse().ok(), |time| schedule.next_after(*time)).skip(1).take(3);
        times.map(|time| time.strftime("%d %H:%M:%S").to_string()).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn evaluates_dkron_syntax() {
        // 1 June 2026 is a Monday.
        let cases = [
            ("5/20 * * * * ?", "UTC", "01 00:00:05, 01 00:00:25, 01 00:00:45"),
            ("0 0 9 * * MON-FRI", "America/New_York", "01 13:00:00, 02 13:00:00, 03 13:00:00"),
            ("CRON_TZ=UTC 0 0 9 * * *", "America/New_York", "01 09:00:00, 02 09:00:00, 03 09:00:00"),
            ("0 0 0 * * *", "", "01 15:00:00, 02 15:00:00, 03 15:00:00"),
            ("@daily", "UTC", "01 15:00:00, 02 15:00:00, 03 15:00:00"),
            ("0 ~ ~ * * *", "UTC", "01 06:54:00, 02 06:54:00, 03 06:54:00"),
            ("TZ=UTC 0 ~ ~ * * *", "", "01 06:54:00, 02 06:54:00, 03 06:54:00"),
            ("0  ~ 1 * * *", "UTC", "01 01:06:00, 02 01:06:00, 03 01:06:00"),
            ("0 0 1 */10 * TUE", "UTC", "01 01:00:00, 02 01:00:00, 09 01:00:00"),
            ("0 0 1 * * 5/1", "UTC", "05 01:00:00, 06 01:00:00, 12 01:00:00"),
            ("@at 2026-06-02T10:00:00+02:00", "", "02 08:00:00"),
            ("@after 2026-06-02T10:00:00Z <PT1H", "", "02 10:00:00"),
            ("@every 1h30m", "", "01 01:30:00, 01 03:00:00, 01 04:30:00"),
            ("@manually", "", ""),
            ("0 0 0 30 2 *", "UTC", ""),
        ];
        for (schedule, timezone, expected) in cases {
            assert_eq!(due_times(schedule, timezone, "2026-06-01T00:00:00Z"), expected, "{schedule}");
        }
    }

    #[test]
    fn daylight_saving_skips_one_time_and_repeats_another() {
        let nightly = |after| due_times("0 30 2 * * *", "Europe/Berlin", after);
        assert_eq!(nightly("2026-03-28T00:00:00Z"), "28 01:30:00, 30 00:30:00, 31 00:30:00");
        assert_eq!(nightly("2026-10-24T12:00:00Z"), "25 00:30:00, 25 01:30:00, 26 01:30:00");
    }

    #[test]
    fn says_why_a_schedule_cannot_be_evaluated() {
        let error = |schedule, timezone| Schedule::parse("job", schedule, timezone, &Zones::default()).unwrap_err();
        assert!(error("0 0 0 * * *", "").contains("time zone cannot be read"));
        assert!(error("0 0 0 * * *", "Mars/Olympus").contains("time zone cannot be read"));
        assert!(error("0 0 0 * * *", "Australia/Lord_Howe").contains("half an hour"));
        for schedule in ["0 0 0 * *", "@at noon", "CRON_TZ=UTC", "* * * * * * * ~", "*/0 * * * * *"] {
            assert!(error(schedule, "UTC").contains("cannot evaluate"), "{schedule}");
        }
    }
}
