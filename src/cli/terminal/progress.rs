//! A progress line for slow operations.

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

const CLEAR_LINE: &str = "\r\u{1b}[K";

/// Awaits `work`. If stderr is a terminal, shows `message` and the elapsed seconds there, and erases them at the end.
pub fn with_progress<T>(message: impl Display, work: impl Future<Output = T>) -> impl Future<Output = T> {
    // The work would otherwise be stored twice in the future of every caller.
    show_progress(message, Box::pin(work))
}

async fn show_progress<T>(message: impl Display, mut work: impl Future<Output = T> + Unpin) -> T {
    if !io::stderr().is_terminal() {
        return work.await;
    }
    let mut seconds = 0;
    loop {
        let result = tokio::time::timeout(Duration::from_secs(1), &mut work).await;
        _ = write!(io::stderr(), "{CLEAR_LINE}");
        if let Ok(output) = result {
            return output;
        }
        seconds += 1;
        _ = write!(io::stderr(), "{message}… {seconds} s");
    }
}
