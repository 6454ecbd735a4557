//! Sends and reads the versions that `kafka-protocol` lacks, by transcoding the previous version. It shares no code
//! with the broker, and Kafka's recorded responses validate it.

use bytes::{Buf, BufMut, Bytes};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Message, Request};
use uuid::Uuid;

use super::support::wire::{decode_response, encode_request};
use Part::{Added, Array, Dropped, Fixed, Flag, Int32s, Reason, Text, Topic};

enum Part {
    Fixed(usize),
    Text,
    Int32s,
    Array(&'static [Part]),
    /// An id, where the version before has a name. In a response, the id's text becomes the name.
    Topic,
    /// New fields of a request, with their defaults.
    Added(&'static [u8]),
    /// A new field of a response, which must be false.
    Flag,
    /// A new error message, which is dropped like all others.
    Reason,
    /// A new number of a response, which is not compared.
    Dropped(usize),
}

const OFFSETS: Part = Array(&[Topic, Array(&[Fixed(16), Text])]);
/// A byte array is encoded like a string.
const ACKNOWLEDGEMENTS: Part = Array(&[Fixed(16), Array(&[Fixed(4), Array(&[Fixed(16), Text])])]);

/// The request and the response; `None` where nothing has changed.
fn layouts(key: i16) -> (Option<&'static [Part]>, Option<&'static [Part]>) {
    match ApiKey::try_from(key).expect("an API key") {
        ApiKey::ListOffsets => (None, None),
        ApiKey::ApiVersions => (Some(&[Text, Text, Added(b"\0\xff\xff\xff\xff")]), None),
        ApiKey::OffsetCommit => (Some(&[Text, Fixed(4), Text, Text, OFFSETS]), None),
        ApiKey::OffsetFetch => (
            Some(&[
                Array(&[Text, Text, Fixed(4), Array(&[Topic, Int32s])]),
                Fixed(1),
            ]),
            None,
        ),
        ApiKey::TxnOffsetCommit => (
            Some(&[Text, Text, Fixed(14), Text, Text, OFFSETS]),
            Some(&[Fixed(4), Array(&[Topic, Array(&[Fixed(6)])])]),
        ),
        ApiKey::WriteTxnMarkers => (
            Some(&[Array(&[
                Fixed(11),
                Array(&[Text, Int32s]),
                Fixed(4),
                Added(&[0]),
            ])]),
            None,
        ),
        ApiKey::DescribeLogDirs => {
            const TOPICS: Part = Array(&[Text, Array(&[Fixed(21)])]);
            (
                None,
                Some(&[Fixed(6), Array(&[Fixed(2), Text, TOPICS, Fixed(16), Flag])]),
            )
        }
        ApiKey::DeleteGroups => (None, Some(&[Fixed(4), Array(&[Text, Fixed(2), Reason])])),
        ApiKey::AddRaftVoter => (
            Some(&[Text, Fixed(24), Array(&[Text, Text, Fixed(2)]), Added(&[1])]),
            None,
        ),
        ApiKey::ShareFetch => (
            Some(&[
                Text,
                Text,
                Fixed(24),
                Added(&[0, 0]),
                ACKNOWLEDGEMENTS,
                Array(&[Fixed(16), Int32s]),
            ]),
            None,
        ),
        ApiKey::ShareAcknowledge => (
            Some(&[Text, Text, Fixed(4), Added(&[0]), ACKNOWLEDGEMENTS]),
            Some(&[
                Fixed(6),
                Text,
                Dropped(4),
                Array(&[Fixed(16), Array(&[Fixed(6), Text, Fixed(9)])]),
                Array(&[Fixed(4), Text, Fixed(4), Text]),
            ]),
        ),
        ApiKey::DescribeShareGroupOffsets => {
            const TOPICS: Part = Array(&[
                Text,
                Fixed(16),
                Array(&[Fixed(16), Dropped(8), Fixed(2), Text]),
            ]);
            (
                None,
                Some(&[Fixed(4), Array(&[Text, TOPICS, Fixed(2), Text])]),
            )
        }
        other => panic!("no layout of {other:?}"),
    }
}

pub fn encode<R: Request>(version: i16, request: &R, id_of: &mut dyn FnMut(&str) -> Uuid) -> Bytes {
    let known = version.min(R::VERSIONS.max);
    let mut frame = encode_request(known, 1, request);
    if known == version {
        return frame;
    }
    let client_id_bytes = usize::from(frame[9]);
    let mut out = frame.split_to(11 + client_id_bytes).to_vec();
    out[2..4].copy_from_slice(&version.to_be_bytes());
    if let (Some(parts), _) = layouts(R::KEY) {
        copy(parts, &mut frame, &mut out, &mut |from, out| {
            let len = length(from, &mut Vec::new());
            let name = from.split_to(len);
            out.put_slice(id_of(str::from_utf8(&name).expect("a name")).as_bytes());
        });
    }
    out.put(frame);
    out.into()
}

pub fn decode<R: Request>(version: i16, mut frame: Bytes) -> R::Response {
    let known = version.min(<R::Response as Message>::VERSIONS.max);
    if known < version
        && let (_, Some(parts)) = layouts(R::KEY)
    {
        let mut out = frame.split_to(5).to_vec();
        copy(parts, &mut frame, &mut out, &mut |from, out| {
            let id = Uuid::from_u128(from.get_u128()).to_string();
            out.put_u8(id.len() as u8 + 1);
            out.put_slice(id.as_bytes());
        });
        out.put(frame);
        frame = out.into();
    }
    decode_response::<R>(known, 1, frame)
}

fn copy(
    parts: &[Part],
    from: &mut Bytes,
    out: &mut Vec<u8>,
    topic: &mut dyn FnMut(&mut Bytes, &mut Vec<u8>),
) {
    for part in parts {
        match part {
            Fixed(len) => out.put(from.split_to(*len)),
            Text | Int32s => {
                let len = length(from, out) * if matches!(part, Text) { 1 } else { 4 };
                out.put(from.split_to(len));
            }
            Array(element) => (0..length(from, out)).for_each(|_| copy(element, from, out, topic)),
            Topic => topic(from, out),
            Added(bytes) => out.put_slice(bytes),
            Flag => assert_eq!(from.get_u8(), 0, "a new flag"),
            Dropped(len) => from.advance(*len),
            Reason => {
                let len = length(from, &mut Vec::new());
                from.advance(len);
            }
        }
    }
    assert_eq!(from.get_u8(), 0, "tagged fields");
    out.put_u8(0);
}

/// Copies a compact length. Null counts as 0.
fn length(from: &mut Bytes, out: &mut Vec<u8>) -> usize {
    let (mut value, mut shift) = (0_usize, 0);
    loop {
        let byte = from.get_u8();
        out.put_u8(byte);
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return value.saturating_sub(1);
        }
        shift += 7;
    }
}
