//! The huge pages of the tail cache, while a core's budgets change.

use crate::support::Settings;
use crate::support::batch::Batch;
use crate::support::calls::{alter_brokers, create_topic, fetch_all, produce_ok};
use crate::support::waiting::wait_until;

/// Counts the mappings that have asked for huge pages. Each region of a block pool is one.
fn region_count(pid: u32) -> usize {
    let mappings = std::fs::read_to_string(format!("/proc/{pid}/smaps")).unwrap();
    let flags = mappings.lines().filter(|it| it.starts_with("VmFlags:"));
    flags.filter(|it| it.contains(" hg")).count()
}

#[test]
fn changing_budgets_leave_no_regions_behind() {
    const ROUNDS: usize = 10;
    let config = "ringmain.shards = 1\nringmain.memory.bytes = 2147483648";
    let broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "t", 1);
    produce_ok(&mut wire, "t", 0, Batch::sized(1, 100_000).build());
    let before = region_count(broker.pid());
    // The first setting resizes the tail cache to its present size.
    for key in ["ringmain.network.in.bytes", "ringmain.tail.cache.bytes"] {
        for round in 0..ROUNDS {
            let bytes = ((16 + 8 * (round % 2)) << 20).to_string();
            assert_eq!(alter_brokers(&mut wire, &[""], key, &bytes), [0]);
            produce_ok(&mut wire, "t", 0, Batch::sized(1, 100_000).build());
        }
    }
    wait_until("the former regions are unmapped", || {
        region_count(broker.pid()) <= before
    });
    assert_eq!(fetch_all(&mut wire, "t", 0, 0).len(), 1 + 2 * ROUNDS);
}
