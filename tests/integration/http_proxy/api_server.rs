//! A mock API server that knows only its version, and records all requests.

use std::sync::{Arc, Mutex};

use anyhow::Result;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite};

pub const VERSION: &str = "v1.34.99";

#[derive(Clone, Default)]
pub struct ApiServer {
    requests: Arc<Mutex<Vec<HeaderMap>>>,
}

impl ApiServer {
    /// Returns the headers of each request since the last call.
    pub fn take_requests(&self) -> Vec<HeaderMap> {
        std::mem::take(&mut self.requests.lock().expect("no thread has panicked"))
    }

    pub async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
        let service = service_fn(|request| std::future::ready(self.respond(&request)));
        Ok(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await?)
    }

    fn respond(&self, request: &Request<Incoming>) -> hyper::http::Result<Response<String>> {
        self.requests.lock().expect("no thread has panicked").push(request.headers().clone());
        if request.uri().path() == "/version" {
            return Ok(Response::new(json!({"gitVersion": VERSION}).to_string()));
        }
        let status = json!({"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404});
        Response::builder().status(StatusCode::NOT_FOUND).body(status.to_string())
    }
}
