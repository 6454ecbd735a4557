//! Consumers that name the epoch of their last record (KIP-595), on leaders and followers.

use crate::harness::node::Node;
use crate::harness::{Cluster, wait_equal};
use crate::support::calls::{self, FETCH_BY_NAME};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fetched {
    Records,
    Nothing,
    /// The last common epoch and its end.
    Diverging(i32, i64),
    Error(i16),
}

/// Of partition 0 of `t`, without a rack.
pub fn fetch_after(node: &Node, offset: i64, epoch: i32) -> Fetched {
    let mut request = calls::fetch_request("t", 0, offset);
    request.topics[0].partitions[0].last_fetched_epoch = epoch;
    let response = node.wire().call(FETCH_BY_NAME, &request);
    let data = &response.responses[0].partitions[0];
    let common = &data.diverging_epoch;
    match (
        data.error_code,
        common.end_offset,
        calls::batches(data).len(),
    ) {
        (0, -1, 0) => Fetched::Nothing,
        (0, -1, _) => Fetched::Records,
        (0, end, 0) => Fetched::Diverging(common.epoch, end),
        (error, ..) => Fetched::Error(error),
    }
}

#[test]
#[ignore = "gate"]
fn leader_and_followers_return_the_diverging_epoch() {
    use Fetched::{Diverging, Error, Nothing, Records};
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.write("t", "a");
    cluster.write("t", "b");
    cluster[1].stop();
    cluster.wait_state("t", 2, &[2, 3]);
    cluster.write("t", "c");
    let epoch = cluster.batches("t")[2].leader_epoch;
    assert!(epoch > 0);
    for node in [&cluster[2], &cluster[3]] {
        wait_equal("the last record", Records, || fetch_after(node, 2, -1));
        for (offset, last_epoch, expected) in [
            (1, 0, Records),
            (2, 0, Records),
            (3, 0, Diverging(0, 2)),
            (9, 0, Diverging(0, 2)),
            (3, epoch, Nothing),
            (4, epoch, Diverging(epoch, 3)),
            (3, epoch + 1, Error(calls::code::OFFSET_OUT_OF_RANGE)),
        ] {
            let fetched = fetch_after(node, offset, last_epoch);
            assert_eq!(fetched, expected, "{offset} after {last_epoch}");
        }
    }
}
