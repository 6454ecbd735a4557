use proptest::prelude::*;

use super::*;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn offset(expires_at: Option<TimestampMs>, topic_id: Option<TopicId>) -> Record {
    Record::Offset {
        group: "g".into(),
        topic: "tt".into(),
        topic_id,
        partition: 3,
        value: Some(CommittedOffset {
            offset: Offset(5),
            leader_epoch: LeaderEpoch(if expires_at.is_some() { -1 } else { 2 }),
            metadata: "m".into(),
            committed_at: TimestampMs(7),
            expires_at,
        }),
        transaction: None,
    }
}

#[test]
fn a_topic_id_is_tag_0_behind_the_fields_that_earlier_releases_read() {
    let id = TopicId(uuid::Uuid::from_u128(0xab));
    let tags = "01 00 10 000000000000000000000000000000ab";
    let rows = [
        (None, "0004 0000000000000005 00000002 026d 0000000000000007"),
        (
            Some(TimestampMs(9)),
            "0001 0000000000000005 00016d 0000000000000007 0000000000000009",
        ),
    ];
    for (expires_at, fields) in rows {
        let (_, value) = offset(expires_at, Some(id)).encode();
        assert_eq!(
            hex(&value.unwrap()),
            format!("{fields}{tags}").replace(' ', "")
        );
        for (written, read) in [
            (Some(id), Some(id)),
            (Some(TopicId::ZERO), None),
            (None, None),
        ] {
            let (key, value) = offset(expires_at, written).encode();
            let decoded = Record::decode(&key, value.as_deref(), None);
            assert_eq!(decoded, Ok(Some(offset(expires_at, read))));
        }
    }
}

#[test]
fn records_have_the_bytes_of_kafkas_schemas() {
    let (key, value) = offset(None, None).encode();
    assert_eq!(hex(&key), "00010001670002747400000003");
    let expected = "0004 0000000000000005 00000002 026d 0000000000000007 00";
    assert_eq!(hex(&value.unwrap()), expected.replace(' ', ""));
    let (_, value) = offset(Some(TimestampMs(9)), None).encode();
    let expected = "0001 0000000000000005 00016d 0000000000000007 0000000000000009";
    assert_eq!(hex(&value.unwrap()), expected.replace(' ', ""));

    let group = Record::Group {
        group: "g".into(),
        value: Some(Rc::new(GroupMetadata {
            protocol_type: Some("c".into()),
            generation: 4,
            protocol: Some("r".into()),
            leader: Some("l".into()),
            state_since: TimestampMs(8),
            members: vec![MemberMetadata {
                id: "l".into(),
                instance: None,
                client_id: "i".into(),
                client_host: "/h".into(),
                rebalance_timeout_ms: 16,
                session_timeout_ms: 17,
                subscription: Bytes::from_static(&[1, 2]),
                assignment: Bytes::from_static(&[3]),
            }],
        })),
    };
    let (key, value) = group.encode();
    assert_eq!(hex(&key), "0002000167");
    let expected = "0003 000163 00000004 000172 00016c 0000000000000008 00000001 \
                    00016c ffff 000169 00022f68 00000010 00000011 00000002 0102 00000001 03";
    assert_eq!(hex(&value.unwrap()), expected.replace(' ', ""));
}

fn bytes_of(text: &str) -> Vec<u8> {
    let text = text.replace(' ', "");
    let pairs = (0..text.len()).step_by(2);
    pairs
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

/// Taken from the log of Apache Kafka 4.1.1.
#[test]
fn what_kafka_wrote_is_read_and_written_alike() {
    let member = "003372696e676d61696e2d74657374732d35626233623636392d366361632d343634372d38336265\
                  2d383630646330623233353763";
    let group = format!(
        "0003 0008636f6e73756d6572 00000002 000572616e6765 {member} 000001a2831b7247 00000001 \
         {member} ffff 000e72696e676d61696e2d7465737473 000a2f3132372e302e302e31 00002710 00002710 \
         00000017 000000000001000b6831312d31353233352d30ffffffff 00000033 {}",
        &member[4..]
    );
    let rows = [
        (
            "0001 000f7365766572616c2d31353031332d31 000f7365766572616c2d31353031332d31 00000001",
            "0004 0000000000000004 ffffffff 0573616964 000001a2831b3265 00",
        ),
        ("0002 000b6831312d31353233352d30", &group),
    ];
    for (key, value) in rows {
        let (key, value) = (bytes_of(key), bytes_of(value));
        let record = Record::decode(&key, Some(&value), None).unwrap().unwrap();
        let written = record.encode();
        assert_eq!(
            (hex(&written.0), written.1.as_deref().map(hex)),
            (hex(&key), Some(hex(&value)))
        );
    }
}

/// Data directories may come from Kafka, old ones too.
#[test]
fn older_and_newer_versions_are_read() {
    let key = offset(None, None).encode().0;
    let rows = [
        ("0000 0000000000000005 00016d 0000000000000007", -1, None),
        (
            "0001 0000000000000005 00016d 0000000000000007 0000000000000009",
            -1,
            Some(9),
        ),
        (
            "0001 0000000000000005 00016d 0000000000000007 ffffffffffffffff",
            -1,
            None,
        ),
        ("0002 0000000000000005 00016d 0000000000000007", -1, None),
        (
            "0003 0000000000000005 00000002 00016d 0000000000000007",
            2,
            None,
        ),
        (
            "0004 0000000000000005 00000002 026d 0000000000000007 00",
            2,
            None,
        ),
    ];
    for (value, epoch, expires_at) in rows {
        let expected = Record::Offset {
            group: "g".into(),
            topic: "tt".into(),
            topic_id: None,
            partition: 3,
            value: Some(CommittedOffset {
                offset: Offset(5),
                leader_epoch: LeaderEpoch(epoch),
                metadata: "m".into(),
                committed_at: TimestampMs(7),
                expires_at: expires_at.map(TimestampMs),
            }),
            transaction: None,
        };
        let decoded = Record::decode(&key, Some(&bytes_of(value)), None);
        assert_eq!(decoded, Ok(Some(expected)), "{value}");
    }
    let newer = Record::decode(&key, Some(&bytes_of("0005 00")), None);
    assert_eq!(newer, Err(RecordError::Version(5)));

    let member = "00016c 000169 00022f68";
    let tail = "00000011 00000002 0102 00000001 03";
    let rows = [
        (format!("0000 000163 00000004 000172 00016c 00000001 {member} {tail}"), 17, -1),
        (format!("0001 000163 00000004 000172 00016c 00000001 {member} 00000010 {tail}"), 16, -1),
        (
            format!("0002 000163 00000004 000172 00016c 0000000000000008 00000001 {member} 00000010 {tail}"),
            16,
            8,
        ),
        (
            "0004 0263 00000004 0272 026c 0000000000000008 02 026c 00 0269 032f68 00000010 00000011 \
             03 0102 02 03 00 00"
                .to_owned(),
            16,
            8,
        ),
    ];
    for (value, rebalance_timeout_ms, state_since) in rows {
        let decoded = Record::decode(&bytes_of("0002 000167"), Some(&bytes_of(&value)), None);
        let Ok(Some(Record::Group {
            value: Some(group), ..
        })) = decoded
        else {
            panic!("{value}: {decoded:?}");
        };
        assert_eq!(group.state_since, TimestampMs(state_since), "{value}");
        let member = &group.members[0];
        assert_eq!(member.rebalance_timeout_ms, rebalance_timeout_ms, "{value}");
        assert_eq!(
            (member.session_timeout_ms, &member.assignment[..]),
            (17, &[3][..]),
            "{value}"
        );
    }
}

#[test]
fn unsupported_record_types_are_skipped() {
    // ShareGroupMetadataKey, of KIP-932.
    assert_eq!(Record::decode(&[0, 11, 0, 1, b'g'], None, None), Ok(None));
    assert!(Record::decode(&[], None, None).is_err());
}

fn text() -> impl Strategy<Value = Text> {
    "[a-zü]{0,9}".prop_map(Text::from)
}

fn bytes() -> impl Strategy<Value = Bytes> {
    proptest::collection::vec(any::<u8>(), 0..20).prop_map(Bytes::from)
}

fn member() -> impl Strategy<Value = MemberMetadata> {
    let texts = (text(), proptest::option::of(text()), text(), text());
    (texts, 0..i32::MAX, any::<i32>(), bytes(), bytes()).prop_map(
        |(texts, rebalance, session, subscription, assignment)| {
            let (id, instance, client_id, client_host) = texts;
            MemberMetadata {
                id,
                instance,
                client_id,
                client_host,
                rebalance_timeout_ms: rebalance,
                session_timeout_ms: session,
                subscription,
                assignment,
            }
        },
    )
}

fn record() -> impl Strategy<Value = Record> {
    let offset = (any::<i64>(), any::<i32>(), text(), any::<i64>()).prop_map(
        |(offset, epoch, metadata, time)| CommittedOffset {
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(epoch),
            metadata,
            committed_at: TimestampMs(time),
            expires_at: None,
        },
    );
    let offsets = (text(), text(), any::<i32>(), proptest::option::of(offset)).prop_map(
        |(group, topic, partition, value)| Record::Offset {
            group,
            topic,
            topic_id: None,
            partition,
            value,
            transaction: None,
        },
    );
    let names = (
        proptest::option::of("[a-z]{1,5}"),
        proptest::option::of(text()),
        proptest::option::of(text()),
    );
    let members = proptest::collection::vec(member(), 0..4);
    let metadata = (names, any::<i32>(), any::<i64>(), members).prop_map(
        |(names, generation, time, members)| GroupMetadata {
            protocol_type: names.0.map(Text::from),
            generation,
            protocol: names.1,
            leader: names.2,
            state_since: TimestampMs(time),
            members,
        },
    );
    let groups = (text(), proptest::option::of(metadata.prop_map(Rc::new)))
        .prop_map(|(group, value)| Record::Group { group, value });
    prop_oneof![offsets, groups]
}

proptest! {
    #[test]
    fn records_round_trip(record in record()) {
        let (key, value) = record.encode();
        prop_assert_eq!(Record::decode(&key, value.as_deref(), None), Ok(Some(record)));
    }

    #[test]
    fn no_bytes_make_it_panic(mut key: Vec<u8>, version in 0..5_u8, value: Vec<u8>, kind in 0..18_u8) {
        let _ = Record::decode(&key, Some(&value), None);
        key.splice(0..0, [0, kind]);
        let versioned = [&[0, version], &value[..]].concat();
        let _ = Record::decode(&key, Some(&versioned), None);
        let _ = Record::decode(&[0, 2, 0, 0], Some(&versioned), None);
    }
}
