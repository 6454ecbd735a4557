//! The header of the small binary files of replication: a magic, a `u32` version, and the CRC-32C of the body.
//! All numbers are big-endian.

use bytes::Buf;

const VERSION: u32 = 1;

pub fn frame(magic: &[u8; 4], body: &[u8]) -> Vec<u8> {
    [
        &magic[..],
        &VERSION.to_be_bytes(),
        &crc32c::crc32c(body).to_be_bytes(),
        body,
    ]
    .concat()
}

/// Returns the body, or a description of what is wrong with the file.
pub fn unframe<'a>(magic: &[u8; 4], file: &'a [u8]) -> Result<&'a [u8], String> {
    let mut rest = file
        .strip_prefix(magic)
        .ok_or_else(|| format!("it does not begin with {}", magic.escape_ascii()))?;
    match (rest.try_get_u32(), rest.try_get_u32()) {
        (Ok(VERSION), Ok(checksum)) if checksum == crc32c::crc32c(rest) => Ok(rest),
        (Ok(VERSION), Ok(_)) => Err("its checksum does not match".to_owned()),
        (Ok(version), Ok(_)) => Err(format!(
            "it has version {version}, and this broker knows version {VERSION}"
        )),
        _ => Err("it is too short".to_owned()),
    }
}
