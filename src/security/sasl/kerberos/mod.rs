//! GSSAPI (RFC 4752) with Kerberos. As in Kafka, it only authenticates: there is no security layer.
//!
//! ```text
//!   client                               server
//!   ticket and authenticator      ->
//!                                 <-     its own proof      these two only if the client
//!   an empty token                ->                        wants mutual authentication
//!                                 <-     wrap(the layers on offer)
//!   wrap(its choice, a name)      ->
//! ```
//!
//! [`server`] accepts each token once ([`replays`]) and maps their principals by [`names`]; [`client`] presents those of [`tickets`].

mod client;
mod names;
mod replays;
mod server;
mod tickets;

pub(super) use client::{Client, Initiating};
pub(crate) use replays::set_replay_cache_dir;
pub(super) use server::{Accepting, Server};

use std::io;

use ringmain_config::security::KERBEROS_MODULE;

/// The message of both sides: the bit for "no security layer", and a largest message size of 0.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

/// HTTP Negotiate (RFC 4559) accepts a first token without proof of its session key. So it has its own principal, for
/// which no token captured on a Kafka listener is valid.
const HTTP_SERVICE: &str = "HTTP";

/// A value of `sasl.jaas.config`, for advice.
fn example_entry(principal: &str) -> String {
    format!(
        "`{KERBEROS_MODULE} required useKeyTab=true keyTab=\"FILE\" principal=\"{principal}\";`"
    )
}

/// The library's errors do not distinguish a missing file from a missing key, and it would block on a pipe.
fn check_keytab_file(path: &str) -> Result<(), String> {
    let check = || match std::fs::metadata(path)?.is_file() {
        true => std::fs::File::open(path).map(drop),
        false => Err(io::Error::other("it is not a regular file")),
    };
    check().map_err(|error| {
        format!(
            "the keytab {path} cannot be read: {error}; correct keyTab, or the file's permissions"
        )
    })
}
