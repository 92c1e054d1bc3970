//! Checks whether the servers of a StatefulSet are configured to join servers outside that StatefulSet.
//!
//! Such a StatefulSet must not be injected, because dkron-ha would bootstrap a second cluster next to the existing one.

use std::ops::ControlFlow::{Break, Continue};

use super::workload::Workload;
use crate::common::config::options::Role;
use crate::common::diagnostics;
use crate::common::dkron_args::{Joins, OwnNames, describe_join_target};
use crate::injection::verdict::{Flow, Verdict, Warning};

/// Returns `Break` with a verdict that skips injection if the servers are configured to join servers outside their
/// StatefulSet.
///
/// If the only join address is another Service in the namespace, that Service is assumed to select the StatefulSet's
/// own pods. The result is then `Continue` with a warning about that assumption.
pub fn check(workload: &Workload<'_>, own_names: &OwnNames<'_>) -> Flow<Option<Warning>> {
    if workload.role.value == Some(Role::Agent) {
        return Continue(None);
    }
    match own_names.judge(&workload.container.join_targets()) {
        Joins::OwnServers => Continue(None),
        Joins::UnknownService(address) => {
            let address = describe_join_target(address);
            let text =
                format!("assuming join target {address} selects these pods; all servers must be in one StatefulSet");
            Continue(Some(Warning::new(diagnostics::JOINS_OTHER_SERVERS, text)))
        }
        Joins::OtherServers(address) => {
            let address = describe_join_target(address);
            let text = format!("not injected: all servers must be in one StatefulSet, but this one joins {address}");
            Break(Verdict::skip_with_warning(diagnostics::JOINS_OTHER_SERVERS, text))
        }
    }
}
