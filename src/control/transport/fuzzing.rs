//! Entry points for `tests/fuzz`.

use futures_lite::future::block_on;

use super::frame;
use ringmain_cluster::plane::Message;
use ringmain_cluster::{MetadataImage, quorum};

/// Decodes the preamble and first message of a controller connection, and encodes them again.
pub fn reencode(mut stream: &[u8]) -> Option<Vec<u8>> {
    let message = block_on(async {
        frame::read_preamble(&mut stream).await?;
        let length = frame::read_length(&mut stream).await?;
        frame::read_message::<Message>(&mut stream, length).await
    });
    let message = message.ok()?;
    let encoded = encode(&message);
    if let Message::Quorum(message) = message {
        quorum::fuzzing::check(message);
    }
    Some(encoded)
}

/// Connections that each carry one valid Raft message.
pub fn raft_streams(image: MetadataImage) -> Vec<Vec<u8>> {
    let messages = quorum::fuzzing::raft_messages(image).into_iter();
    messages.map(|it| encode(&Message::Quorum(it))).collect()
}

fn encode(message: &Message) -> Vec<u8> {
    let mut stream = Vec::new();
    block_on(frame::write_preamble(&mut stream)).expect("memory takes all bytes");
    stream.extend(frame::encode(message).expect("the message is small"));
    stream
}
