//! Encodes and reads `desired.json`, the file in which the sidecar passes the desired state to the wrapper.
//!
//! The file carries a timestamp, so that the wrapper can tell when the sidecar has stopped updating it.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::common::moment::Moment;
use crate::common::protocol::desired::DesiredState;

const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// When the file was written.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Timestamp {
    /// The kernel's boot ID. The monotonic clock restarts at every boot, so it is only comparable within one boot.
    boot: String,
    monotonic_ms: u64,
}

/// The JSON object in the file. `D` is a reference to the desired state when writing, and an owned value when reading.
#[derive(Serialize, Deserialize)]
struct FileContent<D> {
    #[serde(flatten)]
    desired: D,
    written: Timestamp,
}

/// The kernel's random ID for the current boot, or `None` if it cannot be read.
pub fn boot_id() -> Option<String> {
    let id = fs::read_to_string(BOOT_ID_PATH).ok()?;
    Some(id.trim().to_owned()).filter(|id| !id.is_empty())
}

/// Encodes the content of the file, with `boot_id` and `now` as its timestamp. The caller must write it atomically.
///
/// # Errors
/// Passes on serde's error, although these types always serialize.
pub fn to_json(desired: &DesiredState, boot_id: &str, now: Moment) -> serde_json::Result<String> {
    let written = Timestamp { boot: boot_id.to_owned(), monotonic_ms: now.0 };
    serde_json::to_string(&FileContent { desired, written })
}

/// Decodes the content of `desired.json`. Returns the desired state and the time at which the file was written.
///
/// # Errors
/// Fails if the JSON is malformed, or if its timestamp is from another boot or in the future. The error message has no
/// subject ("is malformed: …"), so the caller must put the file's path in front of it.
pub fn from_json(json: &str, boot_id: &str, now: Moment) -> Result<(DesiredState, Moment), String> {
    let content: FileContent<DesiredState> =
        serde_json::from_str(json).map_err(|error| format!("is malformed: {error}"))?;
    if content.written.boot != boot_id {
        return Err("was written before the node rebooted; ignoring it until the sidecar rewrites it".into());
    }
    let written_at = Moment(content.written.monotonic_ms);
    if written_at > now {
        return Err("has a timestamp in the future; ignoring it until the sidecar rewrites it".into());
    }
    Ok((content.desired, written_at))
}

/// Polls `desired.json`. It reports the file's content, or an error, only if that differs from the previous poll.
#[derive(Debug)]
pub struct DesiredFile {
    path: PathBuf,
    boot_id: String,
    /// The content or the error from the previous poll. A missing file counts as empty.
    last_read: Result<String, String>,
}

impl DesiredFile {
    pub fn new(path: &Path, boot_id: String) -> Self {
        Self { path: path.to_owned(), boot_id, last_read: Ok(String::new()) }
    }

    /// Returns the desired state and the time at which it was written, or `None` if the file is missing, empty, or
    /// unchanged since the previous call.
    ///
    /// # Errors
    /// Fails if the file cannot be read or [`from_json`] rejects it. While the problem stays the same, later calls
    /// return `Ok(None)`.
    pub fn poll(&mut self, now: Moment) -> Result<Option<(DesiredState, Moment)>, String> {
        let current = match fs::read_to_string(&self.path) {
            Ok(json) => Ok(json),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            Err(error) => Err(format!("cannot be read: {error}")),
        };
        if current == self.last_read {
            return Ok(None);
        }
        self.last_read = current;
        match &self.last_read {
            Ok(json) if json.is_empty() => Ok(None),
            Ok(json) => from_json(json, &self.boot_id, now).map(Some),
            Err(error) => Err(error.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::protocol::desired::DesiredPod;

    fn desired(replicas: u32) -> DesiredState {
        let pod = DesiredPod {
            name: "a-0".into(),
            uid: "u".into(),
            ip: "10.0.0.1".parse().ok(),
            deleting: true,
            formed: false,
        };
        DesiredState {
            replicas,
            ordinals_start: 2,
            set_uid: "s".into(),
            set_deleting: false,
            ordered_ready: true,
            backup_off: false,
            grace_seconds: Some(300),
            pods: vec![pod],
        }
    }

    /// The content of a file that was written at moment 5000 of `boot-1`.
    fn json(replicas: u32) -> String {
        to_json(&desired(replicas), "boot-1", Moment(5000)).expect("encode the file")
    }

    #[test]
    fn keeps_the_json_format_stable() {
        let expected = "{\"replicas\":3,\"ordinalsStart\":2,\"setUid\":\"s\",\"setDeleting\":false,\
                        \"orderedReady\":true,\"graceSeconds\":300,\"pods\":[{\"name\":\"a-0\",\"uid\":\"u\",\
                        \"ip\":\"10.0.0.1\",\"deleting\":true,\"formed\":false}],\
                        \"written\":{\"boot\":\"boot-1\",\"monotonicMs\":5000}}";
        assert_eq!(json(3), expected);

        // Decoding must accept a file that has only the required fields, plus unknown fields that a later release might
        // add.
        let minimal = "{\"replicas\":1,\"setUid\":\"s\",\"pods\":[],\"later\":1,\
                       \"written\":{\"boot\":\"b\",\"monotonicMs\":1,\"later\":2}}";
        let (decoded, written_at) = from_json(minimal, "b", Moment(1)).expect("decode the file");
        assert_eq!((decoded.replicas, decoded.ordinals_start, written_at), (1, 0, Moment(1)));
    }

    #[test]
    fn round_trips_the_state_and_its_timestamp() {
        assert_eq!(from_json(&json(3), "boot-1", Moment(5000)), Ok((desired(3), Moment(5000))));
        assert_eq!(from_json(&json(0), "boot-1", Moment(9000)), Ok((desired(0), Moment(5000))));
    }

    #[test]
    fn rejects_a_bad_timestamp_or_malformed_json_with_a_reason() {
        assert!(from_json(&json(3), "boot-2", Moment(9000)).is_err_and(|error| error.contains("node rebooted")));
        assert!(from_json(&json(3), "boot-1", Moment(4999)).is_err_and(|error| error.contains("in the future")));
        for malformed in ["", "{}", "[]", "{\"replicas\":-1}", &json(3)[1..], &json(3).replace("written", "Written")] {
            let error = from_json(malformed, "boot-1", Moment(9000)).expect_err(malformed);
            assert!(error.starts_with("is malformed: "), "{error}");
        }
    }

    #[test]
    fn reports_each_version_of_the_file_once() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let path = directory.path().join("desired.json");
        let replace_file = |content: &str| {
            let temp_path = directory.path().join("new");
            fs::write(&temp_path, content).and_then(|()| fs::rename(&temp_path, &path)).expect("replace the file");
        };
        let mut file = DesiredFile::new(&path, "boot-1".into());
        assert_eq!(file.poll(Moment(9000)), Ok(None));
        replace_file(&json(3));
        assert_eq!(file.poll(Moment(9000)), Ok(Some((desired(3), Moment(5000)))));
        assert_eq!(file.poll(Moment(9000)), Ok(None));
        replace_file(&json(4));
        assert_eq!(file.poll(Moment(9000)), Ok(Some((desired(4), Moment(5000)))));
        replace_file("{");
        assert!(file.poll(Moment(9000)).is_err());
        assert_eq!(file.poll(Moment(9000)), Ok(None));
        fs::remove_file(&path).expect("remove the file");
        assert_eq!(file.poll(Moment(9000)), Ok(None));
        replace_file(&json(5));
        assert_eq!(file.poll(Moment(9000)), Ok(Some((desired(5), Moment(5000)))));
    }

    #[test]
    fn reports_a_read_error_once() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        // Reading fails because the parent of `desired.json` is a regular file.
        let parent = directory.path().join("parent");
        fs::write(&parent, "a file").expect("write the file");
        let mut file = DesiredFile::new(&parent.join("desired.json"), "boot-1".into());
        assert!(file.poll(Moment(9000)).is_err_and(|error| error.starts_with("cannot be read: ")));
        assert_eq!(file.poll(Moment(9000)), Ok(None));

        fs::remove_file(&parent).and_then(|()| fs::create_dir(&parent)).expect("replace the file with a directory");
        fs::write(parent.join("desired.json"), json(3)).expect("write desired.json");
        assert_eq!(file.poll(Moment(9000)), Ok(Some((desired(3), Moment(5000)))));
    }

    #[test]
    fn reads_a_stable_boot_id() {
        let id = boot_id().expect("read the boot ID");
        assert_eq!(boot_id(), Some(id.clone()));
        assert_eq!(id.len(), 36, "{id}");
    }
}
