//! What the wrapper knows before it runs anything: its settings and the user's command. Also holds its HTTP server.

use std::cell::Cell;
use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use crate::common::clock;
use crate::common::dkron_args::Environment;
use crate::common::protocol::desired::DesiredState;
use crate::common::protocol::desired_file::{self, DesiredFile};
use crate::common::protocol::state::Name;
use crate::wrapper::crash::CrashWatch;
use crate::wrapper::exit::Exit;
use crate::wrapper::fatal_error::FatalError;
use crate::wrapper::http_server::listener::Listener;
use crate::wrapper::http_server::shared_status::{Counters, SharedStatus, Snapshot};
use crate::wrapper::log::{self, info, warn};
use crate::wrapper::model::Health;
use crate::wrapper::process::dkron_start::DkronStart;
use crate::wrapper::process::find;
use crate::wrapper::process::run_activity::RunObserver;
use crate::wrapper::server::PeerName;
use crate::wrapper::settings::command::{ConfiguredRole, WrapperSettings, parse_cluster_domain, peer_names};

/// The kubelet writes the cluster's DNS search domains to this file.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The response of the readiness probe until dkron has been executed.
pub const WAITING_FOR_DKRON: &str = "waiting for the command to execute `dkron agent`";

pub struct Container {
    /// The settings that the webhook passed as environment variables.
    pub settings: WrapperSettings,
    /// The executable of the user's command, which may be a shell or a script.
    pub program: PathBuf,
    /// The user's command, with the wrapper's environment.
    pub start: DkronStart,
    /// The DNS domain of the Kubernetes cluster.
    pub domain: Option<String>,
    pub status: Arc<SharedStatus>,
    pub crashes: CrashWatch,
    has_http_server: Cell<bool>,
}

impl Container {
    /// Reads the environment and locates the command. Also selects the log format.
    pub fn load(find_dkron: bool, mut argv: Vec<OsString>) -> Result<Self, FatalError> {
        let environment = Environment::from_vars(std::env::vars_os());
        let settings =
            WrapperSettings::from_env(&environment).map_err(|error| FatalError::new(Exit::InvalidSettings, &error))?;
        log::set_json(settings.json_log);
        let search_path = std::env::var_os("PATH");
        let program = if find_dkron {
            let program = find::dkron(search_path.as_deref())?;
            argv.insert(0, program.clone().into_os_string());
            program
        } else {
            find::program(&argv[0], search_path.as_deref())?
        };
        // dkron would mistake these variables for its own settings.
        let links = environment.service_links();
        if !links.is_empty() {
            info(format_args!("hiding Kubernetes Service link variables from dkron: {}", links.join(", ")));
        }
        let domain =
            settings.cluster_domain.clone().or_else(|| parse_cluster_domain(&fs::read_to_string(RESOLV_CONF).ok()?));
        let health = Health { live: Ok("alive".into()), ready: Err(WAITING_FOR_DKRON.into()) };
        let mut status = SharedStatus::new(Snapshot { health, state: None, counters: Counters::default() });
        status.runs =
            RunObserver::new(name_or_empty(settings.namespace.as_ref()), name_or_empty(settings.pod_name.as_ref()));
        let status = Arc::new(status);
        let start = DkronStart::read_here(argv);
        let crashes = CrashWatch::new(&settings.run_dir, Arc::clone(&status.output), settings.is_injected());
        Ok(Self { settings, program, start, domain, status, crashes, has_http_server: Cell::new(false) })
    }

    /// Whether the webhook has passed the names of the other servers, which it only does for a pod with a sidecar.
    pub fn knows_peers(&self) -> bool {
        !self.settings.peers.is_empty() || self.settings.initial_cluster_size == Some(1)
    }

    /// The servers that the cluster starts with, including this one. A cluster of one needs no list of them.
    pub fn peers(&self) -> Vec<PeerName> {
        if self.settings.peers.is_empty() && self.knows_peers() {
            let pod = name_or_empty(self.settings.pod_name.as_ref());
            return vec![PeerName { host: pod.clone(), pod }];
        }
        peer_names(&self.settings.peers, self.domain.as_deref())
    }

    /// Returns a reader for `desired.json`, in which the sidecar reports the state of the StatefulSet. Returns `None`
    /// if the node's boot ID, which the reader needs, cannot be read.
    pub fn desired_file(&self) -> Option<DesiredFile> {
        Some(DesiredFile::new(&self.settings.desired_file, desired_file::boot_id()?))
    }

    /// Reads `desired.json` once.
    pub fn desired_state(&self) -> Option<DesiredState> {
        let (desired, _) = self.desired_file()?.poll(clock::now().at).ok()??;
        Some(desired)
    }

    /// Starts the HTTP server if the pod may need it. The webhook points the probes at the wrapper in any container that
    /// may run a server.
    pub fn start_http_server_if_configured(&self) {
        match self.settings.role {
            ConfiguredRole::Server | ConfiguredRole::Auto => self.start_http_server(),
            ConfiguredRole::Agent if self.settings.reports_runs => self.start_http_server(),
            ConfiguredRole::Agent | ConfiguredRole::Unset => {}
        }
    }

    /// Starts the HTTP server, at most once. A failure is only logged, because it must not keep dkron from running.
    pub fn start_http_server(&self) {
        if self.has_http_server.replace(true) {
            return;
        }
        let port = self.settings.wrapper_port;
        match Listener::bind(port).and_then(|listener| listener.serve(Arc::clone(&self.status))) {
            Ok(()) => info(format_args!("serving state and probes on port {port}")),
            Err(error) => warn(format_args!(
                "cannot serve state and probes on port {port}: {error}; check whether another process uses the port"
            )),
        }
    }
}

pub fn name_or_empty(text: Option<&String>) -> Name {
    Name::from(text.map_or("", String::as_str))
}
