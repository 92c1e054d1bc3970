//! Time zones. Like dkron, the fake has no database of its own, and reads the files of the system that it runs on.

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs};

use jiff::tz::TimeZone;

const ZONE_DIRECTORY: &str = "/usr/share/zoneinfo";

/// The zone of this process, from `TZ` or else from `/etc/localtime`. Go silently uses UTC if the file is missing.
pub fn local() -> TimeZone {
    static LOCAL: LazyLock<TimeZone> = LazyLock::new(|| {
        let name = env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
        read(name.strip_prefix(':').unwrap_or(&name)).unwrap_or(TimeZone::UTC)
    });
    LOCAL.clone()
}

/// The zone that a job names.
///
/// # Errors
/// Returns Go's message if the name is invalid or has no file.
pub fn load(name: &str) -> Result<TimeZone, String> {
    match name {
        "" | "UTC" => Ok(TimeZone::UTC),
        "Local" => Ok(local()),
        _ if name.starts_with('/') || name.contains("..") => Err("time: invalid location name".to_owned()),
        _ => read(name).ok_or_else(|| format!("unknown time zone {name}")),
    }
}

/// Reads a zone's file. `name` may also be an absolute path.
fn read(name: &str) -> Option<TimeZone> {
    TimeZone::tzif(name, &fs::read(Path::new(ZONE_DIRECTORY).join(name)).ok()?).ok()
}
