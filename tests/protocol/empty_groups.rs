//! Groups that never had an assignment. The request table has their responses before a restart.

use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{DeleteGroupsRequest, LeaveGroupRequest};

use crate::support::Broker;
use crate::support::groups::{find_coordinator, group_id, join, join_request};

const GROUP_ID_NOT_FOUND: i16 = 69;

#[test]
#[ignore = "gate"]
fn a_group_without_a_first_sync_outlasts_a_restart_and_can_be_deleted() {
    let mut broker = Broker::start();
    let mut wire = broker.wire();
    for group in ["left", "abandoned"] {
        find_coordinator(&mut wire, group);
        let joined = join(&mut wire, 9, join_request(group, "", "none"));
        if group == "left" {
            let member = MemberIdentity::default().with_member_id(joined.member_id);
            let request = LeaveGroupRequest::default().with_group_id(group_id(group));
            let response = wire.call(5, &request.with_members(vec![member]));
            assert_eq!(response.members[0].error_code, 0);
        }
    }
    for expected in [0, GROUP_ID_NOT_FOUND] {
        broker.restart();
        let mut wire = broker.wire();
        for group in ["left", "abandoned"] {
            find_coordinator(&mut wire, group);
            let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(group)]);
            assert_eq!(
                wire.call(2, &request).results[0].error_code,
                expected,
                "{group}"
            );
        }
    }
}
