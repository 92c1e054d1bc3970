//! The Pod pass: everything that makes dkron highly available.

use super::containers::{FIELDS, Injected, changed};
use super::edit::Edit;
use super::identity::{self, Identity, Owner};
use super::joining::{Belonging, belonging};
use super::object::is_injected;
use super::others::{Own, joins_own};
use super::probes::Asks;
use super::program::{Program, program};
use super::role;
use super::stateful_set::{grace, raise_grace, same_service};
use super::verdict::{Decision, Outcome, Rejection, Verdict, Warning};
use super::warnings::Part;
use super::workload::Workload;
use super::{Engine, Request, account, labels, opted, volumes};
use crate::common::config::options::{JobsCopy, Role, SidecarMode, Storage, is_name};
use crate::common::diagnostics;
use crate::common::names::{annotation, env, injected, label, path, port};
use crate::injection::json::{Pointer, escaped, quoted};

/// The pod under review.
struct Pod<'r, 'n> {
    engine: &'r Engine,
    request: &'r Request<'n>,
    workload: Workload<'n>,
    owner: Owner,
    /// It was injected already: names are ours, and what is there stays as it is.
    again: bool,
    /// What a person has to hear first.
    warnings: Vec<Warning>,
}

/// Decides about a Pod.
///
/// # Errors
/// The verdict of a pod that is not injected.
pub fn pod(engine: &Engine, request: &Request<'_>) -> Outcome<Verdict> {
    let meta = &request.object.metadata;
    if opted(&meta.labels) == Some(false) || meta.annotations.get(annotation::MIRROR_POD).is_some() {
        return Ok(Verdict::skip());
    }
    let owner = Owner::of(meta);
    let lasting = owner.is_lasting() || owner == Owner::None && is_numbered(&meta.name);
    let view = (opted(&meta.labels) == Some(true), lasting);
    let namespace = request.namespace;
    let workload = Workload::understand(request.object, Pointer::root(), namespace, &engine.settings.options, view);
    if let Owner::StatefulSet(set) = &owner
        && !is_injected(meta)
    {
        return of_plain_set(workload, set, namespace);
    }
    let mut workload = workload?;
    // Only now: a stray annotation of another workload is not ours to refuse. Nor are those of a set's pod: the set was
    // accepted with them, perhaps by a newer version, and a refusal would stop its restarts.
    let mut warnings = Vec::new();
    match (workload.annotations.fault.take(), &owner) {
        (None, _) => {}
        (Some(fault), Owner::StatefulSet(_)) => {
            let text = format!("{} is left out: {}", fault.path.for_people(), fault.problem);
            warnings.push(Warning::new(diagnostics::ANNOTATION_UNREAD, text));
        }
        (Some(fault), _) => return Err(fault.into()),
    }
    if owner == Owner::None {
        labels::speak(&meta.labels, &Pointer::of("/metadata/labels"))?;
        workload.resources_fit()?;
    }
    let again = workload.container.wrapped && meta.annotations.get(annotation::STATUS).is_some();
    if again && let Some(written) = role::written(&workload.container) {
        workload.role = written;
    }
    let pod = Pod { engine, request, workload, owner, again, warnings };
    match pod.server_of()? {
        Some(identity) => Ok(pod.server(&identity)?),
        None => pod.agent(),
    }
}

/// A pod of a set that was never injected, with the reason for that. Whatever may be wrong with it is said when its set is stamped, not when
/// a pod restarts.
fn of_plain_set(workload: Outcome<Workload<'_>>, set: &str, namespace: &str) -> Outcome<Verdict> {
    match workload {
        Err(verdict) if matches!(verdict.decision, Decision::Skip(_)) => return Err(verdict),
        Err(_) => {}
        Ok(workload) => {
            let service = workload.spec().subdomain.text();
            joins_own(&workload, &Own { set, service: service.as_deref().unwrap_or(set), namespace })?;
        }
    }
    let text =
        format!("StatefulSet {set} was never injected; older than the opt-in: kubectl rollout restart sts/{set}");
    Ok(Verdict::left(diagnostics::SET_NOT_STAMPED, text))
}

/// `<cluster>-<ordinal>`, as servers are called.
fn is_numbered(name: &str) -> bool {
    Identity::of_bare_pod(name).1.is_some()
}

impl Pod<'_, '_> {
    /// Which server of which cluster it is; nothing for an agent.
    fn server_of(&self) -> Outcome<Option<Identity>> {
        let is_server = self.workload.role.value == Some(Role::Server);
        let name = &*self.request.object.metadata.name;
        // What was stamped stands, whatever others have added to the pod since.
        let serves = self.request.object.metadata.labels.get(label::SERVER_OF).is_some();
        let (cluster, ordinal) = Identity::of_bare_pod(name);
        match &self.owner {
            Owner::StatefulSet(set) if serves => Ok(Some(self.identity(set, ordinal)?)),
            Owner::None if self.again && !serves => Ok(None),
            Owner::None if is_server || (self.workload.role.value.is_none() && is_numbered(name)) => {
                identity::usable(name).and(identity::usable(cluster))?;
                Ok(Some(self.identity(cluster, ordinal)?))
            }
            Owner::Other(owner) if is_server => {
                let text = format!(
                    "a dkron server owned by {owner} is left as it is; servers need a StatefulSet of group apps"
                );
                Err(Verdict::left(diagnostics::OWNER_WITHOUT_NAMES, text).into())
            }
            _ => Ok(None),
        }
    }

    fn identity(&self, cluster: &str, ordinal: Option<u32>) -> Result<Identity, Rejection> {
        // What is no name is refused by the API server.
        let subdomain = self.workload.spec().subdomain.text().filter(|name| is_name(name));
        let Workload { annotations, options, .. } = &self.workload;
        if let (Some(subdomain), Some(said), Owner::None) = (&subdomain, &annotations.options.service, &self.owner) {
            same_service(subdomain, said, &Pointer::of("/metadata"))?;
        }
        // A pod's DNS name comes from its subdomain; the annotation only fills an empty one.
        let service = subdomain.as_deref().or(options.service.as_deref()).unwrap_or(cluster).to_owned();
        Ok(Identity { service, cluster: cluster.to_owned(), ordinal })
    }

    fn server(mut self, identity: &Identity) -> Result<Verdict, Rejection> {
        let spec = self.workload.spec();
        let at = Pointer::of("/spec");
        let mut edit = self.common(Role::Server)?;
        // A set's own number stands in its annotation since the StatefulSet pass; bare pods have no replicas to ask.
        let sizes = self.workload.sizes(self.engine, None)?;
        let otherwise = || (self.owner == Owner::None).then_some(if identity.ordinal.is_some() { 3 } else { 1 });
        let size = sizes.chosen().value.or_else(otherwise);
        let start = self.request.object.metadata.annotations.get(annotation::ORDINALS_START);
        let start = start.and_then(|text| text.parse().ok()).unwrap_or(0);
        // Of a set that was made without replicas nobody knows yet how many there will be; the own name tells how they are named.
        let (start, count) = size.map_or((identity.ordinal.unwrap_or(start), 1), |size| (start, size));

        let overrules = self.workload.container.variable(env::INITIAL_CLUSTER_SIZE).is_some() && sizes.variable != size;
        let (size, peers) = (size.map(|size| size.to_string()), identity.peers(self.request.namespace, start, count));
        let variables = [
            (env::INITIAL_CLUSTER_SIZE, size.as_deref()),
            (env::SIZE, size.as_deref().filter(|_| overrules)),
            (env::STATEFULSET_NAME, Some(&identity.cluster)),
            (env::PEERS, Some(&peers)),
            (env::CLUSTER, Some(&identity.cluster)),
            (env::DOOR, (!self.workload.of_pro.is_empty()).then_some(path::DOOR)),
        ];
        self.variables(&mut edit, &variables, self.workload.storage.value);

        // On a later pass a probe may be another injector's work already.
        if !self.again {
            self.probes(&mut edit);
        }
        self.spread(&mut edit, &identity.cluster);
        if self.owner == Owner::None && spec.hostname.is_empty() {
            edit.set(spec.hostname, &at, "hostname", &quoted(&self.request.object.metadata.name));
        }
        if spec.subdomain.is_empty() {
            edit.set(spec.subdomain, &at, "subdomain", &quoted(&identity.service));
        }
        self.warnings.extend(self.workload.warnings(Part::Server(&sizes), self.engine.settings.ports));
        let labels =
            [(label::INJECTED, "true"), (label::CLUSTER, &identity.cluster), (label::SERVER_OF, &identity.cluster)];
        Ok(self.finish(edit, &labels, Role::Server))
    }

    fn agent(mut self) -> Outcome<Verdict> {
        let Belonging { by, cluster } = if self.again {
            // Decided on the first pass; its variables are there.
            Belonging::default()
        } else {
            let clusters = self.engine.clusters.as_ref();
            belonging(&self.workload, self.request, clusters, Pointer::of("/metadata"))?
        };
        let mut edit = self.common(Role::Agent)?;
        self.warnings.extend(self.workload.warnings(Part::Agent(by.is_some()), self.engine.settings.ports));
        let servers = cluster.as_ref().map(|cluster| format!("{}.{}.svc", cluster.service, self.request.namespace));
        let mut variables = Vec::from_iter(by.as_ref().map(|(variable, value)| (*variable, Some(&**value))));
        variables.extend([
            (env::CLUSTER, cluster.as_ref().map(|cluster| &*cluster.name)),
            (env::SERVERS, servers.as_deref()),
        ]);
        self.variables(&mut edit, &variables, None);
        Ok(self.finish(edit, &[(label::INJECTED, "true")], Role::Agent))
    }

    /// Account, volumes, command, mounts, containers, grace: what servers and agents share.
    fn common(&self, role: Role) -> Result<Edit, Rejection> {
        let Workload { container, options, .. } = &self.workload;
        let (spec, at) = (self.workload.spec(), Pointer::of("/spec"));
        let program = if container.wrapped { None } else { Some(program(container, options)?) };
        if !self.again {
            volumes::free(spec, &at, container)?;
        }
        let mut edit = Edit::default();
        // Removals first: their list indexes hold only while nothing was inserted.
        account::swap(&mut edit, &self.workload, &at, role);
        volumes::add(&mut edit, spec, &at, role == Role::Server);
        volumes::mount(&mut edit, container);
        if let Some(program) = program {
            let command = wrapped(&program);
            edit.put(container.json.command.text, &container.path, "command", &["container/command"], &command);
        }
        self.containers(&mut edit, role);
        raise_grace(&mut edit, spec, &at, options.grace.unwrap_or_default());
        Ok(edit)
    }

    /// Points probes of dkron's HTTP port at the wrapper, and takes out a hook that leaves. Timing fields stay.
    fn probes(&self, edit: &mut Edit) {
        let container = &self.workload.container;
        for probe in self.workload.probes.iter().filter(|probe| !matches!(probe.asks, Asks::Other)) {
            let at = container.path.key(probe.name);
            let place = |handler| ["container/", probe.name, handler];
            let port = self.engine.settings.ports.wrapper.to_string();
            let target = [r#"{"path":""#, probe.answer, r#"","port":"#, &port, "}"].concat();
            match probe.asks {
                Asks::Http(old) => edit.put(old, &at, "httpGet", &place("/httpGet"), &target),
                Asks::Tcp(old) => {
                    edit.remove(&at, "tcpSocket", &place("/tcpSocket"), old.0);
                    edit.add(&at, "httpGet", &place("/httpGet"), &target);
                }
                Asks::Late(_) | Asks::Other => {}
            }
        }
        match self.workload.leaving_hook {
            Some((hook, true)) => {
                edit.remove(&container.path.key("lifecycle"), "preStop", &["container/lifecycle/preStop"], hook.0);
            }
            Some((_, false)) => {
                edit.remove(&container.path, "lifecycle", &["container/lifecycle"], container.json.lifecycle.0);
            }
            None => {}
        }
    }

    fn containers(&self, edit: &mut Edit, role: Role) {
        let (spec, at) = (self.workload.spec(), Pointer::of("/spec"));
        let user: Option<i64> = spec.security.user.read();
        let text = self.engine.containers(&Injected {
            options: &self.workload.options,
            is_root: user == Some(0),
            dkron_port: self.changed_dkron_port(),
            of_pro: if role == Role::Server { &self.workload.of_pro } else { &[] },
        });
        let inits = &spec.init_containers;
        let there = |name: &str| spec.all_containers().any(|(.., container)| *container.name == *name);
        let native = self.workload.options.sidecar_mode == Some(SidecarMode::Native);
        let missing = |name, text| (!there(name)).then_some((name, [text]));
        let mut install = missing(injected::INSTALL, &*text.install);
        let mut updater = missing(injected::LABEL_UPDATER, &*text.label_updater).filter(|_| role == Role::Server);
        // First: it needs nothing, and another init container may already be wrapped dkron one day.
        if let Some((name, [text])) = install.take_if(|_| !inits.is_empty()) {
            edit.add(&at.key("initContainers"), "0", &["initContainers/", name], text);
        }
        // Last: the user's own init containers need no label and are not to wait for it.
        let new_inits = install.into_iter().chain(updater.take_if(|_| native));
        edit.append(&at, "initContainers", inits.is_empty(), "initContainers", new_inits);
        edit.append(&at, "containers", false, "containers", updater);
    }

    /// dkron's HTTP port, where it is known and not the usual one.
    fn changed_dkron_port(&self) -> Option<u16> {
        changed(self.workload.http_port.value?, port::DKRON_HTTP)
    }

    /// Variables of every dkron container, and those that the role adds. Only names that the user left free are written.
    fn variables(&self, edit: &mut Edit, more: &[(&str, Option<&str>)], storage: Option<Storage>) {
        let Workload { container, options, .. } = &self.workload;
        let grace = grace(self.workload.spec()).max(options.grace.unwrap_or_default().into());
        let wrapper_port = changed(self.engine.settings.ports.wrapper, port::WRAPPER);
        let usual = [
            (env::ROLE, Some(role::text(self.workload.role.value).into())),
            (env::GRACE, Some(grace.to_string().into())),
            (env::STORAGE, storage.map(|storage| storage.text().into())),
            (env::CLUSTER_DOMAIN, options.cluster_domain.as_deref().map(escaped)),
            (env::WRAPPER_PORT, wrapper_port.map(|port| port.to_string().into())),
            (env::DKRON_HTTP_PORT, self.changed_dkron_port().map(|port| port.to_string().into())),
        ];
        let more: Vec<_> = more.iter().map(|(name, text)| (*name, text.map(escaped))).collect();
        let values = usual.iter().chain(&more).filter_map(|(name, text)| {
            Some((*name, [r#"{"name":""#, name, r#"","value":""#, text.as_deref()?, r#""}"#]))
        });
        let missing = FIELDS.into_iter().chain(values).filter(|(name, _)| container.variable(name).is_none());
        edit.append(&container.path, "env", container.json.env.is_empty(), "container/env", missing);
    }

    /// Spreads the servers of a cluster over zones and nodes as far as possible, where the user said nothing of the kind: three on one
    /// node are no high availability.
    fn spread(&self, edit: &mut Edit, cluster: &str) {
        let spec = self.workload.spec();
        if !spec.affinity.near.is_empty() || !spec.affinity.apart.is_empty() || !spec.spread.is_empty() {
            return;
        }
        let spread = r#""whenUnsatisfiable":"ScheduleAnyway","labelSelector":{"matchLabels":{""#;
        let rest = [spread, label::CLUSTER, r#"":""#, &escaped(cluster), r#""}}}"#].concat();
        let zones = r#"[{"maxSkew":1,"topologyKey":"topology.kubernetes.io/zone","#;
        let constraints =
            [zones, &rest, r#",{"maxSkew":1,"topologyKey":"kubernetes.io/hostname","#, &rest, "]"].concat();
        edit.set(spec.spread, &Pointer::of("/spec"), "topologySpreadConstraints", &constraints);
    }

    fn finish(self, mut edit: Edit, labels: &[(&str, &str)], role: Role) -> Verdict {
        let at = Pointer::of("/metadata");
        let meta = &self.request.object.metadata;
        edit.object(meta.is_there, &at);
        edit.merge(&meta.labels, &at, "labels", labels);
        let theirs = meta.annotations.get(annotation::EVICTABLE).filter(|names| !names.is_empty());
        let evictable = volumes::evictable(theirs);
        let mut annotations = vec![(annotation::EVICTABLE, &*evictable)];
        let theirs = meta.annotations.get(annotation::JOIN_PORT);
        let gossip = self.workload.container.gossip_port().value.and_then(|port| changed(port, port::DKRON_SERF));
        let gossip = gossip.filter(|_| role == Role::Server && theirs.is_none()).map(|port| port.to_string());
        annotations.extend(gossip.as_deref().map(|port| (annotation::JOIN_PORT, port)));
        if role == Role::Server && self.workload.jobs_copy().value == Some(JobsCopy::Secret) {
            annotations.push((annotation::JOBS_COPY, JobsCopy::Secret.text()));
        }
        edit.merge(&meta.annotations, &at, "annotations", &annotations);
        if !self.again {
            edit.sign(meta, &at, &self.workload.container.json.name);
        }
        // The record of the first pass stays; what somebody took out in between is only put back.
        let warnings = if self.again { Vec::new() } else { self.warnings };
        let account = account::needed(&self.workload, role);
        Verdict { account, ..Verdict::of(Decision::Patch(edit.into_patch()), warnings) }
    }
}

/// JSON of the wrapped command. `args` of the container follow it, as they followed the original.
fn wrapped(program: &Program<'_>) -> String {
    let find = if program.value.is_none() { r#""--find-dkron","# } else { "" };
    let words: String = program.value.iter().flatten().map(|word| [",\"", &escaped(word), "\""].concat()).collect();
    ["[\"", path::WRAPPER, r#"","run","#, find, r#""--""#, &words, "]"].concat()
}
