//! A line on the terminal while something takes long.

use std::io::{self, IsTerminal as _, Write as _};
use std::pin::pin;
use std::time::Duration;

/// Says each second what is being done and for how long, and leaves nothing behind.
pub async fn showing<T>(what: &str, work: impl Future<Output = T>) -> T {
    if !io::stderr().is_terminal() {
        return work.await;
    }
    let (mut work, mut seconds) = (pin!(work), 0);
    loop {
        let outcome = tokio::time::timeout(Duration::from_secs(1), &mut work).await;
        _ = write!(io::stderr(), "\r\u{1b}[K");
        if let Ok(outcome) = outcome {
            return outcome;
        }
        seconds += 1;
        _ = write!(io::stderr(), "{what}… {seconds} s");
    }
}
