//! The result of a request to the API server, and helpers for reading its untyped JSON.

use serde_json::{Value, json};

/// The response body of an API request, or the reason why it failed.
pub type ApiResult = Result<Value, ApiError>;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status code, or 0 if there was no response.
    pub status: u16,
    /// The API server's message, or a description of the connection failure.
    pub message: String,
}

/// Iterates over a JSON array. Any other value counts as an empty array.
pub fn array_items(array: &Value) -> impl Iterator<Item = &Value> + Clone {
    array.as_array().into_iter().flatten()
}

/// Returns the contents of a JSON string, or `""` for any other value.
pub fn str_or_empty(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns `metadata.name`, or `""` if it is not set.
pub fn object_name(object: &Value) -> &str {
    str_or_empty(&object["metadata"]["name"])
}

/// Iterates over the objects in the response to a list request.
///
/// # Errors
/// Returns the request's error if it failed.
pub fn list_items(response: &ApiResult) -> Result<impl Iterator<Item = &Value> + Clone, ApiError> {
    response.as_ref().map(|list| array_items(&list["items"])).map_err(ApiError::clone)
}

/// Returns the object in the response to a get request, or `None` for HTTP 404.
///
/// # Errors
/// Returns any other error of the request.
pub fn optional_object(response: &ApiResult) -> Result<Option<&Value>, ApiError> {
    match response {
        Ok(object) => Ok(Some(object)),
        Err(ApiError { status: 404, .. }) => Ok(None),
        Err(error) => Err(error.clone()),
    }
}

/// Returns the literal value of an environment variable, from the first container in the pod that defines it.
pub fn env_value<'a>(pod: &'a Value, name: &str) -> Option<&'a str> {
    let containers = ["containers", "initContainers"].into_iter().filter_map(|list| pod["spec"][list].as_array());
    let env_lists = containers.flatten().filter_map(|container| container["env"].as_array());
    env_lists.flatten().find(|variable| variable["name"] == name)?["value"].as_str()
}

/// Adds `apiVersion` and `kind` to a StatefulSet. The API server omits them from the items of a list.
pub fn with_stateful_set_kind(set: &Value) -> Value {
    let mut set = set.clone();
    json_patch::merge(&mut set, &json!({"apiVersion": "apps/v1", "kind": "StatefulSet"}));
    set
}
