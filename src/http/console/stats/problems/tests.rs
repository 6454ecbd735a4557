use serde_json::{Value, json};

use super::*;

/// Returns the problems of a cluster whose node 1 sends `report`, and whose other nodes do not respond.
fn problems(cluster: &ClusterStatus, report: Value) -> Vec<Problem> {
    let mut reports = Reports::from([(1, Ok(serde_json::from_value(report).unwrap()))]);
    reports.extend([2, 3].map(|id| (id, Err("refused".to_owned()))));
    let may_see = |_, name: &str| !name.contains("secret");
    find(&MetadataImage::empty("c"), cluster, &reports, &may_see)
}

fn cluster(states: &[BrokerState]) -> ClusterStatus {
    let mut cluster = ClusterStatus::default();
    cluster.quorum.controller = Some(1);
    cluster.brokers = (1..)
        .zip(states)
        .map(|(id, state)| BrokerStatus {
            id,
            address: format!("n{id}:9092"),
            state: *state,
        })
        .collect();
    cluster
}

fn kinds(problems: &[Problem]) -> String {
    let kinds: Vec<_> = problems.iter().map(|it| it.kind).collect();
    kinds.join(" ")
}

fn all_problems() -> Vec<Problem> {
    let mut cluster = cluster(&[
        BrokerState::Active,
        BrokerState::Fenced,
        BrokerState::Active,
    ]);
    cluster.quorum.controller = None;
    cluster.leaderless_partitions = vec!["secret-0".to_owned()];
    cluster.under_min_isr_partitions = vec!["secret-1".to_owned(), "a-b-0".to_owned()];
    cluster.under_replicated_partitions = ["__consumer_offsets-0", "t-0", "t-1", "t-2"]
        .map(str::to_owned)
        .into();
    let growing = ["secret", "it's", "a`b", "--yes", &"é".repeat(9000)]
        .map(|group| json!({"group": group, "to": u64::MAX, "seconds": 300}));
    let report = json!({
        "summary": {"disk_free_bytes": 9, "disk_total_bytes": 100},
        "symptoms": {
            "not_ready": ["the broker is stopping"],
            "offline_partition_count": 2,
            "offline_partitions": [["secret-0", "secret-0/0.log is damaged"], ["t-0", "bad CRC"]],
            "damaged_replicas": 1,
            "saturated_cores": [0, 1, 2, 3],
            "stalled_cores": [[1, "a task ran for 300 ms"]],
            "oldest_transaction_ms": 600_000,
            "growing_lag": growing,
        },
    });
    problems(&cluster, report)
}

#[test]
fn each_symptom_gives_a_problem_and_the_critical_ones_come_first() {
    assert_eq!(
        kinds(&all_problems()),
        "no_controller leaderless_partitions under_min_isr_partitions offline_partitions node_down \
         node_unreachable under_replicated_partitions damaged_replicas disk_nearly_full node_not_ready \
         core_saturated core_stalled old_transaction growing_lag growing_lag growing_lag growing_lag"
    );
}

#[test]
fn hidden_topics_are_counted_and_not_named() {
    let all = all_problems();
    assert!(!json!(all).to_string().contains("secret"));
    assert!(all[2].summary.starts_with("2 partitions below"));
    assert!(all[2].summary.ends_with(": a-b-0 and 1 more"));
    assert_eq!(all[2].topic.as_deref(), Some("a-b"));
    assert!(all[6].summary.ends_with(": t-0, t-1, t-2 and 1 more"));
    assert!(all[3].action.starts_with("t-0: bad CRC. "));
}

#[test]
fn topics_without_a_spare_replica_are_one_warning_that_names_the_visible_ones() {
    let mut cluster = cluster(&[BrokerState::Active]);
    cluster.no_spare_replica_topics = ["secret", "t"].map(str::to_owned).into();
    let found = problems(&cluster, json!({}));
    assert_eq!(kinds(&found), "no_spare_replica");
    assert_eq!(found[0].severity, Warning);
    assert!(found[0].summary.starts_with("2 topics without"));
    assert!(found[0].summary.ends_with(": t and 1 more"));
    assert_eq!(found[0].topic.as_deref(), Some("t"));
    assert!(!found[0].action.contains("transaction"));

    cluster.no_spare_replica_topics = vec!["__transaction_state".to_owned()];
    let found = problems(&cluster, json!({}));
    assert!(found[0].action.contains("transaction.state.log.min.isr"));
}

#[test]
fn a_group_name_cannot_change_the_command_that_it_is_in() {
    let all = all_problems();
    let groups = all.iter().filter(|it| it.kind == "growing_lag");
    let commands: Vec<_> = groups
        .map(|it| it.action.split('`').nth(1).unwrap())
        .collect();
    let expected = [r"'it'\''s'", "GROUP", "GROUP", "GROUP"]
        .map(|word| format!("ringmain group describe {word} --bootstrap n1:9092"));
    assert_eq!(commands, expected);
    assert!(all.iter().all(|it| !it.summary.contains('`')));
}

#[test]
fn disk_space_is_judged_by_its_share() {
    for (free, total, is_full, expected) in [
        (10, 100, false, ""),
        (0, 0, false, ""),
        (u64::MAX, 1, false, ""),
        (99, 1000, false, "disk_nearly_full"),
        (1, 100, true, "disk_full"),
    ] {
        let report = json!({
            "summary": {"disk_free_bytes": free, "disk_total_bytes": total},
            "symptoms": {"is_disk_full": is_full},
        });
        assert_eq!(
            kinds(&problems(&cluster(&[BrokerState::Active]), report)),
            expected
        );
    }
}

#[test]
fn a_fenced_node_is_reported_on_its_own_page_too() {
    let found = problems(&cluster(&[BrokerState::Fenced]), json!({}));
    assert_eq!(kinds(&found), "node_down");
}

#[test]
fn a_registry_reports_its_problems_and_its_link() {
    let status = json!({
        "url": "", "subjects": 0, "versions": 0, "next_offset": 0, "skipped_records": 0,
        "problem": "no leader", "other_writer": "client `old`", "link": "old",
    });
    let report = json!({"symptoms": {"schema_registry": status}});
    let found = problems(&cluster(&[BrokerState::Active]), report.clone());
    assert_eq!(
        kinds(&found),
        "schema_registry_failing schema_registry_other_writer"
    );
    let reports = Reports::from([(1, Ok(serde_json::from_value(report).unwrap()))]);
    assert!(read_only_notice(&reports).unwrap().contains("link `old`"));
}
