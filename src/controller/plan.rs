//! What to apply, to delete and to say in one namespace. Pure.

mod rollouts;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource as _;
use serde_json::Value;

use super::cluster::{Cluster, clusters};
use super::difference::holds;
use super::rollout::Replace;
use super::world::{World, is_ours};
use super::{accounts, budget, jobs, services};
use crate::common::names::{label, object};
use crate::install;

/// Everything that is to be done, in this order.
#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    /// Objects as they are to be, for server-side apply.
    pub apply: Vec<Value>,
    /// The Secret for copies of jobs, to be made if it is missing: the controller may not look.
    pub secret: Option<Value>,
    /// Objects that are to go.
    pub delete: Vec<Value>,
    /// How far rollouts are, for annotations of their sets.
    pub progress: Vec<Progress>,
    /// Servers that are to go, and to come back with the new template.
    pub replace: Vec<Replace>,
    /// Time alone changes what is to be done.
    pub soon: bool,
    /// What people are told.
    pub say: Vec<Remark>,
}

/// What the annotation `dkron-ha.io/rollout-status` of a set is to say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Name of the set.
    pub set: String,
    /// Its uid.
    pub uid: String,
    /// The text; `None` takes the annotation away.
    pub status: Option<String>,
}

/// An Event. For one object, or pair of objects, there is one of each reason: what is written of the same reason soon after is
/// counted as the same.
#[derive(Clone, Debug, PartialEq)]
pub struct Remark {
    /// Whom it is about.
    pub about: ObjectReference,
    /// Whom else it is about.
    pub related: Option<ObjectReference>,
    /// Whether it is a warning.
    pub warning: bool,
    /// Its reason.
    pub reason: &'static str,
    /// What people read.
    pub note: String,
}

/// What a namespace needs: everything where it is opted in or dkron pods of ours live there, and nothing of ours afterwards.
pub fn plan(world: &World) -> Plan {
    let mut plan = Plan::default();
    if !world.opted_in && !world.is_inhabited() {
        plan.delete = world.there.iter().filter(|object| is_ours(object)).cloned().collect();
        return plan;
    }
    for object in accounts::objects(world) {
        plan.keep(world, object);
    }
    for cluster in &clusters(world) {
        let made = [
            plan.names(world, cluster),
            plan.keep(world, services::leader(&world.namespace, cluster)),
            plan.budget(world, cluster),
        ];
        let made: Vec<String> = made.into_iter().flatten().collect();
        if !made.is_empty() {
            let note = format!("made what was missing: {}", made.join(", "));
            plan.say.push(Remark::of(&cluster.regarding, false, "Created", note));
        }
    }
    plan.jobs(world);
    for set in &world.sets {
        plan.rollout(world, set);
    }
    for (set, why) in &world.unstamped {
        plan.say.push(Remark::of(&set.object_ref(&()), true, "NotInjected", why.clone()));
    }
    for (set, note) in accounts::replaced(world) {
        plan.say.push(Remark::of(&set.object_ref(&()), true, "AccountReplaced", note));
    }
    plan
}

impl Remark {
    fn of(about: &ObjectReference, warning: bool, reason: &'static str, note: String) -> Self {
        Self { about: about.clone(), related: None, warning, reason, note }
    }
}

impl Plan {
    /// Applies an object unless somebody else's has its name, or it is as it is to be. Gives back what it is called where there was
    /// none.
    fn keep(&mut self, world: &World, mut wanted: Value) -> Option<String> {
        let (kind, name) = (wanted["kind"].as_str()?, wanted["metadata"]["name"].as_str()?);
        let present = world.find(kind, name);
        let made = present.is_none().then(|| format!("{kind} {name}"));
        if present.is_some_and(|present| !is_ours(present)) {
            return None;
        }
        wanted["metadata"]["labels"][label::MANAGED_BY] = object::CONTROLLER.into();
        if present.is_none_or(|present| !holds(present, &wanted)) {
            self.apply.push(wanted);
        }
        made
    }

    /// The Service that gives the servers their names. Somebody's own is left alone; the wrappers also look at addresses.
    fn names(&mut self, world: &World, cluster: &Cluster) -> Option<String> {
        let theirs = world.find("Service", &cluster.service).filter(|service| !is_ours(service));
        let Some(theirs) = theirs else { return self.keep(world, services::peers(&world.namespace, cluster)) };
        let faults = services::faults(theirs, cluster).join("; ");
        if !faults.is_empty() {
            let note = format!("Service {}, which is to give the servers their names: {faults}", cluster.service);
            self.say.push(Remark::of(&cluster.regarding, true, "ServiceCannotWork", note));
        }
        None
    }

    /// The right to the copies of jobs, for as long as somebody needs it. The Secret has no owner, and is never deleted: it is for
    /// the day on which all else is gone.
    fn jobs(&mut self, world: &World) {
        let readers = jobs::readers(world);
        if readers.is_empty() {
            self.delete.extend(world.find("RoleBinding", object::JOBS).filter(|binding| is_ours(binding)).cloned());
        } else {
            self.keep(world, install::binding(object::JOBS, &world.namespace, readers));
            self.secret = Some(install::jobs_secret(&world.namespace));
        }
    }

    /// The budget, unless somebody's own is about the same pods.
    fn budget(&mut self, world: &World, cluster: &Cluster) -> Option<String> {
        let ours = world.find("PodDisruptionBudget", &cluster.name).filter(|budget| is_ours(budget));
        let others =
            world.there.iter().filter(|object| object["kind"] == "PodDisruptionBudget" && Some(*object) != ours);
        if others.filter(|other| budget::selects(other, &cluster.labels)).count() == 0 {
            return self.keep(world, budget::budget(&world.namespace, cluster));
        }
        self.delete.extend(ours.cloned());
        None
    }
}

#[cfg(test)]
mod tests;
