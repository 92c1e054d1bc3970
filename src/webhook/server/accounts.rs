//! Delays an admission response until the ServiceAccount that the pod needs exists.
//!
//! The controller may still be creating that ServiceAccount, and the API server would reject the pod without it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::http_error::HttpError;
use crate::common::k8s::account::ServiceAccountRef;

/// The longest time that a response is delayed for a missing ServiceAccount. It is more than the fraction of a second
/// that the controller needs to create one, and less than the 3 s that the API server waits for the response.
const MAX_WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone)]
pub struct AccountWaiter(Arc<dyn Fn(&ServiceAccountRef) -> bool + Send + Sync>);

impl AccountWaiter {
    /// Creates a waiter that polls `exists` to learn whether a ServiceAccount exists. `exists` should return `true` if
    /// it cannot tell, so that no request waits needlessly.
    pub fn new(exists: impl Fn(&ServiceAccountRef) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(exists))
    }

    /// Waits until `account` exists.
    ///
    /// # Errors
    /// Returns [`HttpError::ServiceAccountMissing`] at `deadline` or after `MAX_WAIT`, whichever comes first.
    pub async fn wait(&self, account: &ServiceAccountRef, deadline: Instant) -> Result<(), HttpError> {
        let deadline = deadline.min(Instant::now() + MAX_WAIT);
        while !(self.0)(account) {
            if Instant::now() >= deadline {
                return Err(HttpError::ServiceAccountMissing(account.clone()));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Mutex;

    use super::*;

    fn account(namespace: &str) -> ServiceAccountRef {
        ServiceAccountRef { namespace: namespace.into(), name: "dkron-ha-server" }
    }

    #[tokio::test]
    async fn waits_for_a_missing_account_until_the_deadline_or_the_maximum_wait() {
        let present = account("a");
        let missing = account("b");
        let existing = Arc::new(Mutex::new(BTreeSet::from([present.clone()])));
        let waiter = AccountWaiter::new({
            let existing = Arc::clone(&existing);
            move |account| existing.lock().unwrap().contains(account)
        });
        let late_deadline = Instant::now() + Duration::from_secs(600);
        assert_eq!(waiter.wait(&present, late_deadline).await, Ok(()));
        let started = Instant::now();
        let early_deadline = started + Duration::from_millis(50);
        assert_eq!(waiter.wait(&missing, early_deadline).await, Err(HttpError::ServiceAccountMissing(missing.clone())));
        assert!(Instant::now() >= early_deadline);
        assert!(waiter.wait(&missing, late_deadline).await.is_err());
        assert!(Instant::now() < late_deadline && started.elapsed() >= MAX_WAIT);

        let waiting = tokio::spawn({
            let waiter = waiter.clone();
            let missing = missing.clone();
            async move { waiter.wait(&missing, late_deadline).await }
        });
        existing.lock().unwrap().insert(missing);
        assert_eq!(waiting.await.unwrap(), Ok(()));
    }
}
