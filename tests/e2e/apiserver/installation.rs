//! Installs dkron-ha by applying the output of `dkron-ha manifests`, and points its webhook configuration at a local
//! process.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use dkron_ha::common::names::path::MUTATE;
use serde_json::Value;
use test_support::kubernetes::kubectl::Kubectl;

use crate::program::dkron_ha;

/// An installation that uses certificates from files instead of the built-in CA.
pub struct Installation {
    /// The output of `dkron-ha manifests`.
    pub rendered: String,
    /// The objects in `rendered`, as kubectl parses them.
    pub objects: Vec<Value>,
    /// The directory with the webhook's certificate and key, and the CA that the webhook configuration trusts.
    pub cert_dir: PathBuf,
    /// The path of a kubeconfig that authenticates as the webhook's ServiceAccount.
    pub kubeconfig: PathBuf,
}

impl Installation {
    /// Creates certificates in `directory`, renders the manifests, and applies them unchanged. Until [`Self::register`]
    /// is called, the webhook configuration points at a Service without endpoints.
    pub fn apply(kubectl: &Kubectl, directory: &Path) -> Result<Self> {
        let cert_dir = directory.join("certificates");
        let cert_dir_arg = cert_dir.to_string_lossy();
        // Issue the certificate for two names: the Service's DNS name, which `dkron-ha manifests` requires, and the
        // loopback address, on which the webhook listens in these tests.
        dkron_ha(&["certs", &cert_dir_arg, "--host=dkron-ha.dkron-ha.svc", "--host=127.0.0.1"], "")?.ok()?;
        let rendered = dkron_ha(&["manifests", "--cert-dir", &cert_dir_arg], "")?.ok()?.stdout;
        let objects = kubectl.run(&["create", "--dry-run=client", "-o=json", "-f=-"], Some(&rendered))?;
        let objects = objects.ok()?.json_stream()?;
        kubectl.apply(&rendered, &[])?.ok()?;
        // Give the local webhook process the credentials that its pod would have.
        let token = kubectl.run(&["create", "token", INSTALLATION, "-n", INSTALLATION], None)?.ok()?.stdout;
        let kubeconfig = kubectl.with_token(&token)?.kubeconfig;
        Ok(Self { rendered, objects, cert_dir, kubeconfig })
    }

    /// The webhook configuration as `dkron-ha manifests` printed it. It points at the Service, which has no endpoints
    /// in this cluster.
    pub fn rendered_webhook_config(&self) -> Result<&Value> {
        let rendered = self.objects.iter().find(|object| object["kind"] == "MutatingWebhookConfiguration");
        rendered.context("the manifests contain no webhook configuration")
    }

    /// A pod made from the template of the webhook's Deployment.
    pub fn webhook_pod(&self) -> Result<Value> {
        let deployment = self.objects.iter().find(|object| object["kind"] == "Deployment");
        let mut pod = deployment.context("the manifests contain no Deployment")?["spec"]["template"].clone();
        pod["apiVersion"] = "v1".into();
        pod["kind"] = "Pod".into();
        pod["metadata"]["name"] = "webhook".into();
        Ok(pod)
    }

    /// The rendered webhook configuration, changed to call this loopback port instead of the Service.
    pub fn webhook_config_for_port(&self, port: u16) -> Result<Value> {
        let mut config = self.rendered_webhook_config()?.clone();
        let webhooks = config["webhooks"].as_array_mut().context("the webhook configuration has no webhooks")?;
        for webhook in webhooks {
            let client_config = webhook["clientConfig"].as_object_mut().context("a webhook has no clientConfig")?;
            ensure!(client_config.contains_key("caBundle"), "a webhook has no clientConfig.caBundle");
            client_config.remove("service").context("a webhook has no clientConfig.service")?;
            client_config.insert("url".to_owned(), format!("https://127.0.0.1:{port}{MUTATE}").into());
        }
        Ok(config)
    }

    /// Points the webhook configuration at this loopback port. The API server may take a moment to notice the change.
    pub fn register(&self, kubectl: &Kubectl, port: u16) -> Result<()> {
        kubectl.apply(&self.webhook_config_for_port(port)?.to_string(), &[])?.ok()?;
        Ok(())
    }
}
