//! Elections on request, reassignment, and the settings that all nodes share.

use kafka_protocol::ResponseError;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeConfigsRequest, ElectLeadersRequest};

use crate::harness::node::Node;
use crate::harness::{Cluster, wait_equal};
use crate::support::calls;

#[test]
#[ignore = "gate"]
fn the_preferred_leader_is_elected_on_request_but_replicas_do_not_move() {
    let elect = |node: &Node| -> Vec<i16> {
        let response = node.wire().call(
            2,
            &ElectLeadersRequest::default().with_topic_partitions(None),
        );
        assert_eq!(response.error_code, 0);
        response.replica_election_results[0]
            .partition_result
            .iter()
            .map(|it| it.error_code)
            .collect()
    };
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[2, 1, 3], &[]);
    cluster[2].stop();
    assert_eq!(
        elect(&cluster[3]),
        [ResponseError::PreferredLeaderNotAvailable.code()]
    );
    cluster.revive();
    cluster.wait_state("t", 1, &[1, 2, 3]);
    assert_eq!(elect(&cluster[3]), [0]);
    cluster.wait_state("t", 2, &[1, 2, 3]);
    assert!(elect(&cluster[1]).is_empty());
}

#[test]
#[ignore = "gate"]
fn the_minimum_isr_is_the_clusters_and_not_a_nodes() {
    const NAME: &str = "min.insync.replicas";
    let described = |node: &Node| {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name("t".into())
            .with_configuration_keys(Some(vec![NAME.into()]));
        let response = node.wire().call(
            4,
            &DescribeConfigsRequest::default().with_resources(vec![resource]),
        );
        response.results[0].configs[0]
            .value
            .as_ref()
            .unwrap()
            .to_string()
    };
    let mut cluster = Cluster::start(&[(NAME, "2")]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster[3].stop();
    cluster[3].set(NAME, "1");
    cluster[3].start();
    cluster[3].wait_log(&[NAME, "the cluster's value 2 is in force"]);
    assert_eq!(described(&cluster[3]), "2");
    assert_eq!(
        calls::alter_brokers(&mut cluster[2].wire(), &["2", "3", ""], NAME, "3"),
        [
            ResponseError::InvalidConfig.code(),
            ResponseError::InvalidRequest.code(),
            0
        ]
    );
    wait_equal("the dynamic default", "3".to_owned(), || {
        described(&cluster[3])
    });
}
