//! Confluent's error codes. Clients match the first words of some messages too.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use ringmain_base::memory::Shortage;
use ringmain_base::text::{shortened, shortened_to};
use ringmain_schema::SchemaError;

const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// Serialized as the body of a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryError {
    /// An HTTP status, or one followed by two more digits.
    pub error_code: u32,
    pub message: String,
}

impl RegistryError {
    pub fn new(error_code: u32, message: impl Display) -> Self {
        let message = shortened_to(&message.to_string(), MESSAGE_BYTES_MAX).into_owned();
        Self {
            error_code,
            message,
        }
    }

    pub fn status(&self) -> u16 {
        let code = self.error_code;
        u16::try_from(if code < 1000 { code } else { code / 100 }).unwrap_or(500)
    }

    pub(crate) fn bad_request(message: impl Display) -> Self {
        Self::new(400, message)
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Self::about(40401, subject, "not found.")
    }

    pub(crate) fn no_version(version: i32) -> Self {
        Self::new(40402, format!("Version {version} not found."))
    }

    pub(crate) fn no_schema(id: impl Display) -> Self {
        Self::new(40403, format!("Schema {id} not found"))
    }

    pub(crate) fn about(error_code: u32, subject: &str, words: impl Display) -> Self {
        let subject = shortened(subject);
        Self::new(error_code, format!("Subject '{subject}' {words}"))
    }

    pub(crate) fn invalid_schema(details: impl Display) -> Self {
        Self::new(42201, format!("Invalid schema: {details}"))
    }

    pub(crate) fn not_permitted(message: impl Display) -> Self {
        Self::new(42205, message)
    }

    pub(crate) fn too_large(details: impl Display) -> Self {
        Self::new(42209, format!("The schema is too large: {details}"))
    }

    pub(crate) fn store(reason: impl Display) -> Self {
        Self::new(
            50001,
            format!("Error in the backend data store: {reason}; try again"),
        )
    }
}

impl From<SchemaError> for RegistryError {
    fn from(error: SchemaError) -> Self {
        Self::invalid_schema(error)
    }
}

impl From<Shortage> for RegistryError {
    fn from(shortage: Shortage) -> Self {
        match shortage {
            Shortage::Busy => Self::new(503, format!("The registry is busy: {shortage}")),
            Shortage::TooLarge => Self::new(413, format!("Too large: {shortage}")),
        }
    }
}
