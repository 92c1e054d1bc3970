//! The Lease that lets one command at a time change a cluster's jobs.
//!
//! The Lease exists only while it is held, and each holder creates its own, so the UID identifies the holder. Expiry
//! uses no timestamps: a Lease has expired once a waiting command has seen no renewal for [`DURATION`].
//!
//! [`Lock::acquire`] creates the Lease, or waits until the holder's is gone. [`Lock::hold`] renews it while the command
//! works, and then deletes it.

use std::env;
use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::cli::terminal::output::stderr;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::object::JOBS_LOCK_PREFIX;
use crate::common::text::excerpt;

const DURATION: Duration = Duration::from_secs(10);
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// A holder stops after this long without a renewal, which leaves time for its last requests to arrive.
const RENEW_TIMEOUT: Duration = Duration::from_secs(8);

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_HOLDER_BYTES: usize = 200;

pub struct Lock {
    leases: Api<Lease>,
    name: String,
    uid: Option<String>,
    acquired_at: Instant,
    /// Whether another command had the lock first. What was read before is then out of date.
    pub has_waited: bool,
}

/// A version of another command's Lease, and when this command first saw that version.
struct Sighting {
    lease: Lease,
    since: Instant,
}

impl Lock {
    /// Waits until `command` has the lock of `cluster`.
    pub async fn acquire(client: &Client, cluster: &str, command: &str) -> anyhow::Result<Self> {
        let (leases, name) = (Api::<Lease>::default_namespaced(client.clone()), format!("{JOBS_LOCK_PREFIX}{cluster}"));
        let lease = Lease {
            metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
            spec: Some(LeaseSpec {
                holder_identity: Some(describe_own_process(command)),
                lease_duration_seconds: Some(DURATION.as_secs().try_into()?),
                ..LeaseSpec::default()
            }),
        };
        let context = || format!("cannot lock the jobs with the Lease {name}, so nothing was changed");
        let (deadline, mut has_waited) = (Instant::now() + WAIT_TIMEOUT, false);
        loop {
            let acquired_at = Instant::now();
            match leases.create(&PostParams::default(), &lease).await {
                Ok(lease) => return Ok(Self { leases, name, uid: lease.metadata.uid, acquired_at, has_waited }),
                Err(kube::Error::Api(status)) if status.code == 409 => has_waited = true,
                Err(error) => return Err(error).with_context(context),
            }
            wait_until_free(&leases, &name, deadline).await.with_context(context)?;
        }
    }

    /// Runs `work` and releases the lock. Cancels `work` if the lock may be lost.
    pub async fn hold<T>(self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let result = tokio::select! {
            // A process that was suspended must notice that before it sends anything more.
            biased;
            () = self.renew_until_lost() => Err(anyhow!(
                "could not renew the Lease {}, so the command has stopped; it is safe to repeat it", self.name
            )),
            result = work => result,
        };
        // A Lease that stays behind expires.
        let preconditions = Preconditions { uid: self.uid.clone(), resource_version: None };
        _ = timeout(
            RENEW_INTERVAL,
            self.leases.delete(&self.name, &DeleteParams::default().preconditions(preconditions)),
        )
        .await;
        result
    }

    async fn renew_until_lost(&self) {
        let mut renewed_at = self.acquired_at;
        while let Ok(Some(time)) = timeout_at(renewed_at + RENEW_TIMEOUT, self.renew()).await {
            renewed_at = time;
        }
    }

    /// Returns when the successful request was sent, or `None` if the Lease is no longer this command's.
    async fn renew(&self) -> Option<Instant> {
        loop {
            sleep(RENEW_INTERVAL).await;
            let patch = json!({"metadata": {"uid": self.uid}, "spec": {"renewTime": MicroTime(Timestamp::now())}});
            let sent_at = Instant::now();
            match self.leases.patch_metadata(&self.name, &PatchParams::default(), &Patch::Merge(patch)).await {
                Ok(_) => return Some(sent_at),
                // The Lease is gone, or has another UID.
                Err(kube::Error::Api(status)) if [404, 409, 422].contains(&status.code) => return None,
                Err(_) => {}
            }
        }
    }
}

/// Returns once the Lease is gone, and deletes it if it expires.
async fn wait_until_free(leases: &Api<Lease>, name: &str, deadline: Instant) -> anyhow::Result<()> {
    let mut last: Option<Sighting> = None;
    while let Some(lease) = leases.get_opt(name).await? {
        let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default();
        let holder = excerpt(holder, MAX_HOLDER_BYTES);
        ensure!(Instant::now() < deadline, "it is still held by {holder}");
        if last.as_ref().is_none_or(|last| last.lease.metadata.uid != lease.metadata.uid) {
            writeln!(stderr(), "Waiting for {holder}")?;
        }
        let since = match &last {
            Some(last) if last.lease == lease => last.since,
            _ => Instant::now(),
        };
        if since.elapsed() >= DURATION {
            let ObjectMeta { uid, resource_version, .. } = lease.metadata.clone();
            let params = DeleteParams::default().preconditions(Preconditions { uid, resource_version });
            match leases.delete(lease.metadata.name(), &params).await {
                // Another command has deleted it first, or its holder has just renewed it.
                Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
                result => return Ok(result.map(drop)?),
            }
        }
        last = Some(Sighting { lease, since });
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn describe_own_process(command: &str) -> String {
    let user = env::var("USER").map(|user| format!(" of {user}")).unwrap_or_default();
    let host = env::var("HOSTNAME").map(|host| format!(" on {host}")).unwrap_or_default();
    format!("`dkron-ha jobs {command}`{user}{host} (pid {}, since {:.0})", std::process::id(), Timestamp::now())
}
