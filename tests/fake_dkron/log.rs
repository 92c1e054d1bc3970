//! Writes log lines in dkron's format: `time=… level=… msg=… key=value`.

use super::time::{self, NANOS_PER_SECOND};

const LEVELS: [&str; 5] = ["info", "warning", "error", "fatal", "panic"];

/// Logs to stderr, and adds the `node` field to every line that does not have one.
#[derive(Clone)]
pub struct Logger {
    node_name: String,
    /// The index of the least severe level that is logged.
    min_level: usize,
}

impl Logger {
    pub fn new(node_name: &str, level: &str) -> Self {
        let level = if level.eq_ignore_ascii_case("warn") { "warning" } else { level };
        let min_level = LEVELS.iter().position(|name| name.eq_ignore_ascii_case(level)).unwrap_or(0);
        Self { node_name: node_name.to_owned(), min_level }
    }

    pub fn info(&self, message: &str, fields: &[(&str, &str)]) {
        self.write("info", message, fields);
    }

    pub fn warning(&self, message: &str, fields: &[(&str, &str)]) {
        self.write("warning", message, fields);
    }

    pub fn error(&self, message: &str, fields: &[(&str, &str)]) {
        self.write("error", message, fields);
    }

    /// Logs the message and exits. As with dkron, the plugin processes keep running.
    pub fn fatal(&self, message: &str, fields: &[(&str, &str)]) -> ! {
        self.write("fatal", message, fields);
        std::process::exit(1)
    }

    fn write(&self, level: &str, message: &str, fields: &[(&str, &str)]) {
        if LEVELS[..self.min_level].contains(&level) {
            return;
        }
        let mut fields = fields.to_vec();
        if fields.iter().all(|(key, _)| *key != "node") {
            fields.push(("node", &self.node_name));
        }
        fields.sort_unstable();
        // One write, as in dkron, so that the lines of two processes do not mix.
        eprint!("{}", format_line(level, message, &fields) + "\n");
    }
}

/// Formats one log line, with the current time in whole seconds. Values with special characters are quoted.
pub fn format_line(level: &str, message: &str, fields: &[(&str, &str)]) -> String {
    let timestamp = time::now() / NANOS_PER_SECOND * NANOS_PER_SECOND;
    let format_field = |(key, value): &(&str, &str)| {
        let is_simple = value.chars().all(|c| c.is_ascii_alphanumeric() || "-._/@^+".contains(c));
        if is_simple { format!(" {key}={value}") } else { format!(" {key}={value:?}") }
    };
    let fields: String = fields.iter().map(format_field).collect();
    format!("time=\"{}\" level={level} msg={message:?}{fields}", time::format_rfc3339(timestamp))
}
