//! What the fuzz targets share.
//!
//! A target has two functions: `check` runs one input, asserts the parser's properties, and returns whether the parser
//! accepted the input; `seeds` returns valid inputs.

mod allocator;
pub mod disk;
pub mod metadata;
pub mod requests;

use std::path::PathBuf;

/// Defines the fuzz target of a `check` and a `seeds` function.
#[macro_export]
macro_rules! target {
    ($check:ident, $seeds:ident) => {
        libfuzzer_sys::fuzz_target!(init: $crate::write_seeds($check, $seeds), |input: &[u8]| {
            $check(input);
        });
    };
}

/// Writes the seeds to the directory that `RINGMAIN_FUZZ_SEEDS` names, if it is set.
pub fn write_seeds(check: fn(&[u8]) -> bool, seeds: fn() -> Vec<Vec<u8>>) {
    let Some(dir) = std::env::var_os("RINGMAIN_FUZZ_SEEDS").map(PathBuf::from) else {
        return;
    };
    for (number, seed) in seeds().iter().enumerate() {
        let path = dir.join(format!("seed-{number}"));
        std::fs::write(&path, seed).expect("the seed directory is writable");
        // Otherwise a change of format would silently stop the fuzzer at the first checksum.
        assert!(check(seed), "the parser rejects {}", path.display());
    }
}

/// Ends each piece of an input. Unlike a length prefix, it survives the insertion and removal of bytes.
const SEPARATOR: &[u8] = b"\xFE|\xFE|";

/// Splits an input into pieces, each a tag byte and a body.
pub fn pieces(mut input: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, rest) = input.split_first()?;
        let end = (0..rest.len())
            .find(|at| rest[*at] == SEPARATOR[0] && rest[*at..].starts_with(SEPARATOR))
            .unwrap_or(rest.len());
        input = rest.get(end + SEPARATOR.len()..).unwrap_or_default();
        Some((*tag, &rest[..end]))
    })
}

/// The inverse of [`pieces`], for one piece.
pub fn piece(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag], body, SEPARATOR].concat()
}

/// In a tag: leave the piece's lengths and checksums as they are.
pub const RAW: u8 = 0x80;

/// Overwrites four bytes, if the input is long enough to have them.
pub fn put_u32(bytes: &mut [u8], at: usize, value: u32) {
    if let Some(field) = bytes.get_mut(at..at + 4) {
        field.copy_from_slice(&value.to_be_bytes());
    }
}

/// Stores at `at` the CRC-32C of everything after that field.
pub fn put_crc(bytes: &mut [u8], at: usize) {
    let crc = crc32c::crc32c(bytes.get(at + 4..).unwrap_or_default());
    put_u32(bytes, at, crc);
}

/// `length | CRC-32C | body`, which frames peer messages and the updates of `quorum.log`.
pub fn framed(body: &[u8]) -> Vec<u8> {
    let length = (body.len() as u32).to_be_bytes();
    [&length, &crc32c::crc32c(body).to_be_bytes(), body].concat()
}
