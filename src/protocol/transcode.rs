//! The API versions that are newer than the schemas of `kafka-protocol`, which are Kafka 4.1's.
//!
//! Each is flexible, and differs from the version before it by at most one field in a struct. So a request is rewritten
//! into that version before it is decoded, and a response out of it after it is encoded. Meanwhile the new field is
//! among the struct's unknown tagged fields: see [`added_field`] and [`set_added_field`].

use std::collections::BTreeMap;
use std::slice;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;

use super::guard::{self, Field, INT8, INT16, INT32, INT64, Shape, TEXT, UUID, all, from, until};
use super::utf8::Replacements;
use super::wire::{Reader, WireError, Writer};

/// Never on the wire. It is the highest, so tags stay in order.
const ADDED_TAG: i32 = i32::MAX;

pub type TaggedFields = BTreeMap<i32, Bytes>;

enum Response {
    /// The crate encodes this version.
    Known,
    /// Like the version before.
    Unchanged,
    Changed(&'static [Field]),
}

/// The shapes of the requests are in [`guard`].
const NEWER: &[(ApiKey, i16, Response)] = &[
    (ApiKey::ListOffsets, 11, Response::Unchanged),
    (ApiKey::OffsetCommit, 10, Response::Known),
    (ApiKey::OffsetFetch, 10, Response::Known),
    (ApiKey::WriteTxnMarkers, 2, Response::Unchanged),
    (
        ApiKey::TxnOffsetCommit,
        6,
        Response::Changed(&[
            all(INT32),
            all(Shape::Array(&[
                until(5, TEXT),
                from(6, UUID),
                all(Shape::Array(&[all(INT32), all(INT16)])),
            ])),
        ]),
    ),
    (
        ApiKey::DescribeLogDirs,
        5,
        Response::Changed(&[
            all(INT32),
            all(INT16),
            all(Shape::Array(&[
                all(INT16),
                all(TEXT),
                all(Shape::Array(&[
                    all(TEXT),
                    all(Shape::Array(&[
                        all(INT32),
                        all(INT64),
                        all(INT64),
                        all(INT8),
                    ])),
                ])),
                all(INT64),
                all(INT64),
                from(5, INT8),
            ])),
        ]),
    ),
    (
        ApiKey::DeleteGroups,
        3,
        Response::Changed(&[
            all(INT32),
            all(Shape::Array(&[all(TEXT), all(INT16), from(3, TEXT)])),
        ]),
    ),
    (ApiKey::AddRaftVoter, 1, Response::Unchanged),
    (
        ApiKey::DescribeShareGroupOffsets,
        1,
        Response::Changed(&[
            all(INT32),
            all(Shape::Array(&[
                all(TEXT),
                all(Shape::Array(&[
                    all(TEXT),
                    all(UUID),
                    all(Shape::Array(&[
                        all(INT32),
                        all(INT64),
                        all(INT32),
                        from(1, INT64),
                        all(INT16),
                        all(TEXT),
                    ])),
                ])),
                all(INT16),
                all(TEXT),
            ])),
        ]),
    ),
];

fn find(api_key: i16, version: i16) -> Option<&'static Response> {
    let mut rows = NEWER.iter();
    let row = rows.find(|(key, newer, _)| *key as i16 == api_key && *newer == version);
    row.map(|(_, _, response)| response)
}

/// Returns the encoded field that the newer version adds to a struct of a rewritten request. Call it only for the
/// version that has the field: in others, the tag would come from the client.
pub fn added_field(tagged: &TaggedFields) -> Option<&[u8]> {
    tagged.get(&ADDED_TAG).map(Bytes::as_ref)
}

/// Sets the encoded field that the newer version adds to a struct of a response. Call it only for the version that has
/// the field. The default is zero or null.
pub fn set_added_field(tagged: &mut TaggedFields, value: &[u8]) {
    tagged.insert(ADDED_TAG, Bytes::copy_from_slice(value));
}

/// The version in which the crate decodes a request.
pub(super) fn request_version(api_key: i16, version: i16) -> i16 {
    version - i16::from(find(api_key, version).is_some())
}

/// The version in which the crate encodes a request that is sent without a rewrite: its [`request_version`] if that has
/// the same fields. Otherwise `version`, which the crate refuses.
pub fn outgoing_version(api_key: i16, version: i16) -> i16 {
    let known = request_version(api_key, version);
    let is_same = known != version
        && guard::request_fields(api_key).is_ok_and(|it| has_same_fields(it, known, version));
    if is_same { known } else { version }
}

fn has_same_fields(fields: &[Field], older: i16, newer: i16) -> bool {
    fields.iter().all(|field| match &field.shape {
        _ if field.is_in(older) != field.is_in(newer) => false,
        Shape::Array(inner) | Shape::Optional(inner) => has_same_fields(inner, older, newer),
        _ => true,
    })
}

/// The version in which the crate encodes a response.
pub(super) fn response_version(api_key: i16, version: i16) -> i16 {
    match find(api_key, version) {
        None | Some(Response::Known) => version,
        Some(Response::Unchanged | Response::Changed(_)) => version - 1,
    }
}

/// A request's body in its [`request_version`].
pub(super) fn downgrade_request(
    api_key: i16,
    version: i16,
    body: Bytes,
) -> Result<Bytes, WireError> {
    rewrite_request(api_key, version, request_version(api_key, version), body)
}

/// The inverse of [`downgrade_request`], for generating test samples.
#[cfg(any(test, fuzzing))]
pub(super) fn upgrade_request(api_key: i16, version: i16, body: Bytes) -> Result<Bytes, WireError> {
    rewrite_request(api_key, request_version(api_key, version), version, body)
}

fn rewrite_request(api_key: i16, from: i16, to: i16, body: Bytes) -> Result<Bytes, WireError> {
    if from == to {
        return Ok(body);
    }
    let mut out = BytesMut::with_capacity(body.len());
    let rewrite = Rewrite {
        body: &body,
        from,
        to,
    };
    let fields = guard::request_fields(api_key)?;
    rewrite.fields(fields, &mut Reader::new(&body), &mut out)?;
    Ok(out.freeze())
}

/// Rewrites the body at the end of `frame` from its [`response_version`] into `version`.
pub(super) fn upgrade_response(
    api_key: i16,
    version: i16,
    frame: &mut BytesMut,
    body_start: usize,
) -> Result<(), WireError> {
    let Some(Response::Changed(fields)) = find(api_key, version) else {
        return Ok(());
    };
    let body = frame.split_off(body_start);
    let rewrite = Rewrite {
        body: &body,
        from: version - 1,
        to: version,
    };
    rewrite.fields(fields, &mut Reader::of_response(&body), frame)
}

struct Rewrite<'a> {
    body: &'a [u8],
    from: i16,
    to: i16,
}

impl<'a> Rewrite<'a> {
    /// One struct, with its tagged fields.
    fn fields(
        &self,
        fields: &[Field],
        reader: &mut Reader<'a>,
        out: &mut BytesMut,
    ) -> Result<(), WireError> {
        let is_upgrade = self.to > self.from;
        // The new field's value in a downgrade, or its position in an upgrade.
        let (mut taken, mut gap) = (None, None);
        for field in fields {
            match (field.is_in(self.from), field.is_in(self.to), &field.shape) {
                (false, false, _) => {}
                (true, true, Shape::Array(element)) if !guard::is_primitive(element) => {
                    self.array(element, reader, out)?;
                }
                (true, true, _) => out.put_slice(self.read(field, reader)?),
                (true, false, _) => {
                    taken = Some(self.read(field, reader)?).filter(|_| !is_upgrade);
                }
                (false, true, shape) if is_upgrade => gap = Some((out.len(), shape)),
                // Only topic names have been removed.
                (false, true, _) => out.put_string("", true),
            }
        }
        let (mut tags, mut added) = (Vec::new(), None);
        reader.read_tagged_fields(true, |tag, mut value| {
            let value = value.take(value.remaining())?;
            match tag == ADDED_TAG as u32 {
                true => added = Some(value),
                false => tags.push((tag, value)),
            }
            Ok(())
        })?;
        if let Some((at, shape)) = gap {
            let end = out.len();
            match (added, shape) {
                (Some(value), _) => out.put_slice(value),
                (None, Shape::Fixed(len)) => out.put_bytes(0, *len),
                (None, _) => out.put_nullable_string(None, true),
            }
            let len = out.len() - end;
            out[at..].rotate_right(len);
        }
        tags.extend(taken.map(|value| (ADDED_TAG as u32, value)));
        out.put_unsigned_varint(tags.len() as u32);
        for (tag, value) in tags {
            out.put_unsigned_varint(tag);
            out.put_unsigned_varint(value.len() as u32);
            out.put_slice(value);
        }
        Ok(())
    }

    fn array(
        &self,
        element: &[Field],
        reader: &mut Reader<'a>,
        out: &mut BytesMut,
    ) -> Result<(), WireError> {
        let Some(count) = reader.read_nullable_count(true, 1)? else {
            out.put_no_array(true);
            return Ok(());
        };
        out.put_count(count, true);
        (0..count).try_for_each(|_| self.fields(element, reader, out))
    }

    fn read(&self, field: &Field, reader: &mut Reader<'a>) -> Result<&'a [u8], WireError> {
        let (start, field) = (reader.position(), slice::from_ref(field));
        guard::walk_fields(field, reader, self.from, true, &mut Replacements::new())?;
        Ok(&self.body[start..reader.position()])
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
    use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
    use kafka_protocol::messages::{
        DeleteGroupsResponse, DescribeLogDirsResponse, GroupId, OffsetFetchRequest,
    };
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::decode;
    use crate::frame::{RequestHeader, encode_response};

    fn body_of(key: ApiKey, api_version: i16, response: &impl Encodable) -> Vec<u8> {
        let header = RequestHeader::anonymous(key as i16, api_version, 1);
        encode_response(&header, response).unwrap()[9..].to_vec()
    }

    #[test]
    fn an_outgoing_request_takes_the_version_before_only_if_no_field_differs() {
        let lowered: Vec<ApiKey> = NEWER
            .iter()
            .filter(|(key, version, _)| outgoing_version(*key as i16, *version) != *version)
            .map(|(key, ..)| *key)
            .collect();
        let expected = [
            ApiKey::ListOffsets,
            ApiKey::DescribeLogDirs,
            ApiKey::DeleteGroups,
            ApiKey::DescribeShareGroupOffsets,
        ];
        assert_eq!(lowered, expected);
        let key = ApiKey::DescribeShareGroupOffsets as i16;
        assert_eq!([0, 1, 2].map(|it| outgoing_version(key, it)), [0, 0, 2]);
    }

    #[test]
    fn a_topic_id_replaces_the_name_and_no_tag_can_replace_the_id() {
        let body = [
            &[3, 2, b'g', 0, 0, 0, 0, 7, 2][..], // two groups; "g", no member, epoch 7, one topic
            &[0xab; 16],
            &[2, 0, 0, 0, 5],                                // partition 5
            &[2, 3, 1, 9, 0xff, 0xff, 0xff, 0xff, 7, 1, 42], // tag 3, and our own
            &[0, 2, b'h', 0, 0, 0, 0, 0, 0, 0],              // "h", all topics
            &[1, 0],
        ];
        let key = ApiKey::OffsetFetch as i16;
        let request: OffsetFetchRequest = decode(key, 10, body.concat().into()).unwrap();
        let topic = &request.groups[0].topics.as_ref().unwrap()[0];
        assert_eq!(topic.name.as_str(), "");
        assert_eq!(topic.partition_indexes, [5]);
        let tagged = &topic.unknown_tagged_fields;
        assert_eq!(added_field(tagged), Some(&[0xab; 16][..]));
        assert_eq!(tagged[&3], &[9][..]);
        assert_eq!(request.groups[1].topics, None);
        assert!(request.require_stable);
    }

    #[test]
    fn an_added_field_of_a_response_takes_its_place_and_other_tags_stay() {
        let mut dir = DescribeLogDirsResult::default()
            .with_log_dir("/d".into())
            .with_unknown_tagged_field(3, Bytes::from_static(&[9]));
        set_added_field(&mut dir.unknown_tagged_fields, &[1]);
        let response = DescribeLogDirsResponse::default().with_results(vec![dir]);
        let expected = [
            &[0, 0, 0, 0, 0, 0, 2, 0, 0, 3, b'/', b'd', 1][..],
            &[0xff; 16],
            &[1, 1, 3, 1, 9, 0],
        ];
        assert_eq!(
            body_of(ApiKey::DescribeLogDirs, 5, &response),
            expected.concat()
        );
    }

    #[test]
    fn an_added_string_that_is_not_set_is_null() {
        let result = DeletableGroupResult::default()
            .with_group_id(GroupId("g".into()))
            .with_error_code(69);
        let response = DeleteGroupsResponse::default().with_results(vec![result]);
        assert_eq!(
            body_of(ApiKey::DeleteGroups, 3, &response),
            [0, 0, 0, 0, 2, 2, b'g', 0, 69, 0, 0, 0]
        );
    }
}
