//! `dkron-ha-init install DEST`, which copies the wrapper's own executable to `DEST`.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::wrapper::{WrapperCommand, WrapperOutput, wrapper_path};

fn install(destination: &Path) -> WrapperOutput {
    WrapperCommand::new(&["install", destination.to_str().expect("a UTF-8 path")]).output()
}

fn file_mode(path: &Path) -> u32 {
    fs::metadata(path).expect("read the metadata").permissions().mode() & 0o7777
}

#[test]
fn copies_the_executable_and_creates_parents_regardless_of_the_umask() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let destination = directory.path().join("a/b/dkron-ha-init");
    let copy = destination.display();
    let output = WrapperCommand::via_script(&format!("umask 077; exec \"$0\" install '{copy}'")).output();
    assert_eq!(output.code, Some(0));
    assert_eq!(output.stderr, "");
    assert_eq!(fs::read(&destination).expect("read the copy"), fs::read(wrapper_path()).expect("read the wrapper"));
    assert_eq!(file_mode(&destination), 0o555);
    assert_eq!(file_mode(&directory.path().join("a")), 0o755);
    assert_eq!(file_mode(&directory.path().join("a/b")), 0o755);
    let entries: Vec<_> = fs::read_dir(directory.path().join("a/b")).expect("list the directory").collect();
    assert_eq!(entries.len(), 1, "a temporary file was left behind: {entries:?}");

    let version = WrapperCommand::via_script(&format!("exec '{copy}' run -- '{copy}' --version")).output();
    assert_eq!(version.code, Some(0), "{}", version.stderr);
    assert!(version.stdout.starts_with("dkron-ha-init "), "{}", version.stdout);
}

#[test]
fn replaces_an_executable_that_is_running() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let destination = directory.path().join("dkron-ha-init");
    assert_eq!(install(&destination).code, Some(0));
    let script = format!("exec '{}' run -- sh -c 'echo up; sleep 600'", destination.display());
    let wrapper = WrapperCommand::via_script(&script).spawn();
    wrapper.wait_for_text("stdout", "up");
    let inode = || fs::metadata(&destination).expect("read the metadata").ino();
    let old_inode = inode();
    assert_eq!(install(&destination).code, Some(0));
    assert_ne!(inode(), old_inode);
}

#[test]
fn replaces_the_file_atomically() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let destination = directory.path().join("dkron-ha-init");
    let old_contents = "old";
    fs::write(&destination, old_contents).expect("write the old file");
    let wrapper_size = fs::metadata(wrapper_path()).expect("read the metadata").len();
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut check_count = 0;
            while !is_done.load(Ordering::Relaxed) {
                let metadata = fs::metadata(&destination).expect("the destination must exist at all times");
                let is_new = metadata.len() == wrapper_size && metadata.permissions().mode() & 0o777 == 0o555;
                let is_old = metadata.len() == old_contents.len() as u64;
                assert!(is_new || is_old, "found an incomplete file: {metadata:?}");
                check_count += 1;
            }
            check_count
        });
        for _ in 0..10 {
            assert_eq!(install(&destination).code, Some(0));
        }
        is_done.store(true, Ordering::Relaxed);
        println!("checked the destination {} times", reader.join().expect("the reader only finds complete files"));
    });
}

#[test]
fn overwrites_the_temporary_file_of_a_killed_attempt() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let destination = directory.path().join("init");
    // Imitate the temporary file that an interrupted `install` leaves behind. Its name contains the PID, which is the
    // same on every attempt in a container. Here the shell creates the file with its own PID, which the wrapper keeps
    // through `exec`.
    let script = "echo half > .init.$$.tmp; exec \"$0\" install init";
    let output = WrapperCommand::via_script(&format!("cd '{}'; {script}", directory.path().display())).output();
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    assert_eq!(file_mode(&destination), 0o555);
    assert_eq!(fs::read_dir(directory.path()).expect("list the directory").count(), 1);
}

#[test]
fn exits_with_73_if_the_destination_cannot_be_written() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("file");
    fs::write(&file, "existing contents").expect("write the file");
    let subdirectory = directory.path().join("subdirectory");
    fs::create_dir(&subdirectory).expect("create the subdirectory");
    // Installing to each of these destinations must fail: two paths below a regular file, a directory, a path without a
    // file name, and a path that even root cannot write.
    for destination in [file.join("x/init"), file.join("init"), subdirectory, "..".into(), "/proc/init".into()] {
        let output = install(&destination);
        assert_eq!(output.code, Some(73), "{}: {}", destination.display(), output.stderr);
        assert!(output.stderr.starts_with("dkron-ha: cannot "), "{}", output.stderr);
    }
    assert_eq!(fs::read_to_string(&file).expect("read the file"), "existing contents");
    let entry_count = fs::read_dir(directory.path()).expect("list the directory").count();
    assert_eq!(entry_count, 2, "a temporary file was left behind");
}
