//! What the cluster stores of a SCRAM password (RFC 5802).

use serde::{Deserialize, Serialize};

use crate::security::SecurityError;

/// The number is Kafka's code for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ScramMechanism {
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256 = 1,
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512 = 2,
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|it| *it as i8 == code)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The length of a salted password and of the keys.
    pub fn key_bytes(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// PBKDF2 of the password's UTF-8 bytes: Kafka does not apply SASLprep.
    pub fn salt_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        unimplemented!()
    }
}

/// Kafka's limits.
pub(crate) const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=16384;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScramCredential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: u32,
}

impl ScramCredential {
    pub fn from_salted_password(
        mechanism: ScramMechanism,
        salted_password: &[u8],
        salt: Vec<u8>,
        iterations: u32,
    ) -> Self {
        unimplemented!()
    }
}

impl std::fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramCredential").finish_non_exhaustive()
    }
}

/// One user's credential for one mechanism.
pub(crate) type UserCredential = (String, ScramMechanism, ScramCredential);

/// Reads `ringmain.scram.initial.users`, whose entries are written as for `kafka-storage format --add-scram`.
pub(crate) fn parse_initial_users(text: &str) -> Result<Vec<UserCredential>, SecurityError> {
    unimplemented!()
}
