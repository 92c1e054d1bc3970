//! The server's resource limits. They bound its memory, time and connections, whatever clients do.

use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Limits {
    /// The size limit for a request body. A larger one gets HTTP 413. The API server accepts objects of up to 3 MiB,
    /// and an UPDATE request contains two of them. The default is the sum of those two, plus 64 KiB for the rest of the
    /// `AdmissionReview`.
    pub max_body_bytes: u32,
    /// The limit on the total size of the request bodies that are being read or processed. Requests that do not fit
    /// wait, and get HTTP 503 at their deadline.
    pub body_budget_bytes: u32,
    /// A body with a `Content-Length` up to this size is exempt from the shared memory limit for bodies
    /// (`body_budget_bytes`), so ordinary requests never queue behind large or slow ones. Their memory is still
    /// bounded, because at most `max_connections` such bodies exist at a time.
    pub small_body_bytes: u32,
    /// An admission request with a body of at least this size is processed on a blocking thread and waits in a separate
    /// queue, so that it does not delay smaller requests.
    pub large_review_bytes: u32,
    /// The time allowed from accepting a connection to the end of the TLS handshake.
    pub handshake_timeout: Duration,
    /// The time allowed from the end of the TLS handshake to the end of the first request's headers.
    pub first_request_timeout: Duration,
    /// The time from a response to the end of the next request's headers, and thus how long an idle connection stays
    /// open. Keep this well above 90 s. The API server keeps idle connections for that long, and does not retry a POST
    /// that fails because the connection was closing.
    pub idle_timeout: Duration,
    /// The time allowed for reading a request body. A slower request gets HTTP 408.
    pub body_read_timeout: Duration,
    /// The time from a request's headers to its response, unless the client sets `?timeout=`. A slower request gets
    /// HTTP 503.
    pub request_timeout: Duration,
    /// The maximum number of open connections. Further connections wait in the kernel's accept queue.
    pub max_connections: u32,
    /// How many admission requests with a body below `large_review_bytes` can be processed concurrently. Further
    /// requests wait, and get HTTP 503 at their deadline. Processing dense JSON needs about 40 times the size of the
    /// body in memory.
    pub max_small_reviews: u32,
    /// How many admission requests with a body of at least `large_review_bytes` can be processed concurrently. Each
    /// needs at most 32 MiB of memory.
    pub max_large_reviews: u32,
    /// How long the server keeps reading from a connection that it is closing, so that the client receives the response
    /// instead of a TCP reset.
    pub linger_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_body_bytes: 2 * 3 * 1024 * 1024 + 64 * 1024,
            body_budget_bytes: 64 * 1024 * 1024,
            small_body_bytes: 64 * 1024,
            large_review_bytes: 64 * 1024,
            handshake_timeout: Duration::from_secs(5),
            first_request_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(130),
            body_read_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(10),
            max_connections: 512,
            max_small_reviews: 16,
            max_large_reviews: 1,
            linger_timeout: Duration::from_secs(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_body_fits_into_the_body_budget() {
        let limits = Limits::default();
        assert!(limits.max_body_bytes <= limits.body_budget_bytes);
    }

    #[test]
    fn keeps_idle_connections_longer_than_the_api_server() {
        assert!(Limits::default().idle_timeout >= Duration::from_secs(120));
    }
}
