//! Splits the input into lines, whatever its line endings and encoding.

use std::io::{self, BufRead};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

const UTF_8_BOM: &[u8] = b"\xef\xbb\xbf";
const UTF_32_BOMS: [&[u8]; 2] = [b"\xff\xfe\0\0", b"\0\0\xfe\xff"];
/// Input is decoded in pieces of at most this size.
const DECODED_BYTES_MAX: usize = 64 << 10;

/// How the bytes of the input become lines.
#[derive(Debug, Clone, Copy)]
pub(super) enum Decoding {
    /// Lines end at LF, and all other bytes are kept.
    Raw,
    /// Lines end at LF, CRLF or CR, as in Kafka's console producer. A byte order mark (BOM) overrides
    /// the encoding. UTF-8, the default, is passed on without validation.
    Text(Option<&'static Encoding>),
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("cannot read standard input: {0}")]
    Io(#[from] io::Error),
    #[error(
        "line {line} is not valid {encoding}; give the input's --encoding, or --raw to send its bytes unchanged"
    )]
    Malformed { line: u64, encoding: &'static str },
    #[error(
        "the input looks like {0} without a byte order mark; give --encoding {0}, or --raw to send its bytes unchanged"
    )]
    UnmarkedUtf16(&'static str),
    #[error(
        "the input is UTF-32; convert it with `iconv -f UTF-32 -t UTF-8`, or give --raw to send its bytes unchanged"
    )]
    Utf32,
}

/// For clap: an encoding by any of its usual names.
pub(super) fn parse_encoding(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(name.as_bytes()).ok_or_else(|| {
        "give an encoding such as utf-8, utf-16le, windows-1252 or shift_jis".to_owned()
    })
}

/// Returns each line as soon as it ends, so that a slow writer's lines are not delayed.
pub(super) struct Lines<R> {
    input: R,
    is_raw: bool,
    /// None if the bytes need no conversion.
    decoder: Option<Decoder>,
    /// Input that is not decoded yet.
    undecoded: Vec<u8>,
    /// Decoded input, consumed up to `position`.
    text: Vec<u8>,
    position: usize,
    end: Option<End>,
    /// The last line ended with CR, so a following LF belongs to it.
    is_after_cr: bool,
    line_number: u64,
    read_bytes: u64,
}

/// What follows the decoded text.
#[derive(Clone, Copy)]
enum End {
    Input,
    Malformed(&'static Encoding),
}

impl<R: BufRead> Lines<R> {
    /// Reads the first bytes to detect the encoding.
    pub fn new(input: R, decoding: Decoding) -> Result<Self, ReadError> {
        let mut lines = Self {
            input,
            is_raw: matches!(decoding, Decoding::Raw),
            decoder: None,
            undecoded: Vec::new(),
            text: Vec::new(),
            position: 0,
            end: None,
            is_after_cr: false,
            line_number: 0,
            read_bytes: 0,
        };
        if let Decoding::Text(given) = decoding {
            // A pipe may deliver a BOM in pieces. No BOM contains a line ending.
            while lines.undecoded.len() < 4 && !lines.undecoded.iter().any(is_line_ending) {
                if !lines.read()? {
                    lines.end = Some(End::Input);
                    break;
                }
            }
            let encoding = detect(&lines.undecoded, given)?;
            lines.decoder =
                (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling());
        }
        Ok(lines)
    }

    /// Replaces `line` with the next line, without its ending. Returns its number, or none at the end.
    pub fn next(&mut self, line: &mut Vec<u8>) -> Result<Option<u64>, ReadError> {
        line.clear();
        let mut has_ending = false;
        while !has_ending && (self.position < self.text.len() || self.fill()?) {
            let rest = &self.text[self.position..];
            if std::mem::take(&mut self.is_after_cr) && rest.starts_with(b"\n") {
                self.position += 1;
                continue;
            }
            let ending = match self.is_raw {
                true => memchr::memchr(b'\n', rest),
                false => memchr::memchr2(b'\n', b'\r', rest),
            };
            let length = ending.unwrap_or(rest.len());
            line.extend_from_slice(&rest[..length]);
            has_ending = ending.is_some();
            self.is_after_cr = rest.get(length) == Some(&b'\r');
            self.position += length + usize::from(has_ending);
        }
        // Strip the BOM on every line, because `cat` leaves one at the start of each file.
        while !self.is_raw && line.starts_with(UTF_8_BOM) {
            line.drain(..UTF_8_BOM.len());
        }
        if line.is_empty() && !has_ending {
            return Ok(None);
        }
        self.line_number += 1;
        Ok(Some(self.line_number))
    }

    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Replaces the consumed text with more; false at the end of the input.
    fn fill(&mut self) -> Result<bool, ReadError> {
        self.text.clear();
        self.position = 0;
        loop {
            if let Some(End::Malformed(encoding)) = self.end {
                return Err(ReadError::Malformed {
                    line: self.line_number + 1,
                    encoding: encoding.name(),
                });
            }
            if self.undecoded.is_empty() && self.end.is_none() && !self.read()? {
                self.end = Some(End::Input);
            }
            self.decode();
            match self.end {
                _ if !self.text.is_empty() => return Ok(true),
                Some(End::Input) => return Ok(false),
                Some(End::Malformed(_)) | None => {}
            }
        }
    }

    /// Appends to `undecoded`; false at the end of the input.
    fn read(&mut self) -> io::Result<bool> {
        loop {
            match self.input.fill_buf() {
                Ok(bytes) => {
                    let length = bytes.len();
                    self.undecoded.extend_from_slice(bytes);
                    self.input.consume(length);
                    self.read_bytes += length as u64;
                    return Ok(length > 0);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Moves input from `undecoded` to the empty `text`.
    fn decode(&mut self) {
        let Some(decoder) = &mut self.decoder else {
            std::mem::swap(&mut self.text, &mut self.undecoded);
            return;
        };
        let is_last = self.end.is_some();
        self.text.resize(DECODED_BYTES_MAX, 0);
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(&self.undecoded, &mut self.text, is_last);
        self.text.truncate(written);
        self.undecoded.drain(..read);
        match result {
            DecoderResult::Malformed(..) => self.end = Some(End::Malformed(decoder.encoding())),
            // A finished decoder must not be called again.
            DecoderResult::InputEmpty if is_last => self.decoder = None,
            DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
        }
    }
}

fn is_line_ending(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// The encoding of an input that begins with `start`.
fn detect(start: &[u8], given: Option<&'static Encoding>) -> Result<&'static Encoding, ReadError> {
    if UTF_32_BOMS.iter().any(|bom| start.starts_with(bom)) {
        return Err(ReadError::Utf32);
    }
    if let Some(encoding) = Encoding::for_bom(start).map(|(it, _)| it).or(given) {
        return Ok(encoding);
    }
    // Binary data can look the same, so the user has to decide.
    if looks_like_utf16(start, u16::from_le_bytes) {
        return Err(ReadError::UnmarkedUtf16(UTF_16LE.name()));
    }
    if looks_like_utf16(start, u16::from_be_bytes) {
        return Err(ReadError::UnmarkedUtf16(UTF_16BE.name()));
    }
    Ok(UTF_8)
}

/// Whether the first code units have no control characters, and are mostly ASCII or include a
/// line feed and other ASCII. Either needs zero bytes, which text in UTF-8 does not have.
fn looks_like_utf16(start: &[u8], unit: fn([u8; 2]) -> u16) -> bool {
    const UNITS_MAX: usize = 512;
    let pairs = start.as_chunks::<2>().0.iter().take(UNITS_MAX);
    let units: Vec<u16> = pairs.copied().map(unit).collect();
    let is_ascii_text = |unit: &&u16| matches!(**unit, 0x09 | 0x0a | 0x0d | 0x20..0x7f);
    let has_controls = units.iter().any(|it| *it < 0x20 && !is_ascii_text(&it));
    let ascii = units.iter().filter(is_ascii_text).count();
    !has_controls && ascii >= 2 && (ascii * 2 > units.len() || units.contains(&0x0a))
}

#[cfg(test)]
mod tests;
