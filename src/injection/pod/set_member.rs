//! Decides whether the pod of a StatefulSet is injected. All pods of one revision must get the same answer, and a mistake
//! in a template from before the opt-in must not keep a pod from being created again.

use std::ops::ControlFlow::{Break, Continue};
use std::ops::Range;

use crate::common::config::options::Role;
use crate::common::diagnostics::{self, Code};
use crate::common::dkron_args::OwnNames;
use crate::common::names::{annotation, label};
use crate::injection::analysis::identity::split_ordinal;
use crate::injection::analysis::join_targets;
use crate::injection::analysis::workload::Workload;
use crate::injection::edit::Edit;
use crate::injection::json::{Patch, Pointer};
use crate::injection::verdict::{Decision, Flow, Verdict};
use crate::injection::{Engine, KnownSet, Object, Request, SetMember};

/// What a StatefulSet decides about its pod.
pub struct Membership {
    pub role: Role,
    /// `None` if the webhook does not know the StatefulSet.
    pub ordinals: Option<Range<u32>>,
}

impl Membership {
    /// Returns `Break` with the most specific reason if the pod is not injected.
    pub fn find<'a>(
        engine: &Engine,
        request: &Request<'_>,
        set: &str,
        analysis: Flow<Workload<'a>>,
    ) -> Flow<(Workload<'a>, Self)> {
        let analysis = match analysis {
            Break(verdict) if matches!(verdict.decision, Decision::Skip(_)) => return Break(verdict),
            analysis => analysis,
        };
        let (namespace, metadata) = (request.namespace, &request.object.metadata);
        let owner = metadata.owner_references.iter().find(|owner| *owner.name == *set);
        let member = SetMember { set, set_uid: owner.map(|it| &*it.uid), ordinal: split_ordinal(&metadata.name).1 };
        let known = engine.clusters.find_set(namespace, &member);
        let ordinals = known.as_ref().map(|known| known.ordinals.clone());
        let revision = metadata.labels.get(label::REVISION);
        // Another webhook may have changed the pod, so the template decides wherever it is known.
        let is_newest = |known: &&KnownSet| revision.is_none() || revision == known.newest_revision.as_deref();
        let newest = known.as_ref().filter(is_newest);
        if let Some(role) = newest.and_then(|known| known.role) {
            return Continue((analysis?, Self { role, ordinals }));
        }
        let text =
            format!("this pod's StatefulSet has opted out, or cannot be injected; see dkron-ha check -n {namespace}");
        let skip = || Break(Verdict::skip_with_warning(diagnostics::STATEFUL_SET_NOT_INJECTED, text));
        let Continue(workload) = analysis else { return skip() };
        let service = workload.spec().subdomain.non_empty_string();
        let (service, labels) = (service.as_deref().unwrap_or(set), Some(metadata.labels.iter().collect()));
        join_targets::check(&workload, &OwnNames { set, service, namespace, labels })?;
        let role = workload.role.value.or(known.as_ref().and_then(|known| known.role)).unwrap_or(Role::Server);
        if let Some(known) = &known {
            // A revision that the status does not name yet is the newest one, so a mistake is not from before the opt-in.
            let is_vouched_for = known.role.is_some() && revision != known.current_revision.as_deref();
            let is_injectable =
                is_vouched_for || workload.check_injectable(set, role, &engine.settings.options).is_ok();
            if known.has_opted_out || newest.is_some() || !is_injectable {
                return skip();
            }
        }
        Continue((workload, Self { role, ordinals }))
    }
}

/// Returns the patch that tells the guard that the webhook has seen this pod, if `code` is one of the reasons above. The
/// guard sees only the pod, and cannot find those reasons itself.
pub fn exemption(pod: &Object<'_>, code: Code) -> Option<Patch> {
    [diagnostics::STATEFUL_SET_NOT_INJECTED, diagnostics::JOINS_OTHER_SERVERS].contains(&code).then(|| {
        let mut edit = Edit::default();
        let code = code.to_string();
        let entry = [(annotation::SKIPPED, &*code)];
        edit.merge_map(&pod.metadata.annotations, &Pointer::new("/metadata"), "annotations", &entry);
        edit.into_patch()
    })
}
