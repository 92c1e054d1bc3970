//! Job schedules: six-field cron expressions, and descriptors such as `@every` and `@daily`.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::zone;
use crate::settings;
use crate::time::{self, DateTime, NANOS_PER_SECOND, UnixNanos};

/// How far ahead to search for a time that matches a cron expression. The limit is four years, so that the search
/// includes a leap day.
const SEARCH_LIMIT_SECONDS: u64 = 4 * 366 * 86_400;

#[derive(Debug, Clone)]
pub enum Schedule {
    Never,
    At(UnixNanos),
    /// `@after`, which only dkron 4.1 has. It is due at `start`, and once more as soon as it is evaluated between
    /// `start` and `end`. So a job that runs on time runs twice, as it does in dkron.
    After {
        start: UnixNanos,
        end: UnixNanos,
    },
    Every(Duration),
    Cron(Box<CronExpression>),
}

impl Schedule {
    /// Parses a job's schedule, which is a cron expression or a descriptor such as `@daily`.
    ///
    /// # Errors
    /// Returns a message for an invalid schedule. The short messages are the same as those of dkron's cron library.
    pub fn parse(text: &str) -> Result<Self, String> {
        if let Some(date) = text.strip_prefix("@at ") {
            let timestamp: Timestamp = date.parse().map_err(|_| format!("failed to parse date {text}"))?;
            return Ok(timestamp.as_nanosecond().try_into().map_or(Self::Never, Self::At));
        }
        if let Some(arguments) = text.strip_prefix("@after ") {
            let expected = "@after <RFC3339 datetime> <ISO8601 duration>";
            return Self::parse_after(arguments)
                .ok_or_else(|| format!("@after requires format: {expected}, got: {text}"));
        }
        match text {
            "" => Err("empty spec string".to_owned()),
            "@manually" => Ok(Self::Never),
            "@minutely" => Self::parse_in_zone("0 * * * * *", zone::local()),
            _ => match strip_zone_key(text).and_then(|rest| rest.split_once(' ')) {
                Some((name, rest)) => {
                    let zone = zone::load(name).map_err(|error| format!("provided bad location {name}: {error}"))?;
                    Self::parse_in_zone(rest.trim(), zone)
                }
                None => Self::parse_in_zone(text, zone::local()),
            },
        }
    }

    /// Parses what may follow a time zone. That excludes the descriptors that dkron adds to its cron library.
    fn parse_in_zone(text: &str, zone: TimeZone) -> Result<Self, String> {
        if let Some(interval) = text.strip_prefix("@every ") {
            let interval =
                settings::parse_duration(interval).ok_or_else(|| format!("failed to parse duration {text}"))?;
            return Ok(Self::Every(interval));
        }
        let expanded = match text {
            "@hourly" => "0 0 * * * *",
            "@daily" | "@midnight" => "0 0 0 * * *",
            "@weekly" => "0 0 0 * * 0",
            "@monthly" => "0 0 0 1 * *",
            "@yearly" | "@annually" => "0 0 0 1 1 *",
            _ if text.starts_with('@') => return Err(format!("unrecognized descriptor: {text}")),
            _ => text,
        };
        Ok(Self::Cron(Box::new(CronExpression::parse(expanded, zone)?)))
    }

    /// Parses arguments such as `2030-01-02T03:04:05Z <P1DT2H`.
    fn parse_after(arguments: &str) -> Option<Self> {
        let (start, grace_period) = arguments.trim().split_once(' ')?;
        let start: UnixNanos = start.parse::<Timestamp>().ok()?.as_nanosecond().try_into().ok()?;
        let grace_period = grace_period.trim_start().strip_prefix("<P")?;
        let (days, clock) = grace_period.split_once('T').unwrap_or((grace_period, ""));
        let seconds = sum_units(days, [('Y', 365), ('M', 30), ('D', 1)])? * 86_400
            + sum_units(clock, [('H', 3600), ('M', 60), ('S', 1)])?;
        Some(Self::After { start, end: start.saturating_add(seconds.saturating_mul(NANOS_PER_SECOND)) })
    }

    /// The first scheduled time after `from`, if there is one.
    pub fn next_after(&mut self, from: UnixNanos) -> Option<UnixNanos> {
        match self {
            Self::Never => None,
            Self::At(timestamp) => Some(*timestamp).filter(|timestamp| *timestamp > from),
            Self::After { start, .. } if *start > from => Some(*start),
            Self::After { end, .. } => {
                let next = (from <= *end).then_some(from + 1);
                *self = Self::Never;
                next
            }
            Self::Every(interval) => Some(time::add_whole_seconds(from, *interval)),
            Self::Cron(expression) => expression.next_after(from),
        }
    }
}

/// Adds up one half of an ISO 8601 duration, such as `2H30M`.
fn sum_units(mut text: &str, units: [(char, u64); 3]) -> Option<u64> {
    let mut sum = 0;
    for (letter, factor) in units {
        if let Some((count, rest)) = text.split_once(letter) {
            sum += u64::from(count.parse::<u32>().ok()?) * factor;
            text = rest;
        }
    }
    text.is_empty().then_some(sum)
}

/// The rest of `text`, if it begins with `TZ=` or `CRON_TZ=`.
pub fn strip_zone_key(text: &str) -> Option<&str> {
    text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ="))
}

/// Replaces each `~` with a number that is derived from the job's name.
///
/// Like dkron, this takes the number's range from the position among the parts between single spaces. After two spaces,
/// every field therefore gets the range of the field that follows it.
pub fn replace_tildes(text: &str, job_name: &str) -> String {
    if text.split(' ').any(|part| part.starts_with('@')) {
        return text.to_owned();
    }
    let hash: u32 = job_name.chars().map(u32::from).sum();
    let mut values = [hash % 60, hash % 60, hash % 24, hash % 28 + 1, hash % 12 + 1, hash % 7].into_iter();
    let parts = text.split(' ').map(|part| match strip_zone_key(part) {
        Some(_) => part.to_owned(),
        None => part.replace('~', &values.next().unwrap_or(hash % 60).to_string()),
    });
    parts.collect::<Vec<_>>().join(" ")
}

#[derive(Debug, Clone)]
pub struct CronExpression {
    zone: TimeZone,
    seconds: CronField,
    minutes: CronField,
    hours: CronField,
    days: CronField,
    months: CronField,
    weekdays: CronField,
}

impl CronExpression {
    fn parse(text: &str, zone: TimeZone) -> Result<Self, String> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [seconds, minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(format!("expected exactly 6 fields, found {}: [{}]", fields.len(), fields.join(" ")));
        };
        let parse_field = |field: &str, bounds| {
            CronField::parse(field, bounds).ok_or_else(|| format!("failed to parse field {field}"))
        };
        Ok(Self {
            zone,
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
        let mut start = from / NANOS_PER_SECOND + 1;
        let limit = start + SEARCH_LIMIT_SECONDS;
        // Search the periods between the zone's clock changes one by one, because each has a fixed offset.
        while start < limit {
            let timestamp = Timestamp::from_second(start.try_into().ok()?).ok()?;
            let offset = i64::from(self.zone.to_offset(timestamp).seconds());
            let change = self.zone.following(timestamp).next();
            let end = change.map_or(limit, |change| change.timestamp().as_second().unsigned_abs().min(limit));
            let on_local_clock = start.saturating_add_signed(offset)..end.saturating_add_signed(offset);
            if let Some(found) = self.first_match(on_local_clock) {
                return Some(found.saturating_add_signed(-offset) * NANOS_PER_SECOND);
            }
            start = end;
        }
        None
    }

    /// The first matching time in `range`. Both are in seconds since 1970 on the zone's clock.
    fn first_match(&self, range: Range<u64>) -> Option<u64> {
        let mut local_seconds = range.start;
        while local_seconds < range.end {
            let candidate = DateTime::from_unix_nanos(local_seconds * NANOS_PER_SECOND);
            let date_matches = self.months.matches(candidate.month) && self.matches_day(&candidate);
            // If the candidate time does not match the cron expression, skip to the start of the next day, hour, minute
            // or second, depending on the largest unit that does not match.
            let seconds_to_skip = if !date_matches {
                86_400 - local_seconds % 86_400
            } else if !self.hours.matches(candidate.hour) {
                3600 - local_seconds % 3600
            } else if !self.minutes.matches(candidate.minute) {
                60 - local_seconds % 60
            } else if !self.seconds.matches(candidate.second) {
                1
            } else {
                return Some(local_seconds);
            };
            local_seconds += seconds_to_skip;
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
