//! Runs `kubectl` as a user would, isolated from the developer's own kubeconfig and environment. The methods
//! that only read objects call the API server directly.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::api::ApiClient;
use super::ca::CertFiles;
use super::command::{self, Output};
use super::reader::Reader;

/// How many times `kubectl replace` is retried after a conflict with a controller that updated the same object.
const REPLACE_RETRIES: usize = 10;

/// A kubeconfig with one context, for one user of the API server at `server`. `kubectl` accepts it as JSON.
pub fn kubeconfig(server: &str, authority: &Path, user: &str, pair: &CertFiles) -> String {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": {"server": server, "certificate-authority": authority}}],
        "users": [{"name": user, "user": {"client-certificate": pair.certificate, "client-key": pair.key}}],
        "contexts": [{"name": user, "context": {"cluster": "test", "user": user}}],
        "current-context": user,
    })
    .to_string()
}

/// `kubectl`, configured for one user.
#[derive(Clone)]
pub struct Kubectl {
    pub program: PathBuf,
    /// The path of the user's kubeconfig, which is JSON and has one context.
    pub kubeconfig: PathBuf,
    home: PathBuf,
    /// Shared by all copies for the same user.
    reader: Arc<OnceLock<Reader>>,
}

impl Kubectl {
    /// `home` is the home directory for `kubectl`, and may be shared. It holds caches, and the kubeconfigs that
    /// `in_namespace` writes.
    pub fn new(program: PathBuf, kubeconfig: PathBuf, home: PathBuf) -> Self {
        Self { program, kubeconfig, home, reader: Arc::default() }
    }

    /// Returns a `Kubectl` for the same user with `namespace` as its default namespace. Unlike `kubectl -n`, it still
    /// accepts manifests that name a different namespace.
    pub fn in_namespace(&self, namespace: &str) -> Result<Self> {
        let mut config = self.config()?;
        config["contexts"][0]["context"]["namespace"] = namespace.into();
        let kubeconfig = self.home.join(format!("{namespace}.kubeconfig"));
        fs::write(&kubeconfig, config.to_string()).context("writing a kubeconfig")?;
        Ok(Self { kubeconfig, ..self.clone() })
    }

    /// A user who authenticates with only this token.
    pub fn with_token(&self, token: &str) -> Result<Self> {
        let mut config = self.config()?;
        config["users"][0]["user"] = json!({"token": token.trim()});
        let kubeconfig = self.kubeconfig.with_extension(format!("{:x}.kubeconfig", RandomState::new().hash_one(token)));
        fs::write(&kubeconfig, config.to_string()).context("writing a kubeconfig")?;
        Ok(Self::new(self.program.clone(), kubeconfig, self.home.clone()))
    }

    /// Reads the user's kubeconfig.
    pub fn config(&self) -> Result<Value> {
        Ok(serde_json::from_slice(&fs::read(&self.kubeconfig)?)?)
    }

    /// Runs `kubectl`, and fails only if it cannot be started or hangs. Use [`Output::ok`] to check its exit status.
    pub fn run(&self, arguments: &[&str], stdin: Option<&str>) -> Result<Output> {
        let title = format!("kubectl {}", arguments.join(" "));
        let stdin = stdin.unwrap_or_default();
        // Put `---` in front of a multi-document input that starts with a brace. Older versions of kubectl would
        // otherwise parse all its documents as JSON.
        let prefix = if stdin.starts_with('{') && stdin.contains("\n---\n") { "---\n" } else { "" };
        let run = || command::run(&mut self.command(arguments), &[prefix, stdin].concat(), title.clone());
        let mut output = run()?;
        // `kubectl replace` reads the object's resourceVersion and then writes, without retrying. It therefore fails whenever a
        // controller updates the status in between. Retry, unless the manifest itself pins a version.
        let is_unconditional_replace = arguments.first() == Some(&"replace") && !stdin.contains("resourceVersion");
        for _ in 0..REPLACE_RETRIES {
            if !is_unconditional_replace || !output.stderr.contains("the object has been modified") {
                break;
            }
            output = run()?;
        }
        Ok(output)
    }

    /// Starts a long-running `kubectl`, such as a watch, with its standard output piped. The caller must kill it.
    pub fn stream(&self, arguments: &[&str]) -> Result<Child> {
        let mut command = self.command(arguments);
        let started = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        started.with_context(|| format!("running kubectl {}", arguments.join(" ")))
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.with_environment(&self.program);
        command.args(arguments);
        command
    }

    /// A command for another program, such as Helm, that uses this user's kubeconfig.
    pub fn with_environment(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default()) // `kubectl diff` looks for diff
            .env("HOME", &self.home)
            .env("KUBECONFIG", &self.kubeconfig);
        command
    }

    /// `kubectl apply FLAGS -f -`, given YAML or JSON.
    pub fn apply(&self, manifest: &str, flags: &[&str]) -> Result<Output> {
        self.run(&[&["apply"], flags, &["-f", "-"]].concat(), Some(manifest))
    }

    /// Runs `kubectl edit WHAT`. `editor` is a command line, to which kubectl appends the file's name.
    pub fn edit(&self, what: &str, editor: &str) -> Result<Output> {
        let mut command = self.command(&["edit", what]);
        command::run(command.env("KUBE_EDITOR", editor), "", format!("kubectl edit {what}"))
    }

    /// Gets an object, if it exists. `namespace` is ignored for cluster-scoped kinds.
    pub fn find(&self, kind: &str, namespace: &str, name: &str) -> Result<Option<Value>> {
        self.reader()?.find(kind, namespace, name)
    }

    /// Gets an object that must exist.
    pub fn get_json(&self, kind: &str, namespace: &str, name: &str) -> Result<Value> {
        match self.find(kind, namespace, name)? {
            Some(object) => Ok(object),
            None => bail!("no {kind} {name} in namespace {namespace}"),
        }
    }

    /// Lists the objects of one kind in a namespace, sorted by name.
    pub fn list_json(&self, kind: &str, namespace: &str) -> Result<Vec<Value>> {
        self.reader()?.list(kind, namespace)
    }

    fn reader(&self) -> Result<&Reader> {
        if let Some(reader) = self.reader.get() {
            return Ok(reader);
        }
        let api = ApiClient::for_user_of(self)?;
        Ok(self.reader.get_or_init(|| Reader::new(api)))
    }
}
