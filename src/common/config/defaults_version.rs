//! The annotation `stamp.dkron-ha.io/defaults`, which says with which defaults a pod template was first injected.
//!
//! | value | job backup by default |
//! | --- | --- |
//! | missing | none |
//! | 2 | unless jobs can read the ServiceAccount's token |
//! | 3 | also then, if the backup shows the jobs nothing that dkron's API does not |

/// The value for a newly injected pod template.
pub const CURRENT: &str = "3";

/// Whether a pod template with this value may get access to the backup without an opt-in, although its jobs can read the
/// token. Older templates may not, so that an upgrade widens no permissions.
pub fn allows_shared_token(version: Option<&str>) -> bool {
    version.and_then(|version| version.parse::<u32>().ok()) >= Some(3)
}
