//! The log: time, level and one sentence a line, to stderr beside dkron's own lines. As text, or as JSON like that of `dkron-ha serve`.

use std::fmt::Display;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use time::OffsetDateTime;

static AS_JSON: AtomicBool = AtomicBool::new(false);

/// How much a line matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// It is as it should be.
    Info,
    /// A person may have to look.
    Warn,
}

/// From now on lines are JSON, or text.
pub fn set_json(json: bool) {
    AS_JSON.store(json, Ordering::Relaxed);
}

/// Tells that something is as it should be.
pub fn line(message: impl Display) {
    write(Level::Info, &message);
}

/// Tells something that a person may have to look at.
pub fn warn(message: impl Display) {
    write(Level::Warn, &message);
}

/// A stderr that nobody reads must not stop dkron, so errors go unheard.
fn write(level: Level, message: &dyn Display) {
    let text = text(OffsetDateTime::now_utc(), level, message, AS_JSON.load(Ordering::Relaxed));
    // One write keeps the line whole among those of dkron and of other threads.
    let _ = std::io::stderr().lock().write_all(text.as_bytes());
}

fn text(now: OffsetDateTime, level: Level, message: &dyn Display, as_json: bool) -> String {
    let ((year, month, day), (hour, minute, second, micros)) = (now.to_calendar_date(), now.time().as_hms_micro());
    let month = u8::from(month);
    let at = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{micros:06}Z");
    let level = if level == Level::Info { "INFO" } else { "WARN" };
    if as_json {
        let fields = json!({"message": message.to_string()});
        return format!("{}\n", json!({"timestamp": at, "level": level, "fields": fields, "target": "dkron-ha"}));
    }
    format!("{at}  {level} dkron-ha: {}\n", message.to_string().replace(['\n', '\r'], " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_time_level_and_sentence_as_text_and_as_json() {
        let now = OffsetDateTime::from_unix_timestamp_nanos(1_766_476_805_000_042_000).expect("a time");
        let plain = text(now, Level::Info, &"leader: \"a\"\nb", false);
        assert_eq!(plain, "2025-12-23T08:00:05.000042Z  INFO dkron-ha: leader: \"a\" b\n");
        let read: serde_json::Value = serde_json::from_str(&text(now, Level::Warn, &"a\nb", true)).expect("JSON");
        let expected = json!({"timestamp": "2025-12-23T08:00:05.000042Z", "level": "WARN",
            "fields": {"message": "a\nb"}, "target": "dkron-ha"});
        assert_eq!(read, expected);
    }
}
