//! Writes the container that a user would write for a combination.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, VolumeMount};

use super::combination::{Combination, Role, Setting, Style};
use super::options::Options;
use crate::cluster::{DATA_VOLUME, DKRON_PATH, FILES_VOLUME, ManifestContainer, host_name, pod_name};

/// The file on the data volume to which a script file adds a line each time it runs.
pub const SCRIPT_RUNS_FILE: &str = "script-runs";

/// The directory on the data volume to which [`Style::ChangedDirectory`] changes.
pub const OTHER_WORKING_DIR: &str = "app";

/// Runs a command as `nobody`.
pub const CHANGE_USER: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";

/// The pod's name, as Kubernetes and as a shell compute it.
const POD_NAME_BY_KUBERNETES: &str = "$(MY_POD)";
const POD_NAME_BY_SHELL: &str = "$(uname -n)";

pub fn plain(combination: &Combination) -> ManifestContainer {
    let options = Options::of(combination);
    let computed_name = |pod: &str| combination.has(Setting::NodeName).then(|| combination.node_name(pod));
    let name_flag = |pod: &str| computed_name(pod).map(|name| format!("--node-name={name}"));
    let name_variable = computed_name(POD_NAME_BY_KUBERNETES).map(|name| ("DKRON_NODE_NAME".to_owned(), name));
    let name_word = name_flag(POD_NAME_BY_SHELL).unwrap_or_default();
    let words = format!("{} {name_word}", options.shell_words());
    let config = format!("{FILES_VOLUME}/dkron.yml");
    match combination.style {
        Style::Args => with_args(options.flags().into_iter().chain(name_flag(POD_NAME_BY_KUBERNETES))),
        Style::Variables => command(&["dkron", "agent"]).env(options.variables().into_iter().chain(name_variable)),
        Style::ConfigFile => {
            command(&["dkron", "agent", "--config", &config]).env(name_variable).file("dkron.yml", options.yaml())
        }
        Style::ShellCommand => shell(&format!("exec dkron agent {words}")),
        Style::HereDocument => {
            let name = computed_name(POD_NAME_BY_SHELL).map(|name| format!("node-name: {name}\n")).unwrap_or_default();
            let yaml = options.yaml();
            shell(&format!("mkdir -p config\ncat > config/dkron.yml <<EOF\n{name}{yaml}EOF\nexec dkron agent\n"))
        }
        // Without `exec`, the shell stays between the wrapper and dkron.
        Style::ScriptFile => script(&format!("dkron agent {words}")),
        Style::SourcedFile => shell(&format!(". {FILES_VOLUME}/flags.sh && exec dkron agent \"$@\""))
            .file("flags.sh", format!("set -- {words}\n")),
        Style::AbsolutePath | Style::AbsolutePathWithoutJoin => script(&format!("exec {DKRON_PATH} agent {words}")),
        Style::ChangedUser => script(&format!("exec {CHANGE_USER} dkron agent --config={config} {name_word}"))
            .file("dkron.yml", options.yaml()),
        Style::ChangedDirectory => script(&format!(
            "mkdir -p {OTHER_WORKING_DIR}\ncd {OTHER_WORKING_DIR}\ncp {config} local.yml\n\
             exec dkron agent --config=local.yml {name_word}"
        ))
        .file("dkron.yml", options.yaml()),
        Style::WaitsForFirstServer => {
            let first = pod_name(0);
            let url = format!("http://{}:{}/v1/members", host_name(&first), combination.server_ports().http);
            script(&format!(
                "until [ {POD_NAME_BY_SHELL} = {first} ] || wget -q -T 2 -O /dev/null {url}; do sleep 1; done\n\
                 exec dkron agent {words}"
            ))
        }
    }
    .0
}

/// An agent that has the combination's encryption key, and so can only join servers that use it. It has no tags.
pub fn agent_with_key(combination: &Combination) -> ManifestContainer {
    let agent = Combination { style: Style::Args, role: Role::Agent, settings: vec![Setting::Encryption] };
    let mut options = Options::of(&agent);
    options.tags.clear();
    let join = format!("--retry-join={}:{}", host_name(&pod_name(0)), combination.server_ports().serf);
    with_args(options.flags().into_iter().filter(|flag| !flag.starts_with("--retry-join=")).chain([join])).0
}

pub struct Builder(pub ManifestContainer);

impl Builder {
    fn new(command: Option<Vec<String>>, args: Option<Vec<String>>) -> Self {
        let mount = |name: &str, path: &str| VolumeMount {
            name: name.to_owned(),
            mount_path: path.to_owned(),
            ..VolumeMount::default()
        };
        let field = ObjectFieldSelector { field_path: "metadata.name".to_owned(), ..ObjectFieldSelector::default() };
        let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
        let container = Container {
            name: "dkron".to_owned(),
            image: Some("dkron/dkron:v4.1.2".to_owned()),
            command,
            args,
            env: Some(vec![EnvVar { name: "MY_POD".to_owned(), value: None, value_from: Some(source) }]),
            working_dir: Some(DATA_VOLUME.to_owned()),
            volume_mounts: Some(vec![mount("data", DATA_VOLUME), mount("files", FILES_VOLUME)]),
            ..Container::default()
        };
        Self(ManifestContainer { container, files: BTreeMap::new() })
    }

    fn env(mut self, variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let variables =
            variables.into_iter().map(|(name, value)| EnvVar { name, value: Some(value), value_from: None });
        self.0.container.env.get_or_insert_default().extend(variables);
        self
    }

    pub fn file(mut self, name: &'static str, content: String) -> Self {
        self.0.files.insert(name, content);
        self
    }
}

/// Passes these flags to the image's entry point.
fn with_args(flags: impl Iterator<Item = String>) -> Builder {
    Builder::new(None, Some(["agent".to_owned()].into_iter().chain(flags).collect()))
}

pub fn command(words: &[&str]) -> Builder {
    Builder::new(Some(words.iter().map(|word| (*word).to_owned()).collect()), None)
}

pub fn shell(text: &str) -> Builder {
    command(&["sh", "-c", text])
}

fn script(body: &str) -> Builder {
    let text = format!("#!/bin/sh\nset -e\necho run >> {DATA_VOLUME}/{SCRIPT_RUNS_FILE}\n{body}\n");
    command(&[&format!("{FILES_VOLUME}/start.sh")]).file("start.sh", text)
}
