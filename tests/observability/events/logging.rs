//! The log's formats and levels, and a stderr that is not being read.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use serde_json::json;

use super::{CONFIG, events, wait_events};
use crate::support::batch::Batch;
use crate::support::calls::code::{INVALID_CONFIG, INVALID_REQUEST};
use crate::support::calls::{create_topic, produce_ok};
use crate::support::wire::Wire;
use crate::support::{Ready, Settings, groups, temp_dir};

const BROKER_LOGGER: i8 = 8;

/// Deletes the levels that are `None`.
fn alter_request(node: &str, levels: &[(&str, Option<&str>)]) -> IncrementalAlterConfigsRequest {
    let mut request = groups::alter_configs_request(node, levels);
    request.resources[0].resource_type = BROKER_LOGGER;
    request
}

fn alter(wire: &mut Wire, request: &IncrementalAlterConfigsRequest) -> i16 {
    wire.call(1, request).responses[0].error_code
}

fn levels<const N: usize>(wire: &mut Wire, loggers: [&str; N]) -> [String; N] {
    let mut request = groups::describe_configs_request("1");
    request.resources[0].resource_type = BROKER_LOGGER;
    let configs = wire.call(4, &request).results.remove(0).configs;
    loggers.map(|logger| {
        let config = configs.iter().find(|it| it.name.as_str() == logger);
        let config = config.expect(logger);
        assert_eq!((config.config_source, config.read_only), (6, false));
        config.value.as_ref().unwrap().to_string()
    })
}

#[test]
fn levels_change_at_once_and_last_until_a_restart() {
    let mut broker = Settings::default()
        .config(CONFIG)
        .wrapper(&["env", "RINGMAIN_LOG=error,audit=info"])
        .start();
    let mut wire = broker.wire();
    let loggers = ["root", "audit", "events.metadata"];
    let wanted = ("events", Some("INFO"));
    let refused = [
        ("2", ("audit", Some("INFO")), INVALID_REQUEST),
        ("", ("audit", Some("INFO")), INVALID_REQUEST),
        ("1", ("kafka.server", Some("INFO")), INVALID_CONFIG),
        ("1", ("kafka.server", None), INVALID_CONFIG),
        ("1", ("audit", Some("info")), INVALID_CONFIG),
        ("1", ("root", None), INVALID_REQUEST),
        ("1", wanted, INVALID_REQUEST),
    ];
    for (node, level, code) in refused {
        let request = alter_request(node, &[wanted, level]);
        assert_eq!(alter(&mut wire, &request), code, "{node} {level:?}");
    }
    let mut append = alter_request("1", &[wanted]);
    append.resources[0].configs[0].config_operation = 2;
    assert_eq!(alter(&mut wire, &append), INVALID_REQUEST);
    let validation = alter_request("1", &[wanted]).with_validate_only(true);
    assert_eq!(alter(&mut wire, &validation), 0);
    assert_eq!(levels(&mut wire, loggers), ["ERROR", "INFO", "ERROR"]);

    create_topic(&mut wire, "before", 1);
    assert_eq!(alter(&mut wire, &alter_request("1", &[wanted])), 0);
    assert_eq!(levels(&mut wire, loggers), ["ERROR", "INFO", "INFO"]);
    create_topic(&mut wire, "during", 1);
    wait_events(&broker, "topic_created", 1);
    let request = alter_request("1", &[("events", None), ("root", Some("FATAL"))]);
    assert_eq!(alter(&mut wire, &request), 0);
    assert_eq!(levels(&mut wire, loggers), ["FATAL", "INFO", "FATAL"]);
    create_topic(&mut wire, "after", 1);

    let log = broker.stop_and_read_log();
    assert_eq!(
        events(&log, "topic_created", &["topic"]),
        [json!(["during"])]
    );
    let expected = [
        json!(["events", "INFO"]),
        json!(["events", null]),
        json!(["root", "FATAL"]),
    ];
    assert_eq!(
        events(&log, "log_level_changed", &["logger", "new_level"]),
        expected
    );
    assert!(log.contains("the loggers of broker 1"), "{log}");
    broker.start_again();
    assert_eq!(
        levels(&mut broker.wire(), loggers),
        ["ERROR", "INFO", "ERROR"]
    );
}

#[test]
fn a_group_id_cannot_forge_a_line_or_a_field_in_either_format() {
    let controls = [
        '\r', '\x1b', '\x7f', '\u{85}', '\u{9b}', '\u{2028}', '\u{202e}',
    ];
    let group = format!("g\" forged=1\nforged{}", String::from_iter(controls));
    for format in ["json", "text"] {
        let mut broker = Settings::default()
            .config(&CONFIG.replace("json", format))
            .start();
        groups::sole_member(&mut broker.wire(), &group, "t");
        let log = broker.stop_and_read_log();
        assert!(
            !log.contains(controls) && !log.contains("\nforged"),
            "{log:?}"
        );
        if format == "json" {
            assert_eq!(
                events(&log, "group_rebalance", &["group"]),
                [json!([group])]
            );
        } else {
            let fields = r#"event="group_rebalance" group="g\" forged=1\nforged\r\u{1b}"#;
            assert!(log.contains(fields), "{log}");
        }
    }
}

#[test]
fn the_reason_for_a_failed_start_is_json_at_any_level() {
    let home = temp_dir();
    let data = home.path().join("data");
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("meta.properties"), "version=1\n").unwrap();
    let settings = Settings::default()
        .config(CONFIG)
        .wrapper(&["env", "RINGMAIN_LOG=off"]);
    let ended = settings.run_to_end(&data);
    assert_eq!(ended.code, Some(1));
    assert_eq!(
        events(&ended.stderr, "exit", &["level"]),
        [json!(["ERROR"])]
    );
    assert!(ended.stderr.contains("meta.properties"), "{ended:?}");
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_stderr_that_nobody_reads_stalls_nothing_and_gets_its_lines_later() {
    // Their lines are several times what a pipe holds.
    const GROUPS: usize = 500;
    let home = temp_dir();
    let mut command = Settings::default()
        .config(CONFIG)
        .command(&home.path().join("data"));
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = KillOnDrop(command.spawn().unwrap());
    let mut stdout = BufReader::new(process.0.stdout.take().unwrap()).lines();
    let ready = Ready::parse(&stdout.next().unwrap().unwrap()).unwrap();
    let mut wire = Wire::connect(ready.kafka.parse().unwrap());

    let timeout = [("consumer.session.timeout.ms", Some("50000"))];
    let resources = (0..GROUPS)
        .flat_map(|group| groups::alter_configs_request(&format!("g{group}"), &timeout).resources);
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources.collect());
    assert_eq!(alter(&mut wire, &request), 0);
    create_topic(&mut wire, "last", 1);
    produce_ok(&mut wire, "last", 0, Batch::of(&["a"]).build());

    // The stop ends the pipe, so that missing lines fail the test instead of blocking it.
    let stderr = process.0.stderr.take().unwrap();
    let reader = std::thread::spawn(|| std::io::read_to_string(stderr).unwrap());
    crate::support::signal(process.0.id(), "TERM");
    let log = reader.join().unwrap();
    assert_eq!(events(&log, "config_changed", &[]).len(), GROUPS);
    assert_eq!(events(&log, "topic_created", &["topic"]), [json!(["last"])]);
}
