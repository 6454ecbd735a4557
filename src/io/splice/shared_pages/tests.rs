use std::collections::{BTreeSet, HashSet};

use super::super::lone_readers::LoneReaders;
use super::*;

const MIB: u64 = 1 << 20;
const SEGMENT_MIB: u64 = 256;
const TICK: Duration = Duration::from_millis(20);

/// A consumer that reads from the start of a partition.
#[derive(Debug, Clone, Copy)]
struct Consumer {
    partition: u64,
    first_tick: u64,
    mib_per_tick: u64,
}

fn consumer(first_second: u64, mib_per_tick: u64) -> Consumer {
    Consumer {
        partition: 0,
        first_tick: first_second * 50,
        mib_per_tick,
    }
}

/// The page cache model's measurements, in MiB.
struct Seen {
    read: u64,
    cached_by_tick: Vec<u64>,
}

impl Seen {
    fn cached_max(&self, from_tick: usize) -> u64 {
        *self.cached_by_tick[from_tick..].iter().max().unwrap()
    }
}

/// Runs until all state has expired, and checks that no page is left.
fn simulate(consumers: &[Consumer], log_mib: u64, limit_mib: u64) -> Seen {
    let mut pages = SharedPages::new(limit_mib * MIB);
    let (mut lone_readers, mut lone) = (LoneReaders::default(), HashSet::new());
    let mut cached = BTreeSet::new();
    let mut positions = vec![0; consumers.len()];
    let (mut read, mut cached_by_tick) = (0, Vec::new());
    let (mut now, mut tick) = (Instant::now(), 0);
    while !pages.is_empty() || positions.iter().any(|it| *it < log_mib) {
        for (port, (consumer, position)) in (0..).zip(consumers.iter().zip(&mut positions)) {
            let end = log_mib.min(*position + consumer.mib_per_tick);
            while tick >= consumer.first_tick && *position < end {
                let file = (consumer.partition, *position / SEGMENT_MIB);
                let at = *position % SEGMENT_MIB;
                let path = PathBuf::from(format!("/data/t-{}/{:020}.log", file.0, file.1));
                let reader = SocketAddr::from(([127, 0, 0, 1], port));
                if lone.contains(&reader) {
                    read += 1;
                    pages.record_direct(reader, &path, (at + 1) * MIB, now);
                } else {
                    read += u64::from(cached.insert((file, at)));
                    pages.record(reader, &path, file, at * MIB..(at + 1) * MIB, now);
                }
                lone_readers.record(reader, MIB, now);
                *position += 1;
            }
        }
        lone = lone_readers.current(pages.sharing_readers(), now);
        for (file, range) in pages.take_unneeded(now) {
            let range = range.unwrap_or(0..SEGMENT_MIB * MIB);
            for at in range.start / MIB..range.end / MIB {
                cached.remove(&(file, at));
            }
        }
        cached_by_tick.push(cached.len() as u64);
        (now, tick) = (now + TICK, tick + 1);
    }
    assert_eq!((cached.len(), pages.bytes), (0, 0));
    Seen {
        read,
        cached_by_tick,
    }
}

#[test]
fn five_readers_a_second_apart_share_one_read_except_for_the_lead_of_a_very_fast_one() {
    // The first reader is lone from the tick in which it passes 64 MiB, until it finishes or the second starts.
    for (mib_per_tick, direct_mib) in [(1, 0), (5, 0), (20, 1020 - 80), (100, 1024 - 100)] {
        let consumers = [0, 1, 2, 3, 4].map(|second| consumer(second, mib_per_tick));
        let seen = simulate(&consumers, 1024, 4096);
        assert_eq!(seen.read, 1024 + direct_mib, "{mib_per_tick} MiB a tick");
    }
}

#[test]
fn a_reader_that_stays_behind_alone_uses_the_pages_kept_for_it() {
    let seen = simulate(&[consumer(0, 12), consumer(0, 1)], 1536, 4096);
    assert_eq!(seen.read, 1536);
}

#[test]
fn a_single_reader_keeps_only_its_sockets_pages_after_the_grace() {
    let seen = simulate(&[consumer(0, 10)], 8192, 4096);
    assert!(seen.cached_max(0) <= 1010);
    assert!(seen.cached_max(100) <= 6);
    assert_eq!(seen.cached_max(110), 0, "it has become lone");
}

#[test]
fn pages_that_a_socket_held_at_their_drop_go_with_a_later_one() {
    const HELD_MIB: u64 = 12;
    let mut pages = SharedPages::new(0);
    let (reader, now) = (SocketAddr::from(([127, 0, 0, 1], 1)), Instant::now());
    let path = Path::new("/data/t-0/0.log");
    let mut cached = BTreeSet::<u64>::new();
    for at in 0..100 {
        cached.insert(at);
        pages.record(reader, path, 0_u8, at * MIB..(at + 1) * MIB, now);
        for (_, range) in pages.take_unneeded(now) {
            let range = range.unwrap();
            cached.retain(|page| *page + HELD_MIB > at || !range.contains(&(*page * MIB)));
        }
    }
    assert_eq!(cached.len() as u64, HELD_MIB);
}

#[test]
fn a_reader_of_another_partition_keeps_nothing() {
    let other = Consumer {
        partition: 1,
        ..consumer(0, 1)
    };
    let seen = simulate(&[consumer(0, 10), other], 2048, 4096);
    assert!(seen.cached_max(100) <= 12);
}

#[test]
fn a_late_reader_reads_again_only_what_was_dropped_before_it_came() {
    let seen = simulate(&[consumer(0, 2), consumer(10, 2)], 4096, 4096);
    // The first reader is lone, and learns of the second after one more tick.
    assert_eq!(seen.read, 4096 + 1002);
}

#[test]
fn kept_pages_stay_within_the_limit() {
    let seen = simulate(&[consumer(0, 5)], 2048, 200);
    assert!((100..=106).contains(&seen.cached_max(0)));
    let seen = simulate(&[consumer(0, 20), consumer(0, 1)], 2048, 200);
    assert!((200..=212).contains(&seen.cached_max(0)));
}

#[test]
fn a_reader_does_not_share_pages_with_a_closed_connection() {
    let mut pages = SharedPages::new(1024 * MIB);
    let [old, new] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let (path, start) = (Path::new("/data/t-0/0.log"), Instant::now());
    pages.record(old, path, 0, 0..MIB, start);
    pages.record(old, path, 0, 100 * MIB..101 * MIB, start + GRACE);
    pages.remove_reader(old);
    let now = start + GRACE + TICK;
    assert_eq!(pages.take_unneeded(now).len(), 2);
    pages.record(new, path, 0, 0..MIB, now);
    assert_eq!(pages.sharing_readers().count(), 0);
}
