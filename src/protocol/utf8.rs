//! Strings decoded as Kafka decodes them: malformed UTF-8 becomes U+FFFD.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::buf::ByteBuf;

use ringmain_base::limits::STRING_BYTES_MAX;

/// Java's `new String(bytes, UTF_8)`. It differs from [`String::from_utf8_lossy`] in one case: an
/// encoded surrogate, whole or cut short, is one replacement character, not one for each byte.
pub(crate) fn decode_lossy(mut bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    while let Some(chunk) = bytes.utf8_chunks().next() {
        text.push_str(chunk.valid());
        bytes = match &bytes[chunk.valid().len()..] {
            [] => break,
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, rest @ ..] | [0xed, 0xa0..=0xbf, rest @ ..] => rest,
            rest => &rest[chunk.invalid().len()..],
        };
        text.push(char::REPLACEMENT_CHARACTER);
    }
    text
}

/// The longest prefix that a string field can hold.
pub fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(STRING_BYTES_MAX)]
}

/// Decoded strings, keyed by the number of bytes that follow each in the request body.
pub(super) type Replacements = BTreeMap<usize, String>;

/// A request body that gives `kafka-protocol` the replacement when it reads a malformed string. The body cannot be
/// rewritten, because a replacement can outgrow its 16-bit length field.
pub(super) struct LossyBody {
    pub body: Bytes,
    pub replacements: Replacements,
}

impl ByteBuf for LossyBody {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.body.slice(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        let bytes = self.body.split_to(size);
        let replacement = self.replacements.remove(&self.body.len());
        replacement.map_or(bytes, Bytes::from)
    }
}

impl Buf for LossyBody {
    fn remaining(&self) -> usize {
        self.body.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.body
    }

    fn advance(&mut self, count: usize) {
        self.body.advance(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The checksum is that of the same loop over `new String(bytes, UTF_8)` on OpenJDK 17.
    #[test]
    fn all_sequences_of_boundary_bytes_decode_as_in_java() {
        let edges = b"\x41\x80\x8f\x90\x9f\xa0\xbf\xc0\xc2\xe0\xe1\xed\xf0\xf1\xf4\xf5";
        let mut crc = 0;
        for number in 0..1_usize << 16 {
            let bytes = [0, 4, 8, 12].map(|shift| edges[number >> shift & 15]);
            crc = crc32c::crc32c_append(crc, (decode_lossy(&bytes) + "\n").as_bytes());
        }
        assert_eq!(crc, 0x17bf_868b);
    }
}
