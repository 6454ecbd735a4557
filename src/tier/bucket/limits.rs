//! The size limits of an object store's responses. Each response is read into memory whole.

use std::fmt;

use ringmain_config::memory::MEMORY;

const MIB: u64 = 1 << 20;

/// The size limit of a response. A request carries it to the transport as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum ResponseLimit {
    /// A page of a listing, or the result of a write or a deletion.
    #[default]
    Document,
    /// The response of an issuer of tokens.
    Token,
    /// A range of this many bytes, for which the reader has reserved memory.
    Range(u64),
    /// A whole object, such as a manifest, on a node with this much memory. Records are only read in ranges.
    Object { memory_bytes: u64 },
    /// The entries of all pages of a listing, on a node with this much memory.
    Listing { memory_bytes: u64 },
}

impl ResponseLimit {
    pub fn bytes(self) -> u64 {
        match self {
            Self::Document => 16 * MIB,
            Self::Token => MIB,
            Self::Range(bytes) => bytes,
            Self::Object { memory_bytes } => (memory_bytes / 16).clamp(32 * MIB, 512 * MIB),
            Self::Listing { memory_bytes } => memory_bytes / 4,
        }
    }

    pub fn check(self, bytes: u64) -> Result<(), TooLarge> {
        match bytes > self.bytes() {
            true => Err(TooLarge(self)),
            false => Ok(()),
        }
    }
}

#[derive(Debug)]
pub(super) struct TooLarge(ResponseLimit);

impl std::error::Error for TooLarge {}

impl fmt::Display for TooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, grows_with_memory) = match self.0 {
            ResponseLimit::Document | ResponseLimit::Token => ("response", false),
            ResponseLimit::Range(_) => ("response for a range", false),
            ResponseLimit::Object { .. } => ("object", true),
            ResponseLimit::Listing { .. } => ("listing", true),
        };
        write!(
            f,
            "the {what} exceeds the limit of {} bytes; ",
            self.0.bytes()
        )?;
        match grows_with_memory {
            true => write!(f, "check the object store, or raise {MEMORY}"),
            false => write!(f, "check the endpoint, and any proxy in front of it"),
        }
    }
}
