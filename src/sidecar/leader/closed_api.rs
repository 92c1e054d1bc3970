//! Finds out whether dkron's API is closed to the network. The sidecar then [hides the names of jobs](crate::sidecar::http_server).
//!
//! The API counts as closed if it needs a login, or listens only on the loopback interface.

use std::future::pending;

use tokio::time::sleep;

use super::context::Context;
use crate::common::names::path;
use crate::common::protocol::diagnosis::Diagnosis;

/// Runs forever. dkron's address and login cannot change during a term.
pub async fn detect(context: &Context) {
    // The names stay hidden until the wrapper has answered.
    context.show(|status| status.is_api_closed = true);
    let diagnosis = loop {
        match context.ask_wrapper::<Diagnosis>(path::DIAGNOSIS).await {
            Ok(diagnosis) => break diagnosis.unwrap_or_default(),
            Err(_) => sleep(context.config.timing.retry_delay).await,
        }
    };
    let is_closed = diagnosis.settings.api_on_loopback || context.config.dkron.has_login();
    context.show(|status| status.is_api_closed = is_closed);
    pending::<()>().await;
}
