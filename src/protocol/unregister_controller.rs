//! UnregisterController, version 0. It is new in Kafka 4.4, so `kafka-protocol` has neither its key nor its messages.
//!
//! ```text
//!   request    controller id: i32 | tagged fields
//!   response   throttle time: i32 | error code: i16 | error message: compact nullable string | tagged fields
//! ```

use bytes::{BufMut, Bytes};

use super::frame::{RequestHeader, ResponseFrame};
use super::wire::{Reader, WireError, Writer};

pub const API_KEY: i16 = 94;
pub const NAME: &str = "UnregisterController";
pub const VERSION: i16 = 0;
pub const CONTROLLER_ID_NOT_REGISTERED: i16 = 136;

/// Returns the controller's id.
pub fn decode_request(body: &[u8]) -> Result<i32, WireError> {
    let mut reader = Reader::new(body);
    let id = reader.read_i32()?;
    reader.skip_tagged_fields(true)?;
    Ok(id)
}

/// Returns the whole frame.
pub fn encode_response(request: &RequestHeader, error_code: i16, message: Option<&str>) -> Bytes {
    let mut frame = ResponseFrame::start(request);
    frame.buffer.put_i32(0);
    frame.buffer.put_i16(error_code);
    frame.buffer.put_nullable_string(message, true);
    frame.buffer.put_no_tags(true);
    frame.finish()
}
