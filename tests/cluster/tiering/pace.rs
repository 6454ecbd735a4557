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

#[test]
#[ignore = "gate, release"]
fn a_trickle_shows_its_age_and_is_uploaded_after_the_delay() {
    let (cluster, _store) = start(1, directory);
    cluster.create("t", &[1], TIERED);
    cluster.append("t", &Batch::of(&["a"]).timestamp(now_ms() + 3_000_000));
    let age = || cluster[1].metric("tier_pending_age_seconds");
    wait_until("the age", || age() >= 1.0);
    assert_eq!(listed(&cluster[1], LATEST_TIERED), Ok((-1, -1)));
    let key = "ringmain.tier.upload.max.delay.ms";
    assert_eq!(
        calls::alter_brokers(&mut cluster[1].wire(), &[""], key, "300"),
        [0]
    );
    wait_equal("the tier end", Ok((0, 0)), || {
        listed(&cluster[1], LATEST_TIERED)
    });
    wait_until("an upload between appends", || {
        cluster.write("t", "b");
        listed(&cluster[1], LATEST_TIERED).is_ok_and(|it| it.0 > 0)
    });
    wait_until("no age", || age() == 0.0);
}

#[test]
#[ignore = "gate, release"]
fn a_future_timestamp_keeps_nothing_local() {
    let (cluster, _store) = start(1, directory);
    cluster.create(
        "t",
        &[1],
        &[TIERED[0], TIERED[1], ("local.retention.ms", "300")],
    );
    cluster.append("t", &large_batch().timestamp(now_ms() + 3_000_000));
    fill(&cluster, 3);
    wait_local_start(&cluster, 12);
    assert_eq!(bases(&read(&cluster[1], 0, 12)), every_batch(0, 12));
}
