//! The Leases, ConfigMaps and Events of a mock API server, with its rules for versions and UIDs.

use std::collections::BTreeMap;

use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};

const KINDS: [&str; 3] = ["leases", "configmaps", "events"];

#[derive(Default)]
pub struct Objects {
    /// By `KIND/NAME`.
    pub stored: BTreeMap<String, Value>,
    version: usize,
    /// A kind that cannot be written.
    pub over_quota: Option<&'static str>,
}

pub fn failure(code: StatusCode) -> Response {
    let reason = code.canonical_reason().unwrap_or_default().replace(' ', "");
    (code, json!({"kind": "Status", "status": "Failure", "reason": reason, "code": code.as_u16()}).to_string())
        .into_response()
}

impl Objects {
    /// Returns `None` if the request is for something else.
    pub fn handle(&mut self, method: &Method, path: &str, body: &[u8]) -> Option<Response> {
        let key = path.split_once("/namespaces/default/")?.1;
        let kind = KINDS.into_iter().find(|kind| key.starts_with(kind))?;
        let body = serde_json::from_slice(body).unwrap_or_default();
        let is_refused = method != Method::GET && self.over_quota == Some(kind);
        let result = if is_refused { Err(StatusCode::FORBIDDEN) } else { self.answer(method, key, &body) };
        Some(result.map_or_else(failure, |object| object.to_string().into_response()))
    }

    fn answer(&mut self, method: &Method, key: &str, body: &Value) -> Result<Value, StatusCode> {
        self.version += 1;
        let version = self.version.to_string();
        let current = self.stored.get(key).map(|object| &object["metadata"]);
        let expected = body.get("preconditions").unwrap_or(&body["metadata"]);
        let holds = |field| expected[field].is_null() || current.is_some_and(|it| it[field] == expected[field]);
        let is_apply = method == Method::PATCH && key.starts_with("configmaps") && holds("resourceVersion");
        let key = match method.as_str() {
            "POST" => format!("{key}/{}", body["metadata"]["name"].as_str().unwrap_or(&version)),
            _ if current.is_none() && !is_apply => return Err(StatusCode::NOT_FOUND),
            _ if !holds("uid") || !holds("resourceVersion") => return Err(StatusCode::CONFLICT),
            "GET" => return Ok(self.stored[key].clone()),
            "DELETE" => return self.stored.remove(key).ok_or(StatusCode::NOT_FOUND),
            _ => key.to_owned(),
        };
        if method == Method::POST && self.stored.contains_key(&key) {
            return Err(StatusCode::CONFLICT);
        }
        let object = self.stored.entry(key).or_insert_with(|| json!({"metadata": {"uid": version}}));
        json_patch::merge(object, body);
        object["metadata"]["resourceVersion"] = version.into();
        Ok(object.clone())
    }

    pub fn of_kind(&self, kind: &str) -> Vec<&Value> {
        self.stored.iter().filter(|(key, _)| key.starts_with(kind)).map(|(_, object)| object).collect()
    }
}
