//! ACLs, SCRAM credentials and quotas are durable and limited. The request table compares their APIs with Kafka's.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest,
};

use crate::support::calls::text;
use crate::support::wire::Wire;
use crate::support::{Settings, temp_dir};

const AUTHORIZER: &str = r#"
authorizer.class.name = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
super.users = "User:ANONYMOUS"
"#;
const ANY: i8 = 1;

/// The distinct error codes.
fn create_acls(wire: &mut Wire, topics: Range<usize>) -> Vec<i16> {
    let creations = topics.map(|topic| {
        AclCreation::default()
            .with_resource_type(2)
            .with_resource_name(text(&format!("topic-{topic}")))
            .with_principal(text("User:many"))
            .with_host(text("*"))
            .with_operation(3)
            .with_permission_type(3)
    });
    let response = wire.call(
        3,
        &CreateAclsRequest::default().with_creations(creations.collect()),
    );
    let mut codes: Vec<_> = response.results.iter().map(|it| it.error_code).collect();
    codes.dedup();
    codes
}

/// The error code and the number of deleted ACLs.
fn delete_acls(wire: &mut Wire, principal: Option<&str>) -> (i16, usize) {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(principal.map(text))
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = wire.call(3, &DeleteAclsRequest::default().with_filters(vec![filter]));
    let result = &response.filter_results[0];
    (result.error_code, result.matching_acls.len())
}

/// The numbers of resources with ACLs, of users, and of entities with quotas.
fn counts(wire: &mut Wire) -> [usize; 3] {
    let acls = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    [
        wire.call(3, &acls).resources.len(),
        wire.call(0, &DescribeUserScramCredentialsRequest::default())
            .results
            .len(),
        wire.call(1, &DescribeClientQuotasRequest::default())
            .entries
            .unwrap()
            .len(),
    ]
}

#[test]
#[ignore = "gate, release"]
fn the_fixture_is_served_made_private_and_changed_within_limits() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/security");
    let home = temp_dir();
    let data = home.path().join("data");
    fs::create_dir_all(data.join("metadata")).unwrap();
    for file in ["ringmain.json", "metadata/quorum.log"] {
        fs::copy(fixture.join(file), data.join(file)).unwrap();
    }
    let mut broker = Settings::default()
        .config(AUTHORIZER)
        .data_dir(&data)
        .start();
    let mut wire = broker.wire();
    assert_eq!(counts(&mut wire), [2, 2, 4]);
    let mode = |path: &str| fs::metadata(data.join(path)).unwrap().permissions().mode() & 0o777;
    assert_eq!(
        ["metadata", "metadata/quorum.log"].map(mode),
        [0o700, 0o600]
    );

    let too_many = ResponseError::PolicyViolation.code();
    assert_eq!(create_acls(&mut wire, 0..10_001), [too_many]);
    assert_eq!(create_acls(&mut wire, 0..10_000), [0]);
    assert_eq!(delete_acls(&mut wire, None), (too_many, 0));
    broker.kill_and_restart();
    let mut wire = broker.wire();
    assert_eq!(delete_acls(&mut wire, Some("User:many")), (0, 10_000));
    assert_eq!(counts(&mut wire), [2, 2, 4]);
}
