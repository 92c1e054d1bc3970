//! Lets the sidecar finish its work before a leader's dkron leaves the cluster, which closes dkron's store.
//!
//! The wrapper sends a [`LeaveRequest`] as one line of JSON to the sidecar's Unix socket. The sidecar makes a last
//! backup of the jobs. It answers with two bytes: the first shows that it is alive, and the second that it has
//! finished.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::common::protocol::leave_request::LeaveRequest;
use crate::wrapper::log::warn;

/// The time for one attempt at a backup. The sidecar gives up sooner.
const LAST_BACKUP_TIMEOUT: Duration = Duration::from_secs(11);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns once the sidecar has finished, or cannot be expected to.
///
/// A sidecar that is dead or frozen may have left changes unsaved. If the stop would lose those, the request is
/// repeated for the whole of its `max_wait`.
pub fn wait_for_sidecar(socket: &Path, request: LeaveRequest) {
    let deadline = Instant::now() + request.max_wait;
    let mut has_warned = false;
    loop {
        let max_wait = deadline.saturating_duration_since(Instant::now());
        let Err(error) = ask(socket, LeaveRequest { max_wait, ..request }) else { return };
        // Without the file, the pod has never had a sidecar.
        if !request.loses_jobs || error.kind() == ErrorKind::NotFound || Instant::now() >= deadline {
            return;
        }
        if !has_warned {
            has_warned = true;
            warn(format_args!("the sidecar does not answer: {error}; waiting for it to back up the jobs"));
        }
        sleep(RETRY_DELAY);
    }
}

fn ask(socket: &Path, request: LeaveRequest) -> io::Result<()> {
    let mut sidecar = UnixStream::connect(socket)?;
    writeln!(sidecar, "{}", serde_json::to_string(&request)?)?;
    let whole_wait = request.max_wait + LAST_BACKUP_TIMEOUT;
    sidecar.set_read_timeout(Some(if request.loses_jobs { whole_wait } else { LAST_BACKUP_TIMEOUT }))?;
    sidecar.read_exact(&mut [0])?;
    sidecar.set_read_timeout(Some(whole_wait))?;
    // A sidecar that dies closes the connection too, but without a second byte.
    sidecar.read_exact(&mut [0])
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::net::UnixListener;

    use super::*;

    /// Returns how often the wrapper asks a sidecar that dies during the first request, and answers the second.
    fn requests_to_a_crashing_sidecar(loses_jobs: bool) -> usize {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("backup.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let (sender, requests) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for answer in [&b"."[..], b".."] {
                let mut connection = BufReader::new(listener.accept().unwrap().0);
                connection.read_line(&mut String::new()).unwrap();
                sender.send(()).unwrap();
                connection.get_mut().write_all(answer).unwrap();
            }
        });
        wait_for_sidecar(&socket, LeaveRequest { max_wait: Duration::from_secs(600), loses_jobs });
        requests.try_iter().count()
    }

    #[test]
    fn only_the_last_copy_of_the_jobs_waits_for_a_sidecar_that_has_crashed() {
        assert_eq!([true, false].map(requests_to_a_crashing_sidecar), [2, 1]);
    }
}
