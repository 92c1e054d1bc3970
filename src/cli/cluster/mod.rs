//! How the commands reach a Kubernetes cluster, and the dkron pods in it.

pub mod all_namespaces;
pub mod api_client;
mod http_proxy;
pub mod kubeconfig;
pub mod leader_pod;
pub mod observe_health;
pub mod pod_owner;
pub mod select;
