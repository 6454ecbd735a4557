use super::super::tiers::{TierCommit, TierRequest, TierUpdate, decide};
use super::context;
use crate::entries::{MetadataEntry, decode_entries, encode_entries};
use crate::reports::LogEnd;
use crate::{MetadataImage, MetadataRecord, PartitionImage};
use ringmain_base::{LeaderEpoch, NodeId, Offset, TopicId};
use ringmain_config::Entries;
use ringmain_config::tier::ENABLE;
use ringmain_storage::log_manager::PartitionKey;
use ringmain_tier::keys::Stamp;

const KEY: PartitionKey = PartitionKey {
    topic_id: TopicId(uuid::Uuid::from_u128(7)),
    partition: 0,
};
const STAMP: Stamp = Stamp {
    generation: 0,
    leader_epoch: LeaderEpoch(0),
    broker_epoch: 5,
    serial: 10,
};

fn tiered() -> Entries {
    Entries::from([(ENABLE.to_owned(), "true".to_owned())])
}

fn end(offset: i64) -> LogEnd {
    LogEnd {
        epoch: LeaderEpoch(0),
        offset: Offset(offset),
    }
}

fn manifest(previous: Option<Stamp>, offset: i64) -> TierUpdate {
    TierUpdate::Manifest {
        previous,
        end: end(offset),
        bytes: 1,
        aged_from: 1,
    }
}

fn with(image: &MetadataImage, request: TierRequest) -> MetadataImage {
    let entries = decide(image, &request, &mut context()).unwrap();
    image.with_entries(&entries).unwrap()
}

fn commit(image: &MetadataImage, stamp: Stamp, update: TierUpdate) -> MetadataImage {
    let key = KEY;
    with(
        image,
        TierRequest::Commit(vec![TierCommit { key, stamp, update }]),
    )
}

/// The manifest of [`STAMP`] has offsets 0 to 9.
fn image() -> MetadataImage {
    let registration = serde_json::from_str(REGISTRATION).unwrap();
    let entries = [
        MetadataEntry::RegistrationReplaced {
            node: NodeId(1),
            registration: Box::new(registration),
        },
        MetadataEntry::Record(MetadataRecord::TopicCreated {
            id: KEY.topic_id,
            name: "t".into(),
            partitions: vec![PartitionImage::new(vec![NodeId(1)])],
            overrides: tiered(),
        }),
    ];
    let image = MetadataImage::empty("c").with_entries(&entries).unwrap();
    let image = commit(&image, STAMP, TierUpdate::Start(end(0)));
    commit(&image, STAMP, manifest(None, 10))
}

const REGISTRATION: &str = r#"{"epoch":5,"incarnation":0,"directory_id":"","is_shutting_down":false,"listeners":{},
    "inter_broker":{"host":"h","port":1},"controller":null}"#;

#[test]
fn only_the_current_leader_extends_the_current_manifest() {
    let (image, next) = (
        image(),
        Stamp {
            serial: 11,
            ..STAMP
        },
    );
    let leader_epoch = LeaderEpoch(1);
    for row in [
        (next, Some(STAMP), 20),
        (next, None, 10),
        (Stamp { serial: 9, ..STAMP }, Some(STAMP), 10),
        (
            Stamp {
                leader_epoch,
                ..next
            },
            Some(STAMP),
            10,
        ),
        (
            Stamp {
                broker_epoch: 6,
                ..next
            },
            Some(STAMP),
            10,
        ),
        (
            Stamp {
                generation: 1,
                ..next
            },
            Some(STAMP),
            10,
        ),
    ] {
        let tier = commit(&image, row.0, manifest(row.1, 20))
            .tier(KEY)
            .unwrap();
        assert_eq!(tier.end, end(row.2), "{row:?}");
    }
}

#[test]
fn an_upload_that_was_under_way_does_not_move_the_log_start_back() {
    let image = commit(&image(), STAMP, TierUpdate::Start(end(30)));
    let image = commit(
        &image,
        Stamp {
            serial: 11,
            ..STAMP
        },
        manifest(Some(STAMP), 20),
    );
    let tier = commit(&image, STAMP, TierUpdate::Start(end(4)))
        .tier(KEY)
        .unwrap();
    assert_eq!((tier.start, tier.end), (Offset(30), end(30)));
}

#[test]
fn a_purge_spares_what_is_uploaded_after_tiering_is_switched_on_again() {
    let id = KEY.topic_id;
    let configs = |overrides| MetadataRecord::TopicConfigsReplaced { id, overrides };
    let image = image()
        .with(&[configs(Entries::new()), configs(tiered())])
        .unwrap();
    assert_eq!(
        commit(&image, STAMP, TierUpdate::Start(end(0))).tier(KEY),
        None
    );
    let next = Stamp {
        generation: 1,
        ..STAMP
    };
    let image = commit(&image, next, TierUpdate::Start(end(3)));
    let covers = |image: &MetadataImage| {
        [STAMP, next].map(|it| image.tiers().purges[&id].covers(&format!("c/t/0/{it}/manifest")))
    };
    assert_eq!(covers(&image), [true, false]);

    let json = String::from_utf8(encode_entries(&image.to_entries())).unwrap();
    let loaded = MetadataImage::empty("c").with_entries(&decode_entries(&json).unwrap());
    assert_eq!(loaded.unwrap().tiers(), image.tiers());

    let purged = |generation| TierRequest::Purged {
        topic_id: id,
        generation,
    };
    let image = image.with(&[MetadataRecord::TopicDeleted { id }]).unwrap();
    assert_eq!(covers(&with(&image, purged(0))), [true, true]);
    assert_eq!(*with(&image, purged(1)).tiers(), Default::default());
}

#[test]
fn entries_are_stored_as_level_2_first_wrote_them() {
    super::assert_rewritten_alike("tier/entries.json");
}
