//! The annotation `stamp.dkron-ha.io/defaults`, which says with which defaults a pod template was first injected.
//!
//! | value | job backup by default | pods keep their quality of service class |
//! | --- | --- | --- |
//! | missing | none | no |
//! | 2 | unless jobs can read the ServiceAccount's token | no |
//! | 3 | also then, if the backup shows the jobs nothing that dkron's API does not | yes |

/// The value for a newly injected pod template.
pub const CURRENT: &str = "3";

/// Whether a pod template with this value may get access to the backup without an opt-in, although its jobs can read the
/// token. Older templates may not, so that an upgrade widens no permissions.
pub fn allows_shared_token(version: Option<&str>) -> bool {
    parse(version) >= Some(3)
}

/// Whether the sidecar's requests and limits follow the class of a pod with this value. In older StatefulSets they do not,
/// because a ResourceQuota could then reject a pod that it admitted before the upgrade.
pub fn keeps_quality_of_service(version: Option<&str>) -> bool {
    parse(version) >= Some(3)
}

fn parse(version: Option<&str>) -> Option<u32> {
    version?.parse().ok()
}
