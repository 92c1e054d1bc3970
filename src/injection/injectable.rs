//! Checks for the mistakes that keep the pods of a StatefulSet from being injected: an unknown entry point, a name or
//! mount path that dkron-ha needs for itself, and for servers an invalid name or cluster size.
//!
//! The admission of a StatefulSet and that of its pods share these checks, so that they come to the same answer.

use super::analysis::identity;
use super::analysis::workload::Workload;
use super::container::entry_point;
use super::edit::volumes;
use super::verdict::Rejection;
use crate::common::config::options::{Options, Role};

impl Workload<'_> {
    /// Checks a pod template of the StatefulSet `set`, or a pod that has been created from one.
    pub(super) fn check_injectable(&self, set: &str, role: Role, defaults: &Options) -> Result<(), Rejection> {
        if !self.container.is_wrapped {
            entry_point::resolve(&self.container, &self.options)?;
            volumes::check_conflicts(self.spec(), &self.path.key("spec"), &self.container)?;
        }
        if role == Role::Server {
            identity::validate_server_name(set)?;
            self.size_sources(defaults, None)?;
        }
        Ok(())
    }
}
