//! Every limit of the server. Whatever a client does, memory, time and connections stay within these.

use std::time::Duration;

/// Limits with documented defaults; sizes in bytes.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Largest request body, else 413. The API server itself accepts objects of 3 MiB, and the review of an update has
    /// two; 64 KiB are for the envelope around them.
    pub body: u32,
    /// Sum of the bodies that are read or reviewed at one time; more wait, and get 503 when their time is over.
    pub body_budget: u32,
    /// A body announced as no larger than this takes nothing from the budget, so that ordinary reviews never queue behind
    /// huge or slow ones. At worst `connections` of them are in memory.
    pub small_body: u32,
    /// A body at least this large is reviewed on a thread of its own, in a queue of its own, and does not hold up the others.
    pub large_review: u32,
    /// From the connection to the end of the TLS handshake.
    pub handshake: Duration,
    /// From the end of the handshake to the end of the first request's head.
    pub first_request: Duration,
    /// From one answer to the end of the next request's head, so also how long an idle connection is kept. The API server
    /// keeps its end for 90 s and does not repeat a POST that meets a closing connection: stay well above.
    pub idle: Duration,
    /// From a request's head to the end of its body, else 408.
    pub body_read: Duration,
    /// From a request's head to its answer where the client names no time of its own (`?timeout=`), else 503.
    pub request: Duration,
    /// Open connections; more wait in the kernel's queue.
    pub connections: u32,
    /// Small reviews that run at one time; more wait, and get 503 when their time is over. A review takes about 40 times the memory of
    /// its text where that is dense, and a large one 32 MiB at most.
    pub reviews: u32,
    /// Large reviews that run at one time.
    pub large_reviews: u32,
    /// How long a connection that we close is still read, so that the client gets the answer and not a reset.
    pub linger: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            body: 2 * 3 * 1024 * 1024 + 64 * 1024,
            body_budget: 64 * 1024 * 1024,
            small_body: 64 * 1024,
            large_review: 64 * 1024,
            handshake: Duration::from_secs(5),
            first_request: Duration::from_secs(10),
            idle: Duration::from_secs(130),
            body_read: Duration::from_secs(5),
            request: Duration::from_secs(10),
            connections: 512,
            reviews: 16,
            large_reviews: 1,
            linger: Duration::from_secs(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_body_fits_into_the_memory_for_all() {
        let limits = Limits::default();
        assert!(limits.body <= limits.body_budget);
    }

    #[test]
    fn an_idle_connection_is_kept_longer_than_the_api_server_keeps_it() {
        assert!(Limits::default().idle >= Duration::from_secs(120));
    }
}
