//! What a person should hear about an object that is injected all the same.
//!
//! A set's pods are made by its controller, and nobody reads what is said to a controller: so all of it is said of the set, too.

use super::account::{needed, ours};
use super::container::Container;
use super::image;
use super::probes::Asks;
use super::size::Sizes;
use super::verdict::Warning;
use super::workload::Workload;
use crate::common::config::options::Role;
use crate::common::config::settings::Ports;
use crate::common::diagnostics;
use crate::common::dkron_args::AGENT;
use crate::common::names::LONGEST_TEXT;

/// What the role of a workload brings with it.
#[derive(Clone, Copy, Debug)]
pub enum Part<'a> {
    /// A server, of a cluster of that size.
    Server(&'a Sizes),
    /// An agent, and whether dkron is to find the servers through the API server.
    Agent(bool),
}

impl Workload<'_> {
    /// All doubts about a pod.
    pub fn warnings(&self, part: Part<'_>, ports: Ports) -> Vec<Warning> {
        let mut all = Vec::new();
        let role = if matches!(part, Part::Server(_)) { Role::Server } else { Role::Agent };
        let of_part = |all: &mut _| match part {
            Part::Server(sizes) => of_size(sizes, all),
            Part::Agent(finds) => self.of_discovery(finds, all),
        };
        // A set is told first what it is about.
        let is_template = !self.at.as_str().is_empty();
        if is_template {
            of_part(&mut all);
            self.of_account(role, &mut all);
        }
        self.of_pod(ports, &mut all);
        if !is_template {
            self.of_account(role, &mut all);
            of_part(&mut all);
        }
        if role == Role::Server || is_template && self.role.value != Some(Role::Agent) {
            self.of_probes(&mut all);
        }
        all
    }

    fn of_pod(&self, ports: Ports, all: &mut Vec<Warning>) {
        if self.container.overfull.get() {
            let most = LONGEST_TEXT / 1024;
            let text = format!("a word or a setting beyond {most} KiB, variables put in, counts as unknown");
            all.push(Warning::new(diagnostics::TEXT_TOO_LONG, text));
        }
        if self.spec().host_network.read() {
            let Ports { wrapper, label, .. } = ports;
            let text = format!("hostNetwork: one dkron pod a node, and ports {wrapper} and {label} must be free there");
            all.push(Warning::new(diagnostics::HOST_NETWORK, text));
        }
        if self.skips_entry_point() {
            let text = "an entry point that the image may have is skipped; annotation dkron-ha.io/command keeps it";
            all.push(Warning::new(diagnostics::ENTRY_POINT_SKIPPED, text));
        }
        if self.role.value.is_none() {
            let text = "dkron's configuration decides server or agent; annotation dkron-ha.io/role says it for sure";
            all.push(Warning::new(diagnostics::ROLE_AT_RUN_TIME, text));
        }
    }

    fn of_account(&self, role: Role, all: &mut Vec<Warning>) {
        match (needed(self, role), &self.account) {
            (Some(_), None) if role == Role::Agent && self.spec().containers.len() > 1 => {
                let text =
                    "every container of this pod now acts as dkron-ha-agent; set serviceAccountName if one needs more";
                all.push(Warning::new(diagnostics::TOKEN_TAKEN_AWAY, text));
            }
            (None, Some(name)) => {
                let text = format!("service account {name:?} stays; the role {} has to be bound to it", ours(role));
                all.push(Warning::new(diagnostics::ACCOUNT_KEPT, text));
            }
            _ => {}
        }
    }

    /// An agent that is to find the servers through the API server needs its token.
    fn of_discovery(&self, finds: bool, all: &mut Vec<Warning>) {
        if finds && self.spec().mounts_token.0 == "false" {
            let text = "automountServiceAccountToken is false: dkron's discovery of the servers needs the token";
            all.push(Warning::new(diagnostics::AGENT_WITHOUT_TOKEN, text));
        }
    }

    fn of_probes(&self, all: &mut Vec<Warning>) {
        for probe in &self.probes {
            if let Asks::Late(what) = probe.asks {
                let text = format!("the {} ({what}) stays; it may fail while dkron waits for its peers", probe.name);
                all.push(Warning::new(diagnostics::PROBE_KEPT, text));
            }
        }
        if self.leaving_hook.is_some() {
            let text = "the preStop hook that leaves was taken out; the wrapper does it";
            all.push(Warning::new(diagnostics::LEAVING_HOOK_REMOVED, text));
        }
    }

    /// Somebody's own image, called dkron, may do something before it starts dkron.
    fn skips_entry_point(&self) -> bool {
        let Container { command, args, json, .. } = &self.container;
        let begins = args.first().is_some_and(|word| word == AGENT);
        command.is_empty() && self.options.command.is_none() && begins && !image::is_the_projects(&json.image)
    }
}

fn of_size(sizes: &Sizes, all: &mut Vec<Warning>) {
    let Some(size) = sizes.chosen().value else { return };
    if let Some(variable) = sizes.variable.filter(|variable| *variable != size) {
        let text = format!("the annotation's {size} servers count, not INITIAL_CLUSTER_SIZE {variable}");
        all.push(Warning::new(diagnostics::SIZE_OVERRULED, text));
    }
    let Some(replicas) = sizes.replicas else { return };
    if let Some(expect) = sizes.expect.filter(|expect| *expect < replicas) {
        let text =
            format!("--bootstrap-expect {expect} is below the {replicas} replicas and is replaced by {replicas}");
        all.push(Warning::new(diagnostics::EXPECT_BELOW_REPLICAS, text));
    }
    if size % 2 == 0 {
        let text = format!("{size} servers tolerate no more losses than {}; use an odd number", size - 1);
        all.push(Warning::new(diagnostics::EVEN_SIZE, text));
    }
}
