//! Tests that write the merged configuration file to a temporary directory.

use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::common::dkron_args::FlagValue;
use crate::wrapper::settings::config_file::merge::RECONCILE_INTERVAL;
use crate::wrapper::settings::config_file::values::Value;

/// A temporary directory for the user's files, with a subdirectory for the merged configuration file.
struct Fixture {
    directory: tempfile::TempDir,
    run_dir: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let run_dir = directory.path().join("run");
        fs::create_dir(&run_dir).expect("create the run directory");
        Self { directory, run_dir }
    }

    /// Writes a configuration file and loads it.
    fn user_file(&self, name: &str, text: &str) -> UserFile {
        let path = self.directory.path().join(name);
        fs::write(&path, text).expect("write the user's file");
        load(&path)
    }

    /// Writes and loads a valid configuration file that does not set `reconcileinterval`.
    fn simple_user_file(&self) -> UserFile {
        self.user_file("plain.yaml", "server: true\n")
    }
}

fn load(path: &Path) -> UserFile {
    UserFile::load(FlagValue::Known(path.to_str().expect("the path is UTF-8")), None, Path::new(""))
}

fn write_copy(run_dir: &Path, user_file: &UserFile) -> Result<PathBuf, MergedFileError> {
    write_merged_file(run_dir, user_file, &[RECONCILE_INTERVAL])
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("read the copy")
}

#[test]
fn writes_a_private_copy_with_the_same_extension() {
    let fixture = Fixture::new();
    for (name, text, expected) in [
        ("a.yml", "server: true\n", "reconcileinterval: 1s\nserver: true\n"),
        ("a.json", "{}", "{\"reconcileinterval\": \"1s\"}"),
        ("a.toml", "[tags]\n", "reconcileinterval = \"1s\"\n[tags]\n"),
    ] {
        let user_file = fixture.user_file(name, text);
        // Write the merged file twice, to check that an existing copy is replaced.
        for _ in 0..2 {
            let copy = write_copy(&fixture.run_dir, &user_file).expect("write the copy");
            assert_eq!(copy, fixture.run_dir.join(name.replace('a', "dkron")));
            assert_eq!(read(&copy), expected);
            assert_eq!(copy.metadata().expect("read the metadata").permissions().mode() & 0o777, 0o600);
        }
        assert_eq!(user_file.content, Content::Text(Format::from_path(Path::new(name)), text.to_owned()));
    }
}

#[test]
fn writes_a_minimal_file_if_dkron_would_read_none() {
    let fixture = Fixture::new();
    let user_files = [
        load(&fixture.directory.path().join("missing.yml")),
        fixture.user_file("dkron.conf", "server = true"),
        fixture.user_file("dkron", "server: true"),
    ];
    for user_file in user_files {
        assert_eq!(user_file.content, Content::Absent);
        assert_eq!(user_file.values.get("server"), None);
        assert_eq!(read(&write_copy(&fixture.run_dir, &user_file).expect("write the copy")), "reconcileinterval: 1s\n");
    }
}

#[test]
fn reports_why_a_file_is_not_copied() {
    let fixture = Fixture::new();
    let with_interval = fixture.user_file("own.yaml", "ReconcileInterval: 5s\n");
    assert!(matches!(write_copy(&fixture.run_dir, &with_interval), Err(MergedFileError::AlreadySet)));

    for (name, text) in [("a.hcl", "server = true"), ("a.env", "SERVER=true"), ("a.yaml", "- server\n")] {
        let user_file = fixture.user_file(name, text);
        assert_eq!(user_file.values.get("server"), Some(&Value::Unknown), "{name}");
        assert!(matches!(write_copy(&fixture.run_dir, &user_file), Err(MergedFileError::Unsupported(_))), "{name}");
    }

    let latin1_path = fixture.directory.path().join("latin.yaml");
    fs::write(&latin1_path, b"node-name: \xe9\n").expect("write the user's file");
    let error = write_copy(&fixture.run_dir, &load(&latin1_path)).expect_err("the file is not UTF-8");
    assert!(error.to_string().contains("UTF-8"), "{error}");

    let unknown_path = UserFile::load(FlagValue::Unknown, None, Path::new(""));
    assert!(matches!(write_copy(&fixture.run_dir, &unknown_path), Err(MergedFileError::Unsupported(_))));

    let missing_dir = fixture.directory.path().join("missing");
    let error = write_copy(&missing_dir, &fixture.simple_user_file()).expect_err("the run directory does not exist");
    assert!(error.to_string().starts_with("failed to write a copy"), "{error}");
}

#[test]
fn links_the_users_plugins_next_to_the_copy() {
    let fixture = Fixture::new();
    let user_file = fixture.simple_user_file();
    write_copy(&fixture.run_dir, &user_file).expect("write the copy");
    // The `plugins` symlink must work even if the user's plugin directory is created after it.
    let plugins = fixture.directory.path().join("plugins");
    fs::create_dir(&plugins).expect("create the plugin directory");
    fs::write(plugins.join("dkron-executor-x"), "").expect("write a plugin");
    assert!(fixture.run_dir.join("plugins/dkron-executor-x").exists());

    let without_path = UserFile { path: None, ..user_file };
    write_copy(&fixture.run_dir, &without_path).expect("write the copy");
    let target = fs::read_link(fixture.run_dir.join("plugins")).expect("read the link");
    assert_eq!(target, Path::new("/etc/dkron/plugins"));
}

#[test]
fn a_reload_reads_the_users_file_and_a_restart_leaves_that_file_alone() {
    let fixture = Fixture::new();
    let tag = Setting { key: "tag", value: "rpc_addr=[fd00::2]:6868" };
    let user_file = fixture.user_file("own.yml", "reconcileinterval: 5s\n");
    let copy = write_merged_file(&fixture.run_dir, &user_file, &[RECONCILE_INTERVAL, tag]).expect("write the copy");
    assert_eq!(read(&copy), "tag: \"rpc_addr=[fd00::2]:6868\"\nreconcileinterval: 5s\n");

    link_to_original(&fixture.run_dir);
    let edited = fixture.user_file("own.yml", "tags: {duty: resting}\n");
    assert_eq!(read(&copy), "tags: {duty: resting}\n");

    write_copy(&fixture.run_dir, &edited).expect("write the copy again");
    assert_eq!(read(&copy), "reconcileinterval: 1s\ntags: {duty: resting}\n");
    assert_eq!(read(&fixture.directory.path().join("own.yml")), "tags: {duty: resting}\n");
}
