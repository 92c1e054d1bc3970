//! Accounts that pods need: an object whose account is only just being made waits here, within its time.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::refusal::Refusal;
use crate::common::k8s::account::Account;

/// The controller makes accounts within a fraction of a second. An API server waits for an answer for 3 s.
const PATIENCE: Duration = Duration::from_secs(2);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(10);

/// Says whether an account is there, or nobody knows.
#[derive(Clone)]
pub struct Accounts(Arc<dyn Fn(&Account) -> bool + Send + Sync>);

impl Accounts {
    /// What `are_there` says, and will say.
    pub fn new(are_there: impl Fn(&Account) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(are_there))
    }

    /// Waits until `account` is there, until `deadline` at most.
    ///
    /// # Errors
    /// [`Refusal::NoAccount`] where it does not come.
    pub async fn wait(&self, account: &Account, deadline: Instant) -> Result<(), Refusal> {
        let end = deadline.min(Instant::now() + PATIENCE);
        while !(self.0)(account) {
            if Instant::now() >= end {
                return Err(Refusal::NoAccount(account.clone()));
            }
            sleep(LOOK).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Mutex;

    use super::*;

    fn account(namespace: &str) -> Account {
        Account { namespace: namespace.into(), name: "dkron-ha-server" }
    }

    #[tokio::test]
    async fn an_account_that_is_being_made_is_waited_for_and_no_longer_than_it_makes_sense() {
        let (a, b) = (account("a"), account("b"));
        let known = Arc::new(Mutex::new(BTreeSet::from([a.clone()])));
        let accounts = Accounts::new({
            let known = Arc::clone(&known);
            move |account| known.lock().unwrap().contains(account)
        });
        let far = Instant::now() + Duration::from_secs(600);
        assert_eq!(accounts.wait(&a, far).await, Ok(()));
        let begun = Instant::now();
        let near = begun + Duration::from_millis(50);
        assert_eq!(accounts.wait(&b, near).await, Err(Refusal::NoAccount(b.clone())));
        assert!(Instant::now() >= near);
        assert!(accounts.wait(&b, far).await.is_err());
        assert!(Instant::now() < far && begun.elapsed() >= PATIENCE);

        let waiting = tokio::spawn({
            let (accounts, b) = (accounts.clone(), b.clone());
            async move { accounts.wait(&b, far).await }
        });
        known.lock().unwrap().insert(b);
        assert_eq!(waiting.await.unwrap(), Ok(()));
    }
}
