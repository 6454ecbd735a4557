//! Parts that the flexible versions of administrative requests and responses share.

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;

use super::error::ClientError;
use ringmain_protocol::wire::{Reader, WireError};

/// An error code, which may be 0, and the broker's message.
pub struct Status(pub i16, pub Option<String>);

impl Status {
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self(
            reader.read_i16()?,
            reader.read_nullable_string(true)?.map(str::to_owned),
        ))
    }

    /// Returns the first of `results`, or an error status if there is none.
    pub fn first(results: impl IntoIterator<Item = Self>) -> Self {
        results.into_iter().next().unwrap_or_else(|| {
            let message = "the response has no result".to_owned();
            Self(ResponseError::UnknownServerError.code(), Some(message))
        })
    }

    pub(crate) fn is_error(&self) -> bool {
        self.0 != 0
    }

    pub fn check(&self, what: &str, harmless: &[ResponseError]) -> Result<(), ClientError> {
        match self.0 == 0 || harmless.iter().any(|it| it.code() == self.0) {
            true => Ok(()),
            false => Err(ClientError::refused(what, self.0, self.1.as_deref())),
        }
    }
}

/// Returns a reader positioned after the throttle time, which starts a response in all but the oldest versions.
pub(super) fn skip_throttle_time(body: &[u8], has_one: bool) -> Result<Reader<'_>, WireError> {
    let mut reader = Reader::of_response(body);
    if has_one {
        reader.read_i32()?;
    }
    Ok(reader)
}

/// Reads an array of structs. Allocates as elements are read, not by the declared count.
pub(super) fn read_structs<'a, T>(
    reader: &mut Reader<'a>,
    mut read: impl FnMut(&mut Reader<'a>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    let mut elements = Vec::new();
    for _ in 0..reader.read_count(true, 2)? {
        elements.push(read(reader)?);
        reader.skip_tagged_fields(true)?;
    }
    Ok(elements)
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
