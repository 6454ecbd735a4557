//! Kerberos through the system's GSSAPI library, which is loaded at run time so that only its users need it.
//!
//! [`library`] has the C interface, [`context`] credentials and security contexts, [`local`] the configuration,
//! ticket caches and files in memory, and [`replays`] the replay cache. Any call may block on a file, and those of an initiator on DNS or the KDC.

#![allow(unsafe_code)]

mod context;
mod library;
mod local;
mod replays;

pub use context::{Accepted, Acceptor, Context, Initiator, Mechanisms};
pub use local::{MemoryCache, MemoryFile, default_realm, renew_ticket, set_config};
pub use replays::ReplayCache;

#[derive(Debug, Clone, thiserror::Error)]
#[error("{text}")]
pub struct GssError {
    pub kind: GssErrorKind,
    /// The library's message, which may quote a name from a peer's token.
    pub text: String,
}

/// The failures that have a remedy of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GssErrorKind {
    ClockSkew,
    Expired,
    Replay,
    /// The keytab lacks the ticket's key version.
    KeyVersion,
    /// The keytab's key is not the KDC's.
    WrongKey,
    OtherService,
    UnknownService,
    KdcUnreachable,
    Other,
}

impl GssError {
    fn other(text: impl Into<String>) -> Self {
        Self {
            kind: GssErrorKind::Other,
            text: text.into(),
        }
    }

    /// `code` is a `krb5_error_code`, which is also GSSAPI's minor status.
    fn of_code(code: i32, text: String) -> Self {
        /// The library adds this base to the codes of RFC 4120, 7.5.9, and numbers its own codes from 128.
        const BASE: i32 = -1_765_328_384;
        let kind = match code.wrapping_sub(BASE) {
            7 => GssErrorKind::UnknownService,
            24 | 31 => GssErrorKind::WrongKey,
            32 => GssErrorKind::Expired,
            33 | 37 | 148 => GssErrorKind::ClockSkew,
            34 => GssErrorKind::Replay,
            35 => GssErrorKind::OtherService,
            44 => GssErrorKind::KeyVersion,
            154 | 156 | 220 => GssErrorKind::KdcUnreachable,
            _ => GssErrorKind::Other,
        };
        Self { kind, text }
    }
}

fn c_string(text: &str) -> Result<std::ffi::CString, GssError> {
    std::ffi::CString::new(text).map_err(|_| GssError::other("a name or a path has a NUL"))
}
