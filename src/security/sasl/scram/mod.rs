//! The messages of SCRAM (RFC 5802, RFC 7677) as Kafka's clients send them: without SASLprep or channel binding.
//!
//! ring does the cryptography. The messages are parsed here because the `rsasl` crate refuses the final nonce of
//! librdkafka before 2.6.1, leaves extensions out of the signed text, and panics on short attributes.

mod client;
mod server;

#[cfg(test)]
mod tests;

use std::fmt::Write;

pub(super) use client::{Password, Proved, Started};
pub(super) use server::{Challenged, Credentials};

use super::MAX_NAME_BYTES;

/// Bounds the memory of a log-in in progress.
const MAX_MESSAGE_BYTES: usize = 8 * 1024;

/// The length of the salts that are generated here.
pub(super) const SALT_BYTES: usize = 32;
pub(super) const MAX_SALT_BYTES: usize = 1024;

/// Only letters and digits, which every client can parse.
pub(super) fn new_nonce() -> String {
    let mut nonce = String::new();
    for byte in rand::random::<[u8; 18]>() {
        let _ = write!(nonce, "{byte:02x}");
    }
    nonce
}

fn is_nonce(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_graphic())
}

fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// `None` if the name is empty, too long, or has a NUL or an `=` that starts no escape.
fn unescape_name(escaped: &str) -> Option<String> {
    let name = escaped.replace("=2C", ",").replace("=3D", "=");
    let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains('\0');
    (is_valid && escape_name(&name) == escaped).then_some(name)
}

/// Splits `n,[a=NAME],REST` into the authorization id and the rest. OAUTHBEARER has the same header.
pub(super) fn split_gs2_header(message: &str) -> Option<(Option<String>, &str)> {
    match message.strip_prefix("n,")?.split_once(',')? {
        ("", rest) => Some((None, rest)),
        (field, rest) => Some((Some(unescape_name(field.strip_prefix("a=")?)?), rest)),
    }
}

/// Splits `NAME=VALUE`, where the name consists of letters and neither is empty.
pub(super) fn split_extension(field: &str) -> Option<(&str, &str)> {
    let (name, value) = field.split_once('=')?;
    let is_name = !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphabetic());
    (is_name && !value.is_empty()).then_some((name, value))
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter()
        .zip(right)
        .map(|(left, right)| left ^ right)
        .collect()
}
