//! All responses other than an `AdmissionReview`. Each is an HTTP status with one line of plain text.
//!
//! With `failurePolicy: Fail`, the API server shows that text to the user. It must therefore say what happened, and
//! must never contain the object.

use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header};
use axum::response::IntoResponse as _;

use crate::common::names::path;
use crate::webhook::admission::ReviewError::{self, Internal, Malformed};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    #[error("not found; send admission requests to POST {}", path::MUTATE)]
    NotFound,
    #[error("{} only accepts POST", path::MUTATE)]
    MethodNotAllowed,
    #[error("the content type must be application/json")]
    UnsupportedContentType,
    /// The body exceeds `Limits::max_body_bytes`.
    #[error("the body is larger than {0} bytes")]
    BodyTooLarge(u32),
    #[error("timed out reading the request body")]
    BodyTimeout,
    /// The connection closed, or the HTTP framing was invalid, before the end of the body.
    #[error("the request body is incomplete")]
    IncompleteBody,
    #[error(transparent)]
    Review(#[from] ReviewError),
    /// The memory that is shared by large request bodies (`BodyBudget`) had no room for this body before the request's
    /// deadline.
    #[error("too many large requests at once; try again")]
    BodyBudgetExhausted,
    /// The limit on concurrently processed admission requests kept this request waiting until its deadline.
    #[error("too many requests at once; try again")]
    Overloaded,
    /// The `Reviewer` was still processing the request at the request's deadline.
    #[error("timed out handling the admission request; try again")]
    ReviewTimeout,
    #[error("internal error in dkron-ha; see the webhook's log for details")]
    Panicked,
}

impl HttpError {
    pub fn status(&self) -> StatusCode {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::UnsupportedContentType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::BodyTooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::BodyTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::IncompleteBody | Self::Review(Malformed(_)) => StatusCode::BAD_REQUEST,
            Self::BodyBudgetExhausted | Self::Overloaded | Self::ReviewTimeout => StatusCode::SERVICE_UNAVAILABLE,
            Self::Review(Internal(_)) | Self::Panicked => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Whether this error can occur before the whole request body has been read. The connection cannot be reused then,
    /// because the next request on it could not be parsed.
    fn may_leave_body_unread(&self) -> bool {
        match self {
            Self::NotFound
            | Self::MethodNotAllowed
            | Self::UnsupportedContentType
            | Self::BodyTooLarge(_)
            | Self::BodyTimeout
            | Self::IncompleteBody
            | Self::BodyBudgetExhausted => true,
            Self::Review(_) | Self::Overloaded | Self::ReviewTimeout | Self::Panicked => false,
        }
    }

    pub fn to_response(&self) -> Response<Body> {
        let mut response = (self.status(), format!("{self}\n")).into_response();
        let headers = response.headers_mut();
        if *self == Self::MethodNotAllowed {
            headers.insert(header::ALLOW, HeaderValue::from_static("POST"));
        }
        if self.may_leave_body_unread() {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Logs the error. The details of a malformed body are left out, because they may quote the object.
    pub fn log(&self) {
        let status = self.status().as_u16();
        match self {
            Self::Review(Malformed(_)) => {
                tracing::info!(status, "request failed: the body is not a valid AdmissionReview");
            }
            Self::Review(Internal(reason)) => tracing::error!(
                status,
                reason,
                "internal error while handling an admission request, so the API server will reject the object; \
                 apply it again"
            ),
            Self::Panicked => tracing::error!(
                status,
                "panicked while handling an admission request; report this bug and include the manifest"
            ),
            Self::BodyBudgetExhausted | Self::Overloaded | Self::ReviewTimeout => {
                tracing::warn!(status, reason = %self, "request failed");
            }
            _ => tracing::info!(status, reason = %self, "request failed"),
        }
    }
}
