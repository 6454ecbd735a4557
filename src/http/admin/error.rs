//! The body and the status of a failed request.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;

use ringmain_base::memory::Shortage;

/// Sent as `{"error": {"code": ..., "message": ...}}`. The message says what to do.
#[derive(Debug, Clone)]
pub struct ApiError {
    pub status: StatusCode,
    /// In snake case. A Kafka protocol error uses its Kafka name, such as `topic_already_exists`.
    pub code: String,
    pub message: String,
}

impl ApiError {
    pub fn new(status: StatusCode, code: &str, message: impl ToString) -> Self {
        Self {
            status,
            code: code.to_owned(),
            message: message.to_string(),
        }
    }

    pub(crate) fn bad_request(message: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", message)
    }

    pub(crate) fn forbidden(message: impl ToString) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", message)
    }

    pub(crate) fn not_found(message: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    pub(crate) fn unavailable(message: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }
}

impl From<Shortage> for ApiError {
    fn from(shortage: Shortage) -> Self {
        match shortage {
            Shortage::Busy => Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", shortage),
            Shortage::TooLarge => Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", shortage),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = json!({"error": {"code": self.code, "message": self.message}});
        // Not Basic, for which a browser would open its own dialog.
        let challenge = (self.status == StatusCode::UNAUTHORIZED)
            .then_some([(header::WWW_AUTHENTICATE, "Bearer realm=\"Ringmain\"")]);
        (self.status, challenge, axum::Json(body)).into_response()
    }
}
