//! A failover must not apply a retention that the source has raised.

use super::*;

/// Waits for a pass of the link that has begun after this call. A pass reads the topics before the groups.
fn await_whole_pass(pair: &Pair) {
    let mut after = batch::now_ms();
    for _ in 0..2 {
        after = wait_for("a pass", || {
            let synced = pair.status()["groups_synced_ms"].as_i64();
            synced.filter(|it| *it > after).ok_or(format!("{synced:?}"))
        });
    }
}

#[test]
#[ignore = "gate, release"]
fn one_pass_copies_a_raised_retention_to_all_mirrors() {
    let names: Vec<_> = (0..100).map(|it| format!("t{it}")).collect();
    let mut pair = Pair::start(&Vec::from_iter(names.iter().map(String::as_str)));
    pair.create("");
    await_whole_pass(&pair);
    let errors = calls::alter_brokers(&mut pair.source.wire(), &[""], "log.retention.ms", "-1");
    assert_eq!(errors, [0]);
    await_whole_pass(&pair);
    pair.source.kill();
    output(&pair.target, "link failover l --yes");
    for name in names {
        let settings = output(&pair.target, &format!("topic describe {name}"));
        assert_has(&settings, &["retention.ms"]);
    }
}
