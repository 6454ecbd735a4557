use super::*;
use crate::batch::Compression;
use crate::builder::BatchBuilder;
use crate::ingest::Ingest;
use crate::records::ValidationRules;
use ringmain_base::TimestampMs;
use ringmain_base::schema_ids::SubjectStrategy::TopicName;

const NOW: TimestampMs = TimestampMs(5_000);
const BOTH: SchemaValidation = SchemaValidation {
    key: Some(TopicName),
    value: Some(TopicName),
};

type Field<'a> = Option<&'a [u8]>;

fn collected(batch: &BatchBuilder, codec: Compression, validation: SchemaValidation) -> BatchIds {
    let ingest = Ingest {
        rules: ValidationRules {
            produce_version: 9,
            batch_bytes_max: usize::MAX,
            keys_required: false,
            log_append_time: false,
            timestamp_before_ms_max: i64::MAX,
            timestamp_after_ms_max: i64::MAX,
            now: NOW,
        },
        record_bytes_max: None,
        compression: None,
        level: None,
        schema_validation: validation,
    };
    ingest.run(batch.build(codec).into()).unwrap().schema_ids
}

fn prefixed(id: i32, payload_bytes: usize) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), &vec![7; payload_bytes]].concat()
}

fn listed(ids: &DistinctIds) -> Vec<(SchemaId, i32)> {
    ids.iter().map(|it| (it.id, it.batch_index)).collect()
}

#[test]
fn the_last_header_takes_precedence_over_the_prefix() {
    const NAME: &str = "__value_schema_id";
    let (one, two, guid) = (&prefixed(1, 3)[..], &prefixed(2, 0)[..], &[1; 19][..]);
    let id = |id| Ok(Some(SchemaId::Id(id)));
    let by_guid = Ok(Some(SchemaId::Guid([1; 16])));
    let check =
        |value: Field, headers: &[(&str, Field)], expected: Result<Option<SchemaId>, ()>| {
            let mut batch = BatchBuilder::new(NOW);
            batch.push(NOW, None, value, headers);
            let ids = collected(&batch, Compression::None, BOTH);
            let found = ids
                .check()
                .map(|()| ids.values.iter().next().map(|it| it.id));
            assert_eq!(found.map_err(drop), expected, "{value:?} {headers:?}");
            assert_eq!(ids.values.others.capacity(), 0);
        };
    check(Some(one), &[], id(1));
    check(Some(two), &[("other", Some(one))], id(2));
    check(Some(one), &[(NAME, Some(two))], id(2));
    check(Some(b""), &[(NAME, Some(&guid[..17]))], by_guid);
    check(Some(one), &[(NAME, Some(two)), (NAME, Some(guid))], by_guid);
    check(Some(one), &[(NAME, Some(two)), (NAME, None)], id(1));
    check(Some(one), &[("__value_schema_ids", Some(two))], id(1));
    check(Some(one), &[("__key_schema_id", Some(two))], id(1));
    check(None, &[(NAME, Some(two))], Ok(None));
    check(Some(one), &[(NAME, Some(&guid[..16]))], Err(()));
    for value in [&b""[..], &two[..4], b"{\"a\":1}", guid] {
        check(Some(value), &[], Err(()));
    }
}

#[test]
fn every_codec_gives_the_same_ids_also_across_buffers() {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    for payload_bytes in [0, 333, 40_000] {
        let mut batch = BatchBuilder::new(NOW);
        for index in 0..120 {
            let (key, value) = (
                prefixed(index / 100, 0),
                prefixed(9 - index % 3, payload_bytes),
            );
            let header = [("__key_schema_id", Some(&key[..]))];
            batch.push(NOW, Some(b"plain"), Some(&value), &header);
        }
        for codec in [Compression::None, Gzip, Snappy, Lz4, Zstd] {
            let (ids, id) = (collected(&batch, codec, BOTH), SchemaId::Id);
            assert_eq!(ids.check(), Ok(()), "{codec:?} {payload_bytes}");
            assert_eq!(listed(&ids.keys), [(id(0), 0), (id(1), 100)]);
            assert_eq!(listed(&ids.values), [(id(9), 0), (id(7), 2), (id(8), 1)]);
        }
    }
}

#[test]
fn only_what_the_topic_validates_needs_an_id() {
    let mut batch = BatchBuilder::new(NOW);
    batch.push(NOW, None, Some(&prefixed(1, 0)), &[]);
    batch.push(NOW, Some(b"plain"), Some(&prefixed(1, 0)), &[]);
    let collected = |validation| collected(&batch, Compression::None, validation);
    assert_eq!(
        collected(SchemaValidation { key: None, ..BOTH }).check(),
        Ok(())
    );
    assert_eq!(listed(&collected(SchemaValidation::default()).values), []);
    let expected = RecordsError::Records {
        message: NO_KEY_ID.to_owned(),
        records: vec![RecordError {
            batch_index: 1,
            message: NO_KEY_ID,
        }],
        invalid_timestamp: false,
    };
    assert_eq!(collected(BOTH).check(), Err(expected));
}

#[test]
fn a_batch_has_a_limited_number_of_ids() {
    let limit = SCHEMA_IDS_PER_BATCH_MAX;
    for count in [limit, limit + 1, 3 * limit] {
        let mut batch = BatchBuilder::new(NOW);
        for id in 0..count as i32 {
            batch.push(NOW, None, Some(&prefixed(id, 0)), &[]);
        }
        let ids = collected(&batch, Compression::None, BOTH);
        assert_eq!(ids.check().is_ok(), count == limit, "{count}");
        assert_eq!(ids.values.iter().count(), count.min(limit + 1));
    }
}
