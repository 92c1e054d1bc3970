//! A discrete-event simulation of several webhook replicas and the API servers that call them. Each API server sees a
//! change to the `caBundle` after a delay of its own.

use std::sync::Arc;
use std::time::Duration;

use dkron_ha::pki::CertificateAuthority;
use dkron_ha::pki::ca::ca_set::CaSet;
use dkron_ha::pki::ca::rotation::{BUILT_IN_CA_LIFETIME, CA_COMMON_NAME};
use dkron_ha::pki::ca::step::{Step, UpdateReason};
use fastrand::Rng;
use rustls::pki_types::CertificateDer;

use crate::api_server::MockApiServer;
use crate::client::TlsClient;
use crate::counts::Counts;
use crate::replica::{Effect, Replica, SIMULATION_START, wall_clock};

/// The interval of the kubelet's readiness probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// An API server in its role as the webhook's client. Its copy of the `caBundle` lags behind the stored one.
struct Caller {
    skew_seconds: i64,
    ca_bundle: Vec<u8>,
    /// The changes that this API server has not seen yet, oldest first.
    pending_bundles: Vec<PendingBundle>,
    next_call_at: Duration,
}

struct PendingBundle {
    arrives_at: Duration,
    pem: Vec<u8>,
}

#[derive(Clone, Copy)]
pub struct Timing {
    /// The longest time that a replica's API request takes.
    pub max_api_latency: Duration,
    /// The longest time until an API server sees a new `caBundle`.
    pub max_propagation_delay: Duration,
    /// The mean time between two webhook calls of one API server.
    pub mean_call_interval: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            max_api_latency: Duration::from_millis(300),
            max_propagation_delay: Duration::from_secs(3),
            mean_call_interval: Duration::from_secs(10),
        }
    }
}

pub struct Cluster {
    pub now: Duration,
    pub api: MockApiServer,
    pub replicas: Vec<Replica>,
    pub random: Rng,
    pub timing: Timing,
    callers: Vec<Caller>,
    client: TlsClient,
    next_probe_at: Duration,
    pub counts: Counts,
    pub failed_handshakes: Vec<String>,
    /// Every CA that has been the current CA, which is the one that signs the serving certificates.
    used_cas: Vec<CertificateDer<'static>>,
    /// Every CA that was created because the current CA was due for renewal.
    renewal_cas: Vec<CertificateDer<'static>>,
    events: Vec<String>,
    /// One message for each time that a replica published a `caBundle` that stopped trusting a certificate that some
    /// replica was serving.
    pub trust_losses: Vec<String>,
}

impl Cluster {
    pub fn new(api: MockApiServer, caller_count: usize, seed: u64) -> Self {
        let new_caller = |_| Caller {
            skew_seconds: 0,
            ca_bundle: api.ca_bundle(),
            pending_bundles: Vec::new(),
            next_call_at: Duration::ZERO,
        };
        Self {
            now: Duration::from_secs(10),
            callers: (0..caller_count).map(new_caller).collect(),
            api,
            replicas: Vec::new(),
            random: Rng::with_seed(seed),
            timing: Timing::default(),
            client: TlsClient::new(),
            next_probe_at: Duration::ZERO,
            counts: Counts::default(),
            failed_handshakes: Vec::new(),
            used_cas: Vec::new(),
            renewal_cas: Vec::new(),
            events: Vec::new(),
            trust_losses: Vec::new(),
        }
    }

    /// Writes a Secret with a CA that is `age_days` old, and `previous_count` older CAs. Call this before starting any
    /// replica.
    pub fn store_aged_ca(&mut self, age_days: u64, previous_count: usize) {
        let age_days = i64::try_from(age_days).expect("the age fits into an i64");
        let previous =
            (1..).take(previous_count).map(|extra_days| create_ca(-age_days - extra_days).certificate().clone());
        let cas = CaSet::new(Arc::new(create_ca(-age_days)), previous);
        self.edit(|api| api.edit_secret(|secret| cas.write_to(&mut secret.data)));
    }

    /// Starts `count` more replicas, with correct clocks.
    pub fn start_replicas(&mut self, count: usize) {
        for _ in 0..count {
            self.replicas.push(Replica::start(self.now, 0, &mut self.random));
        }
    }

    /// Replaces a replica with a new process that has the same clock skew.
    pub fn restart_replica(&mut self, index: usize) {
        let skew_seconds = self.replicas[index].skew_seconds;
        self.replicas[index] = Replica::start(self.now, skew_seconds, &mut self.random);
    }

    /// Gives every replica and API server its own random clock skew, of up to `max_seconds` in either direction.
    pub fn skew_clocks(&mut self, max_seconds: u64) {
        let signed = |seconds: u64| i64::try_from(seconds).expect("the skew fits into an i64");
        let mut random_skew = || signed(self.random.u64(0..=2 * max_seconds)) - signed(max_seconds);
        self.replicas.iter_mut().for_each(|replica| replica.skew_seconds = random_skew());
        self.callers.iter_mut().for_each(|caller| caller.skew_seconds = random_skew());
        let skews: Vec<_> = self.replicas.iter().map(|replica| replica.skew_seconds).collect();
        self.log(&format!("the replicas' clocks are skewed by {skews:?} s"));
    }

    /// Changes the objects in the mock API server, as a user would by hand. If the webhook configuration changes, the
    /// replicas and the API servers that call them are notified.
    pub fn edit(&mut self, edit: impl FnOnce(&mut MockApiServer)) {
        let old_config = self.api.webhook_config.clone();
        edit(&mut self.api);
        if self.api.webhook_config != old_config {
            self.propagate_webhook_config();
        }
    }

    pub fn delete_secret(&mut self) {
        self.edit(|api| api.secret = None);
    }

    /// Jumps to `lead_time` before the next renewal of a leaf certificate or the CA, without simulating the time in
    /// between. Each replica then reconciles at a random time within 20 s.
    pub fn skip_to_next_renewal(&mut self, lead_time: Duration) {
        let renewal = self.replicas.iter().map(Replica::next_renewal_time).min();
        let renewal = renewal.and_then(|seconds| u64::try_from(seconds).ok()).expect("no replica has a renewal time");
        self.now = self.now.max(Duration::from_secs(renewal).saturating_sub(SIMULATION_START + lead_time));
        self.next_probe_at = self.now;
        for replica in &mut self.replicas {
            replica.wakes_at = self.now + Duration::from_millis(self.random.u64(0..=20_000));
        }
        for caller in &mut self.callers {
            caller.next_call_at = self.now;
            if let Some(latest) = caller.pending_bundles.pop() {
                caller.ca_bundle = latest.pem;
            }
            caller.pending_bundles.clear();
        }
    }

    pub fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.run_next_event(end) {}
        self.now = end;
    }

    /// Runs until the cluster is healthy, and returns how long that took. Returns `None` after `timeout`.
    pub fn run_until_healthy(&mut self, timeout: Duration) -> Option<Duration> {
        let started = self.now;
        while !self.is_healthy() {
            if self.now > started + timeout {
                return None;
            }
            self.run_for(HEALTH_CHECK_INTERVAL);
        }
        Some(self.now.saturating_sub(started))
    }

    /// Whether the `caBundle` of every webhook matches the CAs in the Secret, and every replica is ready, serves a
    /// certificate that the stored webhook configuration trusts, and completes a handshake with a client that uses that
    /// bundle.
    pub fn is_healthy(&self) -> bool {
        let config_state = self.api.read_webhook_config();
        let true_time = wall_clock(self.now, 0);
        let (Some(cas), Some(config)) = (self.api.stored_cas(), config_state.present()) else { return false };
        let ca_bundle = cas.bundle().to_pem();
        config.has_ca_bundle(&ca_bundle)
            && self.replicas.iter().all(|replica| {
                replica.is_ready(self.now)
                    && config.verify(&replica.certificate(), true_time).is_ok()
                    && self.client.handshake(&replica.acceptor, ca_bundle.as_bytes(), true_time).is_ok()
            })
    }

    /// Returns the `resourceVersion` of the Secret and of the webhook configuration. Every write changes one of them.
    pub fn resource_versions(&self) -> (Option<String>, Option<String>) {
        let secret_version = self.api.secret.as_ref().map(|secret| secret.resource_version.clone());
        let config_version = self.api.webhook_config.as_ref().map(|config| config.resource_version.clone());
        (secret_version, config_version)
    }

    /// Adds a line to the event log.
    pub fn log(&mut self, event: &str) {
        self.events.push(format!("{:>8.3} {event}: {}", self.now.as_secs_f64(), self.api.describe()));
    }

    /// Returns everything that has happened so far, for a failure message.
    pub fn event_log(&self) -> String {
        self.events.join("\n")
    }

    /// Runs the simulation's next event: a readiness probe, one stage of a replica's reconcile, or a webhook call.
    /// Returns `false` if no event is due by `end`.
    fn run_next_event(&mut self, end: Duration) -> bool {
        let next_replica = (0..self.replicas.len()).min_by_key(|index| self.replicas[*index].wakes_at);
        let next_caller = (0..self.callers.len()).min_by_key(|index| self.callers[*index].next_call_at);
        let replica_time = next_replica.map_or(Duration::MAX, |index| self.replicas[index].wakes_at);
        let caller_time = next_caller.map_or(Duration::MAX, |index| self.callers[index].next_call_at);
        let event_time = replica_time.min(caller_time).min(self.next_probe_at);
        if event_time > end {
            return false;
        }
        self.now = self.now.max(event_time);
        if event_time == self.next_probe_at {
            self.replicas.iter_mut().for_each(|replica| replica.probe(event_time));
            self.next_probe_at = event_time + PROBE_INTERVAL;
        } else if let Some(index) = next_replica.filter(|_| replica_time <= caller_time) {
            self.run_replica(index);
        } else if let Some(index) = next_caller {
            self.call_endpoints(index);
        }
        true
    }

    fn run_replica(&mut self, index: usize) {
        let api_before = self.api.clone();
        let max_latency = self.timing.max_api_latency;
        let step = match self.replicas[index].run_stage(self.now, &mut self.api, &mut self.random, max_latency) {
            Effect::None => return,
            Effect::SwitchedLeaf(change) => {
                self.counts.record_leaf_change(change);
                return self.log(&format!("replica {index} serves a new certificate ({change:?})"));
            }
            Effect::Wrote(step) => step,
        };
        let action = match &step {
            Step::CreateSecret { .. } => "creates the Secret".to_owned(),
            Step::ReplaceSecret { reason: cause, .. } => format!("replaces the Secret: {cause}"),
            Step::DeleteSecret { reason: cause, .. } => format!("deletes the Secret: {cause}"),
            Step::PublishBundle { .. } => "publishes the caBundle".to_owned(),
            Step::Serve(_) | Step::Wait(_) => return,
        };
        self.log(&format!("replica {index} {action}"));
        self.count_ca_rotation(&step);
        if let Step::PublishBundle { .. } = step {
            self.record_trust_losses(index, &api_before);
            self.propagate_webhook_config();
        }
    }

    /// Counts a CA rotation if the write `step` made a CA the signing CA for the first time. Creating the cluster's
    /// first CA does not count as a rotation.
    fn count_ca_rotation(&mut self, step: &Step) {
        let Some(cas) = self.api.stored_cas() else { return };
        if let (Step::ReplaceSecret { reason: UpdateReason::RenewalDue, .. }, Some(next_ca)) = (step, cas.next()) {
            self.renewal_cas.push(next_ca.certificate().clone());
        }
        let current_ca = cas.current().certificate();
        if self.used_cas.contains(current_ca) {
            return;
        }
        let is_renewal = self.renewal_cas.contains(current_ca);
        self.counts.renewed_cas += usize::from(is_renewal);
        self.counts.forced_cas += usize::from(!is_renewal && !self.used_cas.is_empty());
        self.used_cas.push(current_ca.clone());
    }

    /// Records every serving certificate that the `caBundle` trusted before the replica `publisher` wrote it, and no
    /// longer trusts.
    fn record_trust_losses(&mut self, publisher: usize, api_before: &MockApiServer) {
        let true_time = wall_clock(self.now, 0);
        for (index, replica) in self.replicas.iter().enumerate() {
            let is_trusted =
                |api: &MockApiServer| api.read_webhook_config().verify(&replica.certificate(), true_time).is_ok();
            if is_trusted(api_before) && !is_trusted(&self.api) {
                self.trust_losses.push(format!(
                    "at {:?}, replica {publisher} published a caBundle that no longer trusts replica {index}: {}",
                    self.now,
                    self.api.describe()
                ));
            }
        }
    }

    /// Sends the stored `caBundle` to every API server, and a watch event to every replica, each with a random delay.
    fn propagate_webhook_config(&mut self) {
        let now = self.now;
        let ca_bundle = self.api.ca_bundle();
        let max_delay_millis = millis(self.timing.max_propagation_delay);
        for caller in &mut self.callers {
            // An API server sees the changes to the `caBundle` in the order in which they were made, so this change
            // must not arrive before the previous one.
            let earliest = caller.pending_bundles.last().map_or(now, |pending| pending.arrives_at);
            let arrives_at = earliest.max(now + Duration::from_millis(self.random.u64(..=max_delay_millis)));
            caller.pending_bundles.push(PendingBundle { arrives_at, pem: ca_bundle.clone() });
        }
        for replica in &mut self.replicas {
            replica.notify_config_changed(now + Duration::from_millis(self.random.u64(1..=500)));
        }
    }

    /// Lets one API server perform a handshake with every endpoint of the Service.
    fn call_endpoints(&mut self, caller_index: usize) {
        let caller = &mut self.callers[caller_index];
        while caller.pending_bundles.first().is_some_and(|pending| pending.arrives_at <= self.now) {
            caller.ca_bundle = caller.pending_bundles.remove(0).pem;
        }
        let mean_interval_millis = millis(self.timing.mean_call_interval);
        caller.next_call_at = self.now + Duration::from_millis(self.random.u64(1..=2 * mean_interval_millis));
        // Skip the handshakes of an API server that has not seen the first `caBundle` yet. It would reject every
        // certificate, whatever the replicas do.
        if caller.ca_bundle.is_empty() {
            return;
        }
        let caller_time = wall_clock(self.now, caller.skew_seconds);
        for (replica_index, replica) in self.replicas.iter().enumerate().filter(|(_, replica)| replica.is_endpoint()) {
            self.counts.handshakes += 1;
            if let Err(error) = self.client.handshake(&replica.acceptor, &caller.ca_bundle, caller_time) {
                self.failed_handshakes.push(format!(
                    "at {:?}, the handshake of API server {caller_index} (clock skew {} s) with replica \
                     {replica_index} (clock skew {} s) failed: {error}",
                    self.now, caller.skew_seconds, replica.skew_seconds
                ));
            }
        }
    }
}

/// Creates a built-in CA as of `day_offset` days after the start of the simulation. A negative offset gives an old CA.
pub fn create_ca(day_offset: i64) -> CertificateAuthority {
    create_named_ca(CA_COMMON_NAME, day_offset)
}

pub fn create_named_ca(name: &str, day_offset: i64) -> CertificateAuthority {
    let created_at = wall_clock(Duration::ZERO, day_offset * 24 * 60 * 60);
    CertificateAuthority::create(name, created_at, BUILT_IN_CA_LIFETIME).expect("failed to create a CA")
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).expect("the duration fits into a u64")
}
