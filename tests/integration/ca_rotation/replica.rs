//! One webhook replica: the real rotation logic and TLS acceptor, driven by a simulated reconcile loop. The replica's
//! clock can be skewed, and its API requests take time.
//!
//! Simulated time is a `Duration` since `SIMULATION_START`.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use dkron_ha::pki::ca::step::{ObservedState, SecretState, Step};
use dkron_ha::pki::ca::{ClockReading, Rotation, TrustStatus, WebhookConfigState};
use dkron_ha::pki::{CertResolver, Jitter, ServingCert};
use dkron_ha::webhook::server::tls;
use fastrand::Rng;
use tokio_rustls::TlsAcceptor;

use crate::api_server::{MockApiServer, NAMESPACE, SERVICE, WriteError};
use crate::counts::LeafChange;

/// The Unix time at which simulated time starts.
pub const SIMULATION_START: Duration = Duration::from_secs(1_800_000_000);

/// Returns what a wall clock that is wrong by `skew_seconds` shows at the simulated time `now`.
pub fn wall_clock(now: Duration, skew_seconds: i64) -> SystemTime {
    let true_time = UNIX_EPOCH + SIMULATION_START + now;
    let offset = Duration::from_secs(skew_seconds.unsigned_abs());
    if skew_seconds < 0 { true_time - offset } else { true_time + offset }
}

/// Returns the wall clock and the monotonic clock at the simulated time `now`. Skew affects only the wall clock.
pub fn read_clocks(now: Duration, skew_seconds: i64) -> ClockReading {
    static MONOTONIC_START: LazyLock<Instant> = LazyLock::new(Instant::now);
    ClockReading { wall: wall_clock(now, skew_seconds), monotonic: *MONOTONIC_START + now }
}

/// The next stage of a reconcile. Other replicas can act between two stages.
enum Stage {
    ReadWebhookConfig,
    /// Read the Secret, and decide what to do next from the Secret and from the webhook configuration that the previous
    /// stage read, which this variant holds.
    ReadSecret(WebhookConfigState),
    /// The chosen write arrives at the API server.
    Write(Step),
}

pub struct Replica {
    pub rotation: Rotation,
    pub acceptor: TlsAcceptor,
    resolver: Arc<CertResolver>,
    trust_status: TrustStatus,
    stage: Stage,
    /// The simulated time at which the next stage runs.
    pub wakes_at: Duration,
    pub skew_seconds: i64,
    /// Whether a network partition separates this replica from the API server.
    pub is_partitioned: bool,
    /// The number of failures since the last successful write, which determines the backoff.
    failures: u32,
    jitter: Jitter,
    /// The number of consecutive failed readiness probes. `None` until the first probe succeeds.
    failed_probes: Option<u32>,
}

/// The result of one stage of a replica's reconcile, such as a read from or a write to the API server.
pub enum Effect {
    None,
    /// The API server accepted this write.
    Wrote(Step),
    /// The replica now serves a new leaf certificate.
    SwitchedLeaf(LeafChange),
}

impl Replica {
    pub fn start(now: Duration, skew_seconds: i64, random: &mut Rng) -> Self {
        let jitter = Jitter::from_thousandths(random.u16(..=1_000));
        let rotation = Rotation::new(SERVICE, NAMESPACE, wall_clock(now, skew_seconds), jitter)
            .expect("failed to generate the initial certificate");
        let resolver = Arc::new(CertResolver::new(Arc::clone(rotation.serving_cert())));
        let acceptor = tls::acceptor(Arc::clone(&resolver)).expect("failed to create the TLS acceptor");
        Self {
            rotation,
            acceptor,
            resolver,
            trust_status: TrustStatus::new(),
            stage: Stage::ReadWebhookConfig,
            wakes_at: now,
            skew_seconds,
            is_partitioned: false,
            failures: 0,
            jitter,
            failed_probes: None,
        }
    }

    /// Runs the next stage of the reconcile loop. Each API request takes a random time of up to `max_latency`.
    pub fn run_stage(
        &mut self,
        now: Duration,
        api: &mut MockApiServer,
        random: &mut Rng,
        max_latency: Duration,
    ) -> Effect {
        let latency = |random: &mut Rng| Duration::from_micros(random.u64(200..=micros(max_latency).max(201)));
        match std::mem::replace(&mut self.stage, Stage::ReadWebhookConfig) {
            Stage::ReadWebhookConfig => {
                let config = if self.is_partitioned {
                    WebhookConfigState::Unread("network partition".into())
                } else {
                    api.read_webhook_config()
                };
                self.trust_status.record_webhook_config(config);
                self.stage = Stage::ReadSecret(WebhookConfigState::clone(&self.trust_status.webhook_config()));
                self.wakes_at = now + latency(random);
            }
            Stage::ReadSecret(config) => {
                let secret = if self.is_partitioned { SecretState::Unread } else { api.read_secret() };
                let is_unreachable = self.is_partitioned || api.is_down;
                let observed = ObservedState { webhook_config: config, secret };
                let clocks = read_clocks(now, self.skew_seconds);
                match self.rotation.next_step(&observed, clocks).expect("the rotation failed to choose a step") {
                    Step::Serve(certificate) => {
                        let change = self.classify_leaf_change(now);
                        self.resolver.replace(certificate);
                        self.wakes_at = now;
                        return Effect::SwitchedLeaf(change);
                    }
                    Step::Wait(delay) => self.wakes_at = now + if is_unreachable { self.backoff() } else { delay },
                    step => {
                        self.stage = Stage::Write(step);
                        self.wakes_at = now + latency(random);
                    }
                }
            }
            Stage::Write(step) => {
                self.wakes_at = now + latency(random);
                let result = if self.is_partitioned { Err(WriteError::Unavailable) } else { api.apply(&step) };
                match result {
                    Ok(()) => {
                        self.failures = 0;
                        return Effect::Wrote(step);
                    }
                    Err(WriteError::Conflict) => {}
                    Err(WriteError::Invalid) => {
                        if let Step::ReplaceSecret { version, .. } = step {
                            self.rotation.record_rejected_update(&version);
                        }
                    }
                    Err(WriteError::Unavailable) => self.wakes_at = now + self.backoff(),
                }
            }
        }
        Effect::None
    }

    /// Returns why the replica is switching to a new leaf certificate. Must be called before the switch.
    fn classify_leaf_change(&self, now: Duration) -> LeafChange {
        if self.failed_probes.is_none() {
            return LeafChange::Initial;
        }
        let is_due = self.certificate().validity().is_renewal_due(wall_clock(now, self.skew_seconds), self.jitter);
        if is_due { LeafChange::RenewalDue } else { LeafChange::NewCa }
    }

    /// Returns the Unix time, in seconds, by which this replica will renew either its leaf certificate or the CA.
    pub fn next_renewal_time(&self) -> i64 {
        let ca_renewal = self.rotation.ca_validity().map(|validity| validity.renewal_time(self.jitter));
        let leaf_renewal = self.certificate().validity().renewal_time(Jitter::NONE);
        ca_renewal.map_or(leaf_renewal, |ca_renewal| ca_renewal.min(leaf_renewal))
    }

    /// Counts a failure, and returns the delay before the next attempt.
    fn backoff(&mut self) -> Duration {
        self.failures += 1;
        Duration::from_millis(500 << self.failures.min(6)).min(Duration::from_secs(30))
    }

    /// Delivers a watch event for the webhook configuration, which wakes a waiting replica at `arrives_at`.
    pub fn notify_config_changed(&mut self, arrives_at: Duration) {
        if matches!(self.stage, Stage::ReadWebhookConfig) && !self.is_partitioned {
            self.wakes_at = self.wakes_at.min(arrives_at);
        }
    }

    /// Whether the webhook configuration, as this replica last read it, trusts the served certificate.
    pub fn is_ready(&self, now: Duration) -> bool {
        self.trust_status.webhook_config().verify(&self.certificate(), wall_clock(now, self.skew_seconds)).is_ok()
    }

    /// Runs one of the kubelet's readiness probes.
    pub fn probe(&mut self, now: Duration) {
        self.failed_probes = if self.is_ready(now) { Some(0) } else { self.failed_probes.map(|count| count + 1) };
    }

    /// Whether the Service routes to this replica: it has been ready, and has not failed two probes in a row.
    pub fn is_endpoint(&self) -> bool {
        self.failed_probes.is_some_and(|count| count < 2)
    }

    /// Returns the certificate that the replica is serving.
    pub fn certificate(&self) -> Arc<ServingCert> {
        self.resolver.current()
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).expect("the duration fits into a u64")
}
