//! A container's environment variables. Service links are kept apart from the other variables, so that they are not
//! mistaken for settings.
//!
//! Kubernetes adds variables such as `<SERVICE>_PORT=tcp://…` to a container for every Service in its namespace. A
//! Service named `dkron-rpc` therefore produces `DKRON_RPC_PORT=tcp://…`, which dkron reads as its `rpc-port` setting,
//! and then fails to start. A Service named `dkron-ha-wrapper` would break the wrapper in the same way.

use std::ffi::OsString;

use super::arguments::ENV_VAR_PREFIX;

/// The variables that name the proxy for dkron's gRPC calls. The first one that is set counts.
pub const PROXY_VARIABLES: [&str; 2] = ["HTTPS_PROXY", "https_proxy"];

/// The variables that exempt addresses from that proxy.
pub const NO_PROXY_VARIABLES: [&str; 2] = ["NO_PROXY", "no_proxy"];

/// The value of a service link such as `<SERVICE>_PORT` starts with one of these.
const SERVICE_LINK_SCHEMES: [&str; 3] = ["tcp://", "udp://", "sctp://"];

#[derive(Debug, Default)]
pub struct Environment {
    /// Names and values, without the service links.
    variables: Vec<(String, String)>,
    service_links: Vec<String>,
}

impl Environment {
    /// An environment without variables. Used to parse a command line outside its container, where the environment is
    /// not known.
    pub const EMPTY: &Self = &Self { variables: Vec::new(), service_links: Vec::new() };

    /// Separates service links with the `DKRON_` prefix from the other variables. Skips variables that are not UTF-8.
    pub fn from_vars(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let mut environment = Self::default();
        for (name, value) in variables {
            let Ok(name) = name.into_string() else { continue };
            let Ok(value) = value.into_string() else { continue };
            if name.starts_with(ENV_VAR_PREFIX) && SERVICE_LINK_SCHEMES.iter().any(|scheme| value.starts_with(scheme)) {
                environment.service_links.push(name);
            } else {
                environment.variables.push((name, value));
            }
        }
        environment
    }

    /// The value of a variable. An empty variable counts as unset.
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.variables.iter().find(|(candidate, _)| candidate == name)?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    }

    /// Whether `address` is the cluster IP of a Service in the pod's namespace, according to Kubernetes' variables.
    pub fn has_service_at(&self, address: &str) -> bool {
        self.variables.iter().any(|(name, value)| name.ends_with("_SERVICE_HOST") && value == address)
    }

    /// The names of the service links that must be removed from dkron's environment.
    pub fn service_links(&self) -> &[String] {
        &self.service_links
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn does_not_treat_service_links_as_settings() {
        let variables = [
            ("DKRON_RPC_PORT", "tcp://10.0.0.9:6868"),
            ("DKRON_RPC_PORT_6868_UDP", "udp://10.0.0.9:6868"),
            ("DKRON_HA_WRAPPER_PORT", "tcp://10.0.0.8:80"),
            ("DKRON_NODE_NAME", "tcp"),
            ("OTHER_PORT", "tcp://10.0.0.7:80"),
            ("DKRON_REGION", ""),
        ];
        let environment = Environment::from_vars(variables.map(|(name, value)| (name.into(), value.into())));
        let links = ["DKRON_RPC_PORT", "DKRON_RPC_PORT_6868_UDP", "DKRON_HA_WRAPPER_PORT"];
        assert_eq!(environment.service_links(), links);
        assert_eq!(environment.get("DKRON_HA_WRAPPER_PORT"), None);
        assert_eq!(environment.get("DKRON_NODE_NAME"), Some("tcp"));
        assert_eq!(environment.get("OTHER_PORT"), Some("tcp://10.0.0.7:80"));
        assert_eq!(environment.get("DKRON_REGION"), None);
    }
}
