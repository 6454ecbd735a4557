//! The body and the status of a failed request.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use kafka_protocol::ResponseError;
use serde_json::json;

use ringmain_client::ClientError;
use ringmain_client::error::{error_name, is_retriable};

/// Sent as `{"error": {"code": ..., "message": ...}}`. The message says what to do.
#[derive(Debug, Clone)]
pub struct ApiError {
    pub status: StatusCode,
    /// In snake case. An error of Kafka's protocol has its name there, such as `topic_already_exists`.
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

    pub fn bad_request(message: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", message)
    }

    pub fn forbidden(message: impl ToString) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", message)
    }

    pub fn not_found(message: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    pub fn unavailable(message: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        match &error {
            ClientError::Refused { code, .. } => {
                let name = error_name(*code).to_lowercase().replace(' ', "_");
                Self::new(status_of(*code), &name, error)
            }
            ClientError::NoTopic { .. } => {
                Self::new(StatusCode::NOT_FOUND, "unknown_topic_or_partition", error)
            }
            ClientError::Encode { .. } => Self::bad_request(error),
            ClientError::NoAnswer { address, .. } => Self::new(
                StatusCode::GATEWAY_TIMEOUT,
                "timeout",
                format!("{address} did not respond in time; try again"),
            ),
            ClientError::Connect { source, .. } => Self::unavailable(source),
            _ if error.is_passing() => Self::unavailable(error),
            _ => Self::new(StatusCode::BAD_GATEWAY, "bad_response", error),
        }
    }
}

fn status_of(code: i16) -> StatusCode {
    use ResponseError as E;
    match ResponseError::try_from_code(code) {
        Some(
            E::TopicAuthorizationFailed
            | E::GroupAuthorizationFailed
            | E::ClusterAuthorizationFailed
            | E::TransactionalIdAuthorizationFailed
            | E::TopicDeletionDisabled,
        ) => StatusCode::FORBIDDEN,
        Some(E::UnknownTopicOrPartition | E::UnknownTopicId | E::GroupIdNotFound) => {
            StatusCode::NOT_FOUND
        }
        Some(
            E::TopicAlreadyExists
            | E::NonEmptyGroup
            | E::GroupSubscribedToTopic
            | E::UnknownMemberId
            | E::RebalanceInProgress
            | E::ReassignmentInProgress,
        ) => StatusCode::CONFLICT,
        Some(E::MessageTooLarge | E::RecordListTooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
        Some(E::ThrottlingQuotaExceeded) => StatusCode::TOO_MANY_REQUESTS,
        Some(E::UnknownServerError) => StatusCode::INTERNAL_SERVER_ERROR,
        _ if is_retriable(code) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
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
