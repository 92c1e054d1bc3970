//! Look, decide, act.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use kube::api::PartialObjectMeta;
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::api_server::{ApiServer, Refusal};
use super::step::{Observed, Secret, Step};
use super::{Board, Moment, Observer, RegistrationState, Rotation, objects};
use crate::common::k8s::watch;
use crate::common::names::object::INSTALLATION;
use crate::pki::{IssueError, Jitter, Served};

/// Between two looks where nothing is kept: the watch tells of changes, this makes up for what it missed.
const LOOK: Duration = Duration::from_secs(60);
/// After the first failure; then twice as long each time.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// After a conflict, at most: replicas that met once should not meet again.
const STEP_ASIDE: Duration = Duration::from_millis(200);

/// Keeps the authority, the registration's bundle and the certificate that is served.
pub struct SelfSigned {
    /// Who decides.
    pub rotation: Rotation,
    /// Where the result is served.
    pub served: Arc<Served>,
}

/// Reads the registration for readiness and, where something is kept, does what has to be done.
pub struct Reconciler {
    api: ApiServer,
    client: Client,
    board: Arc<Board>,
    self_signed: Option<SelfSigned>,
    observer: Arc<dyn Observer>,
    jitter: Jitter,
    /// Failures in a row.
    failures: u32,
}

/// When to look again.
enum Again {
    /// At once: the observed has changed.
    Now,
    /// After a pause that sets replicas apart.
    Aside,
    /// After this long, or when the registration changes.
    In(Duration),
}

/// Why a look, or what followed from it, failed.
#[derive(Debug, thiserror::Error)]
enum Trouble {
    #[error(transparent)]
    Refusal(#[from] Refusal),
    #[error(transparent)]
    Issue(#[from] IssueError),
}

impl Reconciler {
    /// For the installation in `namespace`. What is seen is put up at `board`; without `self_signed` nothing is ever written.
    pub fn new(
        client: Client,
        namespace: &str,
        board: Arc<Board>,
        self_signed: Option<SelfSigned>,
        observer: Arc<dyn Observer>,
        jitter: Jitter,
    ) -> Self {
        let api = ApiServer::new(client.clone(), namespace);
        Self { api, client, board, self_signed, observer, jitter, failures: 0 }
    }

    /// Goes on for ever.
    pub async fn run(mut self) {
        let changed = Notify::new();
        let registrations = Api::<PartialObjectMeta<MutatingWebhookConfiguration>>::all(self.client.clone());
        let own = Config::default().fields(&format!("metadata.name={INSTALLATION}"));
        let watching = watch::follow(registrations, own, |_| changed.notify_one());
        tokio::select! {
            () = watching => {}
            () = async {
                loop {
                    match self.reconcile().await {
                        Ok(again) => self.pause(again, &changed).await,
                        Err(trouble) => {
                            let pause = self.failed(&trouble);
                            self.pause(Again::In(pause), &changed).await;
                        }
                    }
                }
            } => {}
        }
    }

    async fn pause(&self, again: Again, changed: &Notify) {
        match again {
            Again::Now => {}
            Again::Aside => sleep(STEP_ASIDE / 10 + self.jitter.of_duration(STEP_ASIDE)).await,
            Again::In(pause) => tokio::select! {
                () = sleep(pause) => {}
                () = changed.notified() => {}
            },
        }
    }

    /// One look at the observed, and the one thing that follows from it.
    async fn reconcile(&mut self) -> Result<Again, Trouble> {
        // Before the Secret: see `Observed`.
        let registration = self.api.registration().await;
        self.note("read_registration", &registration);
        let (seen, unread) = match registration {
            Ok(registration) => (registration, None),
            Err(refusal) => (RegistrationState::Unread(refusal.to_string()), Some(refusal)),
        };
        self.board.saw(seen);
        let Some(self_signed) = &mut self.self_signed else {
            if let Some(refusal) = unread {
                return Err(refusal.into());
            }
            self.recovered();
            return Ok(Again::In(LOOK));
        };
        let read = self.api.secret().await;
        self.observer.asked("read_secret", outcome(&read));
        let secret = match &read {
            Ok(Some(secret)) => Secret::Present(objects::stored(secret)),
            Ok(None) => Secret::Absent,
            Err(_) => Secret::Unread,
        };
        // What was seen last counts on while the API server is away: leaves are renewed all the same.
        let observed = Observed { registration: RegistrationState::clone(&self.board.registration()), secret };
        let step = self_signed.rotation.next(&observed, Moment::now())?;
        self.board.keeps(self_signed.rotation.authority());
        match step {
            Step::Serve(pair) => {
                let (names, not_after) = (pair.names().join(" "), pair.validity().not_after);
                tracing::info!(names, not_after, "a new certificate is served");
                self_signed.served.replace(pair);
                self.observer.swapped();
                Ok(Again::Now)
            }
            Step::Wait(pause) => {
                if let Some(refusal) = unread.or(read.err()) {
                    return Err(refusal.into());
                }
                self.recovered();
                Ok(Again::In(pause))
            }
            step => self.act(step, read.ok().flatten()).await,
        }
    }

    /// Asks the API server for one change.
    async fn act(&mut self, step: Step, read: Option<k8s_openapi::api::core::v1::Secret>) -> Result<Again, Trouble> {
        let (request, done, what) = match step {
            Step::Create { data } => {
                ("write_secret", self.api.create(data).await, "an authority was made and kept in a Secret".to_owned())
            }
            Step::Replace { version, data, why } => {
                let done = self.api.replace(read.unwrap_or_default(), data).await;
                if let (Err(Refusal::Invalid(_)), Some(self_signed)) = (&done, &mut self.self_signed) {
                    self_signed.rotation.refused(&version);
                }
                ("write_secret", done, format!("the Secret of the authority was replaced: {why}"))
            }
            Step::Discard { uid, version, why } => {
                let what = format!("the Secret of the authority was deleted, since it could not be replaced: {why}");
                ("write_secret", self.api.discard(uid, version).await, what)
            }
            Step::Publish { version, webhooks, bundle } => {
                let done = self.api.publish(&version, &webhooks, &bundle).await;
                ("write_registration", done, "the caBundle of the registration was written".to_owned())
            }
            Step::Serve(_) | Step::Wait(_) => return Ok(Again::Now),
        };
        self.note(request, &done);
        match done {
            Ok(()) => {
                tracing::info!("{what}");
                Ok(Again::Now)
            }
            Err(Refusal::Conflict(why)) => {
                tracing::debug!(why, "somebody else was first");
                Ok(Again::Aside)
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    fn note<T>(&self, request: &'static str, done: &Result<T, Refusal>) {
        self.observer.asked(request, outcome(done));
    }

    /// How long to pause. An outage is told once, not at every attempt.
    fn failed(&mut self, trouble: &Trouble) -> Duration {
        let times = self.failures.min(6);
        self.failures += 1;
        if times == 0 {
            tracing::warn!(error = %trouble, "the certificate cannot be kept up, trying again; what is served stays");
        } else {
            tracing::debug!(error = %trouble, "the certificate cannot be kept up, trying again");
        }
        let pause = (FIRST_PAUSE * (1 << times)).min(LONGEST_PAUSE);
        pause.saturating_sub(self.jitter.of_duration(pause / 3))
    }

    fn recovered(&mut self) {
        if std::mem::take(&mut self.failures) > 0 {
            tracing::info!("the certificate is kept up again");
        }
    }
}

fn outcome<T>(done: &Result<T, Refusal>) -> &'static str {
    done.as_ref().map_or_else(Refusal::outcome, |_| "done")
}
