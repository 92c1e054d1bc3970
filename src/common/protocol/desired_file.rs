//! `desired.json`: what Kubernetes wants, told by the label updater in the same pod.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::common::moment::Moment;
use crate::common::protocol::desired::Desired;

/// Where the kernel says which start of the machine this is.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// When a file was written: a moment of the machine's clock means something during one start of the machine only.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Written {
    boot: String,
    monotonic_ms: u64,
}

/// The whole file.
#[derive(Serialize, Deserialize)]
struct Whole<D> {
    #[serde(flatten)]
    desired: D,
    written: Written,
}

/// Which start of the machine this is; `None` if the kernel does not say.
pub fn boot_id() -> Option<String> {
    let id = fs::read_to_string(BOOT_ID).ok()?;
    Some(id.trim().to_owned()).filter(|id| !id.is_empty())
}

/// The text of the file, written at the moment `now` of the machine's start `boot`. Put it in its place by a rename.
///
/// # Errors
/// None that the types allow; serde's signature says so.
pub fn to_json(desired: &Desired, boot: &str, now: Moment) -> serde_json::Result<String> {
    let written = Written { boot: boot.to_owned(), monotonic_ms: now.0 };
    serde_json::to_string(&Whole { desired, written })
}

/// What a text says, and when it was written.
///
/// # Errors
/// Why it must not be believed.
pub fn from_json(text: &str, boot: &str, now: Moment) -> Result<(Desired, Moment), String> {
    let Whole { desired, written } =
        serde_json::from_str::<Whole<Desired>>(text).map_err(|error| format!("is malformed: {error}"))?;
    match Moment(written.monotonic_ms) {
        _ if written.boot != boot => Err("was written before this machine was started".into()),
        moment if moment > now => Err("was written at a moment that is still to come".into()),
        moment => Ok((desired, moment)),
    }
}

/// The file, told once for each version.
#[derive(Debug)]
pub struct DesiredFile {
    path: PathBuf,
    boot: String,
    seen: Result<String, String>,
}

impl DesiredFile {
    /// The file at `path`, on a machine whose start is `boot`.
    pub fn at(path: &Path, boot: String) -> Self {
        Self { path: path.to_owned(), boot, seen: Ok(String::new()) }
    }

    /// What the file says now; `None` if there is none, or none that was not looked at already.
    ///
    /// # Errors
    /// Why it is ignored, once for each version of the file.
    pub fn look(&mut self, now: Moment) -> Result<Option<(Desired, Moment)>, String> {
        let read = match fs::read_to_string(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            read => read.map_err(|error| format!("cannot be read: {error}")),
        };
        if read == self.seen {
            return Ok(None);
        }
        self.seen = read;
        match &self.seen {
            Ok(text) if text.is_empty() => Ok(None),
            Ok(text) => from_json(text, &self.boot, now).map(Some),
            Err(why) => Err(why.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::protocol::desired::DesiredPod;

    fn desired(replicas: u32) -> Desired {
        let pod = DesiredPod {
            name: "a-0".into(),
            uid: "u".into(),
            ip: "10.0.0.1".parse().ok(),
            deleting: true,
            formed: false,
        };
        Desired {
            replicas,
            ordinals_start: 2,
            set_uid: "s".into(),
            set_deleting: false,
            ordered_ready: true,
            grace_seconds: Some(300),
            pods: vec![pod],
        }
    }

    fn text(replicas: u32) -> String {
        to_json(&desired(replicas), "boot-1", Moment(5000)).expect("text")
    }

    #[test]
    fn the_format_is_fixed() {
        let expected = "{\"replicas\":3,\"ordinalsStart\":2,\"setUid\":\"s\",\"setDeleting\":false,\
                        \"orderedReady\":true,\"graceSeconds\":300,\"pods\":[{\"name\":\"a-0\",\"uid\":\"u\",\
                        \"ip\":\"10.0.0.1\",\"deleting\":true,\"formed\":false}],\
                        \"written\":{\"boot\":\"boot-1\",\"monotonicMs\":5000}}";
        assert_eq!(text(3), expected);
        let least = "{\"replicas\":1,\"setUid\":\"s\",\"pods\":[],\"later\":1,\
                     \"written\":{\"boot\":\"b\",\"monotonicMs\":1,\"later\":2}}";
        let (read, at) = from_json(least, "b", Moment(1)).expect("read");
        assert_eq!((read.replicas, read.ordinals_start, at), (1, 0, Moment(1)));
    }

    #[test]
    fn what_was_written_is_read_with_its_moment() {
        assert_eq!(from_json(&text(3), "boot-1", Moment(5000)), Ok((desired(3), Moment(5000))));
        assert_eq!(from_json(&text(0), "boot-1", Moment(9000)), Ok((desired(0), Moment(5000))));
    }

    #[test]
    fn what_must_not_be_believed_is_ignored_with_words() {
        assert!(from_json(&text(3), "boot-2", Moment(9000)).is_err_and(|why| why.contains("before this machine")));
        assert!(from_json(&text(3), "boot-1", Moment(4999)).is_err_and(|why| why.contains("still to come")));
        for bad in ["", "{}", "[]", "{\"replicas\":-1}", &text(3)[1..], &text(3).replace("written", "Written")] {
            let ignored = from_json(bad, "boot-1", Moment(9000)).expect_err(bad);
            assert!(ignored.starts_with("is malformed: "), "{ignored}");
        }
    }

    #[test]
    fn a_file_is_read_once_for_each_version() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("desired.json");
        let put = |text: &str| {
            let beside = directory.path().join("new");
            fs::write(&beside, text).and_then(|()| fs::rename(&beside, &path)).expect("written");
        };
        let mut file = DesiredFile::at(&path, "boot-1".into());
        assert_eq!(file.look(Moment(9000)), Ok(None));
        put(&text(3));
        assert_eq!(file.look(Moment(9000)), Ok(Some((desired(3), Moment(5000)))));
        assert_eq!(file.look(Moment(9000)), Ok(None));
        put(&text(4));
        assert_eq!(file.look(Moment(9000)), Ok(Some((desired(4), Moment(5000)))));
        put("{");
        assert!(file.look(Moment(9000)).is_err());
        assert_eq!(file.look(Moment(9000)), Ok(None));
        fs::remove_file(&path).expect("removed");
        assert_eq!(file.look(Moment(9000)), Ok(None));
        put(&text(5));
        assert_eq!(file.look(Moment(9000)), Ok(Some((desired(5), Moment(5000)))));
    }

    #[test]
    fn a_place_that_cannot_be_looked_at_is_told_once() {
        let directory = tempfile::tempdir().expect("a directory");
        let folder = directory.path().join("folder");
        fs::write(&folder, "a file").expect("a file");
        let mut file = DesiredFile::at(&folder.join("desired.json"), "boot-1".into());
        assert!(file.look(Moment(9000)).is_err_and(|why| why.starts_with("cannot be read: ")));
        assert_eq!(file.look(Moment(9000)), Ok(None));
        fs::remove_file(&folder).and_then(|()| fs::create_dir(&folder)).expect("a folder");
        fs::write(folder.join("desired.json"), text(3)).expect("a file");
        assert_eq!(file.look(Moment(9000)), Ok(Some((desired(3), Moment(5000)))));
    }

    #[test]
    fn this_machine_was_started_once() {
        let boot = boot_id().expect("a kernel that says so");
        assert_eq!(boot_id(), Some(boot.clone()));
        assert_eq!(boot.len(), 36, "{boot}");
    }
}
