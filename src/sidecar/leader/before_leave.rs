//! Answers the [request](crate::common::protocol::leave_request) that the wrapper sends before the leader's dkron leaves:
//! waits for the runs that dkron would abandon, and then saves the jobs.

use std::future::pending;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::context::Context;
use super::{last_backup, unscheduled_runs};
use crate::common::names::path;
use crate::common::protocol::leave_request::LeaveRequest;
use crate::sidecar::api_proxy;

const MAX_REQUEST_BYTES: u64 = 1024;
const MAX_WAIT: Duration = Duration::from_secs(24 * 3600);

/// Answers the requests on the Unix socket, one at a time, forever.
pub async fn serve(context: &Context) {
    let socket = context.config.desired_file.with_file_name(path::LAST_BACKUP_SOCKET_NAME);
    let listener = match api_proxy::bind(&socket) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(path = %socket.display(), %error, "failed to bind a socket, so a stop cannot save the jobs");
            return pending().await;
        }
    };
    loop {
        if let Ok((connection, _)) = listener.accept().await
            && let Err(error) = answer(context, connection).await
        {
            tracing::warn!(%error, "failed to answer the wrapper's request before a stop");
        }
        // Jobs can reach the socket too, so this limits the rate of requests.
        sleep(context.config.timing.retry_delay).await;
    }
}

async fn answer(context: &Context, mut connection: UnixStream) -> io::Result<()> {
    let mut line = String::new();
    let mut reader = BufReader::new((&mut connection).take(MAX_REQUEST_BYTES));
    timeout(context.config.timing.local_request_timeout, reader.read_line(&mut line)).await??;
    let request: LeaveRequest = serde_json::from_str(&line)?;
    // The first byte confirms the request, and the second one lets dkron leave.
    connection.write_all(b".").await?;

    let deadline = Instant::now() + request.max_wait.min(MAX_WAIT);
    if !request.max_wait.is_zero() {
        let _ = timeout_at(deadline, unscheduled_runs::wait_for_end(context)).await;
    }
    last_backup::save(context, request.loses_jobs.then_some(deadline)).await;
    connection.write_all(b".").await
}
