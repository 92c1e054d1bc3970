//! The annotation `stamp.dkron-ha.io/defaults`, which says with which defaults a pod template was first injected.
//!
//! | value | job backup by default | pods keep their quality of service class |
//! | --- | --- | --- |
//! | missing | none | no |
//! | 2 | yes | no |
//! | 3 | yes | yes |

/// The value for a newly injected pod template.
pub const CURRENT: &str = "3";

/// Whether the sidecar's requests and limits follow the class of a pod with this value. In older StatefulSets they do not,
/// because a ResourceQuota could then reject a pod that it admitted before the upgrade.
pub fn keeps_quality_of_service(version: Option<&str>) -> bool {
    version.and_then(|version| version.parse::<u32>().ok()) >= Some(3)
}
