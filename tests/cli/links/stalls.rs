//! What a link reports while it copies nothing.

use super::*;

#[test]
#[ignore = "gate, release"]
fn a_link_that_the_sources_quota_stalls_reports_its_lag_and_its_failover_the_loss() {
    let pair = Pair::with_default_timers(&["t"]);
    let (source, target) = (&pair.source, &pair.target);
    pair.create("");
    output(
        source,
        "quota set --client-id ringmain-link --consumer-byte-rate 1000",
    );
    // Each batch uses the quota of many minutes, and one fetch cannot take them all.
    for _ in 0..6 {
        write(source, "t", &Batch::sized(1, 900_000));
    }
    pair.await_status("a quota of the source");
    write(source, "t", &Batch::of(&["a", "b", "c"]));
    pair.await_metric("problems", 1);
    let lag = (offset(source, "t", LATEST) - offset(target, "t", LATEST)).unsigned_abs();
    pair.await_metric("lag_records", lag);
    let status = pair.status();
    assert_eq!(status["lag"], lag);
    assert_eq!(status["seconds_left"], Value::Null);
    write(source, "t", &Batch::of(&["just before the failover"]));
    assert_has(
        &output(target, "link failover l --yes"),
        &[&format!("lost: up to {} records", lag + 1)],
    );
}

#[test]
#[ignore = "gate, release"]
fn a_link_is_not_caught_up_with_a_source_that_hangs_or_is_dead() {
    let mut pair = Pair::start(&["t"]);
    pair.create("");
    let await_unknown = |pair: &Pair| {
        pair.await_status("lag:       unknown; the source was last seen");
        assert_has(
            &output(&pair.target, "link status l"),
            &["time left: unknown"],
        );
        let page: Value = serde_json::from_str(&pair.target.admin_get("/v1/links").1).unwrap();
        assert_eq!(page["items"][0].get("seconds_left"), Some(&Value::Null));
    };
    pair.await_status("caught up");
    pair.source.signal("STOP");
    await_unknown(&pair);
    pair.source.signal("CONT");
    pair.await_status("caught up");
    pair.source.kill();
    await_unknown(&pair);
    pair.await_status("problem:");
    assert_has(
        &output(&pair.target, "link failover l --yes"),
        &["more may be lost in 1 partition"],
    );
    assert_eq!(pair.status()["seconds_left"], Value::Null);
}
