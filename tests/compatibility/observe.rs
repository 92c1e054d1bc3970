//! Lists the interfaces of a dkron-ha build from outside, by running its binaries and reading its checkout. The same
//! code can therefore record an earlier release and check the current build.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::{fs, thread};

use serde_json::{Value, json};

use crate::read;

pub struct Build {
    pub checkout: PathBuf,
    /// The directory with `dkron-ha` and `dkron-ha-init`.
    pub programs: PathBuf,
}

impl Build {
    pub fn current() -> Self {
        let programs = Path::new(env!("CARGO_BIN_EXE_dkron-ha")).parent().expect("a directory").to_owned();
        Self { checkout: env!("CARGO_MANIFEST_DIR").into(), programs }
    }

    /// Runs one of the build's binaries with an empty environment. `line` is the binary's name and its arguments, and
    /// is split at every space.
    pub fn run(&self, line: &str) -> Output {
        let mut words = line.split(' ');
        let mut command = Command::new(self.programs.join(words.next().expect("a program")));
        command.args(words).env_clear().current_dir(&self.checkout).stdin(Stdio::null()).output().expect("it starts")
    }

    pub fn stdout(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    /// Every command and flag, with each flag's environment variable and allowed values, as `--help` shows them.
    pub fn command_line(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        let mut pending = vec!["dkron-ha".to_owned()];
        while let Some(command) = pending.pop() {
            let help = self.stdout(&format!("{command} --help"));
            pending.extend(subcommands(&help).map(|name| format!("{command} {name}")));
            found.extend(flags(&help).into_iter().map(|flag| format!("{command} {flag}")));
            found.insert(command);
        }
        found
    }

    pub fn codes(&self) -> BTreeSet<String> {
        let list = self.stdout("dkron-ha explain");
        list.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
    }

    pub fn alerts(&self) -> BTreeSet<String> {
        let rules = read(self.checkout.join("deploy/monitoring/rules.yaml"));
        rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).map(str::to_owned).collect()
    }

    pub fn exit_codes(&self) -> BTreeSet<String> {
        let lines = [
            "dkron-ha inject -f deploy/example/dkron.yaml",
            "dkron-ha inject -f no-such-file",
            "dkron-ha explain DKHA-999",
            "dkron-ha no-such-command",
            "dkron-ha-init --help",
            "dkron-ha-init --version",
            "dkron-ha-init no-such-command",
            "dkron-ha-init install /dev/null/wrapper",
            "dkron-ha-init run -- /bin/false",
            "dkron-ha-init run -- ./Cargo.toml",
            "dkron-ha-init run -- ./no-such-program",
            "dkron-ha-init dkron ./no-such-program",
        ];
        let code = |output: Output| output.status.code().expect("an exit code");
        let checks = [403, 404].map(|status| format!("dkron-ha check, on HTTP {status}: {}", code(self.check(status))));
        lines.iter().map(|line| format!("{line}: {}", code(self.run(line)))).chain(checks).collect()
    }

    /// The JSON keys that `dkron-ha check -o json` prints, and the values that it prints for the key `outcome`.
    pub fn check_json(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for status in [403, 404] {
            json_keys("", &serde_json::from_slice(&self.check(status).stdout).expect("JSON"), &mut found);
        }
        found
    }

    /// Runs `dkron-ha check` against a mock API server that reports its version, and answers every other request with
    /// the HTTP status `status`.
    fn check(&self, status: u16) -> Output {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let kubeconfig = json!({
            "clusters": [{"name": "test", "cluster": {"server": format!("http://{}", listener.local_addr().expect("an address"))}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "users": [{"name": "test", "user": {}}],
            "current-context": "test",
        });
        thread::spawn(move || serve(&listener, status));
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, kubeconfig.to_string()).expect("a kubeconfig");
        self.run(&format!("dkron-ha check -o json --kubeconfig {}", file.path().display()))
    }

    /// Every key of the Helm chart's values, and the allowed values of each key that accepts only a fixed set.
    pub fn chart_values(&self) -> BTreeSet<String> {
        let schema = read(self.checkout.join("deploy/helm/dkron-ha/values.schema.json"));
        let mut found = BTreeSet::new();
        schema_keys("", &serde_json::from_str(&schema).expect("JSON"), &mut found);
        found
    }
}

fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let list = help.split("\n\n").filter(|section| section.starts_with("Commands")).flat_map(str::lines);
    let names = list.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !["", "help"].contains(name))
}

/// Extracts each flag from a `--help` text, along with its allowed values and its environment variable. Returns entries
/// such as `-o`, `--output`, `--output=json` and `--log $DKRON_HA_LOG`.
fn flags(help: &str) -> Vec<String> {
    let mut sections: Vec<String> = Vec::new();
    for line in help.lines() {
        match sections.last_mut() {
            _ if line.starts_with("  -") || line.starts_with("      --") => sections.push(line.trim().to_owned()),
            Some(section) => section.extend([" ", line.trim()]),
            None => {}
        }
    }
    let mut found = Vec::new();
    for section in &sections {
        let names = section.split(' ').take_while(|word| word.starts_with('-'));
        found.extend(names.filter_map(|name| name.split([',', '[', '=']).next()).map(str::to_owned));
        let flag = found.last().expect("a flag").clone();
        let after = |start: &str, end: char| section.split_once(start).and_then(|(_, rest)| rest.split(end).next());
        found.extend(after("[env: ", '=').map(|variable| format!("{flag} ${variable}")));
        // clap's help lists a flag's possible values in one line, or one below the other if they have descriptions.
        let inline = after("[possible values: ", ']').into_iter().flat_map(|values| values.split(", "));
        let described = after("Possible values:", '\n').into_iter().flat_map(|values| values.split(" - ").skip(1));
        let values = inline.chain(described.filter_map(|value| value.split([':', ' ']).next()));
        found.extend(values.map(|value| format!("{flag}={value}")));
    }
    found
}

fn json_keys(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            fields.iter().for_each(|(key, value)| json_keys(&format!("{path}.{key}"), value, found));
        }
        Value::Array(items) => items.iter().for_each(|item| json_keys(&format!("{path}[]"), item, found)),
        _ if path.ends_with(".outcome") => drop(found.insert(format!("{path} = {value}"))),
        _ => drop(found.insert(path.to_owned())),
    }
}

fn schema_keys(path: &str, schema: &Value, found: &mut BTreeSet<String>) {
    found.extend(schema["enum"].as_array().into_iter().flatten().map(|value| format!("{path} = {value}")));
    for (key, schema) in schema["properties"].as_object().into_iter().flatten() {
        found.insert(format!("{path}.{key}"));
        schema_keys(&format!("{path}.{key}"), schema, found);
    }
    if schema["items"].is_object() {
        schema_keys(&format!("{path}[]"), &schema["items"], found);
    }
}

fn serve(listener: &TcpListener, status: u16) {
    for stream in listener.incoming().flatten() {
        thread::spawn(move || {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
            let (status, body) = if head.first().is_some_and(|request| request.starts_with("GET /version")) {
                (200, json!({"major": "1", "minor": "34", "gitVersion": "v1.34.0"}))
            } else {
                (status, json!({"kind": "Status", "status": "Failure", "message": "no", "reason": "", "code": status}))
            };
            let body = body.to_string();
            let length = body.len();
            let _ =
                write!(&stream, "HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
            // Read the rest of the request, because closing with an unread body would reset the connection.
            lines.for_each(drop);
        });
    }
}
