//! The result of a request to the API server.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::common::k8s::error::root_cause;

pub type ApiResult<T> = Result<T, ApiError>;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status code, or 0 if there was no usable response.
    pub status: u16,
    /// The API server's message, or a description of the connection failure.
    pub message: String,
}

/// Lets `?` pass on the error of a response that several checks read.
impl From<&Self> for ApiError {
    fn from(error: &Self) -> Self {
        error.clone()
    }
}

impl From<kube::Error> for ApiError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self { status: status.code, message: status.message.trim().into() },
            error => Self { status: 0, message: format!("cannot reach the API server: {}", root_cause(&error)) },
        }
    }
}

/// Returns the object in the response to a get request, or `None` for HTTP 404.
///
/// # Errors
/// Returns any other error of the request.
pub fn optional_object<T>(response: &ApiResult<T>) -> ApiResult<Option<&T>> {
    match response {
        Ok(object) => Ok(Some(object)),
        Err(ApiError { status: 404, .. }) => Ok(None),
        Err(error) => Err(error.clone()),
    }
}

/// Parses the items of a list. An item that cannot be parsed is skipped, so that it does not hide the others.
pub fn parse_items<T: DeserializeOwned>(items: &[Value]) -> Vec<T> {
    items.iter().flat_map(T::deserialize).collect()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use super::*;
    use crate::common::k8s::metadata::MetadataExt as _;

    #[test]
    fn an_unknown_field_is_ignored_and_an_unparsable_item_is_skipped() {
        let pod = |name, spec| json!({"metadata": {"name": name}, "spec": spec});
        let items = [pod("a", json!({"containers": 7})), pod("b", json!({"containers": [], "addedLater": true}))];
        assert_eq!(parse_items::<Pod>(&items).iter().map(|pod| pod.metadata.name()).collect::<Vec<_>>(), ["b"]);
    }
}
