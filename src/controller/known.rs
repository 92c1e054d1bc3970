//! The accounts that there are in all namespaces, for reviews that wait for one. Every replica knows them, whoever holds the lease.

use k8s_openapi::api::core::v1::ServiceAccount;
use kube::core::PartialObjectMeta;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher::Config;
use kube::{Api, Client};

use crate::common::k8s::account::Account;
use crate::common::k8s::watch;
use crate::common::names::object;

/// Begins to watch, within a runtime. The result says whether an account is there, and yes while nobody knows: nobody is to wait then.
pub fn accounts(client: &Client) -> impl Fn(&Account) -> bool + Send + Sync + use<> {
    let called = |name: &str| {
        let which = Config::default().fields(&format!("metadata.name={name}"));
        watch::keep(Api::<PartialObjectMeta<ServiceAccount>>::all(client.clone()), which)
    };
    let (servers, agents) = (called(object::SERVER_ACCOUNT), called(object::AGENT_ACCOUNT));
    move |account| {
        let known = if account.name == object::SERVER_ACCOUNT { &servers } else { &agents };
        !watch::is_known(known) || known.get(&ObjectRef::new(account.name).within(&account.namespace)).is_some()
    }
}
