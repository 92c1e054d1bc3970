//! Recognizes in dkron's output that it is exiting because it cannot read its Raft state. Does no I/O.

/// The message of the fatal log line with which dkron exits if it cannot start Raft.
const RAFT_START_FAILED: &str = "Raft layer failed to start";

/// The errors in that line that mean damaged files. Others, such as a full disk or a denied permission, do not.
const CORRUPTION_ERRORS: [&str; 7] = [
    "invalid database",
    "checksum error",
    "version mismatch",
    "file size too small",
    "failed to load any existing snapshots",
    "failed to get last log",
    "failed to load current term",
];

/// The beginnings of the Go runtime's messages for a panic and for a read beyond the end of a mapped file.
const CRASH_PREFIXES: [&str; 2] = ["panic: ", "fatal error: fault"];

/// The functions in a stack trace that fail on damaged files: the storage engine, and Raft's first read of the log.
const STORAGE_FRAMES: [&str; 3] =
    ["github.com/boltdb/bolt.", "go.etcd.io/bbolt.", "github.com/hashicorp/raft.NewRaft("];

/// Reads one output stream of dkron, line by line.
#[derive(Debug, Default)]
pub struct StorageErrorFinder {
    trace: Trace,
    /// The error that was found. It is a fixed text, because dkron's log can contain the output of jobs.
    pub error: Option<&'static str>,
}

/// The position in a Go crash report. Only its first goroutine is the one that failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Trace {
    #[default]
    Outside,
    Message,
    FirstGoroutine,
}

impl StorageErrorFinder {
    pub fn read_line(&mut self, line: &str) {
        if line.contains(RAFT_START_FAILED) {
            self.error = CORRUPTION_ERRORS.into_iter().find(|error| line.contains(error));
        } else if CRASH_PREFIXES.iter().any(|prefix| line.starts_with(prefix)) {
            self.trace = Trace::Message;
        } else if line.starts_with("goroutine ") {
            self.trace = if self.trace == Trace::Message { Trace::FirstGoroutine } else { Trace::Outside };
        } else if self.trace == Trace::FirstGoroutine && STORAGE_FRAMES.iter().any(|frame| line.starts_with(frame)) {
            self.error = Some("dkron crashed while reading raft.db");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(output: &str) -> Option<&'static str> {
        let mut finder = StorageErrorFinder::default();
        output.lines().for_each(|line| finder.read_line(line));
        finder.error
    }

    #[test]
    fn only_damaged_files_count_as_a_storage_error() {
        let fatal = |error| format!(r#"level=fatal msg="agent: Raft layer failed to start" error="{error}" node=a"#);
        assert_eq!(find(&fatal("error creating new raft store: invalid database")), Some("invalid database"));
        for error in ["write raft.db: no space left on device", "open raft.db: permission denied", "raft-multiplier"] {
            assert_eq!(find(&fatal(error)), None, "{error}");
        }
        assert_eq!(find(r#"level=error msg="job failed" output="invalid database""#), None);
    }

    #[test]
    fn a_crash_counts_only_if_the_failing_goroutine_was_in_the_storage_engine() {
        let bolt = "github.com/boltdb/bolt.(*Cursor).search(0xc0)\n\t/go/cursor.go:256";
        let other = "main.main()\n\t/go/main.go:9";
        let report = |message, first, second| {
            find(&format!("{message}\n\ngoroutine 1 [running]:\n{first}\n\ngoroutine 7 [sleep]:\n{second}"))
        };
        assert!(report("panic: invalid page type: 3: 10", bolt, other).is_some());
        assert!(report("fatal error: fault\n[signal SIGBUS: bus error]", bolt, other).is_some());
        assert_eq!(report("panic: nil map", other, bolt), None);
        assert_eq!(report("fatal error: runtime: out of memory", bolt, other), None);
        assert_eq!(report("SIGQUIT: quit", bolt, other), None);
    }
}
