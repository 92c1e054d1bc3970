//! Analyzes a pod or pod template that runs dkron. Injection, warnings and `inject --explain` all read the result.

use std::ops::ControlFlow::{Break, Continue};

use serde_json::value::RawValue;

use super::annotations::Annotations;
use super::cluster_size::SizeSources;
use super::platform;
use crate::common::config::options::{JobBackupMode, Options, Role, Storage, is_dns_name};
use crate::common::diagnostics;
use crate::common::names::annotation;
use crate::injection::container::find_dkron::{Criteria, Hints, find_dkron_container};
use crate::injection::container::probes::{self, Probe};
use crate::injection::container::sourced::{Source, Sourced};
use crate::injection::container::{Container, dkron_pro, role, storage};
use crate::injection::json::{Pointer, Raw};
use crate::injection::object::{Lifecycle, Object, Spec};
use crate::injection::verdict::{Decision, Flow, Rejection, Verdict};

/// What is known about a pod or pod template that runs dkron.
#[derive(Debug)]
pub struct Workload<'a> {
    /// The pod or pod template.
    pub object: &'a Object<'a>,
    /// The path of `object` in the admitted object: the root for a Pod, and `/spec/template` for a StatefulSet.
    pub path: Pointer,
    /// The options that the annotations set.
    pub annotations: Annotations,
    /// The effective options: the annotations, or else the installation's defaults.
    pub options: Options,
    /// The container that runs dkron.
    pub container: Container<'a>,
    /// Whether dkron runs as a server or an agent. The value is `None` if a configuration file or a script may set
    /// that.
    pub role: Sourced<Role>,
    /// Whether dkron's data directory outlives the pod.
    pub storage: Sourced<Storage>,
    /// The port of dkron's HTTP API.
    pub http_port: Sourced<u16>,
    /// The liveness, readiness and startup probes of the dkron container.
    pub probes: [Probe<'a>; 3],
    /// The `env` entries, as JSON, that the sidecar needs to call dkron Pro. Empty if plain HTTP is enough.
    pub dkron_pro_env: Vec<Box<RawValue>>,
}

impl<'a> Workload<'a> {
    /// Analyzes the pod or pod template `object`, which is at `path` in the admitted object.
    ///
    /// Returns `Break` with a verdict if the analysis ends early. The verdict skips a pod that does not run dkron or
    /// cannot be injected. It rejects the pod if it is unclear which container runs dkron, or if a container name is
    /// invalid.
    pub fn analyze(object: &'a Object<'a>, path: Pointer, defaults: &Options, hints: Hints) -> Flow<Self> {
        let spec = &object.spec;
        let annotations = Annotations::parse(&object.metadata.annotations, &path);
        let options = annotations.options.clone().with_defaults(defaults);
        let criteria = Criteria { annotations: &annotations.options, options: &options, hints };
        let search = find_dkron_container(spec, &path.key("spec"), criteria);
        // If the pod selects nodes on which the wrapper cannot run, report that before any other problem. Pods that
        // have nothing to do with dkron are not checked.
        let is_unrelated = matches!(search, Break(Verdict { decision: Decision::Skip(None), .. }));
        if !is_unrelated {
            platform::check(object)?;
        }
        let container = search?;
        // Validate the container names, because they are written into the annotation `dkron-ha.io/status` without JSON
        // escaping.
        if let Some(entry) = spec.all_containers().find(|entry| !is_dns_name(&entry.container.name)) {
            let name_path = path.key("spec").key(entry.list).index(entry.index).key("name");
            return Break(Verdict::reject(Rejection::malformed(name_path, "a valid container name")));
        }
        let http_port = container.http_port();
        Continue(Self {
            role: role::detect(&container, &options),
            storage: storage::detect(&container, spec, &options),
            probes: probes::analyze(&container, object, http_port.value),
            http_port,
            dkron_pro_env: dkron_pro::sidecar_env(&container, options.acl_token_secret.as_deref()),
            object,
            path,
            annotations,
            options,
            container,
        })
    }

    /// Collects the settings that can determine the initial cluster size. `replicas` is the StatefulSet's, if any.
    ///
    /// # Errors
    /// Fails if the container configures a size that is not a number in the allowed range.
    pub fn size_sources(&self, defaults: &Options, replicas: Option<u32>) -> Result<SizeSources, Rejection> {
        let annotation = self.annotations.options.initial_cluster_size;
        let default = defaults.initial_cluster_size;
        let replicas = replicas.filter(|replicas| *replicas > 0);
        SizeSources { annotation, default, replicas, ..SizeSources::default() }.with_container(&self.container)
    }

    /// Returns where the job backup is stored. Pod templates that were injected by the first release of dkron-ha have
    /// no backup by default.
    pub fn job_backup(&self) -> Sourced<JobBackupMode> {
        let metadata = &self.object.metadata;
        let is_from_first_release =
            metadata.is_injected() && metadata.annotations.get(annotation::DEFAULTS_VERSION).is_none();
        match self.options.job_backup {
            Some(configured) => Sourced::known(configured, Source::Annotation),
            None if is_from_first_release => Sourced::known(JobBackupMode::None, Source::Default),
            None => Sourced::known(JobBackupMode::Secret, Source::Default),
        }
    }

    /// The preStop hook of the dkron container.
    pub fn pre_stop_hook(&self) -> Raw<'a> {
        self.container.spec.lifecycle.parse_or_default::<Lifecycle<'a>>().pre_stop
    }

    /// The pod spec.
    pub fn spec(&self) -> &'a Spec<'a> {
        &self.object.spec
    }

    /// Checks that no resource request of the injected containers exceeds its limit.
    ///
    /// The API server would reject such a pod too, but only the controller that creates the pod would see that error.
    ///
    /// # Errors
    /// The rejection names the request and the limit.
    pub fn validate_resources(&self) -> Result<(), Rejection> {
        let Some(problem) = self.options.find_request_above_limit() else { return Ok(()) };
        Err(Rejection {
            code: diagnostics::MALFORMED_ANNOTATION,
            path: self.path.key("metadata").key("annotations"),
            problem,
            fix: "lower the resource request annotation, or raise the resource limit annotation".into(),
        })
    }
}
