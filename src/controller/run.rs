//! The controller's main loop. It reconciles a namespace whenever a watched object in it changes, and periodically.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, Pod, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::core::PartialObjectMeta;
use kube::runtime::controller::Action;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt as _};

use super::act::Executor;
use super::plan::plan;
use super::uninjected::explain_uninjected;
use super::{lease, read};
use crate::common::config::settings::Settings;
use crate::common::k8s::watch;
use crate::common::names::{EXCLUDED_NAMESPACES, label, object};
use crate::injection::{Engine, NoClusters};

/// The longest time between two reconciles of a namespace. This catches changes to objects that are not watched, such
/// as a user's own Service.
const RESYNC_INTERVAL: Duration = Duration::from_secs(120);

/// The delay before the next reconcile while a rollout is only waiting for time to pass. No watch event marks the end
/// of such a wait.
const FAST_REQUEUE_DELAY: Duration = Duration::from_secs(2);

const ERROR_REQUEUE_DELAY: Duration = Duration::from_secs(5);

type NamespaceMeta = PartialObjectMeta<Namespace>;

/// The configuration of the controller.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    /// The namespace that dkron-ha is installed in. It contains the leader-election Lease, and is never reconciled.
    pub namespace: String,
    /// The unique name of this replica, used as the Lease's holder identity and in Events.
    pub identity: String,
    /// The webhook's injection settings, which include the default rollout strategy.
    pub settings: Settings,
}

/// Runs the controller whenever this replica holds the leader-election Lease. When `shutdown` completes, releases the
/// Lease and returns.
pub async fn run(client: Client, config: ControllerConfig, shutdown: impl Future<Output = ()>) {
    let controller = lease::run_while_held(client.clone(), &config.namespace, &config.identity, || {
        watch_and_reconcile(client.clone(), config.clone())
    });
    tokio::select! {
        () = shutdown => {}
        () = controller => {}
    }
    lease::release(client, &config.namespace, &config.identity).await;
}

/// The state that all reconciles share. It is created again each time this replica acquires the leader-election Lease.
struct Context {
    client: Client,
    executor: Executor,
    config: ControllerConfig,
    engine: Engine,
    /// The namespaces in which a watch has seen an injected object, or one that the controller manages. They are
    /// reconciled even without the label `dkron-ha.io/injection=enabled`. Any other namespace without that label is
    /// skipped without an API request.
    tracked_namespaces: Mutex<BTreeSet<String>>,
}

impl Context {
    /// Records the namespace of a watched object, and returns it as the object to reconcile.
    fn track(&self, namespace: Option<String>) -> Option<ObjectRef<NamespaceMeta>> {
        let namespace = namespace?;
        let reference = ObjectRef::new(&namespace);
        self.tracked_namespaces.lock().unwrap_or_else(PoisonError::into_inner).insert(namespace);
        Some(reference)
    }

    fn is_tracked(&self, namespace: &str) -> bool {
        self.tracked_namespaces.lock().unwrap_or_else(PoisonError::into_inner).contains(namespace)
    }
}

async fn watch_and_reconcile(client: Client, config: ControllerConfig) {
    let executor = Executor::new(client.clone(), &config.identity);
    let engine = Engine::new(config.settings.clone(), Box::new(NoClusters));
    let context =
        Arc::new(Context { client: client.clone(), executor, config, engine, tracked_namespaces: Mutex::default() });
    let injected = watcher::Config::default().labels(&format!("{}=true", label::INJECTED));
    let managed = watcher::Config::default().labels(&format!("{}={}", label::MANAGED_BY, object::CONTROLLER));

    // Watches the metadata of one kind of object, and reconciles the namespace of each object that changes.
    macro_rules! add_watch {
        ($controller:expr, $kind:ty, $selector:expr) => {{
            let context = Arc::clone(&context);
            let api = Api::<PartialObjectMeta<$kind>>::all(client.clone());
            $controller.watches(api, $selector.clone(), move |object| context.track(object.namespace()))
        }};
    }
    let namespaces = Api::<NamespaceMeta>::all(client.clone());
    let mut controller = kube::runtime::Controller::new(namespaces, watcher::Config::default());
    controller = add_watch!(controller, StatefulSet, injected);
    controller = add_watch!(controller, Pod, injected);
    controller = add_watch!(controller, ServiceAccount, managed);
    controller = add_watch!(controller, RoleBinding, managed);
    controller = add_watch!(controller, Service, managed);
    controller = add_watch!(controller, PodDisruptionBudget, managed);
    controller
        .trigger_backoff(watch::reconnect_backoff())
        .run(reconcile, error_policy, context)
        .for_each(|result| async move {
            if let Err(error) = result {
                tracing::debug!(%error, "a reconcile or watch failed; retrying");
            }
        })
        .await;
}

/// Reads one namespace, plans the changes that it needs, and makes them.
async fn reconcile(namespace: Arc<NamespaceMeta>, context: Arc<Context>) -> Result<Action, kube::Error> {
    let name = namespace.name_any();
    let opted_in = namespace.labels().get(label::INJECTION).is_some_and(|value| value == label::INJECTION_ENABLED);
    let is_excluded = EXCLUDED_NAMESPACES.contains(&&*name) || name == context.config.namespace;
    let is_terminating = namespace.metadata.deletion_timestamp.is_some();
    if is_excluded || is_terminating || !(opted_in || context.is_tracked(&name)) {
        return Ok(Action::await_change());
    }
    let explain = |set: &StatefulSet| explain_uninjected(&context.engine, &name, set);
    let default_rollout = context.config.settings.options.rollout;
    let observed = read::observe(&context.client, &name, opted_in, default_rollout, explain).await?;
    let plan = plan(&observed);
    context.executor.execute(&name, &plan).await?;
    Ok(Action::requeue(if plan.requeue_soon { FAST_REQUEUE_DELAY } else { RESYNC_INTERVAL }))
}

fn error_policy(_namespace: Arc<NamespaceMeta>, _error: &kube::Error, _context: Arc<Context>) -> Action {
    Action::requeue(ERROR_REQUEUE_DELAY)
}
