//! The formats, and a directory as the object store.

use std::sync::Arc;

use bytes::Bytes;
use futures_lite::future::block_on;

use super::bucket::Bucket;
use super::inspect::{Listing, newest_manifest};
use super::keys::{Place, Stamp};
use super::manifest::{Batches, Cursor, Manifest, Meta, Object};
use super::store::{Store, StoreError, Upload};
use super::{catalog, forks, rotation, writers};
use ringmain_base::ids::PartitionKey;
use ringmain_base::{LeaderEpoch, Offset, ProducerId, TimestampMs, TopicId};
use ringmain_config::tier::{Location, StoreConfig};
use ringmain_protocol::batch::{self, Compression};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_storage::BatchView;

pub(super) const STAMP: Stamp = Stamp {
    generation: 1,
    leader_epoch: LeaderEpoch(2),
    broker_epoch: 3,
    serial: 4,
};

pub(super) fn place() -> Place {
    Place {
        cluster_id: "c".into(),
        key: PartitionKey {
            topic_id: TopicId::random(),
            partition: 0,
        },
        generation: STAMP.generation,
        origins: Vec::new(),
    }
}

fn manifest() -> Manifest {
    Manifest {
        stamp: STAMP,
        start: Offset(5),
        end: Offset(9),
        end_epoch: LeaderEpoch(2),
        objects: vec![Object {
            stamp: STAMP,
            base: Offset(0),
            end: Offset(9),
            end_epoch: LeaderEpoch(2),
            bytes: 100,
            max_timestamp: 7,
            aged_from: 8,
        }],
        epochs: vec![(LeaderEpoch(2), Offset(5))],
    }
}

/// Three batches of two records each, in one range.
fn batches() -> (Vec<u8>, Meta) {
    let mut meta = Meta {
        stamp: STAMP,
        ranges: Vec::new(),
        aborted: vec![(ProducerId(6), Offset(2), Offset(3))],
        producers: vec![9],
    };
    let mut all = Vec::new();
    for base in [0, 2, 4] {
        let mut builder = BatchBuilder::new(TimestampMs(base));
        builder.push(TimestampMs(base), None, Some(b"a"), &[]);
        builder.push(TimestampMs(base), None, Some(b"b"), &[]);
        let mut bytes = bytes::BytesMut::from(&builder.build(Compression::None)[..]);
        batch::assign(&mut bytes, Offset(base), LeaderEpoch(2));
        meta.add(&BatchView::whole(&bytes).unwrap(), 1 << 20);
        all.extend_from_slice(&bytes);
    }
    (all, meta)
}

/// Buckets outlive releases, so these bytes must stay readable.
#[test]
fn the_formats_do_not_change() {
    let stamp = [1, 4, 6, 4];
    let object = [&stamp[..], &[0, 18, 4, 100, 14, 16]].concat();
    let body = [&stamp[..], &[10, 18, 4, 1], &object, &[1, 4, 10]].concat();
    let encoded = manifest().encode();
    assert_eq!(
        (&encoded[..8], &encoded[12..]),
        (&b"RMTM\0\0\0\x01"[..], &body[..])
    );
    assert_eq!(Manifest::decode(&encoded, STAMP), Ok(manifest()));

    let mut meta = batches().1;
    (meta.ranges[0].bytes, meta.ranges[0].checksum) = (50, 60);
    let body = [&stamp[..], &[1, 0, 50, 12, 8, 60, 1, 12, 4, 6, 1, 9]].concat();
    let encoded = meta.encode();
    assert_eq!(
        (&encoded[..8], &encoded[12..]),
        (&b"RMTI\0\0\0\x01"[..], &body[..])
    );
    assert_eq!(Stamp::of_key("c/t/0/1-2-3-4/manifest"), Some(STAMP));
}

#[test]
fn any_changed_or_missing_byte_is_noticed() {
    let (bytes, meta) = batches();
    let is_read = |bytes: &[u8]| Batches::decode(bytes.to_vec().into(), &meta.ranges[0]).is_ok();
    let is_manifest = |bytes: &[u8]| Manifest::decode(bytes, STAMP).is_ok();
    let is_meta = |bytes: &[u8]| Meta::decode(bytes, STAMP).is_ok();
    type Check<'a> = &'a dyn Fn(&[u8]) -> bool;
    let objects: [(Vec<u8>, Check<'_>); 3] = [
        (bytes, &is_read),
        (manifest().encode().to_vec(), &is_manifest),
        (meta.encode().to_vec(), &is_meta),
    ];
    for (intact, is_accepted) in objects {
        assert!(is_accepted(&intact));
        for at in 0..intact.len() {
            let mut changed = intact.clone();
            changed[at] ^= 0x20;
            assert!(
                !is_accepted(&changed) && !is_accepted(&intact[..at]),
                "{at}"
            );
        }
    }
}

#[test]
fn a_range_that_is_read_in_parts_yields_no_changed_byte() {
    let (intact, meta) = batches();
    let range = &meta.ranges[0];
    let is_read = |bytes: &[u8], part_bytes: u64, epoch: i32| {
        let (mut start, epochs) = (
            Cursor::first(range, Offset(0)),
            [(LeaderEpoch(epoch), Offset(0))],
        );
        while start.offset < range.end {
            let (from, until) = (
                start.position as usize,
                start.part_end(range, start.offset, part_bytes),
            );
            let part = Bytes::copy_from_slice(&bytes[from..until as usize]);
            let Ok(part) = Batches::decode_part(part, range, start, until, &epochs) else {
                return false;
            };
            let (found, _) = part.select((start.offset, range.end), usize::MAX, true);
            assert!(intact[from..].starts_with(found) && part.end() > start);
            start = part.end();
        }
        true
    };
    for (part_bytes, epoch) in [(1, 2), (30, 2), (100, 2), (30, 1)] {
        assert!(is_read(&intact, part_bytes, epoch));
        for at in 0..intact.len() {
            let mut changed = intact.clone();
            changed[at] ^= 0x20;
            assert!(!is_read(&changed, part_bytes, epoch), "{part_bytes}, {at}");
        }
    }
}

#[test]
fn a_read_takes_whole_visible_batches_within_its_limit() {
    let (bytes, meta) = batches();
    let one = bytes.len() / 3;
    let batches = Batches::decode(bytes.into(), &meta.ranges[0]).unwrap();
    // From, until, the limit, whether one batch may exceed it; the expected batches and the offset after them.
    for row in [
        (0, 9, 3 * one, false, 3, 6),
        (3, 9, 3 * one, false, 2, 6),
        (0, 5, 3 * one, true, 2, 4),
        (0, 9, 2 * one - 1, false, 1, 2),
        (1, 9, 1, true, 1, 2),
        (1, 9, 1, false, 0, 1),
        (2, 3, 3 * one, true, 0, 2),
    ] {
        let (found, end) = batches.select((Offset(row.0), Offset(row.1)), row.2, row.3);
        assert_eq!((found.len(), end), (row.4 * one, Offset(row.5)), "{row:?}");
    }
    let aborted = |from, until| meta.aborted_within(Offset(from), Offset(until)).len();
    assert_eq!(
        [aborted(0, 2), aborted(0, 3), aborted(3, 6), aborted(4, 6)],
        [0, 1, 1, 0]
    );
}

pub(super) fn open(location: Location) -> Bucket {
    try_open(location).unwrap()
}

pub(super) fn try_open(location: Location) -> Result<Bucket, String> {
    let config = StoreConfig {
        url: "test".to_owned(),
        location,
        threads: 1,
        upload_bytes: 0,
        memory_bytes: 128 << 20,
    };
    Bucket::open(config, Arc::default())
}

pub(super) fn read(
    bucket: &Bucket,
    key: &str,
    range: Option<std::ops::Range<u64>>,
) -> Result<Bytes, StoreError> {
    block_on(bucket.get(key.to_owned(), range, Ok))
}

/// Leaves the objects `t/0/a`, `t/0/b` and `t/0/c`.
pub(super) fn check_objects_of_any_size(bucket: &Bucket) {
    let piece = Bytes::from_iter((0..1 << 20).map(|it: u32| (it % 251) as u8));
    for (key, pieces) in [("t/0/a", 0), ("t/0/b", 8), ("t/0/c", 17)] {
        let mut upload = bucket.upload(key.to_owned());
        (0..pieces).for_each(|_| block_on(upload.write(piece.clone())).unwrap());
        block_on(upload.finish()).unwrap();
        assert!(
            read(bucket, key, None).unwrap() == piece.repeat(pieces),
            "{key}"
        );
    }
    assert_eq!(read(bucket, "t/0/c", Some(3..5)).unwrap(), piece[3..5]);
    let beyond = read(bucket, "t/0/b", Some(9 << 20..10 << 20));
    assert!(
        matches!(beyond, Err(StoreError::Damaged { .. })),
        "{beyond:?}"
    );
    assert!(matches!(
        read(bucket, "t/0/d", None),
        Err(StoreError::Missing(_))
    ));
}

#[test]
fn a_directory_holds_objects_of_any_size_and_tells_an_outage_from_a_missing_one() {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("a store");
    let bucket = open(Location::Directory(root.clone()));
    bucket.create().unwrap();
    check_objects_of_any_size(&bucket);

    let moved = home.path().join("moved");
    std::fs::rename(&root, &moved).unwrap();
    assert!(matches!(
        read(&bucket, "t/0/a", None),
        Err(StoreError::Unavailable(_))
    ));
    assert!(block_on(bucket.put("t/0/d".to_owned(), "d".into())).is_err() && !root.exists());
    std::fs::rename(&moved, &root).unwrap();

    // What a crash leaves of an upload.
    std::fs::write(root.join("t/0/e#1"), "part").unwrap();
    let listed = block_on(bucket.list("t".to_owned())).unwrap();
    assert_eq!(listed.len(), 4);
    block_on(bucket.delete(listed.into_iter().map(|it| it.key).collect())).unwrap();
    assert!(root.exists() && !root.join("t").exists());
}

/// `tests/fixtures/tier/README.md` says what each holds.
fn unpack(fixture: &str) -> (tempfile::TempDir, Bucket) {
    let home = tempfile::tempdir().unwrap();
    let fixture = format!(
        "{}/../../tests/fixtures/tier/{fixture}",
        env!("CARGO_MANIFEST_DIR")
    );
    let mut tar = std::process::Command::new("tar");
    tar.args(["-xzf", &fixture, "-C"]).arg(home.path());
    assert!(tar.status().unwrap().success());
    let bucket = open(Location::Directory(home.path().to_owned()));
    (home, bucket)
}

#[test]
fn the_first_formats_of_writers_forks_and_restores_are_read() {
    let (_home, bucket) = &unpack("writers-1.tar.gz");
    block_on(async {
        let fork = bucket.list("forks".to_owned()).await?.remove(0).key;
        let former = fork.split('/').nth(1).unwrap();
        let mut saved = catalog::load_catalog(bucket, former).await?.contents;
        assert_eq!(
            forks::merge(bucket, former, &mut saved, &mut Vec::new()).await?,
            ["later"]
        );
        let (t, later) = (saved.topics[0].id, saved.topics[1].id);
        assert_eq!(
            catalog::load_progress(bucket, former).await?.tiers[&(t, 0, 0)].end,
            Offset(1)
        );
        let listed = writers::Writers::list(bucket, former).await?;
        let heartbeats = writers::load_heartbeats(bucket, former, listed.processes).await?;
        assert_eq!(
            Vec::from_iter(
                heartbeats
                    .values()
                    .map(|it| it.heartbeat.unwrap().interval_ms)
            ),
            [5_000]
        );
        let adopter = &listed.adopters[0];
        let adopted = rotation::load_if_intact::<Vec<TopicId>>(
            bucket,
            writers::adoption_key(former, adopter),
        );
        assert_eq!(adopted.await?, Some(vec![later]));
        let ends = rotation::load_if_intact::<catalog::RestoredRanges>(
            bucket,
            catalog::restored_key(adopter, later, "later"),
        );
        assert_eq!(ends.await?, Some([(0, Offset(0)..Offset(1))].into()));
        Ok::<_, StoreError>(())
    })
    .unwrap();
}

#[test]
fn rotated_keys_of_the_first_format_are_read() {
    let (_home, bucket) = unpack("rotated-1.tar.gz");
    block_on(async {
        let former = &catalog::list_clusters(&bucket).await?[0];
        let t = catalog::load_catalog(&bucket, former)
            .await?
            .contents
            .topics[0]
            .id;
        let progress = catalog::load_progress(&bucket, former).await?;
        assert_eq!(progress.problems, [""; 0]);
        assert_eq!(progress.high_watermarks[&(t, 0)], Offset(1));
        assert_eq!(progress.offsets[0].offsets, [(0, Offset(1))]);
        let listed = writers::Writers::list(&bucket, former).await?;
        let mut heartbeats = writers::load_heartbeats(&bucket, former, listed.processes).await?;
        assert!(
            heartbeats
                .pop_first()
                .unwrap()
                .1
                .heartbeat
                .unwrap()
                .sequence
                > 100
        );
        Ok::<_, StoreError>(())
    })
    .unwrap();
}

#[test]
fn a_store_below_a_file_system_that_is_not_mounted_is_not_new() {
    let expected =
        "/dev/a / ext4\n#host:/b /no/old nfs\nhost:/c /no/a\\040tier/ nfs\nhost:/d /no/up nfs";
    for (root, lacks) in [
        ("/no/a tier/x", true),
        ("/no/a tiers", false),
        ("/no/old", false),
        ("/no/up", false),
    ] {
        let found = super::directory::lacks_mount(
            std::path::Path::new(root),
            expected,
            "host:/d /no/up nfs",
        );
        assert_eq!(found, lacks, "{root}");
    }
}

#[test]
fn a_restore_prefers_the_longer_history_to_the_higher_stamp() {
    let home = tempfile::tempdir().unwrap();
    let bucket = open(Location::Directory(home.path().to_owned()));
    bucket.create().unwrap();
    let place = place();
    let stamp = Stamp { serial: 1, ..STAMP };
    let object = Object {
        end: Offset(18),
        ..Object::empty_at(stamp, Offset(9))
    };
    let longer = Manifest {
        stamp,
        start: object.base,
        end: object.end,
        objects: vec![object],
        ..manifest()
    };
    for it in [&manifest(), &longer] {
        block_on(bucket.put(place.manifest_key(it.stamp), it.encode())).unwrap();
        block_on(bucket.put(place.meta_key(&it.objects[0]), Bytes::new())).unwrap();
    }
    let mut listing = block_on(Listing::of(&bucket, &place)).unwrap();
    assert_eq!(
        block_on(listing.keep_longest_history(&bucket, &place)),
        Ok(Some(Offset(9)))
    );
    assert_eq!(
        block_on(newest_manifest(&bucket, &place, &listing, None)),
        Ok(Some(longer))
    );
}
