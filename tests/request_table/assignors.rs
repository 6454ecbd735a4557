//! Which changes of a KIP-848 member give its group a new epoch.

use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest};
use serde_json::json;

use super::consumers::{IS_AWAY, beat, join};
use super::support::calls::{name, text};
use super::support::groups::group_id;
use super::table::Table;

type Change = fn(&mut ConsumerGroupHeartbeatRequest);

const RANGE: Change = |it| it.server_assignor = Some(text("range"));
const UNIFORM: Change = |it| it.server_assignor = Some(text("uniform"));
const SAME: Change = |_| {};

pub fn ask(table: &mut Table) {
    let topic = &table.topic("assigned", 2);
    // What the members send when they first join, and what the last member then changes.
    let rows: [(&str, &[Change], Change); 11] = [
        ("no change", &[RANGE], RANGE),
        ("another assignor", &[UNIFORM], RANGE),
        ("the default assignor again", &[RANGE], UNIFORM),
        ("the default assignor by name", &[SAME], UNIFORM),
        ("the only assignor of two members", &[SAME, SAME], RANGE),
        ("no assignor any more", &[RANGE], SAME),
        ("the assignor of a minority", &[UNIFORM; 3], RANGE),
        (
            "the assignor of a majority",
            &[RANGE, UNIFORM, UNIFORM],
            RANGE,
        ),
        ("another rack", &[SAME], |it| it.rack_id = Some(text("b"))),
        ("another timeout", &[SAME], |it| {
            it.rebalance_timeout_ms = 70_000
        }),
        ("other topics", &[SAME], |it| {
            it.subscribed_topic_names = Some(vec![name("nowhere")])
        }),
    ];
    for (row, members, change) in rows {
        for (how, restarts) in [("a restart", true), ("a heartbeat", false)] {
            let group = &table.name("assigned-848");
            let join_as = |index: usize| {
                join(group, topic)
                    .with_member_id(text(&format!("member-{index}")))
                    .with_instance_id(Some(text(&format!("instance-{index}"))))
            };
            let mut epoch = 0;
            for (index, said) in members.iter().enumerate() {
                let mut request = join_as(index);
                said(&mut request);
                epoch = call(table, &request);
            }
            let mut request = join_as(members.len() - 1);
            if restarts {
                let away = beat(group, &request.member_id, IS_AWAY);
                call(table, &away.with_instance_id(request.instance_id.clone()));
                request.member_id = text("restarted");
            } else {
                request.member_epoch = epoch;
                request.topic_partitions = None;
            }
            change(&mut request);
            call(table, &request);
            let describe = ConsumerGroupDescribeRequest::default();
            let describe = describe.with_group_ids(vec![group_id(group)]);
            let described = table.wire.call(1, &describe).groups.remove(0);
            // Brokers begin with different epochs.
            let answer = json!({
                "new_epochs": described.group_epoch - epoch,
                "new_assignments": described.assignment_epoch - epoch,
                "assignor": described.assignor_name.as_str(),
            });
            let row = format!("after {how} with {row}");
            table.answers.add("ConsumerGroupDescribe", &row, 1, answer);
        }
    }
}

/// Returns the member's epoch.
fn call(table: &mut Table, request: &ConsumerGroupHeartbeatRequest) -> i32 {
    let response = table.wire.call(1, request);
    assert_eq!(response.error_code, 0, "{response:?}");
    response.member_epoch
}
