//! Maps Kafka client errors to API errors.

use axum::http::StatusCode;
use kafka_protocol::ResponseError;

use crate::admin::ApiError;
use ringmain_client::ClientError;
use ringmain_client::error::{error_name, is_retriable};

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
            ClientError::Unencrypted { .. } => {
                Self::new(StatusCode::FORBIDDEN, "restricted", error)
            }
            ClientError::Timeout { address, .. } => Self::new(
                StatusCode::GATEWAY_TIMEOUT,
                "timeout",
                format!("{address} did not respond in time; try again"),
            ),
            ClientError::Connect { source, .. } => Self::unavailable(source),
            _ if error.is_transient() => Self::unavailable(error),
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
