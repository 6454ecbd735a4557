//! Entry points for `tests/fuzz`.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Decodes a frame and encodes it again, both without the length prefix.
pub(crate) fn reencode<T: Serialize + DeserializeOwned>(frame: Bytes) -> Option<Vec<u8>> {
    let (message, batches) = super::decode::<T>(frame).ok()?;
    let head = super::encode(&message, batches.len() as u64).expect("a decoded message encodes");
    Some([&head[4..], &batches].concat())
}
