//! What `consume` says about the errors that it retries.

use rdkafka::mocking::MockCluster;
use rdkafka::types::RDKafkaApiKey::{Fetch, Produce};
use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_FENCED_LEADER_EPOCH as FENCED;

use crate::runner::run;

#[test]
#[ignore = "gate, release"]
fn only_an_endless_command_warns_and_only_when_the_errors_outlast_its_timeout() {
    let mock = MockCluster::new(1).unwrap();
    for (api, version) in [(Produce, 9), (Fetch, 11)] {
        mock.apiversion(api, Some(0), Some(version)).unwrap();
    }
    mock.create_topic("t", 1, 1).unwrap();
    let at = mock.bootstrap_servers();
    run(&at, &["produce", "t"], b"a\n").ok();
    // A retry follows after a quarter of a second.
    for (options, errors, warnings) in [
        ("", 6, 0),
        ("--follow", 6, 0),
        ("--follow --timeout 2", 10, 1),
    ] {
        mock.request_errors(Fetch, &vec![FENCED; errors]);
        let line = format!("consume t --from start --count 1 {options}");
        let ended = run(&at, &Vec::from_iter(line.split_whitespace()), b"");
        assert_eq!(ended.text(), "a\n", "{line}: {}", ended.stderr);
        let found = ended
            .stderr
            .lines()
            .inspect(|it| assert!(it.contains("FENCED_LEADER_EPOCH"), "{it}"));
        assert_eq!(found.count(), warnings, "{line}: {}", ended.stderr);
    }
}
