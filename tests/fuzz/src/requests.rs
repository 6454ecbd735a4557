//! Valid requests of any API and version, encoded by `kafka-protocol`.

use std::ops::Range;

use bytes::{Buf, Bytes, TryGetError};
use kafka_protocol::protocol::buf::ByteBuf;
use kafka_protocol::protocol::{Decodable, Encodable};

pub fn encode(message: &impl Encodable, version: i16) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    message.encode(&mut bytes, version).ok().map(|()| bytes)
}

/// A message with one element in every array, one byte in every string, and unknown tagged fields.
pub fn populated<T: Decodable + Encodable>(version: i16) -> Vec<u8> {
    encode(&T::decode(&mut Ones, version).unwrap(), version).unwrap()
}

/// An endless input in which every length is 1: fixed-size numbers read as 1 and varints as 2.
struct Ones;

impl Buf for Ones {
    fn remaining(&self) -> usize {
        usize::MAX
    }

    fn chunk(&self) -> &[u8] {
        &[2]
    }

    fn advance(&mut self, _: usize) {}

    fn try_get_i8(&mut self) -> Result<i8, TryGetError> {
        Ok(1)
    }

    fn copy_to_slice(&mut self, number: &mut [u8]) {
        number.fill(0);
        if let Some(last) = number.last_mut() {
            *last = 1;
        }
    }
}

impl ByteBuf for Ones {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.get_bytes(range.len())
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        vec![b'a'; size].into()
    }
}
