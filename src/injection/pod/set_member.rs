//! Decides whether the pod of a StatefulSet is injected, and with which role.
//!
//! A *revision* is one version of the StatefulSet's pod template, and all pods of one revision must get the same
//! answer.
//!
//! - A pod of the newest revision gets the answer for that template, because another webhook may have changed the pod.
//! - Any other pod is judged by its own manifest. An older revision may date from before the namespace opted in, so
//!   that the webhook has never checked it. A mistake in it leaves the pod uninjected, because a rejection would keep
//!   the pod from being created again.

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
    /// Decides on a pod of the StatefulSet `set`. `analysis` is the result of [`Workload::analyze`] for that pod.
    ///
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
        let known = find_known_set(engine, request, set);
        let ordinals = known.as_ref().map(|known| known.ordinals.clone());
        let revision = metadata.labels.get(label::REVISION);
        let is_newest_revision =
            known.as_ref().is_some_and(|known| revision.is_none() || revision == known.newest_revision.as_deref());
        // This is `None` if the StatefulSet is unknown, or if its newest template is not injected.
        let template_role = known.as_ref().and_then(|known| known.role);
        if is_newest_revision && let Some(role) = template_role {
            return Continue((analysis?, Self { role, ordinals }));
        }

        // The pod's own checks run even if its template is not injected, because they can give a more specific reason.
        let Continue(workload) = analysis else { return Break(skip_as_not_injected(namespace)) };
        let subdomain = workload.spec().subdomain.non_empty_string();
        let service = subdomain.as_deref().unwrap_or(set);
        let labels = Some(metadata.labels.iter().collect());
        join_targets::check(&workload, &OwnNames { set, service, namespace, labels })?;
        let role = workload.role.value.or(template_role).unwrap_or(Role::Server);
        if let Some(known) = &known {
            // A revision that the status does not name yet is taken for the newest one, which has passed the checks.
            let has_checked_template = template_role.is_some() && revision != known.current_revision.as_deref();
            let is_injectable =
                has_checked_template || workload.check_injectable(set, role, &engine.settings.options).is_ok();
            // A pod of the newest revision only gets here if that template is not injected.
            if known.has_opted_out || is_newest_revision || !is_injectable {
                return Break(skip_as_not_injected(namespace));
            }
        }
        Continue((workload, Self { role, ordinals }))
    }
}

/// Looks up the StatefulSet `set`, which is creating the pod of `request`.
fn find_known_set(engine: &Engine, request: &Request<'_>, set: &str) -> Option<KnownSet> {
    let metadata = &request.object.metadata;
    let owner = metadata.owner_references.iter().find(|owner| *owner.name == *set);
    let (_, ordinal) = split_ordinal(&metadata.name);
    let member = SetMember { set, set_uid: owner.map(|owner| &*owner.uid), ordinal };
    engine.clusters.find_set(request.namespace, &member)
}

fn skip_as_not_injected(namespace: &str) -> Verdict {
    let text =
        format!("this pod's StatefulSet has opted out, or cannot be injected; see dkron-ha check -n {namespace}");
    Verdict::skip_with_warning(diagnostics::STATEFUL_SET_NOT_INJECTED, text)
}

/// Returns the patch that exempts a skipped pod from the *guard*, the admission policy that rejects uninjected servers.
///
/// Returns `None` unless `code` is a reason that depends on the pod's StatefulSet. The guard sees only the pod, and
/// cannot find those reasons itself.
pub fn exemption(pod: &Object<'_>, code: Code) -> Option<Patch> {
    if ![diagnostics::STATEFUL_SET_NOT_INJECTED, diagnostics::JOINS_OTHER_SERVERS].contains(&code) {
        return None;
    }
    let mut edit = Edit::default();
    let code = code.to_string();
    let entry = [(annotation::SKIPPED, &*code)];
    edit.merge_map(&pod.metadata.annotations, &Pointer::new("/metadata"), "annotations", &entry);
    Some(edit.into_patch())
}
