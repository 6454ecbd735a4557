//! UnregisterController, which `kafka-protocol` lacks. Its messages are laid out like those of UnregisterBroker.

use bytes::Bytes;
use kafka_protocol::messages::UnregisterBrokerRequest;

use super::wire::{Wire, decode_response, encode_request};

const API_KEY: i16 = 94;

pub fn unregister_request(version: i16, id: i32) -> Vec<u8> {
    let similar = UnregisterBrokerRequest::default().with_broker_id(id.into());
    let frame = encode_request(0, 1, &similar);
    [
        &API_KEY.to_be_bytes()[..],
        &version.to_be_bytes(),
        &frame[4..],
    ]
    .concat()
}

/// The error code and message.
pub fn unregister_response(frame: Bytes) -> (i16, String) {
    let response = decode_response::<UnregisterBrokerRequest>(0, 1, frame);
    (
        response.error_code,
        response.error_message.unwrap_or_default().to_string(),
    )
}

pub fn unregister(wire: &mut Wire, id: i32) -> (i16, String) {
    wire.send_frame(&unregister_request(0, id))
        .expect("a connection");
    unregister_response(wire.read_frame().expect("a response"))
}
