//! From the bytes of a configuration file to its text.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

pub struct Decoded {
    /// Without a byte order mark. Every line ends in `\n`.
    pub text: String,
    /// The encoding is a guess: any bytes are valid Latin-1.
    pub is_latin_1: bool,
}

/// Reads UTF-8, UTF-16 and Latin-1. The error completes a sentence about the file.
pub fn decode(bytes: &[u8]) -> Result<Decoded, String> {
    let (encoding, bom_length) = match bytes {
        [0xFF, 0xFE, 0, 0, ..]
        | [0, 0, 0xFE, 0xFF, ..]
        | [1..=0x7F, 0, 0, 0, ..]
        | [0, 0, 0, 1..=0x7F, ..] => return Err("is in UTF-32; save it as UTF-8".to_owned()),
        // Without a byte order mark: a configuration file starts with an ASCII character.
        [1..=0x7F, 0, ..] => (UTF_16LE, 0),
        [0, 1..=0x7F, ..] => (UTF_16BE, 0),
        _ => Encoding::for_bom(bytes).unwrap_or_else(|| match str::from_utf8(bytes) {
            Ok(_) => (UTF_8, 0),
            // Windows-1252 includes all of Latin-1's printable characters.
            Err(_) => (WINDOWS_1252, 0),
        }),
    };
    let name = encoding.name();
    let text = encoding
        .decode_without_bom_handling_and_without_replacement(&bytes[bom_length..])
        .ok_or_else(|| format!("starts as {name} but is not valid {name}; save it as UTF-8"))?;
    if text.contains('\0') {
        return Err(
            "has NUL bytes, so it is binary or mixes UTF-16 with another encoding; save it as UTF-8"
                .to_owned(),
        );
    }
    Ok(Decoded {
        text: text.replace("\r\n", "\n").replace('\r', "\n"),
        is_latin_1: encoding == WINDOWS_1252,
    })
}
