//! Topics of the source that match a link's filter and have no mirror.

use super::*;

#[test]
#[ignore = "gate, release"]
fn topics_without_a_mirror_fail_verify_and_a_full_promotion_until_they_are_excluded() {
    let pair = Pair::start(&[
        "a.aborted",
        "a.deleted",
        "a.grown",
        "a.kept",
        "a.taken",
        "b",
    ]);
    let (source, target) = (&pair.source, &pair.target);
    calls::create_topic(&mut target.wire(), "a.taken", 1);
    pair.create("--topic a.*");
    output(target, "link abort l --topic a.aborted --yes");
    output(target, "link failover l --topic a.deleted,a.grown --yes");
    calls::delete_topic(&mut target.wire(), "a.deleted");
    output(source, "topic alter a.grown --partitions 2");
    let missing = ["a.deleted", "a.grown", "a.taken"];
    for line in ["link verify l", "link promote l --yes"] {
        let said = refusal(target, line);
        assert_has(
            &said,
            &missing
                .map(|it| format!("{it}: "))
                .each_ref()
                .map(String::as_str),
        );
        assert!(
            !said.contains("a.aborted") && !said.contains("the same on"),
            "{said}"
        );
    }
    let json: Value = serde_json::from_str(ask(target, "link verify l --json").text()).unwrap();
    assert_eq!(json["is_same"], false);
    assert_eq!(json["unmirrored_topics"][2]["name"], "a.taken");
    output(target, "link verify l --topic a.kept");
    pair.await_metric("problems", 1);

    output(
        target,
        &format!("link alter l --exclude-topic {}", missing.join(",")),
    );
    output(target, "link verify l");
    pair.await_metric("problems", 0);
    pair.await_status("excluded:  a.deleted,a.grown,a.taken,a");
    assert_has(
        &output(target, "link promote l --yes"),
        &["promoted 2 topics"],
    );
    assert_ne!(calls::describe_topic(&mut target.wire(), "b").error_code, 0);
}

#[test]
#[ignore = "gate, release"]
fn a_topic_that_appears_without_a_mirror_cancels_a_waiting_promotion() {
    let pair = Pair::start(&["t"]);
    let (source, target) = (&pair.source, &pair.target);
    let session = begin(source, "x", "t", "holds up the promotion");
    pair.create("");
    let address = target.bootstrap();
    std::thread::scope(|scope| {
        let promotion = scope.spawn(|| run(&address, &["link", "promote", "l", "--yes"], b""));
        pair.await_status("draining");
        for broker in [target, source] {
            calls::create_topic(&mut broker.wire(), "late", 1);
        }
        assert_eq!(
            transactions::end(&mut source.wire(), 3, "x", session, true).error_code,
            0
        );
        assert_has(&promotion.join().unwrap().stderr, &["cancelled", "late: "]);
    });
    assert_eq!(pair.status()["state"], "copying");
}
