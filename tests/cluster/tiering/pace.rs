//! Slow consumers and slow producers.

use super::*;

#[test]
fn one_fetch_gets_local_and_remote_records_and_downloads_no_others() {
    let (mut cluster, store) = (configure(1), ObjectStore::directory());
    cluster[1].set("remote.fetch.max.wait.ms", "60000");
    let cluster = start_on(cluster, &store);
    cluster.create("local", &[1], &[]);
    cluster.append("local", &large_batch());
    cluster.create("t", &[1], TIERED);
    fill(&cluster, 7);
    wait_local_start(&cluster, 18);
    let mut request = calls::fetch_request("local", 0, 0).with_max_wait_ms(60_000);
    request.topics.push(calls::fetch_topic("t", &[(0, 0)]));
    request.topics[1].partitions[0].partition_max_bytes = 310_000;
    let before = cluster[1].metric("tier_transferred_bytes_total");
    let topics = cluster[1].wire().call(FETCH_BY_NAME, &request).responses;
    let found = topics
        .iter()
        .map(|it| bases(&calls::batches(&it.partitions[0])));
    assert_eq!(Vec::from_iter(found), [[0], [0]]);
    let bytes = cluster[1].metric("tier_transferred_bytes_total") - before;
    assert!(bytes <= 1.3 * 300_000.0, "{bytes}");
}
