//! Keeps a valid token of the ServiceAccount `dkron-ha-server` in every Secret `dkron-ha-token`.
//!
//! The kubelet only issues tokens for a pod's own account, whose rights the jobs share. The sidecar therefore mounts this
//! Secret instead. The token is bound to the Secret, so deleting that revokes every token that it has ever held.
//!
//! The controller creates the empty Secret, or the user does with `--controller=never`. Every replica renews the token,
//! without holding the Lease. If two do so at once, the API server refuses the second write.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::PartialObjectMeta;
use kube::{Api, Client, ResourceExt as _};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::common::k8s::cache::Cache;
use crate::common::k8s::error::describe;
use crate::common::k8s::list::named;
use crate::common::k8s::request::within;
use crate::common::k8s::token::Claims;
use crate::common::k8s::watch::watch_forever;
use crate::common::names::object::{CONTROLLER, SERVER_ACCOUNT, TOKEN_KEY, TOKEN_SECRET, TOKEN_SECRET_TYPE};

/// How long the sidecars outlast an outage of dkron-ha. The policy `dkron-ha-jobs` allows no more.
const LIFETIME_SECONDS: i64 = 7 * 24 * 3600;

/// How often the tokens' ages are checked. It is also the first delay before a renewal is repeated.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// After this many renewals, the Secrets are looked at again. A new one then does not wait for thousands of older ones.
const BATCH_SIZE: usize = 4;

#[derive(Clone, Debug)]
struct TokenSecret {
    namespace: String,
    uid: String,
    resource_version: Option<String>,
    claims: Option<Claims>,
}

impl TokenSecret {
    /// A Secret of another type is the user's own, whatever its name.
    fn new(secret: &Secret) -> Option<Self> {
        secret.type_.as_ref().filter(|kind| *kind == TOKEN_SECRET_TYPE)?;
        let token = secret.data.as_ref().and_then(|data| data.get(TOKEN_KEY));
        Some(Self {
            namespace: secret.namespace()?,
            uid: secret.uid()?,
            resource_version: secret.resource_version(),
            claims: token.and_then(|token| Claims::parse(&token.0)),
        })
    }

    fn need(&self, account_uid: &str, now: Timestamp) -> Option<Need> {
        match self.claims.as_ref().filter(|claims| claims.is_bound_to(account_uid, &self.uid)) {
            Some(claims) => claims.is_due_for_renewal(now).then_some(Need::Renewal),
            None => Some(Need::ValidToken),
        }
    }
}

/// What a Secret needs, with the more urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    ValidToken,
    Renewal,
}

/// Delays the next renewal of a Secret that still needs one after an attempt.
struct Backoff {
    until: Instant,
    delay: Duration,
}

/// Never returns.
pub async fn run(client: Client) {
    let (secrets, accounts, changed) = (Cache::default(), Cache::default(), Notify::new());
    let watch_secrets = watch_forever(Api::all(client.clone()), named(TOKEN_SECRET), |event| {
        secrets.apply(event, TokenSecret::new);
        changed.notify_one();
    });
    let watch_accounts = watch_forever(Api::all(client.clone()), named(SERVER_ACCOUNT), |event| {
        accounts.apply(event, |account: &PartialObjectMeta<ServiceAccount>| account.uid());
        changed.notify_one();
    });
    let renew_when_due = async {
        let mut backoffs = BTreeMap::<String, Backoff>::new();
        loop {
            let now = Timestamp::now();
            let need = |secret: &TokenSecret| secret.need(&accounts.get(&secret.namespace, SERVER_ACCOUNT)?, now);
            let mut due: Vec<_> = secrets.all_matching(|secret| need(secret).is_some());
            backoffs = due.iter().filter_map(|secret| backoffs.remove_entry(&secret.uid)).collect();
            due.retain(|secret| backoffs.get(&secret.uid).is_none_or(|backoff| backoff.until <= Instant::now()));
            if due.is_empty() {
                let _ = timeout(CHECK_INTERVAL, changed.notified()).await;
                continue;
            }
            // Each replica takes its own order, so that they rarely renew the same token.
            fastrand::shuffle(&mut due);
            due.sort_by_cached_key(need);
            due.truncate(BATCH_SIZE);
            stream::iter(&due).for_each_concurrent(None, |secret| renew_and_log(&client, secret)).await;
            for TokenSecret { uid, .. } in due {
                let delay = backoffs.get(&uid).map_or(CHECK_INTERVAL, |last| MAX_RETRY_DELAY.min(last.delay * 2));
                backoffs.insert(uid, Backoff { until: Instant::now() + delay, delay });
            }
        }
    };
    tokio::join!(watch_secrets, watch_accounts, renew_when_due);
}

async fn renew_and_log(client: &Client, secret: &TokenSecret) {
    let namespace = &secret.namespace;
    match within(REQUEST_TIMEOUT, renew(client, secret)).await {
        Ok(()) => tracing::debug!(namespace, "renewed the sidecars' token"),
        // The Secret has changed or is gone, which the watch reports.
        Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
        Err(error) => tracing::warn!(
            namespace,
            error = describe(&error),
            "failed to renew the sidecars' token; will retry; run dkron-ha check to verify the permissions"
        ),
    }
}

async fn renew(client: &Client, secret: &TokenSecret) -> kube::Result<()> {
    let bound_to = BoundObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Secret".into()),
        name: Some(TOKEN_SECRET.into()),
        uid: Some(secret.uid.clone()),
    };
    let spec = TokenRequestSpec {
        bound_object_ref: Some(bound_to),
        expiration_seconds: Some(LIFETIME_SECONDS),
        ..TokenRequestSpec::default()
    };
    let accounts = Api::<ServiceAccount>::namespaced(client.clone(), &secret.namespace);
    let request = TokenRequest { spec, ..TokenRequest::default() };
    let issued = accounts.create_token_request(SERVER_ACCOUNT, &PostParams::default(), &request).await?;
    let patch = Secret {
        metadata: ObjectMeta { resource_version: secret.resource_version.clone(), ..ObjectMeta::default() },
        data: issued.status.map(|status| [(TOKEN_KEY.into(), ByteString(status.token.into_bytes()))].into()),
        ..Secret::default()
    };
    let params = PatchParams { field_manager: Some(CONTROLLER.into()), ..PatchParams::default() };
    let secrets = Api::<Secret>::namespaced(client.clone(), &secret.namespace);
    secrets.patch(TOKEN_SECRET, &params, &Patch::Merge(patch)).await.map(drop)
}
