//! The ID that a wrapper gives to a cluster when it bootstraps it.
//!
//! The ID is a version 7 UUID, which begins with the time of the bootstrap. The sidecar uses that time to
//! tell a new cluster from one that has been running for long. Earlier releases created version 4 UUIDs, without a time.

use std::time::Duration;

/// The position of the version digit in a UUID.
const VERSION_INDEX: usize = 14;

/// Builds a cluster ID from a random UUID and the time since the Unix epoch.
pub fn new(random_uuid: &str, unix_time: Duration) -> Option<String> {
    let millis = unix_time.as_millis();
    Some(format!("{:08x}-{:04x}-7{}", millis >> 16, millis & 0xffff, random_uuid.get(VERSION_INDEX + 1..)?))
}

/// Returns the ID with its time advanced by `delay`. An ID without a time is returned unchanged.
pub fn postpone(id: &str, delay: Duration) -> String {
    created_at(id).and_then(|time| new(id, time + delay)).unwrap_or_else(|| id.to_owned())
}

/// Returns the time since the Unix epoch that the ID contains, if it contains one.
pub fn created_at(id: &str) -> Option<Duration> {
    let (time, rest) = id.split_at_checked(VERSION_INDEX)?;
    let millis = u64::from_str_radix(&time.replace('-', ""), 16).ok()?;
    rest.starts_with('7').then(|| Duration::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_id_contains_a_time() {
        let random = "3f2a9c1e-5b7d-4e8f-9a0b-1c2d3e4f5a6b";
        let time = Duration::from_millis(0x0199_1234_00ab);
        let id = new(random, time).expect("an ID");
        assert_eq!(id, "01991234-00ab-7e8f-9a0b-1c2d3e4f5a6b");
        assert_eq!(created_at(&id), Some(time));
        assert_eq!(created_at(&postpone(&id, time)), Some(time * 2));
        for other in [random, "", "first", "a-name-of-size7"] {
            assert_eq!(created_at(other), None, "{other}");
        }
    }
}
