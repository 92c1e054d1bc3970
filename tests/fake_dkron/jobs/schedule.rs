//! Job schedules: six-field cron expressions, and descriptors such as `@every` and `@daily`. All times are in UTC.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::Timestamp;

use crate::settings;
use crate::time::{self, DateTime, NANOS_PER_SECOND, UnixNanos};

/// How far ahead to search for a time that matches a cron expression. The limit is four years, so that the search
/// includes a leap day.
const SEARCH_LIMIT_SECONDS: u64 = 4 * 366 * 86_400;

#[derive(Debug, Clone)]
pub enum Schedule {
    Never,
    At(UnixNanos),
    Every(Duration),
    Cron(Box<CronExpression>),
}

impl Schedule {
    /// Parses a job's schedule, which is a cron expression or a descriptor such as `@daily`.
    ///
    /// # Errors
    /// Returns a message for an invalid schedule. The short messages are the same as those of dkron's cron library.
    pub fn parse(text: &str) -> Result<Self, String> {
        let expanded = match text {
            "" => return Err("empty spec string".to_owned()),
            "@manually" => return Ok(Self::Never),
            "@minutely" => "0 * * * * *",
            "@hourly" => "0 0 * * * *",
            "@daily" | "@midnight" => "0 0 0 * * *",
            "@weekly" => "0 0 0 * * 0",
            "@monthly" => "0 0 0 1 * *",
            "@yearly" | "@annually" => "0 0 0 1 1 *",
            other => other,
        };
        if let Some(interval) = expanded.strip_prefix("@every ") {
            let interval =
                settings::parse_duration(interval).ok_or_else(|| format!("failed to parse duration {text}"))?;
            return Ok(Self::Every(interval));
        }
        if let Some(date) = expanded.strip_prefix("@at ") {
            let timestamp: Timestamp = date.parse().map_err(|_| format!("failed to parse date {text}"))?;
            return Ok(timestamp.as_nanosecond().try_into().map_or(Self::Never, Self::At));
        }
        if expanded.starts_with('@') {
            return Err(format!("unrecognized descriptor: {text}"));
        }
        Ok(Self::Cron(Box::new(CronExpression::parse(expanded)?)))
    }

    /// The first scheduled time after `from`, if there is one.
    pub fn next_after(&self, from: UnixNanos) -> Option<UnixNanos> {
        match self {
            Self::Never => None,
            Self::At(timestamp) => Some(*timestamp).filter(|timestamp| *timestamp > from),
            Self::Every(interval) => Some(time::add_whole_seconds(from, *interval)),
            Self::Cron(expression) => expression.next_after(from),
        }
    }
}

#[derive(Debug, Clone)]
pub struct CronExpression {
    seconds: CronField,
    minutes: CronField,
    hours: CronField,
    days: CronField,
    months: CronField,
    weekdays: CronField,
}

impl CronExpression {
    fn parse(text: &str) -> Result<Self, String> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [seconds, minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(format!("expected exactly 6 fields, found {}: [{}]", fields.len(), fields.join(" ")));
        };
        let parse_field = |field: &str, bounds| {
            CronField::parse(field, bounds).ok_or_else(|| format!("failed to parse field {field}"))
        };
        Ok(Self {
            seconds: parse_field(seconds, 0..=59)?,
            minutes: parse_field(minutes, 0..=59)?,
            hours: parse_field(hours, 0..=23)?,
            days: parse_field(days, 1..=31)?,
            months: parse_field(months, 1..=12)?,
            weekdays: parse_field(weekdays, 0..=6)?,
        })
    }

    /// If both the day of the month and the weekday are restricted, it is enough that one of them matches.
    fn matches_day(&self, date: &DateTime) -> bool {
        let day = self.days.matches(date.day);
        let weekday = self.weekdays.matches(date.weekday);
        if self.days.has_wildcard || self.weekdays.has_wildcard { day && weekday } else { day || weekday }
    }

    fn next_after(&self, from: UnixNanos) -> Option<UnixNanos> {
        let mut unix_seconds = from / NANOS_PER_SECOND + 1;
        let limit = unix_seconds + SEARCH_LIMIT_SECONDS;
        while unix_seconds < limit {
            let candidate = DateTime::from_unix_nanos(unix_seconds * NANOS_PER_SECOND);
            let date_matches = self.months.matches(candidate.month) && self.matches_day(&candidate);
            // If the candidate time does not match the cron expression, skip to the start of the next day, hour, minute
            // or second, depending on the largest unit that does not match.
            let seconds_to_skip = if !date_matches {
                86_400 - unix_seconds % 86_400
            } else if !self.hours.matches(candidate.hour) {
                3600 - unix_seconds % 3600
            } else if !self.minutes.matches(candidate.minute) {
                60 - unix_seconds % 60
            } else if !self.seconds.matches(candidate.second) {
                1
            } else {
                return Some(unix_seconds * NANOS_PER_SECOND);
            };
            unix_seconds += seconds_to_skip;
        }
        None
    }
}

/// One field of a cron expression.
#[derive(Debug, Clone)]
struct CronField {
    /// Whether the cron field matches each possible value. For example, index 5 of the minute field is true if minute 5
    /// matches.
    is_selected: Vec<bool>,
    /// Whether an item is `*` or `?` without a step greater than 1.
    has_wildcard: bool,
}

impl CronField {
    /// Parses a comma-separated list. Each item is `*`, `?`, `a` or `a-b`, optionally followed by a step `/n`.
    fn parse(text: &str, bounds: RangeInclusive<u64>) -> Option<Self> {
        let (min, max) = bounds.into_inner();
        let mut is_selected = vec![false; usize::try_from(max).ok()? + 1];
        let mut has_wildcard = false;
        for item in text.split(',') {
            let (range, step) = item.split_once('/').map_or((item, None), |(range, step)| (range, Some(step)));
            let (first, last) = match range.split_once('-') {
                _ if range == "*" || range == "?" => (min, max),
                Some((first, last)) => (first.parse().ok()?, last.parse().ok()?),
                // `a/n` means every nth value from `a` up to the maximum.
                None => (range.parse().ok()?, if step.is_some() { max } else { range.parse().ok()? }),
            };
            let step = step.map_or(Some(1), |step| step.parse().ok().filter(|step| *step > 0))?;
            if first < min || last > max || first > last {
                return None;
            }
            has_wildcard |= step == 1 && (range == "*" || range == "?");
            for value in (first..=last).step_by(step) {
                is_selected[usize::try_from(value).ok()?] = true;
            }
        }
        Some(Self { is_selected, has_wildcard })
    }

    fn matches(&self, value: u64) -> bool {
        self.is_selected[usize::try_from(value).unwrap_or(0)]
    }
}
