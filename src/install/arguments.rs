//! Converts installation options into flags of `dkron-ha serve`, for the webhook's Deployment.

use super::{CERT_DIR, InstallOptions};
use crate::common::config::options::TABLE;
use crate::common::config::settings::{Ports, Settings};

/// Builds the `args` of the webhook's container. Only settings that differ from the defaults get a flag.
pub fn serve_arguments(install: &InstallOptions) -> Vec<String> {
    let settings = &install.settings;
    let defaults = Settings::default();
    let Ports { webhook, admin, wrapper, sidecar: label } = settings.ports;
    let mut args = vec!["serve".to_owned()];
    if install.certificates.mounts_tls_secret() {
        args.push(flag("cert-dir", CERT_DIR));
    }
    if !install.controller {
        args.push(flag("controller", "never"));
    }
    if settings.namespace != defaults.namespace {
        args.push(flag("namespace", &settings.namespace));
    }
    let ports = [
        ("webhook-port", webhook, defaults.ports.webhook),
        ("admin-port", admin, defaults.ports.admin),
        ("wrapper-port", wrapper, defaults.ports.wrapper),
        ("label-port", label, defaults.ports.sidecar),
    ];
    for (name, port, default_port) in ports {
        if port != default_port {
            args.push(flag(name, port));
        }
    }

    for row in TABLE {
        let value = row.format_value(&settings.options);
        if value != row.format_value(&defaults.options) {
            args.extend(value.map(|value| flag(row.name, value)));
        }
    }
    args
}

fn flag(name: &str, value: impl std::fmt::Display) -> String {
    format!("--{name}={value}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::config::options::{
        JobBackupMode, Options, Role, RolloutMode, SidecarMode, Storage, UnblockMode,
    };
    use crate::install::Certificates;

    fn all_options_set() -> Options {
        Options {
            acl_token_secret: Some("acl".into()),
            container: Some("scheduler".into()),
            role: Some(Role::Agent),
            initial_cluster_size: Some(5),
            cluster: Some("jobs".into()),
            service: Some("jobs-peers".into()),
            cluster_domain: Some("corp.example".into()),
            command: Some(vec!["/opt/a b/dkron".into(), "agent".into()]),
            dkron_mirrors: Some("a.example/dkron,b.example/dkron".into()),
            storage: Some(Storage::Ephemeral),
            grace_seconds: Some(600),
            rollout: Some(RolloutMode::LeaderLast),
            job_backup: Some(JobBackupMode::None),
            unblock_jobs: Some(UnblockMode::Manual),
            catch_up: Some("30m".into()),
            sidecar_mode: Some(SidecarMode::Container),
            image: Some("registry.example/dkron-ha:1".into()),
            image_pull_policy: Some("Always".into()),
            cpu_request: Some("20m".into()),
            cpu_limit: Some("1".into()),
            memory_request: Some("32Mi".into()),
            memory_limit: Some("128Mi".into()),
        }
    }

    #[test]
    fn default_settings_need_no_flags() {
        assert_eq!(serve_arguments(&InstallOptions::default()), ["serve"]);
    }

    #[test]
    fn mounted_certificates_add_the_cert_dir_flag() {
        let install = InstallOptions { certificates: Certificates::Files(None), ..InstallOptions::default() };
        assert_eq!(serve_arguments(&install), ["serve", "--cert-dir=/certs"]);
    }

    #[test]
    fn every_option_round_trips_through_its_flag() {
        let settings = Settings { options: all_options_set(), ..Settings::default() };
        let mut parsed = Options::default();
        for argument in &serve_arguments(&InstallOptions { settings, ..InstallOptions::default() })[1..] {
            let (name, text) =
                argument.trim_start_matches("--").split_once('=').expect("a flag of the form --name=value");
            let row = TABLE.iter().find(|row| row.name == name).expect("a known option");
            row.parse_into(&mut parsed, text).expect("a valid value");
        }
        assert_eq!(parsed, all_options_set());
    }

    #[test]
    fn custom_ports_and_namespace_become_flags() {
        let settings = Settings {
            namespace: "platform".into(),
            ports: Ports { webhook: 1, admin: 2, wrapper: 3, sidecar: 4 },
            ..Settings::default()
        };
        let expected =
            ["--namespace=platform", "--webhook-port=1", "--admin-port=2", "--wrapper-port=3", "--label-port=4"];
        assert_eq!(serve_arguments(&InstallOptions { settings, ..InstallOptions::default() })[1..], expected);
    }
}
