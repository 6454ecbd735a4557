//! Entry points for `tests/fuzz`.

use bytes::Bytes;

use super::messages::{Fetched, Hello, PeerRequest, PeerResponse, PositionUpdate};
use crate::net::peer::fuzzing::reencode;

/// For each type that a broker reads from a peer: decodes a frame and encodes it again.
pub const CODECS: &[fn(Bytes) -> Option<Vec<u8>>] = &[
    reencode::<Hello>,
    reencode::<Result<(), String>>,
    reencode::<Vec<PositionUpdate>>,
    reencode::<Vec<Fetched>>,
    reencode::<(u64, PeerRequest)>,
    reencode::<(u64, PeerResponse)>,
];
