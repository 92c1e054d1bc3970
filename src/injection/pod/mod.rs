//! Injects a Pod: wraps dkron's command, and adds the containers, volumes, variables and labels that dkron-ha needs.
//!
//! [`decide`] analyzes the pod, and then builds the patch in `inject_server` or `inject_agent`. Both begin with
//! `inject_common`, add what their role needs, and end with `finish`, which adds the labels and annotations.
//!
//! A *bare pod* is one without a controller. A *reinjection* is the admission of a pod that is already injected.

pub mod grace_period;
pub mod injected_containers;
pub mod repair;
pub mod resources;
mod set_member;
mod spread;

use std::borrow::Cow;
use std::ops::ControlFlow::{Break, Continue};
use std::ops::Range;

use k8s_openapi::api::core::v1::ExecAction;

use super::analysis::cluster_size::SizeSources;
use super::analysis::discovery::{self, JoinPlan};
use super::analysis::identity::{self, Owner, ServerIdentity, split_ordinal};
use super::analysis::labels::{self, inject_label};
use super::analysis::workload::Workload;
use super::clusters::server_labels;
use super::container::entry_point::{self, EntryPoint};
use super::container::find_dkron::Hints;
use super::container::probes::{self, ProbeTarget};
use super::container::{leave_hook, role};
use super::edit::values::{EnvEntry, HttpGet};
use super::edit::{Edit, volumes};
use super::object::{Handler, Metadata};
use super::stateful_set::validate_service_annotation;
use super::verdict::{Decision, Flow, OrReject, Rejection, Verdict, Warning};
use super::warnings::RoleDetails;
use super::{Engine, Request};
use crate::common::config::defaults_version;
use crate::common::config::options::{
    JobBackupMode, Role, SidecarMode, Storage, UnblockMode, is_dns_name, is_valid_cluster_size,
};
use crate::common::diagnostics;
use crate::common::dkron_args::join_address;
use crate::common::names::{annotation, env, label, path, port};
use crate::injection::json::Pointer;
use injected_containers::{ContainerInputs, DOWNWARD_API_ENV, non_default_port};
use resources::ResourcePolicy;
use set_member::Membership;
pub use set_member::exemption;

/// The injection of one Pod, while its patch is being built.
struct PodInjection<'r, 'a> {
    engine: &'r Engine,
    request: &'r Request<'a>,
    workload: Workload<'a>,
    owner: Owner,
    /// What the pod's StatefulSet decides. `None` for any other pod, and for one that was labelled as injected before.
    membership: Option<Membership>,
    /// Whether the pod is already injected, as when the API server calls the webhook again after another webhook has
    /// changed the pod. Only missing parts are added then.
    is_reinjection: bool,
    warnings: Vec<Warning>,
}

/// Decides what to do with a Pod. Returns `Continue` with the patch, or `Break` with the verdict for a pod that will
/// not be injected.
pub fn decide(engine: &Engine, request: &Request<'_>) -> Flow<Verdict> {
    let metadata = &request.object.metadata;
    let opt_in = inject_label(&metadata.labels);
    if opt_in == Some(false) || metadata.annotations.get(annotation::MIRROR_POD).is_some() {
        return Break(Verdict::skip());
    }
    let owner = Owner::from_metadata(metadata);
    let hints = Hints { is_opted_in: opt_in == Some(true), is_long_running: is_long_running(metadata) };
    let analysis = Workload::analyze(request.object, Pointer::root(), &engine.settings.options, hints);
    let (mut workload, membership) = match &owner {
        Owner::StatefulSet(set) if !metadata.is_injected() => {
            let (workload, membership) = Membership::find(engine, request, set, analysis)?;
            (workload, Some(membership))
        }
        _ => (analysis?, None),
    };
    // Report an invalid `dkron-ha.io/` annotation only now that a dkron container has been found, so that a pod without
    // dkron is never rejected because of such an annotation.
    let mut warnings = Vec::new();
    if let Some(rejection) = workload.annotations.error.take() {
        if !matches!(owner, Owner::StatefulSet(_)) {
            return Break(Verdict::reject(rejection));
        }
        // Only warn about an invalid annotation on a StatefulSet's pod. The StatefulSet was admitted with that
        // annotation, perhaps by a newer release of dkron-ha, and a rejection would keep it from replacing its pods.
        let text = format!("ignored {}: {}", rejection.path.to_field_path(), rejection.problem);
        warnings.push(Warning::new(diagnostics::ANNOTATION_IGNORED, text));
    }
    // Only bare pods get these checks, because a rejection would keep a controller from replacing its pods.
    if owner == Owner::None {
        labels::validate(&metadata.labels, &Pointer::new("/metadata/labels")).or_reject()?;
        workload.validate_resources().or_reject()?;
        entry_point::require_known(&workload.container, &workload.options).or_reject()?;
    }
    let is_reinjection = workload.container.is_wrapped && metadata.annotations.get(annotation::STATUS).is_some();
    if is_reinjection && let Some(role) = role::previously_injected(&workload.container) {
        workload.role = role;
    }
    let injection = PodInjection { engine, request, workload, owner, membership, is_reinjection, warnings };
    match injection.server_identity()? {
        Some(identity) => injection.inject_server(&identity).or_reject(),
        None => injection.inject_agent(),
    }
}

/// Whether a pod has a controller that keeps it running, or is a bare pod that is named like a server.
pub fn is_long_running(metadata: &Metadata<'_>) -> bool {
    let owner = Owner::from_metadata(metadata);
    owner.keeps_pods_running() || (owner == Owner::None && has_ordinal(&metadata.name))
}

/// Whether a pod is injected as a server, given the role that its manifest shows.
pub fn is_injected_as_server(metadata: &Metadata<'_>, owner: &Owner, role: Option<Role>, is_reinjection: bool) -> bool {
    // If the pod or its template was injected earlier, the label `dkron-ha.io/server-of` decides whether the pod is a
    // server, even if other webhooks have changed the pod since.
    let has_server_label = metadata.labels.get(label::SERVER_OF).is_some();
    match owner {
        Owner::StatefulSet(_) if metadata.is_injected() => has_server_label,
        Owner::StatefulSet(_) => role != Some(Role::Agent),
        Owner::None if is_reinjection && !has_server_label => false,
        Owner::None => role == Some(Role::Server) || (role.is_none() && has_ordinal(&metadata.name)),
        Owner::Other(_) => false,
    }
}

/// Whether a pod name has the form `<cluster>-<ordinal>`, like the name of a server.
fn has_ordinal(name: &str) -> bool {
    let (_, ordinal) = split_ordinal(name);
    ordinal.is_some()
}

impl PodInjection<'_, '_> {
    /// Returns the pod's identity if it is injected as a server, and `None` if it is injected as an agent.
    fn server_identity(&self) -> Flow<Option<ServerIdentity>> {
        let role = self.workload.role.value;
        let metadata = &self.request.object.metadata;
        let name = &*metadata.name;
        let (name_prefix, ordinal) = split_ordinal(name);
        let is_server = match &self.membership {
            Some(membership) => membership.role == Role::Server,
            None => is_injected_as_server(metadata, &self.owner, role, self.is_reinjection),
        };
        let cluster = match &self.owner {
            Owner::StatefulSet(set) if is_server => set,
            Owner::None if is_server => {
                identity::validate_server_name(name).or_reject()?;
                identity::validate_server_name(name_prefix).or_reject()?;
                name_prefix
            }
            Owner::Other(owner) if role == Some(Role::Server) => {
                let text = format!("not injected: dkron servers need an apps/v1 StatefulSet, but the owner is {owner}");
                return Break(Verdict::skip_with_warning(diagnostics::UNSUPPORTED_SERVER_OWNER, text));
            }
            _ => return Continue(None),
        };
        let service = self.headless_service(cluster).or_reject()?;
        Continue(Some(ServerIdentity { cluster: cluster.to_owned(), ordinal, service }))
    }

    /// Returns the name of the headless Service that gives this server of `cluster` its DNS name.
    fn headless_service(&self, cluster: &str) -> Result<String, Rejection> {
        // Ignore a `spec.subdomain` that is not a valid DNS name, because the API server will reject the pod anyway.
        let subdomain = self.workload.spec().subdomain.non_empty_string().filter(|name| is_dns_name(name));
        let Workload { annotations, options, .. } = &self.workload;
        if self.owner == Owner::None
            && let (Some(subdomain), Some(annotated)) = (&subdomain, &annotations.options.service)
        {
            validate_service_annotation(subdomain, annotated, &Pointer::new("/metadata"))?;
        }
        // A pod's DNS name comes from its `subdomain`, so the option `dkron-ha.io/service` only applies if `subdomain`
        // is empty.
        Ok(subdomain.as_deref().or(options.service.as_deref()).unwrap_or(cluster).to_owned())
    }

    fn inject_server(mut self, identity: &ServerIdentity) -> Result<Verdict, Rejection> {
        let spec = self.workload.spec();
        let spec_path = Pointer::new("/spec");
        let metadata = &self.request.object.metadata;
        let is_bare_pod = self.owner == Owner::None;
        let mut edit = self.inject_common(Role::Server)?;

        let replicas = self.set_ordinals().map(|it| it.end - it.start).filter(|count| is_valid_cluster_size(*count));
        let sizes = self.workload.size_sources(&self.engine.settings.options, replicas)?;
        self.add_server_env(&mut edit, identity, &sizes);

        // Change the probes and the preStop hook only at the first injection. Another webhook may have rewritten the
        // probes since, and its changes must stay.
        if !self.is_reinjection {
            self.redirect_probes(&mut edit);
            self.disable_leave_in_hook(&mut edit);
        }
        spread::add_constraints(&mut edit, spec, &identity.cluster);
        if is_bare_pod && spec.hostname.is_unset() {
            edit.set(spec.hostname, &spec_path, "hostname", &&*metadata.name);
        }
        if spec.subdomain.is_unset() {
            edit.set(spec.subdomain, &spec_path, "subdomain", &identity.service);
        }
        self.warnings.extend(self.workload.warnings(RoleDetails::Server(&sizes), self.engine.settings.ports));
        if is_bare_pod {
            self.warnings.extend(self.workload.setting_warnings());
        }
        Ok(self.finish(edit, &server_labels(&identity.cluster), Role::Server))
    }

    /// The ordinals of the pod's StatefulSet, if they are known.
    fn set_ordinals(&self) -> Option<&Range<u32>> {
        self.membership.as_ref()?.ordinals.as_ref()
    }

    /// Adds the variables from which a server's wrapper learns its cluster, that cluster's size and its peers.
    fn add_server_env(&self, edit: &mut Edit, identity: &ServerIdentity, sizes: &SizeSources) {
        let metadata = &self.request.object.metadata;
        let is_bare_pod = self.owner == Owner::None;
        // A bare pod has no replica count. By default, one named like `dkron-0` is one of three servers.
        let bare_pod_size = if identity.ordinal.is_some() { 3 } else { 1 };
        let size = sizes.effective().value.or(is_bare_pod.then_some(bare_pod_size));
        let pinned_ordinal = metadata.annotations.get(annotation::ORDINALS_START).and_then(|text| text.parse().ok());
        let first_ordinal = pinned_ordinal.or(self.set_ordinals().map(|it| it.start)).unwrap_or(0);
        let peers = identity.peers(self.request.namespace, first_ordinal, size);
        // Never change an `INITIAL_CLUSTER_SIZE` variable that the user has set. If it differs from the cluster size
        // that the webhook has chosen, add the variable `DKRON_HA_SIZE`, which overrides it.
        let overrides_user_size =
            self.workload.container.env_var(env::INITIAL_CLUSTER_SIZE).is_some() && sizes.env_var != size;
        let size = size.map(|size| size.to_string());
        // The wrapper must not judge a discovery query that the webhook has seen. An earlier release has injected
        // StatefulSets whatever their query was, and those must stay injected.
        let targets = self.workload.container.join_targets();
        let has_query = !is_bare_pod && targets.iter().flatten().any(|target| target.starts_with("provider="));
        let server_env = [
            (env::INITIAL_CLUSTER_SIZE, size.as_deref()),
            (env::SIZE_OVERRIDE, size.as_deref().filter(|_| overrides_user_size)),
            (env::STATEFULSET_NAME, Some(&identity.cluster)),
            (env::PEERS, Some(&peers)),
            (env::CLUSTER, Some(&identity.cluster)),
            (env::API_PROXY_SOCKET, (!self.workload.dkron_pro_env.is_empty()).then_some(path::API_PROXY_SOCKET)),
            (env::QUERY_ACCEPTED, has_query.then_some("true")),
            (env::OTHER_CONTAINERS, self.workload.other_containers().any(|it| it.is_regular()).then_some("true")),
        ];
        self.add_env(edit, &server_env, self.workload.storage.value);
    }

    fn inject_agent(mut self) -> Flow<Verdict> {
        let JoinPlan { joins_by_default, cluster } = if self.is_reinjection {
            // The pod is already injected, so it already has the variables that tell the agent which cluster to join.
            JoinPlan::default()
        } else {
            let set = if let Owner::StatefulSet(set) = &self.owner { Some(&**set) } else { None };
            discovery::plan(
                &self.workload,
                self.request,
                set,
                self.engine.clusters.as_ref(),
                Pointer::new("/metadata"),
            )?
        };
        let mut edit = self.inject_common(Role::Agent).or_reject()?;
        self.warnings.extend(self.workload.warnings(RoleDetails::Agent, self.engine.settings.ports));
        let namespace = self.request.namespace;
        let servers = cluster.as_ref().map(|cluster| format!("{}.{namespace}.svc", cluster.service));
        let default_join = cluster.as_ref().filter(|_| joins_by_default).map(|it| join_address(&it.name, namespace));
        let may_have_query = !joins_by_default || self.workload.container.may_have_hidden_settings();
        let agent_env = [
            (env::DEFAULT_JOIN, default_join.as_deref()),
            (env::CLUSTER, cluster.as_ref().map(|cluster| &*cluster.name)),
            (env::SERVERS_HOST, servers.as_deref()),
            (env::SERVER_LABELS, cluster.as_ref().map(|it| &*it.labels).filter(|it| may_have_query && !it.is_empty())),
            (env::REPORT_RUNS, self.may_need_wrapper_port().then_some("false")),
        ];
        self.add_env(&mut edit, &agent_env, None);
        if !self.is_reinjection {
            probes::add_join_probe(&mut edit, &self.workload.container);
        }
        Continue(self.finish(edit, &[(label::INJECTED, "true")], Role::Agent))
    }

    /// Whether another program may need the wrapper's port: a container declares it, or the pod shares the node's
    /// network with a dkron server or anything else.
    fn may_need_wrapper_port(&self) -> bool {
        let spec = self.workload.spec();
        let wrapper_port = Some(self.engine.settings.ports.wrapper);
        let mut ports = spec.all_containers().flat_map(|entry| entry.container.ports.iter());
        spec.host_network.parse_or_default() || ports.any(|port| wrapper_port == port.number.parse_or_default())
    }

    /// Starts the patch with the changes that servers and agents share: the volumes, mounts, wrapped command,
    /// injected containers and grace period.
    fn inject_common(&self, role: Role) -> Result<Edit, Rejection> {
        let Workload { container, options, .. } = &self.workload;
        let spec = self.workload.spec();
        let spec_path = Pointer::new("/spec");
        let entry_point = if container.is_wrapped { None } else { Some(entry_point::resolve(container, options)?) };
        if !self.is_reinjection {
            volumes::check_conflicts(spec, &spec_path, container)?;
        }
        let mut edit = Edit::default();
        if self.is_reinjection {
            volumes::update_token_volume(&mut edit, spec);
            repair::restore_restart_policy(&mut edit, &self.workload);
            repair::update_namespace(&mut edit, &self.workload, self.request.namespace);
        }
        volumes::add_volumes(&mut edit, spec, &spec_path, role);
        volumes::add_mounts(&mut edit, container);
        if let Some(entry_point) = entry_point {
            let command = wrapped_command(&entry_point);
            edit.overwrite(container.spec.command.raw, &container.path, "command", &["container/command"], &command);
        }
        self.add_containers(&mut edit, role);
        grace_period::raise(&mut edit, spec, &spec_path, self.workload.minimum_grace_seconds());
        Ok(edit)
    }

    /// Points the probes that target dkron's HTTP port at the wrapper instead. Their timing fields are kept.
    fn redirect_probes(&self, edit: &mut Edit) {
        for probe in self.workload.probes.iter().filter(|probe| !matches!(probe.target, ProbeTarget::Other)) {
            let probe_path = self.workload.container.path.key(probe.field);
            let record_key = |handler| ["container/", probe.field, handler];
            let http_get = HttpGet { path: probe.wrapper_route, port: self.engine.settings.ports.wrapper };
            match probe.target {
                ProbeTarget::DkronHttp(old) => {
                    edit.overwrite(old, &probe_path, "httpGet", &record_key("/httpGet"), &http_get);
                }
                ProbeTarget::DkronTcp(old) => {
                    edit.remove(&probe_path, "tcpSocket", &record_key("/tcpSocket"), old);
                    edit.add(&probe_path, "httpGet", &record_key("/httpGet"), &http_get);
                }
                ProbeTarget::MayFailBeforeJoin(_) | ProbeTarget::Other => {}
            }
        }
    }

    fn disable_leave_in_hook(&self, edit: &mut Edit) {
        let hook = self.workload.pre_stop_hook();
        if let Some(command) = leave_hook::disable_leave(hook, self.engine.settings.ports.wrapper) {
            let (old, new) = (hook.parse_or_default::<Handler<'_>>().exec, ExecAction { command: Some(command) });
            let path = self.workload.container.path.key("lifecycle").key("preStop");
            edit.overwrite(old, &path, "exec", &["container/lifecycle/preStop/exec"], &new);
        }
    }

    /// Adds the init container that installs the wrapper, and for a server the sidecar, unless the pod already has
    /// them.
    fn add_containers(&self, edit: &mut Edit, role: Role) {
        let spec = self.workload.spec();
        let spec_path = Pointer::new("/spec");
        let run_as_user: Option<i64> = spec.security_context.run_as_user.parse_or_default();
        let sidecar_env = match role {
            Role::Server => {
                [self.workload.dkron_pro_env.clone(), injected_containers::log_env(&self.workload.container)].concat()
            }
            Role::Agent => Vec::new(),
        };
        let containers = self.engine.injected_containers(&ContainerInputs {
            options: &self.workload.options,
            resources: self.resource_policy(role),
            pod_runs_as_root: run_as_user == Some(0),
            dkron_port: self.non_default_dkron_port(),
            sidecar_env: &sidecar_env,
        });
        let exists = |name: &str| spec.all_containers().any(|entry| *entry.container.name == *name);
        let (installer, sidecar) = (&containers.installer, &containers.sidecar);
        let needs_installer = !exists(installer.name);
        let needs_sidecar = role == Role::Server && !exists(sidecar.name);
        let has_init_containers = !spec.init_containers.is_empty();
        // Make the container that installs the wrapper the first init container. It depends on no other container, and
        // later init containers can then use the wrapper.
        if needs_installer && has_init_containers {
            edit.add(&spec_path.key("initContainers"), "0", &["initContainers/", installer.name], installer);
        }
        let appended_installer = (needs_installer && !has_init_containers).then_some(installer);
        // A native sidecar becomes the last init container. The user's init containers do not need it, and should not
        // wait for it.
        let is_native_sidecar = self.workload.options.sidecar_mode == Some(SidecarMode::Native);
        let native_sidecar = (needs_sidecar && is_native_sidecar).then_some(sidecar);
        let regular_sidecar = (needs_sidecar && !is_native_sidecar).then_some(sidecar);
        let init_containers = appended_installer.into_iter().chain(native_sidecar);
        edit.append(&spec_path, "initContainers", !has_init_containers, "initContainers", init_containers);
        edit.append(&spec_path, "containers", false, "containers", regular_sidecar);
    }

    /// Chooses the requests and limits of the injected containers. They normally keep the pod in its quality of service
    /// class. [`defaults_version::keeps_quality_of_service`] says why the servers of older StatefulSets are an
    /// exception.
    fn resource_policy(&self, role: Role) -> ResourcePolicy {
        let version = self.request.object.metadata.annotations.get(annotation::DEFAULTS_VERSION);
        let is_server_of_older_set = role == Role::Server
            && self.owner != Owner::None
            && self.membership.is_none()
            && !defaults_version::keeps_quality_of_service(version);
        match ResourcePolicy::for_pod(self.workload.spec()) {
            ResourcePolicy::RequestLimits | ResourcePolicy::BestEffort if is_server_of_older_set => {
                ResourcePolicy::AsConfigured
            }
            // Requests or limits that the user has chosen apply even if they change the pod's class.
            ResourcePolicy::BestEffort
                if self.engine.has_custom_resources || self.workload.annotations.options.has_resources() =>
            {
                ResourcePolicy::AsConfigured
            }
            policy => policy,
        }
    }

    /// Returns dkron's HTTP port if it is known and differs from the default.
    fn non_default_dkron_port(&self) -> Option<u16> {
        non_default_port(self.workload.http_port.value?, port::DKRON_HTTP)
    }

    /// Adds the variables that every dkron container gets, followed by `role_env`. Skips variables without a value, and
    /// never overwrites one that the container already has.
    fn add_env(&self, edit: &mut Edit, role_env: &[(&str, Option<&str>)], storage: Option<Storage>) {
        let Workload { container, options, .. } = &self.workload;
        let grace_period =
            grace_period::seconds(self.workload.spec()).max(self.workload.minimum_grace_seconds().into());
        let wrapper_port = non_default_port(self.engine.settings.ports.wrapper, port::WRAPPER);
        let rpc_port = container.rpc_port().value.and_then(|port| non_default_port(port, port::DKRON_RPC));
        let common_env = [
            (env::ROLE, Some(role::env_value(self.workload.role.value).into())),
            (env::GRACE, Some(grace_period.to_string().into())),
            (env::STORAGE, storage.map(|storage| storage.text().into())),
            (env::CLUSTER_DOMAIN, options.cluster_domain.as_deref().map(Cow::Borrowed)),
            (env::WRAPPER_PORT, wrapper_port.map(|port| port.to_string().into())),
            (env::DKRON_HTTP_PORT, self.non_default_dkron_port().map(|port| port.to_string().into())),
            (env::DKRON_RPC_PORT, rpc_port.map(|port| port.to_string().into())),
        ];
        let values = common_env.iter().map(|(name, value)| (*name, value.as_deref())).chain(role_env.iter().copied());
        let entries = values.filter_map(|(name, value)| Some(EnvEntry::value(name, value?)));
        let missing =
            DOWNWARD_API_ENV.into_iter().chain(entries).filter(|entry| container.env_var(entry.name).is_none());
        edit.append(&container.path, "env", container.spec.env.is_empty(), "container/env", missing);
    }

    /// Adds the labels and annotations, and returns the verdict.
    fn finish(self, mut edit: Edit, labels: &[(&str, &str)], role: Role) -> Verdict {
        let metadata = &self.request.object.metadata;
        let metadata_path = Pointer::new("/metadata");
        edit.ensure_object(metadata.is_present, &metadata_path);
        edit.merge_map(&metadata.labels, &metadata_path, "labels", labels);
        self.add_annotations(&mut edit, &metadata_path, role);

        // Injecting an already injected pod only restores what was removed since the first injection. It keeps the
        // annotation `dkron-ha.io/status` of the first injection, and does not repeat its warnings.
        let warnings = if self.is_reinjection {
            Vec::new()
        } else {
            edit.write_container_originals(&Pointer::new("/spec/initContainers/0"));
            edit.write_status(metadata, &metadata_path, &self.workload.container.spec.name);
            self.warnings
        };
        Verdict::new(Decision::Patch(edit.into_patch()), warnings)
    }

    /// Adds every annotation except `dkron-ha.io/status`, which has to be written last.
    fn add_annotations(&self, edit: &mut Edit, metadata_path: &Pointer, role: Role) {
        let existing = &self.request.object.metadata.annotations;
        let options = &self.workload.options;
        let user_evictable = existing.get(annotation::SAFE_TO_EVICT_VOLUMES).filter(|names| !names.is_empty());
        let evictable = volumes::safe_to_evict_volumes(user_evictable);
        let custom_serf_port =
            self.workload.container.serf_port().value.and_then(|port| non_default_port(port, port::DKRON_SERF));
        let join_port;

        let mut annotations = vec![(annotation::SAFE_TO_EVICT_VOLUMES, &*evictable)];
        if !self.is_reinjection {
            annotations.push((annotation::OWN_RIGHTS, "true"));
        }
        if role == Role::Server {
            if self.membership.is_some() {
                annotations.push((annotation::DEFAULTS_VERSION, defaults_version::CURRENT));
            }
            // If a server's Serf port is not the default, publish it in `consul.hashicorp.com/auto-join-port`. dkron's
            // Kubernetes discovery needs that annotation to join the server.
            if existing.get(annotation::JOIN_PORT).is_none()
                && let Some(port) = custom_serf_port
            {
                join_port = port.to_string();
                annotations.push((annotation::JOIN_PORT, &join_port));
            }
            if self.workload.job_backup().value == Some(JobBackupMode::Secret) {
                annotations.push((annotation::JOB_BACKUP, JobBackupMode::Secret.text()));
            }
            if options.unblock_jobs == Some(UnblockMode::Manual) {
                annotations.push((annotation::UNBLOCK_JOBS, UnblockMode::Manual.text()));
            }
            if let Some(window) = &options.catch_up {
                annotations.push((annotation::CATCH_UP, window));
            }
        }
        edit.merge_map(existing, metadata_path, "annotations", &annotations);
    }
}

/// Returns the `command` that runs `entry_point` under the wrapper. The container's `args` are unchanged, and follow
/// this command as they followed the original one.
fn wrapped_command<'e>(entry_point: &'e EntryPoint<'_>) -> Vec<&'e str> {
    let find_flag = entry_point.value.is_none().then_some("--find-dkron");
    let original = entry_point.value.iter().flatten().map(|arg| &**arg);
    [path::WRAPPER, "run"].into_iter().chain(find_flag).chain(["--"]).chain(original).collect()
}
