//! Replication of records that are only in a leader's backlog.

use std::fs;

use crate::harness::{Cluster, wait_equal, wait_until};
use crate::support::backlog::{self, RUN_BYTES, backlog_files, hold_backlog, release_backlog};
use crate::support::calls::LATEST;

/// Node 2 leads `t`, and holds its backlog.
fn start() -> Cluster {
    let cluster = Cluster::start(&[("ringmain.tail.cache.bytes", "0")]);
    cluster.create("t", &[2, 1, 3], &[]);
    hold_backlog(&mut cluster[2].wire(), 2);
    cluster
}

fn defer(cluster: &Cluster) -> Vec<String> {
    let mut values = Vec::new();
    backlog::defer(&cluster[2].data_dir, &["t-0"], || {
        let value = format!("{:08}", values.len()).repeat(RUN_BYTES / 8);
        assert_eq!(cluster[2].produce("t", 1, 10_000, &value), 0);
        values.push(value);
    });
    values
}

#[test]
#[ignore = "gate, release"]
fn a_replica_that_lacks_its_backlog_files_is_rebuilt_before_it_rejoins() {
    let mut cluster = start();
    let values = defer(&cluster);
    wait_equal("the high watermark", values.len() as i64, || {
        cluster.offset("t", LATEST)
    });
    cluster[2].stop();
    let has_value = |text: &str| values[1..].iter().rev().any(|it| text.contains(&it[..64]));
    for path in backlog_files(&cluster[2].data_dir) {
        if has_value(&String::from_utf8_lossy(&fs::read(&path).unwrap())) {
            fs::remove_file(path).unwrap();
        }
    }
    cluster.revive();
    cluster[2].wait_log(&["a partition is offline", "t-0", "missing or shortened"]);
    cluster[2].wait_log(&["a rebuilt replica is in sync"]);
    cluster[1].stop();
    cluster.wait_state("t", 2, &[2, 3]);
    assert!(cluster.read("t") == values);
}

#[test]
#[ignore = "gate, release"]
fn a_follower_catches_up_from_the_backlog_of_its_leader() {
    let mut cluster = start();
    cluster[3].pause();
    let values = defer(&cluster);
    cluster.revive();
    wait_equal("the high watermark", values.len() as i64, || {
        cluster.offset("t", LATEST)
    });
    wait_until("a fetch from the backlog", || {
        cluster[2].metric("backlog_fetched_bytes_total") > 0.0
    });
    assert!(cluster.read("t") == values);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn a_replica_whose_write_back_finds_a_flipped_bit_is_rebuilt() {
    let mut cluster = start();
    let values = defer(&cluster);
    wait_equal("the high watermark", values.len() as i64, || {
        cluster.offset("t", LATEST)
    });
    // Startup and followers read the last batches.
    let last = "x".repeat(RUN_BYTES);
    (0..8).for_each(|_| assert_eq!(cluster[2].produce("t", -1, 10_000, &last), 0));
    cluster[2].stop();
    let mut files = backlog_files(&cluster[2].data_dir).into_iter();
    let damaged = files.find_map(|path| {
        let mut bytes = fs::read(&path).unwrap();
        let find = |it: &String| memchr::memmem::find(&bytes, &it.as_bytes()[..64]);
        let at = values[1..].iter().find_map(find)?;
        bytes[at] ^= 1;
        fs::write(&path, bytes).unwrap();
        Some(path)
    });
    let damaged = damaged.expect("a record in the backlog");
    cluster[2].set("ringmain.scrub.bytes.per.second", "0");
    cluster.revive();
    release_backlog(&mut cluster[2].wire(), 2);
    cluster[2].wait_log(&["cannot write records back", "checksum"]);
    cluster[2].wait_log(&["a rebuilt replica is in sync"]);
    wait_until("the file's removal", || !damaged.exists());
    assert!(cluster.read("t")[..values.len()] == values);
    cluster.stop_and_compare(&[]);
}
