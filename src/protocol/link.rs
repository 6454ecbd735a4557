//! The request by which `ringmain link` reaches a node. It is Ringmain's own, and ApiVersions does not list it.
//!
//! Its headers are Kafka's without tagged fields. Both bodies are JSON, which `mirror::api` defines.

use serde::{Deserialize, Serialize};

/// `RM` in ASCII, far above Kafka's keys.
pub const LINK_API_KEY: i16 = 0x524d;
pub const LINK_API_VERSION: i16 = 0;

/// A response is `{"Ok": ...}`, or this under `"Err"`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LinkError {
    /// One of Kafka's error codes.
    pub code: i16,
    pub message: String,
}

impl LinkError {
    pub fn new(error: kafka_protocol::ResponseError, message: impl ToString) -> Self {
        Self {
            code: error.code(),
            message: message.to_string(),
        }
    }

    pub fn into_body(self) -> Vec<u8> {
        serde_json::to_vec(&Err::<(), _>(self)).expect("a number and a string go to memory")
    }
}
