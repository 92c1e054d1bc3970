//! Checks that `dkron-ha manifests` renders the same objects as the files in `deploy/`, so that kustomize, Helm and the
//! CLI install the same thing.
//!
//! Building the overlays and the chart needs kubectl and helm, so their output is compared in another suite:
//! see the groups `rendered::` and `chart::` of `tests/e2e/apiserver/run`.

use dkron_ha::common::config::options::TABLE;
use dkron_ha::common::k8s::manifest;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the contents of every file in a directory, by file name.
fn read_files(directory: &Path) -> BTreeMap<String, String> {
    let entries = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("a directory entry").path());
    let name = |path: &Path| path.file_name().expect("a name").to_string_lossy().into_owned();
    entries.map(|path| (name(&path), fs::read_to_string(&path).expect("a readable file"))).collect()
}

fn deploy_path(directory: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy").join(directory)
}

/// Runs `dkron-ha manifests --directory` with extra flags, and returns the files that it writes.
fn render(flags: &[&str]) -> BTreeMap<String, String> {
    let output = tempfile::tempdir().expect("a directory");
    let output_path = output.path().to_string_lossy().into_owned();
    let (code, stderr) = run(&[&["manifests", "--directory", &output_path], flags].concat());
    assert_eq!(code, Some(0), "{stderr}");
    read_files(output.path())
}

fn parse_object(text: &str) -> Value {
    let documents = manifest::read(text.as_bytes()).expect("valid YAML");
    assert_eq!(documents.len(), 1);
    serde_json::from_str(&documents[0].json).expect("valid JSON")
}

#[test]
fn the_kustomize_base_matches_the_rendered_manifests() {
    let checked_in = read_files(&deploy_path("base"));
    let rendered = render(&[]);
    assert_eq!(checked_in.keys().collect::<Vec<_>>(), rendered.keys().collect::<Vec<_>>());
    for (name, text) in &rendered {
        assert_eq!(parse_object(&checked_in[name]), parse_object(text), "{name}");
    }
}

#[test]
fn the_cert_manager_overlay_matches_the_rendered_manifests() {
    let cert_manager_objects = |files: BTreeMap<String, String>| {
        let matching = files.into_iter().filter(|(name, _)| name.starts_with("cert-manager-"));
        matching.map(|(name, text)| (name, parse_object(&text))).collect::<BTreeMap<_, _>>()
    };
    let rendered = cert_manager_objects(render(&["--certificates=cert-manager"]));
    assert_eq!(rendered.len(), 4);
    assert_eq!(cert_manager_objects(read_files(&deploy_path("overlays/cert-manager"))), rendered);
}

/// The chart cannot link to these files, because Flux drops the symbolic links of a Git repository.
#[test]
fn the_chart_has_copies_of_the_kustomize_files() {
    for (name, source) in [("objects", "base"), ("cert-manager", "overlays/cert-manager"), ("monitoring", "monitoring")]
    {
        let copy = deploy_path("helm/dkron-ha").join(name);
        let mut expected = read_files(&deploy_path(source));
        expected.remove("kustomization.yaml");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            for stale in read_files(&copy).keys().filter(|file| !expected.contains_key(*file)) {
                fs::remove_file(copy.join(stale)).expect("a removable file");
            }
            expected.iter().try_for_each(|(file, text)| fs::write(copy.join(file), text)).expect("writable files");
        }
        assert!(!copy.is_symlink() && expected.keys().all(|file| !copy.join(file).is_symlink()), "{name} has a link");
        assert!(read_files(&copy) == expected, "{name} is outdated; run UPDATE_GOLDEN=1 cargo test --test deploy");
    }
}

#[test]
fn the_chart_has_the_crate_version() {
    let chart = deploy_path("helm/dkron-ha");
    let text = fs::read_to_string(chart.join("Chart.yaml")).expect("Chart.yaml");
    for key in ["version", "appVersion"] {
        let expected = format!("{key}: {}", env!("CARGO_PKG_VERSION"));
        assert!(text.lines().any(|line| line == expected), "Chart.yaml lacks the line {expected:?}");
    }
}

#[test]
fn the_chart_schema_covers_every_value_and_every_setting() {
    let chart = deploy_path("helm/dkron-ha");
    let schema = fs::read_to_string(chart.join("values.schema.json")).expect("a schema");
    let schema: Value = serde_json::from_str(&schema).expect("valid JSON");
    let keys = |value: &Value| value.as_object().expect("properties").keys().cloned().collect::<BTreeSet<_>>();

    let values = fs::read(chart.join("values.yaml")).expect("values");
    let values = manifest::read(&values).expect("valid YAML").remove(0).json;
    let values = keys(&serde_json::from_str(&values).expect("valid JSON"));
    let mut schema_keys = keys(&schema["properties"]);
    assert!(schema_keys.remove("global"), "the schema must allow global, which Helm itself adds");
    assert_eq!(schema_keys, values);

    // The chart's `settings` value must have a key for each injection option and each port. The image options are the
    // exception, because the chart configures the image through separate values.
    let pod_options = TABLE.iter().map(|option| option.name).filter(|name| !name.starts_with("image"));
    let ports = ["webhook-port", "admin-port", "wrapper-port", "label-port"];
    let settings: BTreeSet<_> = pod_options.chain(ports).map(str::to_owned).collect();
    assert_eq!(keys(&schema["properties"]["settings"]["properties"]), settings);
    assert_eq!(schema["properties"]["settings"]["additionalProperties"], false);
}

/// Runs `dkron-ha`, and returns its exit code and stderr.
fn run(arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_dkron-ha")).args(arguments).output().expect("dkron-ha starts");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn a_user_provided_tls_secret_is_mounted_but_not_rendered() {
    let files = render(&["--certificates=files"]);
    assert!(files["deployment.yaml"].contains("secretName: dkron-ha-tls"));
    assert!(!files.contains_key("secret.yaml") && !files["role.yaml"].contains("secrets"), "{:?}", files.keys());
    let (code, stderr) = run(&["manifests", "--certificates=self", "--cert-dir", "."]);
    assert!(code == Some(1) && stderr.contains("--certificates=files"), "{stderr}");
}

#[test]
fn the_webhook_runs_and_injects_an_image_by_digest_and_gets_its_pull_secrets() {
    let image = format!("registry.example:5000/dkron-ha:1@sha256:{}", "0".repeat(64));
    let files = render(&["--image", &image, "--image-pull-secret=first", "--image-pull-secret=second"]);
    let pod = &parse_object(&files["deployment.yaml"])["spec"]["template"]["spec"];
    assert_eq!(pod["containers"][0]["image"], image);
    assert_eq!(pod["containers"][0]["args"], json!(["serve", format!("--image={image}")]));
    assert_eq!(pod["imagePullSecrets"], json!([{"name": "first"}, {"name": "second"}]));

    let (code, stderr) = run(&["manifests", "--image-pull-secret=first,second"]);
    assert!(code == Some(2) && stderr.contains("the name of one Secret"), "{stderr}");
    let (code, stderr) = run(&["manifests", "--image-pull-secret=first", "--for-namespace=billing"]);
    assert!(code == Some(2) && stderr.contains("cannot be used with"), "{stderr}");
}

#[test]
fn refuses_certificates_that_an_api_server_would_reject() {
    let directory = tempfile::tempdir().expect("a directory");
    let path_of = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
    let valid_certs = path_of("right");
    let wrong_host_certs = path_of("wrong");
    assert_eq!(run(&["certs", &valid_certs, "--host", "dkron-ha.dkron-ha.svc"]).0, Some(0));
    assert_eq!(run(&["certs", &wrong_host_certs]).0, Some(0));

    let out = path_of("out");
    assert_eq!(run(&["manifests", "--cert-dir", &valid_certs, "--directory", &out]).0, Some(0));
    let secret = fs::metadata(Path::new(&out).join("secret.yaml")).expect("the Secret");
    assert_eq!(
        secret.permissions().mode() & 0o777,
        0o600,
        "the file contains a private key, so only its owner may read it"
    );

    let (code, stderr) = run(&["manifests", "--cert-dir", &wrong_host_certs]);
    assert_eq!(code, Some(1));
    assert!(stderr.contains("dkron-ha.dkron-ha.svc"), "{stderr}");
    let (code, stderr) = run(&["manifests", "--cert-dir", &valid_certs, "--namespace", "other"]);
    assert_eq!(code, Some(1));
    assert!(stderr.contains("dkron-ha.other.svc"), "{stderr}");
    fs::copy(Path::new(&wrong_host_certs).join("tls.key"), Path::new(&valid_certs).join("tls.key"))
        .expect("the key is copied");
    assert_eq!(run(&["manifests", "--cert-dir", &valid_certs]).0, Some(1), "the key does not match the certificate");
}
