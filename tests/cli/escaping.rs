//! Control characters in ids never reach the terminal.

use crate::runner::run;
use crate::support::calls::create_topic;
use crate::support::groups::{Consumer, find_coordinator};
use crate::support::{Broker, Settings, lacks_own_process, temp_dir, transactions, unique_topic};

/// C0, a line break, C1 and a bidirectional override.
const CONTROLS: &str = "\x1b[2J\n\u{9b}\u{202e}";
const ESCAPED: &str = r"\u{1b}[2J\n\u{9b}\u{202e}";
const JSON_ESCAPED: &str = r"\u001b[2J\n\u009b\u202e";

#[test]
#[ignore = "gate, release"]
fn ids_are_escaped_in_tables_headlines_errors_and_json() {
    let broker = Broker::start();
    let topic = unique_topic("escaping");
    let id = format!("{topic}{CONTROLS}");
    let missing = format!("missing{CONTROLS}");
    let mut wire = broker.wire();
    create_topic(&mut wire, &topic, 1);
    find_coordinator(&mut wire, &id);
    let join = Consumer::new(&id, &id).full_heartbeat(&topic);
    assert_eq!(wire.call(1, &join).error_code, 0);
    transactions::find_coordinator(&mut wire, &id);
    transactions::producer(&mut wire, &id);

    run(
        &broker.bootstrap(),
        &["produce", &topic],
        "é\u{9b}\u{202e}".as_bytes(),
    )
    .ok();

    let setting = format!("retention.ms=x{CONTROLS}");
    let table: &[(&[&str], i32, &str)] = &[
        (&["group", "list"], 0, ESCAPED),
        (&["group", "list", "--json"], 0, JSON_ESCAPED),
        (&["group", "describe", &id], 0, ESCAPED),
        (&["group", "describe", &id, "--json"], 0, JSON_ESCAPED),
        (&["group", "describe", &missing], 1, ESCAPED),
        (&["group", "delete", &id], 1, ESCAPED),
        (&["consume", &topic, "--json"], 0, r"é\u009b\u202e"),
        (&["txn", "list"], 0, ESCAPED),
        (&["txn", "describe", &id], 0, ESCAPED),
        (&["txn", "abort", &id], 0, ESCAPED),
        (&["txn", "describe", &missing], 1, ESCAPED),
        (&["topic", "describe", &missing], 1, ESCAPED),
        (&["topic", "list", "-b", &missing], 2, ESCAPED),
        (&["log", "verify", &missing], 1, ESCAPED),
        // The broker's message repeats the value.
        (&["topic", "alter", &topic, "-c", &setting], 1, r"\u{202e}"),
    ];
    for (words, code, expected) in table {
        let ended = run(&broker.bootstrap(), words, b"");
        let output = format!("{}{}", ended.text(), ended.stderr);
        assert_eq!(ended.code, Some(*code), "{words:?}: {output:?}");
        assert!(output.contains(expected), "{words:?}: {output:?}");
        let is_raw = output.contains(['\x1b', '\u{9b}', '\u{202e}']) || output.contains("[2J\n");
        assert!(!is_raw, "{words:?}: {output:?}");
    }
    let described = run(
        &broker.bootstrap(),
        &["group", "describe", &id, "--json"],
        b"",
    );
    assert_eq!(described.ok().json()["name"], id);
}

#[test]
fn the_broker_escapes_values_in_its_log() {
    if lacks_own_process("the_broker_escapes_values_in_its_log") {
        return;
    }
    // The log names the path of a damaged segment.
    let home = temp_dir();
    let dir = home.path().join("a\x07\u{202e}b");
    let mut broker = Settings::default().data_dir(&dir).start();
    create_topic(&mut broker.wire(), "t", 1);
    run(&broker.bootstrap(), &["produce", "t"], b"a").ok();
    broker.stop();
    std::fs::write(dir.join("t-0/00000000000000000000.log"), b"no batch").unwrap();
    broker.start_again();
    let log = broker.stop_and_read_log();
    assert!(
        log.contains(r"b/t-0") && log.contains(r"\u{202e}"),
        "{log:?}"
    );
    assert!(!log.contains(['\x07', '\u{202e}']), "{log:?}");
}
