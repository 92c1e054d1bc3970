//! Reads what a ServiceAccount token says about itself. Does no I/O.
//!
//! The signature is not checked. The claims only decide when a token is renewed or reported, and grant nothing.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

/// A token is replaced at this age, so that a change of the cluster's signing key heals as fast as for a pod's own token.
const RENEWAL_AGE: SignedDuration = SignedDuration::from_hours(1);

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Claims {
    /// In seconds since 1970, like `expires_at`.
    #[serde(rename = "iat")]
    issued_at: u32,
    #[serde(rename = "exp")]
    pub expires_at: u32,
    #[serde(rename = "kubernetes.io")]
    bound_to: BoundObjects,
}

/// The API server refuses the token once one of these objects is gone, even if another has taken its name.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct BoundObjects {
    #[serde(rename = "serviceaccount")]
    account: BoundObject,
    secret: Option<BoundObject>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct BoundObject {
    uid: String,
}

impl Claims {
    /// Returns `None` unless `token` is an expiring ServiceAccount token.
    pub fn parse(token: &[u8]) -> Option<Self> {
        let payload = token.split(|byte| *byte == b'.').nth(1)?;
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
    }

    /// Whether the token belongs to these two objects. One that a backup tool has restored does not.
    pub fn is_bound_to(&self, account_uid: &str, secret_uid: &str) -> bool {
        let BoundObjects { account, secret } = &self.bound_to;
        account.uid == account_uid && secret.as_ref().is_some_and(|secret| secret.uid == secret_uid)
    }

    /// A cluster can shorten the lifetime that was asked for. At least three quarters of it are kept in reserve.
    pub fn is_due_for_renewal(&self, now: Timestamp) -> bool {
        self.age(now) >= RENEWAL_AGE.min(self.lifetime() / 4)
    }

    /// Whether half of the lifetime is over, which means that renewals have been failing.
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        self.age(now) >= self.lifetime() / 2
    }

    fn age(&self, now: Timestamp) -> SignedDuration {
        SignedDuration::from_secs(now.as_second() - i64::from(self.issued_at))
    }

    fn lifetime(&self) -> SignedDuration {
        SignedDuration::from_secs(self.expires_at.saturating_sub(self.issued_at).into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claims(lifetime_hours: u32) -> Claims {
        let bound_to = json!({"serviceaccount": {"uid": "a"}, "secret": {"uid": "s"}});
        let payload = json!({"iat": 0, "exp": lifetime_hours * 3600, "kubernetes.io": bound_to});
        Claims::parse(format!("x.{}.y", URL_SAFE_NO_PAD.encode(payload.to_string())).as_bytes()).unwrap()
    }

    #[test]
    fn is_renewed_long_before_it_is_reported_and_reported_long_before_it_expires() {
        for (lifetime_hours, renewed_at_minute, reported_at_minute) in [(168, 60, 84 * 60), (24, 60, 720), (1, 15, 30)]
        {
            let first_minute = |is_reached: fn(&Claims, Timestamp) -> bool| {
                let claims = claims(lifetime_hours);
                (0..100_000).find(|minute| is_reached(&claims, Timestamp::from_second(minute * 60).unwrap()))
            };
            assert_eq!(first_minute(Claims::is_due_for_renewal), Some(renewed_at_minute));
            assert_eq!(first_minute(Claims::is_overdue), Some(reported_at_minute));
        }
    }

    #[test]
    fn belongs_only_to_the_account_and_the_secret_that_it_names() {
        let is_bound =
            [("a", "s"), ("b", "s"), ("a", "t")].map(|(account, secret)| claims(1).is_bound_to(account, secret));
        assert_eq!(is_bound, [true, false, false]);
        assert_eq!(["", "a.b.c", "a.e30.c"].map(|token| Claims::parse(token.as_bytes())), [None, None, None]);
    }
}
