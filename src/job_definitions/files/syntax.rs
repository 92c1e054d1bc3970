//! Tells whether dkron accepts a schedule, a time, a duration or a memory limit. Does no I/O.
//!
//! Rust's libraries for these read more forms than Go's do, so they cannot decide that. A conformance test compares
//! this module with real dkron. The entry points are [`find_schedule_mistake`], [`is_time`], [`is_duration`] and
//! [`is_memory_limit`].

use std::ops::RangeInclusive;

use k8s_openapi::jiff::civil::DateTime;

use crate::job_runs::schedule::{replace_tildes, strip_zone_prefix};

const DESCRIPTORS: [&str; 7] = ["@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"];

/// One field of a cron expression.
struct Field {
    range: RangeInclusive<i64>,
    /// The names of the values, from the lowest.
    names: &'static [&'static str],
}

/// The second, minute, hour, day of the month, month and day of the week.
const FIELDS: [Field; 6] = [
    Field { range: 0..=59, names: &[] },
    Field { range: 0..=59, names: &[] },
    Field { range: 0..=23, names: &[] },
    Field { range: 1..=31, names: &[] },
    Field {
        range: 1..=12,
        names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
    },
    Field { range: 0..=6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];

impl Field {
    /// Whether `text` is a list of at least one valid item, such as `1,10-20/5`.
    fn accepts(&self, text: &str) -> bool {
        let mut items = text.split(',').filter(|item| !item.is_empty()).peekable();
        items.peek().is_some() && items.all(|item| self.accepts_item(item))
    }

    /// An item is `*`, `?`, a value or an ascending range, and may be followed by `/step`.
    fn accepts_item(&self, item: &str) -> bool {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let is_ascending = self.value(first).zip(self.value(last)).is_some_and(|(first, last)| first <= last);
        (first == "*" || first == "?" || is_ascending) && step.parse::<i64>().is_ok_and(|step| step > 0)
    }

    /// Reads a name such as `jan`, or a number within the field's range.
    fn value(&self, text: &str) -> Option<i64> {
        let named = self.range.clone().zip(self.names).find(|(_, name)| name.eq_ignore_ascii_case(text));
        let number = || text.parse().ok().filter(|number| self.range.contains(number) && !text.contains('-'));
        named.map(|(value, _)| value).or_else(number)
    }
}

/// The time zone that a schedule names in its prefix.
pub fn zone_of(schedule: &str) -> Option<&str> {
    strip_zone_prefix(schedule)?.split(' ').next()
}

/// Why dkron would reject a schedule, with the fix. Its [time zone](zone_of) is not checked.
pub fn find_schedule_mistake(job_name: &str, schedule: &str) -> Option<&'static str> {
    const ONE_OFF: &str =
        "its schedule is invalid; write `@at 2030-01-31T09:00:00Z` or `@after 2030-01-31T09:00:00Z <PT2H`";
    if schedule == "@manually" || schedule == "@minutely" {
        return None;
    }
    if let Some(time) = schedule.strip_prefix("@at ") {
        return (!is_time(time)).then_some(ONE_OFF);
    }
    if let Some(arguments) = schedule.strip_prefix("@after ") {
        let is_valid = match arguments.split_whitespace().collect::<Vec<_>>()[..] {
            [time, period] => is_time(time) && period.strip_prefix("<P").is_some_and(is_iso_period),
            _ => false,
        };
        return (!is_valid).then_some(ONE_OFF);
    }
    let schedule = if schedule.contains('@') { schedule.into() } else { replace_tildes(job_name, schedule) };
    let expression = match strip_zone_prefix(&schedule) {
        Some(rest) => rest.split_once(' ').unwrap_or_default().1.trim(),
        None => &schedule,
    };
    let fields: Vec<_> = expression.split_whitespace().collect();
    if let Some(period) = expression.strip_prefix("@every ") {
        (!is_duration(period)).then_some("its period is invalid; use h, m and s without spaces, as in `@every 1h30m`")
    } else if expression.starts_with('@') {
        (!DESCRIPTORS.contains(&expression))
            .then_some("its schedule is invalid; write a descriptor such as @daily in lower case, without spaces")
    } else if fields.len() == 5 {
        Some("its schedule has five fields, and dkron needs six, with seconds first")
    } else {
        let is_valid = fields.len() == FIELDS.len() && FIELDS.iter().zip(fields).all(|(field, it)| field.accepts(it));
        (!is_valid).then_some(
            "its schedule is invalid; write six fields as in `0 30 9 * * 1-5`, with Sunday as 0 and never at the end \
             of a range, and no L, W or #",
        )
    }
}

/// Whether `text` is a time in the format of RFC 3339.
pub fn is_time(text: &str) -> bool {
    // The parts are a local time such as `2030-01-31T09:00:00`, a fraction such as `.5`, and an offset such as
    // `+01:00`.
    let Some((local, rest)) = text.split_at_checked("2030-01-31T09:00:00".len()) else { return false };
    let (fraction, offset) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(0));
    let is_fraction = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let is_offset = |clock: &str| has_shape(clock, "99:99") && &clock[..2] < "24" && &clock[3..] < "60";
    // jiff accepts a leap second, but Go does not.
    let is_leap_second = local.ends_with("60");
    let has_valid_local =
        has_shape(local, "9999-99-99T99:99:99") && !is_leap_second && local.parse::<DateTime>().is_ok();
    let has_valid_fraction = fraction.is_empty() || fraction.strip_prefix(['.', ',']).is_some_and(is_fraction);
    let has_valid_offset = offset == "Z" || offset.strip_prefix(['+', '-']).is_some_and(is_offset);
    has_valid_local && has_valid_fraction && has_valid_offset
}

/// Whether `text` equals `shape`, in which a `9` stands for any digit.
fn has_shape(text: &str, shape: &str) -> bool {
    let fits = |(byte, wanted): (u8, u8)| if wanted == b'9' { byte.is_ascii_digit() } else { byte == wanted };
    text.len() == shape.len() && text.bytes().zip(shape.bytes()).all(fits)
}

/// A number and the letters after it.
struct Amount<'a> {
    number: f64,
    unit: &'a str,
}

/// Splits a text such as `1h30m`.
fn amounts(mut text: &str) -> Option<Vec<Amount<'_>>> {
    let is_numeric = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut amounts = Vec::new();
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(|letter| !is_numeric(letter)).unwrap_or(text.len()));
        let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        amounts.push(Amount { number: number.parse().ok()?, unit });
        text = rest;
    }
    Some(amounts)
}

/// Go keeps a duration's nanoseconds, and a limit's bytes, in an `int64`.
const INT64_END: f64 = 9_223_372_036_854_775_808.0;

/// Whether Go's `time.ParseDuration` accepts `text`.
pub fn is_duration(text: &str) -> bool {
    let nanoseconds = |Amount { number, unit }| match unit {
        "ns" => Some(number),
        "us" | "\u{b5}s" | "\u{3bc}s" => Some(number * 1e3),
        "ms" => Some(number * 1e6),
        "s" => Some(number * 1e9),
        "m" => Some(number * 60e9),
        "h" => Some(number * 3600e9),
        _ => None,
    };
    let text = text.strip_prefix(['+', '-']).unwrap_or(text);
    let total = amounts(text).and_then(|amounts| amounts.into_iter().map(nanoseconds).sum::<Option<f64>>());
    text == "0" || (!text.is_empty() && total.is_some_and(|total| total < INT64_END))
}

/// Whether `text` is what follows the `P` of a period in ISO 8601, without weeks, and is not zero.
fn is_iso_period(text: &str) -> bool {
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let Some(date_sum) = sum_of_period_part(date, ["Y", "M", "D"]) else { return false };
    let Some(time_sum) = sum_of_period_part(time, ["H", "M", "S"]) else { return false };
    date_sum + time_sum > 0.0
}

/// Adds up the numbers in a text such as `2H30M`. Returns `None` unless it uses the `units` in their order, each at
/// most once, and only its seconds have a fraction.
fn sum_of_period_part(part: &str, units: [&str; 3]) -> Option<f64> {
    let mut remaining_units = units.into_iter();
    let mut sum = 0.0;
    for Amount { number, unit } in amounts(part)? {
        // `any` consumes the units up to the one that matches.
        let is_in_order = remaining_units.any(|remaining| remaining == unit);
        let has_valid_number = unit == "S" || number.fract() == 0.0;
        if !is_in_order || !has_valid_number {
            return None;
        }
        sum += number;
    }
    Some(sum)
}

/// Whether `text` is a `mem_limit` of the shell executor.
pub fn is_memory_limit(text: &str) -> bool {
    if let Ok(bytes) = text.parse::<i64>() {
        return bytes > 0;
    }
    let text = text.trim().to_uppercase();
    let Some(parts) = amounts(&text) else { return false };
    let [Amount { number, unit }] = parts[..] else { return false };
    let power = match unit {
        "" | "B" | "BYTES" => 0,
        "K" | "KB" => 1,
        "M" | "MB" => 2,
        "G" | "GB" => 3,
        "T" | "TB" => 4,
        _ => return false,
    };
    (1.0..INT64_END).contains(&(number * 1024_f64.powi(power)))
}
