//! The warnings for an object that is injected, but may need the user's attention.
//!
//! No user sees the warnings for a pod that a controller creates. So a StatefulSet gets the warnings for its pods too.

use super::analysis::cluster_size::SizeSources;
use super::analysis::workload::Workload;
use super::container::probes::ProbeTarget;
use super::container::{dkron_pro, entry_point, leave_hook, storage};
use super::verdict::Warning;
use crate::common::config::options::{Role, Storage};
use crate::common::config::settings::Ports;
use crate::common::diagnostics;
use crate::common::dkron_args::{NO_PROXY_VARIABLES, PROXY_VARIABLES, flag, is_loopback_address};
use crate::common::names::MAX_ARG_BYTES;

/// The role that a workload is injected with, and the facts that the warnings for that role depend on.
#[derive(Clone, Copy, Debug)]
pub enum RoleDetails<'a> {
    Server(&'a SizeSources),
    Agent,
}

impl Workload<'_> {
    /// Returns all warnings for this pod or pod template.
    pub fn warnings(&self, details: RoleDetails<'_>, ports: Ports) -> Vec<Warning> {
        let mut warnings = Vec::new();
        let is_template = !self.path.as_str().is_empty();
        if let RoleDetails::Server(sizes) = details {
            warn_about_cluster_size(sizes, &mut warnings);
        }
        self.warn_about_pod_spec(ports, &mut warnings);
        if matches!(details, RoleDetails::Server(_)) || (is_template && self.role.value != Some(Role::Agent)) {
            self.warn_about_probes_and_hooks(ports, &mut warnings);
        }
        warnings
    }

    /// Returns the warnings about a server's settings. An update can introduce these mistakes, so it repeats them.
    pub fn setting_warnings(&self) -> Vec<Warning> {
        let mut warnings = Vec::new();
        if self.container.setting(flag::HTTP_ADDR).value.is_some_and(|address| is_loopback_address(&address)) {
            let text =
                "--http-addr is a loopback address, so the leader's Service and `dkron-ha jobs` cannot reach dkron";
            warnings.push(Warning::new(diagnostics::API_ON_LOOPBACK, text));
        }
        if self.has_proxy_for_members() {
            let text = "dkron calls its members through HTTPS_PROXY; add the pods' address range to NO_PROXY";
            warnings.push(Warning::new(diagnostics::PROXY_IN_THE_WAY, text));
        }
        if dkron_pro::may_need_client_certificate(&self.container) {
            let text = "--client-cert-auth is not supported: dkron-ha has no client certificate for dkron's API";
            warnings.push(Warning::new(diagnostics::CLIENT_CERTIFICATE_REQUIRED, text));
        }
        if self.storage.value == Some(Storage::Ephemeral)
            && self.options.storage.is_none()
            && let Some(path) = storage::find_persistent_mount(&self.container, self.spec())
        {
            let text = format!("the jobs are not stored on the persistent volume; set --data-dir={path}");
            warnings.push(Warning::new(diagnostics::DATA_NOT_ON_VOLUME, text));
        }
        warnings
    }

    /// Warns about a pod template that gives all of its pods one node name.
    pub fn node_name_warning(&self) -> Option<Warning> {
        let name = self.container.setting(flag::NODE_NAME).value?;
        // Any other character may be a part of something that a shell or Kubernetes replaces.
        let is_literal = !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || "-_.".contains(it));
        let text = "all pods get the same --node-name, so only one can be a member; see dkron-ha explain DKHA-131";
        is_literal.then(|| Warning::new(diagnostics::NODE_NAME_SHARED, text))
    }

    /// Whether the manifest sets a proxy, and shows that no range of addresses is exempt from it.
    fn has_proxy_for_members(&self) -> bool {
        let container = &self.container;
        let first_non_empty = |names: [&str; 2]| {
            let mut values = names.into_iter().map(|name| container.env_value(container.env_var(name)));
            values.find(|it| it.is_configured() && it.value.as_deref() != Some(""))
        };
        if first_non_empty(PROXY_VARIABLES).is_none() {
            return false;
        }
        let Some(no_proxy) = first_non_empty(NO_PROXY_VARIABLES) else {
            // `envFrom` may set `NO_PROXY`.
            return container.spec.env_from.is_empty();
        };
        let Some(exemptions) = no_proxy.value else { return false };
        // A slash marks a range such as `10.0.0.0/8`, a variable may expand to one, and `*` exempts every address.
        let may_exempt_pods = exemptions.contains(['/', '$']) || exemptions.split(',').any(|entry| entry.trim() == "*");
        !may_exempt_pods
    }

    fn warn_about_pod_spec(&self, ports: Ports, warnings: &mut Vec<Warning>) {
        if self.container.has_oversized_value.get() {
            let limit = MAX_ARG_BYTES / 1024;
            let text = format!(
                "an argument or setting exceeds {limit} KiB with its variables expanded, so it is treated as unknown"
            );
            warnings.push(Warning::new(diagnostics::VALUE_TOO_LONG, text));
        }
        if self.spec().host_network.parse_or_default() {
            let text = format!(
                "with hostNetwork, each node can run only one dkron pod and must have ports {} and {} free",
                ports.wrapper, ports.sidecar
            );
            warnings.push(Warning::new(diagnostics::HOST_NETWORK, text));
        }
        warnings.extend(self.grace_period_warning());
        if entry_point::may_be_skipped(&self.container, &self.options) {
            let text =
                "the image's entry point is unknown; add `command: [ENTRYPOINT]`, or install with --dkron-mirrors";
            warnings.push(Warning::new(diagnostics::ENTRY_POINT_SKIPPED, text));
        }
        if self.role.value.is_none() {
            let text =
                "the manifest does not show whether dkron is a server or an agent; set the annotation dkron-ha.io/role";
            warnings.push(Warning::new(diagnostics::ROLE_AT_RUN_TIME, text));
        }
    }

    fn warn_about_probes_and_hooks(&self, ports: Ports, warnings: &mut Vec<Warning>) {
        for probe in &self.probes {
            if let ProbeTarget::MayFailBeforeJoin(kind) = probe.target {
                let text = format!(
                    "{} ({kind}) may fail while dkron waits for its peers; use httpGet on dkron's HTTP port",
                    probe.field
                );
                warnings.push(Warning::new(diagnostics::PROBE_KEPT, text));
            }
        }
        if leave_hook::disable_leave(self.pre_stop_hook(), ports.wrapper).is_some() {
            let text =
                "the preStop hook runs, but does not make dkron leave the cluster; the wrapper does that afterwards";
            warnings.push(Warning::new(diagnostics::LEAVE_DISABLED, text));
        }
    }
}

fn warn_about_cluster_size(sizes: &SizeSources, warnings: &mut Vec<Warning>) {
    let Some(size) = sizes.effective().value else { return };
    if let Some(ignored) = sizes.env_var.filter(|env_var| *env_var != size) {
        let text = format!(
            "INITIAL_CLUSTER_SIZE={ignored} is ignored; the annotation dkron-ha.io/initial-cluster-size is {size}"
        );
        warnings.push(Warning::new(diagnostics::SIZE_OVERRIDDEN, text));
    }
    let Some(replicas) = sizes.replicas else { return };
    if let Some(expect) = sizes.bootstrap_expect.filter(|expect| *expect < replicas) {
        let text =
            format!("--bootstrap-expect {expect} is lower than the replica count, so {replicas} is used instead");
        warnings.push(Warning::new(diagnostics::EXPECT_BELOW_REPLICAS, text));
    }
    if size % 2 == 0 {
        let text = format!("{size} servers tolerate no more failures than {} would; use an odd number", size - 1);
        warnings.push(Warning::new(diagnostics::EVEN_SIZE, text));
    }
}
