//! Lets a command clean up after Ctrl-C, SIGTERM or a closed terminal.

use std::io;
use std::sync::LazyLock;

use anyhow::bail;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Whether the process was started with SIGHUP ignored, as by `nohup`. Only Linux shows that, in a mask whose lowest
/// bit is SIGHUP. It must be read before a handler replaces the setting.
static IS_UNDER_NOHUP: LazyLock<bool> = LazyLock::new(|| {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 == 1)
});

/// Catches SIGINT, SIGTERM and SIGHUP. Once a value of this type has existed, those signals no longer end the process,
/// even after it is dropped. So every later wait must go through [`Self::watch`] too.
pub struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl Interrupts {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            hangup: (!*IS_UNDER_NOHUP).then(|| signal(SignalKind::hangup())).transpose()?,
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// Gives up `work` at a signal, even one that has arrived before this call.
    pub async fn watch<T>(&mut self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let hangup = async { self.hangup.as_mut()?.recv().await };
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => bail!("interrupted"),
            _ = self.terminate.recv() => bail!("terminated"),
            Some(()) = hangup => bail!("the terminal was closed"),
            result = work => result,
        }
    }
}
