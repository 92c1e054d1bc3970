//! The wrapper's log, which shares stderr with dkron's. Each line has a timestamp, a level and a message, either as
//! text or in the JSON format of `dkron-ha serve`.

use std::fmt::Display;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use time::OffsetDateTime;

static USE_JSON: AtomicBool = AtomicBool::new(false);

/// Selects JSON or text for all later lines.
pub fn set_json(json: bool) {
    USE_JSON.store(json, Ordering::Relaxed);
}

pub fn info(message: impl Display) {
    write("INFO", &message);
}

/// Logs something that may need an operator's attention.
pub fn warn(message: impl Display) {
    write("WARN", &message);
}

fn write(level: &str, message: &dyn Display) {
    let line = format_line(OffsetDateTime::now_utc(), level, message, USE_JSON.load(Ordering::Relaxed));
    // A single write keeps the line from interleaving with output from dkron or other threads. Errors are ignored,
    // because a closed stderr must not stop dkron.
    let _ = std::io::stderr().lock().write_all(line.as_bytes());
}

fn format_line(now: OffsetDateTime, level: &str, message: &dyn Display, as_json: bool) -> String {
    let (year, month, day) = now.to_calendar_date();
    let (hour, minute, second, micros) = now.time().as_hms_micro();
    let month = u8::from(month);
    let timestamp = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{micros:06}Z");
    if as_json {
        let fields = json!({"message": message.to_string()});
        let line = json!({"timestamp": timestamp, "level": level, "fields": fields, "target": "dkron-ha"});
        return format!("{line}\n");
    }
    format!("{timestamp}  {level} dkron-ha: {}\n", message.to_string().replace(['\n', '\r'], " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_timestamp_level_and_message_as_text_and_json() {
        let now = OffsetDateTime::from_unix_timestamp_nanos(1_766_476_805_000_042_000).expect("a valid timestamp");
        let text = format_line(now, "INFO", &"leader: \"a\"\nb", false);
        assert_eq!(text, "2025-12-23T08:00:05.000042Z  INFO dkron-ha: leader: \"a\" b\n");

        let json_line = format_line(now, "WARN", &"a\nb", true);
        let parsed: serde_json::Value = serde_json::from_str(&json_line).expect("valid JSON");
        let expected = json!({"timestamp": "2025-12-23T08:00:05.000042Z", "level": "WARN",
            "fields": {"message": "a\nb"}, "target": "dkron-ha"});
        assert_eq!(parsed, expected);
    }
}
