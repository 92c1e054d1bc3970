//! Watches dkron's data directory for new snapshots, and for a volume that is full or read-only.
//!
//! This runs on its own thread, so that a volume that stops responding does not block the main loop.

use std::io;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::DataDir;
use crate::wrapper::http_server::shared_status::SharedStatus;
use crate::wrapper::polling::InputSender;
use crate::wrapper::server::Input;
use crate::wrapper::sys::threads;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often a lasting fault of the volume is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the thread. The snapshots that exist when this is called are not reported.
///
/// # Errors
/// The thread cannot be spawned.
pub fn start(data_dir: DataDir, status: Arc<SharedStatus>, send_input: InputSender) -> io::Result<()> {
    let mut known = data_dir.snapshots().ok();
    let mut reported_at: Option<Instant> = None;
    let watch = move || {
        loop {
            sleep(POLL_INTERVAL);
            let volume = data_dir.volume().filter(|_| data_dir.is_in_use());
            status.update_diagnosis(|diagnosis| diagnosis.volume = volume);
            match volume.and_then(|volume| volume.fault) {
                Some(fault) if reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) => {
                    reported_at = Some(Instant::now());
                    send_input(Input::VolumeUnusable(fault));
                }
                None if reported_at.take().is_some() => send_input(Input::VolumeRecovered),
                Some(_) | None => {}
            }
            if let Ok(snapshots) = data_dir.snapshots() {
                let new = known.iter().flat_map(|known| snapshots.difference(known));
                new.for_each(|_| send_input(Input::SnapshotSaved));
                known = Some(snapshots);
            }
        }
    };
    threads::spawn_detached("disk", Box::new(watch))
}
