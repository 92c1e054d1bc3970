//! The rotation protocol of the built-in CA: decides the next step from the Secret, the webhook configuration and the
//! time. This module does no I/O, apart from using the system's randomness to generate keys.
//!
//! # A normal rotation
//!
//! 1. The current CA is due after two thirds of its lifetime, or when it has less than a leaf's lifetime left. A
//!    replica adds a new CA to the Secret as the next CA. The current CA keeps signing.
//! 2. A replica publishes the Secret's CAs, now including the next one, in the `caBundle`.
//! 3. Once the next CA has been in the `caBundle` for [`PROPAGATION_DELAY`], a replica promotes it to current. Until
//!    then, a replica that starts up signs with the CA that every API server already trusts.
//! 4. Each replica signs a candidate certificate with the new CA. It serves the candidate once the `caBundle` has
//!    verified it for the same delay, or at once if its old certificate is no longer trusted. A candidate from the same
//!    CA as the old certificate needs no delay.
//! 5. The old CA stays in the Secret and the `caBundle` as a previous CA, for replicas that have not switched yet.
//!
//! # Recovery
//!
//! - If the Secret is deleted or damaged, a replica that has a valid CA in memory writes that CA back and starts a
//!   normal rotation. A replica that has none makes a new CA current at once. Either way, the built-in CAs in the
//!   `caBundle` become previous CAs, because other replicas may still serve certificates from them.
//! - If the CA of a trusted serving certificate is removed from the Secret, the replica that serves the certificate
//!   adds the CA back. It does not publish a bundle without that CA. A replica that has just started cannot know which
//!   CAs are in use. If another built-in CA has displaced all of those in the `caBundle` from the Secret, it adds them
//!   back. It leaves a Secret with the user's own CA alone.
//! - If the Secret needs an update but is immutable, or the API server rejects the update as invalid, the Secret is
//!   deleted and created again.
//!
//! # Why the replicas need no leader
//!
//! - Every write to the Secret is conditional: it is created only if absent, and replaced only if unchanged. A replica
//!   that loses the race reads the winner's version.
//! - A replica does not write the Secret before it has read the webhook configuration. It could otherwise drop a CA
//!   that other replicas still use.
//! - The bundle depends only on the Secret, and is published only if the webhook configuration is unchanged since
//!   before that Secret was read. An old bundle therefore never replaces a newer one.
//! - A replica switches to a certificate only after the `caBundle` verifies it.
//! - Delays are measured with the monotonic clock, so setting the wall clock cannot shorten them.
//!
//! [`PROPAGATION_DELAY`]: super::trust_timer::PROPAGATION_DELAY

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rustls::pki_types::CertificateDer;

use super::ca_set::{CaSet, SecretData};
use super::clock_reading::ClockReading;
use super::leaf::IssuedLeaf;
use super::repair_backoff::RepairBackoff;
use super::step::{ObservedState, SecretState, Step, StoredSecret, UpdateReason};
use super::trust_timer::TrustTimer;
use super::webhook_config::{WebhookConfig, WebhookConfigState, required_hosts};
use crate::pki::issue::{CertificateAuthority, IssueError, LEAF_LIFETIME};
use crate::pki::load::CaInfo;
use crate::pki::validity::{Jitter, Validity};
use crate::pki::{Bundle, ServingCert, unix_seconds};

/// The common name of every built-in CA. Webhook replicas use this name to tell built-in CAs from other CAs in the
/// `caBundle`, so it must not change.
pub const CA_COMMON_NAME: &str = "dkron-ha authority";
pub const BUILT_IN_CA_LIFETIME: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The interval between reconciles while the API server trusts the serving certificate.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The interval between reconciles while the API server does not trust the serving certificate.
const UNTRUSTED_POLL_INTERVAL: Duration = Duration::from_secs(5);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of the CA rotation that one webhook replica keeps between reconciles.
pub struct Rotation {
    service: String,
    namespace: String,
    jitter: Jitter,
    /// The CAs from the last usable version of the Secret.
    cas: Option<CaSet>,
    serving: IssuedLeaf,
    /// A newly issued certificate that will replace the one being served, once the API server trusts it.
    candidate: Option<IssuedLeaf>,
    /// Measures how long the `caBundle` has continuously trusted the certificate that is waiting to be served
    /// (`candidate`).
    candidate_trust: TrustTimer,
    /// Measures how long the `caBundle` has contained the next CA, the one that will take over signing.
    next_ca_trust: TrustTimer,
    /// Whether the `caBundle` has ever verified a certificate that this replica served.
    was_ever_trusted: bool,
    /// The valid built-in CAs that were in the `caBundle` when this replica first read the webhook configuration. Other
    /// replicas may be serving certificates from these CAs.
    initially_trusted: Option<Bundle>,
    /// The Secret's `resourceVersion` at the last successful read, or an empty string if the Secret did not exist.
    last_secret_version: Option<String>,
    /// Delays this replica's writes to the CA Secret while the Secret keeps changing.
    secret_backoff: RepairBackoff,
    /// The PEM bundle that this replica wants in the `caBundle`, if the `caBundle` matched it at the last comparison,
    /// and otherwise `None`. If the `caBundle` later differs while the replica still wants the same bundle, another
    /// writer has overwritten it.
    published_bundle: Option<String>,
    /// Delays this replica's writes to the `caBundle` while another writer keeps overwriting it.
    bundle_backoff: RepairBackoff,
    /// The `resourceVersion` of a Secret whose update the API server rejected as invalid.
    rejected_secret_version: Option<String>,
}

impl Rotation {
    /// Creates the state of a replica that starts behind the Service `service` in `namespace`. The replica has a
    /// certificate to serve right away, from a temporary CA that the API server never trusts.
    ///
    /// # Errors
    /// Fails if the system provides no randomness.
    pub fn new(service: &str, namespace: &str, now: SystemTime, jitter: Jitter) -> Result<Self, IssueError> {
        let temporary_ca = CertificateAuthority::create(CA_COMMON_NAME, now, BUILT_IN_CA_LIFETIME)?;
        let hosts = required_hosts(service, namespace, &WebhookConfigState::Absent);
        let serving = IssuedLeaf::new(&temporary_ca, hosts, now)?;
        Ok(Self {
            service: service.into(),
            namespace: namespace.into(),
            jitter,
            cas: None,
            serving,
            candidate: None,
            candidate_trust: TrustTimer::default(),
            next_ca_trust: TrustTimer::default(),
            was_ever_trusted: false,
            initially_trusted: None,
            last_secret_version: None,
            secret_backoff: RepairBackoff::default(),
            published_bundle: None,
            bundle_backoff: RepairBackoff::default(),
            rejected_secret_version: None,
        })
    }

    /// Returns the certificate that this replica should serve.
    pub fn serving_cert(&self) -> &Arc<ServingCert> {
        &self.serving.cert
    }

    /// Returns the validity period of the current CA, once it has been loaded from the Secret.
    pub fn ca_validity(&self) -> Option<Validity> {
        self.cas.as_ref().map(|cas| cas.current().validity())
    }

    /// Records that the API server rejected an update of this version of the CA Secret as invalid. Instead of repeating
    /// the update, the rotation will then delete the Secret and create it again.
    pub fn record_rejected_update(&mut self, resource_version: &str) {
        self.rejected_secret_version = Some(resource_version.into());
    }

    /// Decides what this replica does next. In order of priority: serve a new certificate, write the `caBundle`, write
    /// the CA Secret, or wait. If the result is [`Step::Serve`], the caller must install that certificate, because
    /// `self` already records it as the one being served.
    ///
    /// # Errors
    /// Fails if a CA or a certificate cannot be issued. The serving certificate is then unchanged.
    pub fn next_step(&mut self, observed: &ObservedState, now: ClockReading) -> Result<Step, IssueError> {
        let config = &observed.webhook_config;
        self.track_secret_changes(&observed.secret, now.monotonic);
        self.track_trust(config, now.wall);
        let update_reason = match &observed.secret {
            SecretState::Present(stored) => self.load_secret(stored, config, now)?,
            SecretState::Unread | SecretState::Absent => None,
        };
        self.refresh_candidate(config, now.wall)?;
        if let Some(cert) = self.switch_to_candidate(config, now) {
            return Ok(Step::Serve(cert));
        }
        // Publish the Secret's CAs in the `caBundle` even while a routine rotation step (adding or promoting the next
        // CA) is pending. Otherwise, a Secret that cannot be written would also block repairs of the `caBundle`.
        let is_secret_usable = matches!(observed.secret, SecretState::Present(_))
            && matches!(update_reason, None | Some(UpdateReason::RenewalDue | UpdateReason::PromoteNext));
        if is_secret_usable
            && let Some(config) = config.present()
            && self.missing_cas(config, now.wall).is_empty()
            && let Some(step) = self.plan_publish(config, now.monotonic)
        {
            return Ok(step);
        }
        if let Some(step) = self.plan_secret_write(observed, update_reason, now.wall)?
            && self.secret_backoff.remaining_delay(now.monotonic).is_zero()
        {
            return Ok(step);
        }
        Ok(Step::Wait(self.next_poll_delay(config, now)))
    }

    /// Records in `secret_backoff` every change of the CA Secret, including its creation and deletion.
    fn track_secret_changes(&mut self, secret: &SecretState, now: Instant) {
        let version = match secret {
            SecretState::Unread => return,
            SecretState::Absent => String::new(),
            SecretState::Present(stored) => stored.resource_version.clone(),
        };
        let previous_version = self.last_secret_version.replace(version.clone());
        if previous_version.is_some_and(|previous| previous != version) {
            self.secret_backoff.record_change(now);
        }
    }

    /// Records whether the `caBundle` trusts the serving certificate (`was_ever_trusted`). The first time that the
    /// webhook configuration exists, also records which valid built-in CAs its `caBundle` contains
    /// (`initially_trusted`).
    fn track_trust(&mut self, config: &WebhookConfigState, now: SystemTime) {
        let Some(config) = config.present() else { return };
        self.was_ever_trusted |= config.verify(&self.serving.cert, now).is_ok();
        self.initially_trusted.get_or_insert_with(|| valid_built_in_cas(config, now));
    }

    /// Loads the CAs from the CA Secret into `self.cas`, if they are usable. If the Secret needs an update, returns the
    /// reason.
    fn load_secret(
        &mut self,
        stored: &StoredSecret,
        config: &WebhookConfigState,
        now: ClockReading,
    ) -> Result<Option<UpdateReason>, IssueError> {
        let cas = match CaSet::from_secret_data(&stored.data) {
            Ok(cas) => cas,
            Err(error) => return Ok(Some(UpdateReason::Unloadable(error))),
        };
        let is_valid = |ca: &Arc<CertificateAuthority>| ca.validity().is_valid_at(now.wall);
        let current = cas.current();
        if !is_valid(current) {
            // The current CA is outside its validity period and cannot sign. If the next CA is valid, make it the
            // current one at once, without the usual wait for every API server to trust it.
            let Some(promoted) = cas.promoted().filter(|promoted| is_valid(promoted.current())) else {
                return Ok(Some(UpdateReason::NotValidNow));
            };
            self.cas = Some(promoted);
            return Ok(Some(UpdateReason::PromoteNext));
        }
        let known_ca = self.cas.as_ref().map(|known| known.current().certificate());
        if known_ca != Some(current.certificate()) && self.serving.issuer != *current.certificate() {
            // Users may put their own CA into the Secret. Before adopting an unfamiliar CA, sign a certificate with it
            // and check that a client would accept that certificate.
            let leaf = IssuedLeaf::new(current, self.hosts(config), now.wall)?;
            if let Err(error) = leaf.verify_against_issuer(now.wall) {
                return Ok(Some(UpdateReason::SignsInvalidCertificates(Arc::new(error))));
            }
            self.candidate = Some(leaf);
        }
        let validity = current.validity();
        let expires_before_new_leaf = unix_seconds(now.wall + LEAF_LIFETIME) > validity.not_after;
        let is_due = expires_before_new_leaf || validity.is_renewal_due(now.wall, self.jitter);
        let next_ca = cas.next().filter(|next| is_valid(next)).map(|next| next.certificate().clone());
        self.cas = Some(cas);

        let Some(next_ca) = next_ca else { return Ok(is_due.then_some(UpdateReason::RenewalDue)) };
        if config.present().is_some_and(|config| is_in_every_bundle(config, &next_ca)) {
            let has_propagated = self.next_ca_trust.record_trusted(&next_ca, now.monotonic);
            Ok(has_propagated.then_some(UpdateReason::PromoteNext))
        } else {
            self.next_ca_trust.reset();
            Ok(None)
        }
    }

    /// Issues a replacement for the serving certificate, and keeps it in `candidate`, if the serving certificate is due
    /// for renewal, was not signed by the current CA, or has the wrong hosts.
    fn refresh_candidate(&mut self, config: &WebhookConfigState, now: SystemTime) -> Result<(), IssueError> {
        let Some(cas) = &self.cas else { return Ok(()) };
        let ca = cas.current();
        let hosts = self.hosts(config);
        let is_up_to_date = |leaf: &IssuedLeaf| leaf.is_up_to_date(ca, &hosts, now, self.jitter);
        if is_up_to_date(&self.serving) {
            self.candidate = None;
        } else if !self.candidate.as_ref().is_some_and(is_up_to_date) && ca.validity().is_valid_at(now) {
            self.candidate = Some(IssuedLeaf::new(ca, hosts, now)?);
        }
        Ok(())
    }

    fn hosts(&self, config: &WebhookConfigState) -> Vec<String> {
        required_hosts(&self.service, &self.namespace, config)
    }

    /// Starts serving the pending replacement certificate (`candidate`) and returns it. Returns `None` if there is no
    /// such certificate, if the `caBundle` does not trust it, or if this replica should first wait until every API
    /// server has seen the certificate's CA in the `caBundle`.
    fn switch_to_candidate(&mut self, config: &WebhookConfigState, now: ClockReading) -> Option<Arc<ServingCert>> {
        let (Some(candidate), Some(config)) = (&self.candidate, config.present()) else {
            self.candidate_trust.reset();
            return None;
        };
        if config.verify(&candidate.cert, now.wall).is_err() {
            self.candidate_trust.reset();
            return None;
        }
        let has_propagated = self.candidate_trust.record_trusted(&candidate.issuer, now.monotonic)
            || candidate.issuer == self.serving.issuer;

        // Do not serve the new certificate until every API server has had time to see its CA in the `caBundle`,
        // provided that waiting does no harm. Waiting is harmless in two cases. In the first, the old certificate is
        // still trusted. In the second, no certificate of this replica has ever been trusted and the CA was added only
        // recently: this replica is then not ready yet, and the other replicas handle the requests.
        let was_added_since_startup = self
            .initially_trusted
            .as_ref()
            .is_some_and(|initial| !initial.is_empty() && !initial.contains(&candidate.issuer));
        let is_new_ca = was_added_since_startup || self.cas.as_ref().is_some_and(CaSet::is_current_propagating);
        let is_serving_trusted = config.verify(&self.serving.cert, now.wall).is_ok();
        let can_wait = is_serving_trusted || (!self.was_ever_trusted && is_new_ca);
        if can_wait && !has_propagated {
            return None;
        }
        self.serving = self.candidate.take()?;
        Some(Arc::clone(&self.serving.cert))
    }

    /// Returns the CAs that the Secret lacks, although the `caBundle` has them and a replica may serve a certificate
    /// from them. Replacing the `caBundle` with the Secret's CAs would make the API server reject that replica.
    fn missing_cas(&self, config: &WebhookConfig, now: SystemTime) -> Vec<CertificateDer<'static>> {
        let Some(cas) = &self.cas else { return Vec::new() };
        let in_use = if config.verify(&self.serving.cert, now).is_ok() {
            vec![self.serving.issuer.clone()]
        } else if self.was_ever_trusted || !is_built_in(cas.current().certificate()) {
            // Something has overwritten the `caBundle`, or the user has replaced its CAs with their own.
            Vec::new()
        } else {
            valid_built_in_cas(config, now).certificates().to_vec()
        };
        let stored = cas.bundle();
        if in_use.iter().any(|ca| stored.contains(ca)) { Vec::new() } else { in_use }
    }

    /// Returns the step that writes the Secret's CAs to the `caBundle`, unless they are already there or
    /// `bundle_backoff` delays the write.
    fn plan_publish(&mut self, config: &WebhookConfig, now: Instant) -> Option<Step> {
        let bundle = self.cas.as_ref()?.bundle().to_pem();
        if config.has_ca_bundle(&bundle) {
            self.published_bundle = Some(bundle);
            return None;
        }
        let was_overwritten = self.published_bundle.take().is_some_and(|published| published == bundle);
        if was_overwritten {
            self.bundle_backoff.record_change(now);
        }
        let webhooks = config.webhooks.iter().map(|webhook| webhook.name.clone()).collect();
        let step = Step::PublishBundle { version: config.resource_version.clone(), webhooks, bundle };
        self.bundle_backoff.remaining_delay(now).is_zero().then_some(step)
    }

    /// Returns the step that creates, replaces or deletes the Secret, if one is needed.
    fn plan_secret_write(
        &self,
        observed: &ObservedState,
        update_reason: Option<UpdateReason>,
        now: SystemTime,
    ) -> Result<Option<Step>, IssueError> {
        let config = &observed.webhook_config;
        // Do not write the CA Secret before the webhook configuration has been read. The Secret must keep the CAs that
        // other replicas still use, and only the `caBundle` in that configuration shows which those are.
        if matches!(config, WebhookConfigState::Unread(_)) {
            return Ok(None);
        }
        let stored = match &observed.secret {
            SecretState::Unread => return Ok(None),
            SecretState::Absent => {
                let data = merge_into(&self.cas_with_new_ca(config, now)?, SecretData::new());
                return Ok(Some(Step::CreateSecret { data }));
            }
            SecretState::Present(stored) => stored,
        };
        let (desired, reason) = match (update_reason, config.present(), &self.cas) {
            (Some(UpdateReason::PromoteNext), _, Some(cas)) => {
                // Make the next CA the current one. If the current CA was no longer valid, `load_secret` has already
                // done that in memory, and `cas` is written as it is.
                (cas.promoted().unwrap_or_else(|| cas.clone()), UpdateReason::PromoteNext)
            }
            (Some(reason), ..) => (self.cas_with_new_ca(config, now)?, reason),
            (None, Some(config), Some(cas)) => {
                let missing = self.missing_cas(config, now);
                if missing.is_empty() {
                    return Ok(None);
                }
                // A built-in CA that is not published yet is also stored as the next CA, so that replicas wait for it.
                let unpublished = Some(cas.current())
                    .filter(|ca| is_built_in(ca.certificate()) && !is_in_every_bundle(config, ca.certificate()));
                let previous = missing.into_iter().chain(cas.previous().iter().cloned());
                let repaired = CaSet::new(Arc::clone(cas.current()), previous);
                (repaired.with_next(cas.next().or(unpublished).cloned()), UpdateReason::ServingCaMissing)
            }
            _ => return Ok(None),
        };
        let version = stored.resource_version.clone();
        if stored.immutable || self.rejected_secret_version.as_ref() == Some(&version) {
            return Ok(Some(Step::DeleteSecret { uid: stored.uid.clone(), version, reason }));
        }
        Ok(Some(Step::ReplaceSecret { version, data: merge_into(&desired, stored.data.clone()), reason }))
    }

    /// Returns the set of CAs to store in the CA Secret, with a new CA added. If this replica knows a valid current CA,
    /// the new CA becomes the next CA, which does not sign yet. Otherwise it becomes the current CA at once.
    fn cas_with_new_ca(&self, config: &WebhookConfigState, now: SystemTime) -> Result<CaSet, IssueError> {
        let is_first_ca =
            self.cas.is_none() && config.present().is_none_or(|config| valid_built_in_cas(config, now).is_empty());
        let new_ca = Arc::new(CertificateAuthority::create(CA_COMMON_NAME, now, BUILT_IN_CA_LIFETIME)?);
        let previous = self.cas_to_keep_trusted(config, now);
        let valid_current = self.cas.as_ref().map(CaSet::current).filter(|ca| ca.validity().is_valid_at(now));
        Ok(match valid_current {
            Some(current) => CaSet::new(Arc::clone(current), previous).with_next(Some(new_ca)),
            None if is_first_ca => CaSet::new(new_ca, previous),
            // There is no valid CA to sign with, so the new CA becomes the current CA at once. Other replicas may still
            // be serving certificates from an old CA whose key is lost. Store the new CA as the next CA too: a replica
            // that starts up and finds the same CA in both places waits until every API server trusts that CA before it
            // serves a certificate from it.
            None => CaSet::new(Arc::clone(&new_ca), previous).with_next(Some(new_ca)),
        })
    }

    /// Returns every CA that some replica may still depend on. The Secret has room for only a few, so the most
    /// important come first:
    ///
    /// 1. the CA of this replica's serving certificate, if the API server trusts that certificate;
    /// 2. the built-in CAs in the `caBundle` that this replica does not know. It has missed them, so they are newer
    ///    than those it knows, and other replicas are using them;
    /// 3. the current and previous CAs that this replica knows.
    ///
    /// Expired CAs are included: the local clock may be wrong, and an expired CA in the bundle does no harm.
    fn cas_to_keep_trusted(&self, config: &WebhookConfigState, now: SystemTime) -> Vec<CertificateDer<'static>> {
        let serving_ca = config.verify(&self.serving.cert, now).is_ok().then(|| self.serving.issuer.clone());
        let known: Vec<_> = self.cas.iter().flat_map(CaSet::current_and_previous).cloned().collect();
        let published = config.present().map(built_in_cas).unwrap_or_default();
        let missed = published.certificates().iter().filter(|ca| !known.contains(ca)).cloned().collect();
        serving_ca.into_iter().chain(sort_newest_first(missed)).chain(known).collect()
    }

    /// Returns how long to wait before the next reconcile: the regular poll interval, or less if something is due
    /// sooner. That can be the renewal of the serving certificate, the end of the wait for API servers to trust a new
    /// CA, or the end of a write backoff.
    fn next_poll_delay(&self, config: &WebhookConfigState, now: ClockReading) -> Duration {
        let poll_interval = if config.verify(&self.serving.cert, now.wall).is_ok() {
            POLL_INTERVAL.saturating_sub(self.jitter.scale(POLL_INTERVAL / 3))
        } else {
            UNTRUSTED_POLL_INTERVAL
        };
        let seconds_to_renewal =
            self.serving.cert.validity().renewal_time(self.jitter).saturating_sub(unix_seconds(now.wall));
        let timers = [
            u64::try_from(seconds_to_renewal).ok().map(Duration::from_secs),
            self.candidate_trust.remaining(now.monotonic),
            self.next_ca_trust.remaining(now.monotonic),
            Some(self.secret_backoff.remaining_delay(now.monotonic)),
            Some(self.bundle_backoff.remaining_delay(now.monotonic)),
        ];
        let running_timers = timers.into_iter().flatten().filter(|remaining| !remaining.is_zero());
        running_timers.fold(poll_interval, Duration::min).max(MIN_POLL_INTERVAL)
    }
}

/// Returns the built-in CAs that are in the `caBundle` of any webhook.
fn built_in_cas(config: &WebhookConfig) -> Bundle {
    let certificates =
        config.webhooks.iter().flat_map(|webhook| Bundle::from_pem(&webhook.ca_bundle).certificates().to_vec());
    certificates.filter(is_built_in).collect()
}

fn is_built_in(ca: &CertificateDer<'_>) -> bool {
    CaInfo::parse(ca).is_ok_and(|ca| ca.common_name == CA_COMMON_NAME)
}

fn valid_built_in_cas(config: &WebhookConfig, now: SystemTime) -> Bundle {
    let is_valid = |ca: &&CertificateDer<'_>| CaInfo::parse(ca).is_ok_and(|ca| ca.validity.is_valid_at(now));
    built_in_cas(config).certificates().iter().filter(is_valid).cloned().collect()
}

fn is_in_every_bundle(config: &WebhookConfig, ca: &CertificateDer<'_>) -> bool {
    config.webhooks.iter().all(|webhook| Bundle::from_pem(&webhook.ca_bundle).contains(ca))
}

/// Sorts CAs by descending `notBefore`. The order is only as accurate as the clocks of the replicas that created them.
fn sort_newest_first(mut cas: Vec<CertificateDer<'static>>) -> Vec<CertificateDer<'static>> {
    cas.sort_by_key(|ca| Reverse(CaInfo::parse(ca).map_or(i64::MIN, |ca| ca.validity.not_before)));
    cas
}

/// Returns the Secret's `data` with `cas` stored in it.
fn merge_into(cas: &CaSet, mut data: SecretData) -> SecretData {
    cas.write_to(&mut data);
    data
}
