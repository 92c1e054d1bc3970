//! `dkron-ha manifests`: prints the installation manifests, or writes them as a kustomize base.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use crate::cli::exit::Exit;
use crate::cli::flags::{ControllerMode, SettingsFlags};
use crate::cli::terminal::output::stdout;
use crate::common::config::options::is_dns_name;
use crate::common::k8s::manifest::{self, Document, Format};
use crate::common::names::object;
use crate::install::{
    self, API_SERVER_PORTS, AllowedTraffic, ApiServers, Certificates, GuardAction, InstallOptions, PemFiles,
};
use crate::pki::files::{CA_FILE, CHAIN_FILE, KEY_FILE};
use crate::pki::{Bundle, ServingCert, service_names};

/// Print the manifests that install dkron-ha
///
/// To install, run: dkron-ha manifests --image IMAGE | kubectl apply -f -
#[derive(Debug, Args)]
pub struct Manifests {
    /// Instead of the installation, print the service accounts, role bindings and Secrets that dkron pods need in this
    /// namespace
    #[arg(long, value_name = "NAMESPACE", conflicts_with_all = ["certificates", "cert_dir", "directory"])]
    for_namespace: Option<String>,
    /// With --for-namespace: print only the network policies that dkron needs if the namespace denies this traffic by
    /// default
    #[arg(long, value_name = "DIRECTION", requires = "for_namespace", conflicts_with = "no_network_policy")]
    network_policies: Option<Direction>,
    /// Source of the webhook's serving certificate [default: files if --cert-dir is set, otherwise self]
    #[arg(long, value_name = "SOURCE")]
    certificates: Option<ManifestCertificates>,
    /// Directory that contains ca.crt, tls.crt and tls.key, from which to generate the TLS Secret and the caBundle
    #[arg(long, value_name = "DIR")]
    cert_dir: Option<PathBuf>,
    /// What to do with dkron server pods that miss injection, for example because the webhook configuration was deleted
    #[arg(long, value_name = "ACTION", value_enum, default_value_t = GuardAction::Deny)]
    guard: GuardAction,
    /// Whether to run the controller, which creates the objects that dkron pods need; "never" also omits its RBAC rules
    #[arg(long, value_name = "MODE", value_enum, default_value_t = ControllerMode::Auto)]
    controller: ControllerMode,
    /// Number of webhook replicas; a single replica gets no PodDisruptionBudget
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = install::DEFAULT_REPLICAS,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    replicas: u32,
    /// Priority class of the webhook's pods, such as system-cluster-critical
    #[arg(long, value_name = "NAME")]
    priority_class: Option<String>,
    /// Secret with which the webhook's pods pull their image; can be repeated. dkron pods need one in their own
    /// namespace
    #[arg(long, value_name = "NAME", conflicts_with = "for_namespace", value_parser = parse_secret_name)]
    image_pull_secret: Vec<String>,
    /// Omit the network policy for the webhook's pods
    #[arg(long, conflicts_with = "api_server_port")]
    no_network_policy: bool,
    /// API server port to allow in network policies; can be repeated [default: 443, 6443, 8443, 16443]
    #[arg(long, value_name = "PORT")]
    api_server_port: Vec<u16>,
    /// With --network-policies: API server IP address or CIDR to allow; can be repeated [default: any]
    #[arg(long, value_name = "ADDRESS", requires = "network_policies", value_parser = parse_cidr)]
    api_server_address: Vec<String>,
    /// Write a kustomize base to this directory instead of printing the manifests
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
    #[command(flatten)]
    settings: SettingsFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ManifestCertificates {
    /// Use the built-in CA, which the webhook stores in a Secret
    #[value(name = "self")]
    BuiltInCa,
    /// Mount the Secret dkron-ha-tls, which is generated from --cert-dir or provided by you
    Files,
    /// Mount the Secret dkron-ha-tls, and add the objects that make cert-manager issue it
    CertManager,
}

/// The traffic that a namespace denies by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Direction {
    /// Incoming traffic
    Ingress,
    /// Outgoing traffic
    Egress,
    /// Incoming and outgoing traffic
    Both,
}

impl Manifests {
    pub fn run(self) -> anyhow::Result<Exit> {
        let settings = self.settings.to_settings();
        let ports = if self.api_server_port.is_empty() { API_SERVER_PORTS.to_vec() } else { self.api_server_port };
        if let Some(namespace) = &self.for_namespace {
            let Some(direction) = self.network_policies else {
                return print_objects(install::namespace_objects(namespace));
            };
            let api_servers = ApiServers { ports, cidrs: self.api_server_address };
            let allowed = AllowedTraffic {
                ingress: direction != Direction::Egress,
                egress: (direction != Direction::Ingress).then_some(api_servers),
                wrapper_port: settings.ports.wrapper,
            };
            return print_objects(install::network_policies(namespace, &allowed));
        }
        let certificates = match (self.certificates, self.cert_dir.as_deref()) {
            (Some(ManifestCertificates::BuiltInCa | ManifestCertificates::CertManager), Some(_)) => {
                bail!("--cert-dir can only be used with --certificates=files; remove one of the two flags")
            }
            (Some(ManifestCertificates::CertManager), None) => Certificates::CertManager,
            (Some(ManifestCertificates::BuiltInCa) | None, None) => Certificates::BuiltInCa,
            (Some(ManifestCertificates::Files), None) => Certificates::Files(None),
            (Some(ManifestCertificates::Files) | None, Some(directory)) => {
                Certificates::Files(Some(load_certificates(directory, &settings.namespace)?))
            }
        };
        let objects = install::installation_objects(&InstallOptions {
            settings,
            certificates,
            guard: self.guard,
            controller: self.controller == ControllerMode::Auto,
            replicas: self.replicas,
            priority_class: self.priority_class,
            image_pull_secrets: self.image_pull_secret,
            network_policy: (!self.no_network_policy).then_some(ports),
        });
        match &self.directory {
            Some(directory) => write_kustomize_base(directory, &objects),
            None => print_objects(objects),
        }
    }
}

fn parse_secret_name(text: &str) -> Result<String, &'static str> {
    is_dns_name(text).then(|| text.into()).ok_or("expected the name of one Secret, such as registry")
}

/// Parses an IP address or a CIDR block, and returns it in CIDR notation.
fn parse_cidr(text: &str) -> Result<String, &'static str> {
    const INVALID: &str = "expected an IP address or a CIDR block, such as 10.0.0.0/24";
    let (address, prefix) = text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
    let address: IpAddr = address.parse().map_err(|_| INVALID)?;
    let max_prefix = if address.is_ipv4() { 32 } else { 128 };
    let prefix = prefix.map_or(Ok(max_prefix), str::parse::<u8>).map_err(|_| INVALID)?;
    if prefix <= max_prefix { Ok(format!("{address}/{prefix}")) } else { Err(INVALID) }
}

/// Reads the serving certificate, its key and its CA, and verifies them as the API server will. Installing a
/// certificate that the API server rejects would block the creation of every dkron pod.
fn load_certificates(directory: &Path, namespace: &str) -> anyhow::Result<PemFiles> {
    let read_file = |name: &str| {
        let file = directory.join(name);
        fs::read_to_string(&file).with_context(|| file.display().to_string())
    };
    let pem = PemFiles { ca: read_file(CA_FILE)?, chain: read_file(CHAIN_FILE)?, key: read_file(KEY_FILE)? };
    let context = || format!("{}: the API server would not accept this certificate", directory.display());
    let key_pair = ServingCert::from_pem(pem.chain.as_bytes(), pem.key.as_bytes()).with_context(context)?;
    let host = service_names(object::INSTALLATION, namespace).swap_remove(0);
    Bundle::from_pem(pem.ca.as_bytes())
        .verify(&key_pair, &host, SystemTime::now())
        .with_context(|| format!("{} for {host}", context()))?;
    Ok(pem)
}

fn print_objects(objects: Vec<(&'static str, Value)>) -> anyhow::Result<Exit> {
    let documents: Vec<_> = objects.into_iter().map(|(_, object)| yaml_document(&object)).collect();
    stdout().write_all(manifest::write(&documents)?.as_bytes()).context("standard output")?;
    Ok(Exit::Success)
}

/// Writes one file per object, and a `kustomization.yaml` that lists them.
fn write_kustomize_base(directory: &Path, objects: &[(&'static str, Value)]) -> anyhow::Result<Exit> {
    fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    for (stem, object) in objects {
        write_object(directory, stem, object)?;
    }
    let resources: Vec<String> = objects.iter().map(|(stem, _)| format!("{stem}.yaml")).collect();
    let kustomization =
        json!({"apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization", "resources": resources});
    write_object(directory, "kustomization", &kustomization)?;
    Ok(Exit::Success)
}

fn write_object(directory: &Path, stem: &str, object: &Value) -> anyhow::Result<()> {
    let path = directory.join(format!("{stem}.yaml"));
    let yaml = manifest::write(&[yaml_document(object)])?;
    // Only the owner may read `secret.yaml`, because it contains the serving certificate's private key.
    let mode = if stem == "secret" { 0o600 } else { 0o644 };
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&path);
    file.and_then(|mut file| file.write_all(yaml.as_bytes())).with_context(|| path.display().to_string())
}

fn yaml_document(object: &Value) -> Document {
    Document { json: object.to_string(), format: Format::Yaml, line: 1 }
}
