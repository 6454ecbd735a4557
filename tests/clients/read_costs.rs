//! The bytes that the broker reads for librdkafka consumers, compared with the bytes that it delivers.

use std::fs::File;

use rdkafka::consumer::BaseConsumer;
use rustix::fs::{Advice, AtFlags, StatxFlags, fadvise, statx};

use crate::clients;
use crate::power::filesystem::{Kind, Mounted, is_unavailable};
use crate::support::batch::Batch;
use crate::support::calls::{create_topic, produce_ok};
use crate::support::skip::current_test;
use crate::support::waiting::TIMEOUT;
use crate::support::{Broker, Settings, lacks_own_process, temp_dir};

fn consumer(broker: &Broker, topic: &str, partitions: i32, fetch_bytes: u64) -> BaseConsumer {
    let mut config = clients::config(&broker.bootstrap());
    config.set("fetch.max.bytes", fetch_bytes.to_string());
    clients::consumer_with(config, topic, partitions)
}

fn segment(broker: &Broker, partition: i32) -> File {
    File::open(
        broker
            .data_dir()
            .join(format!("t-{partition}/{:020}.log", 0)),
    )
    .unwrap()
}

fn has_small_sectors(broker: &Broker) -> bool {
    let status = statx(
        segment(broker, 0),
        "",
        AtFlags::EMPTY_PATH,
        StatxFlags::DIOALIGN,
    );
    status.is_ok_and(|it| it.stx_dio_offset_align == 512)
}

/// A disk that only the broker's data is on. The process's own counter also includes the pages of its executable, which
/// the kernel may reclaim at any time.
fn own_disk() -> Option<Mounted> {
    if lacks_own_process(&current_test()) || is_unavailable(&current_test(), false) {
        return None;
    }
    // The loop device keeps the image after its folder is removed.
    let home = temp_dir();
    let image = home.path().join("image");
    File::create(&image).unwrap().set_len(4 << 30).unwrap();
    Some(Mounted::new(&image, Kind::Fresh, false))
}

#[test]
#[ignore = "gate, release"]
fn owners_and_the_disk_read_what_fetches_deliver_on_many_shards() {
    const PARTITIONS: i32 = 64;
    const RECORDS: usize = 4 * PARTITIONS as usize;
    let Some(disk) = own_disk() else { return };
    let config = "ringmain.scrub.bytes.per.second = 0\nringmain.backlog.bytes = 0\nringmain.shards = 16\nringmain.commit.log.bytes = 4194304";
    let mut broker = Settings::default()
        .config(config)
        .data_dir(&disk.path().join("data"))
        .start();
    let (mut wire, batch) = (broker.wire(), Batch::sized(1, 200_000).build());
    create_topic(&mut wire, "t", PARTITIONS);
    for number in 0..RECORDS as i32 {
        produce_ok(&mut wire, "t", number % PARTITIONS, batch.clone());
    }
    let delivered = (RECORDS * batch.len()) as u64;
    // The first size takes all partitions in one response.
    for fetch_bytes in [50 << 20, 1 << 20] {
        broker.restart();
        for partition in 0..PARTITIONS {
            fadvise(segment(&broker, partition), 0, None, Advice::DontNeed).unwrap();
        }
        let before = disk.read_bytes();
        let consumer = consumer(&broker, "t", PARTITIONS, fetch_bytes);
        clients::consume(&consumer, RECORDS, TIMEOUT, |_| {});
        let read = disk.read_bytes() - before;
        let located = broker.metric("fetch_located_bytes_total");
        println!("{delivered} bytes delivered, {located} located, {read} read");
        assert!((delivered..=delivered / 5 * 6).contains(&located));
        // Without 512-byte sectors, reading a partition's first header costs a whole block.
        let headers = if has_small_sectors(&broker) {
            0
        } else {
            PARTITIONS as u64 * 4096
        };
        let excess_max = delivered.div_ceil(fetch_bytes) * (256 << 10) + headers;
        assert!(read <= delivered + excess_max);
        assert!(read >= delivered / 10 * 9, "the page cache has served it");
    }
}

/// A disk reads whole sectors and the kernel whole pages, so each range has a small overhead, whichever response it is
/// in.
#[test]
#[ignore = "gate, release"]
fn each_cold_partition_of_a_wide_fetch_costs_a_few_sectors_more() {
    const PARTITIONS: i32 = 500;
    let Some(disk) = own_disk() else { return };
    let config = "ringmain.scrub.bytes.per.second = 0\nringmain.backlog.bytes = 0";
    let mut broker = Settings::default()
        .config(config)
        .data_dir(&disk.path().join("data"))
        .start();
    let (mut wire, batch) = (broker.wire(), Batch::sized(1, 30_000).build());
    create_topic(&mut wire, "t", PARTITIONS);
    for partition in 0..PARTITIONS {
        produce_ok(&mut wire, "t", partition, batch.clone());
    }
    for fetch_bytes in [50 << 20, 1 << 20] {
        broker.restart();
        let before = disk.read_bytes();
        let consumer = consumer(&broker, "t", PARTITIONS, fetch_bytes);
        clients::consume(&consumer, PARTITIONS as usize, TIMEOUT, |_| {});
        let read = (disk.read_bytes() - before) / PARTITIONS as u64;
        let excess = (read.checked_sub(batch.len() as u64)).expect("the page cache has served it");
        println!("fetches of {fetch_bytes}: {excess} bytes more per partition");
        let sector = if has_small_sectors(&broker) {
            512
        } else {
            4096
        };
        assert!(excess <= 3 * sector);
    }
}
