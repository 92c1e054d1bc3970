//! Describes the errors of the Kubernetes client in one line. Its own messages end in a debug dump of the response, or
//! leave out the cause.

use std::error::Error;

pub fn describe(error: &kube::Error) -> String {
    let text = match error {
        kube::Error::Api(status) => format!("{} (HTTP {})", status.message.trim(), status.code),
        other => root_cause(other),
    };
    // An admission policy can put any text into the message.
    text.replace(char::is_control, " ")
}

/// Returns the message of the innermost error, because hyper's own message is only "client error (Connect)".
pub fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    #[test]
    fn an_api_error_is_its_message_and_status_code() {
        let status = Status::failure("denied:\nrange is full\n", "InternalError").with_code(500);
        assert_eq!(describe(&kube::Error::Api(status.boxed())), "denied: range is full (HTTP 500)");
    }
}
