//! Granting and revoking rights; the APIs of ACLs, users and quotas without the right to them.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest,
};

use crate::support::calls::text;
use crate::support::eventually;
use crate::support::wire::Wire;
use crate::table::Table;

pub mod resource {
    pub const TOPIC: i8 = 2;
    pub const GROUP: i8 = 3;
    pub const CLUSTER: i8 = 4;
    pub const TRANSACTIONAL_ID: i8 = 5;
    pub const NAMED: [i8; 3] = [TOPIC, GROUP, TRANSACTIONAL_ID];
}

pub mod operation {
    pub const READ: i8 = 3;
    pub const WRITE: i8 = 4;
    pub const CREATE: i8 = 5;
    pub const DELETE: i8 = 6;
    pub const ALTER: i8 = 7;
    pub const DESCRIBE: i8 = 8;
    pub const CLUSTER_ACTION: i8 = 9;
    pub const ALTER_CONFIGS: i8 = 11;
    pub const IDEMPOTENT_WRITE: i8 = 12;
}

#[derive(Clone)]
pub struct Acl(AclCreation);

impl Acl {
    pub fn literal(user: &str, operation: i8, resource: i8, name: &str) -> Self {
        const LITERAL: i8 = 3;
        const ALLOW: i8 = 3;
        Self(
            AclCreation::default()
                .with_resource_type(resource)
                .with_resource_name(text(name))
                .with_resource_pattern_type(LITERAL)
                .with_principal(text(&format!("User:{user}")))
                .with_host(text("*"))
                .with_operation(operation)
                .with_permission_type(ALLOW),
        )
    }

    pub fn prefixed(user: &str, operation: i8, resource: i8, prefix: &str) -> Self {
        const PREFIXED: i8 = 4;
        let Self(literal) = Self::literal(user, operation, resource, prefix);
        Self(literal.with_resource_pattern_type(PREFIXED))
    }

    pub fn on_cluster(user: &str, operation: i8) -> Self {
        Self::literal(user, operation, resource::CLUSTER, "kafka-cluster")
    }

    fn deletion(&self) -> DeleteAclsRequest {
        let acl = self.0.clone();
        DeleteAclsRequest::default().with_filters(vec![
            DeleteAclsFilter::default()
                .with_resource_type_filter(acl.resource_type)
                .with_resource_name_filter(Some(acl.resource_name))
                .with_pattern_type_filter(acl.resource_pattern_type)
                .with_principal_filter(Some(acl.principal))
                .with_host_filter(Some(acl.host))
                .with_operation(acl.operation)
                .with_permission_type(acl.permission_type),
        ])
    }

    fn description(&self) -> DescribeAclsRequest {
        let acl = self.0.clone();
        DescribeAclsRequest::default()
            .with_resource_type_filter(acl.resource_type)
            .with_resource_name_filter(Some(acl.resource_name))
            .with_pattern_type_filter(acl.resource_pattern_type)
            .with_principal_filter(Some(acl.principal))
            .with_host_filter(Some(acl.host))
            .with_operation(acl.operation)
            .with_permission_type(acl.permission_type)
    }

    /// Kafka's broker learns of a change after its controller has responded.
    fn await_presence(&self, wire: &mut Wire, is_present: bool) {
        eventually("a change of ACLs", Duration::from_secs(30), || {
            wire.call(3, &self.description()).resources.is_empty() != is_present
        });
    }
}

fn creation(acls: &[Acl]) -> CreateAclsRequest {
    CreateAclsRequest::default().with_creations(acls.iter().map(|it| it.0.clone()).collect())
}

pub fn grant(admin: &mut Wire, acls: &[Acl]) {
    let results = admin.call(3, &creation(acls)).results;
    assert!(results.iter().all(|it| it.error_code == 0), "{results:?}");
    for acl in acls {
        acl.await_presence(admin, true);
    }
}

pub fn revoke(admin: &mut Wire, acl: &Acl) {
    let results = admin.call(3, &acl.deletion()).filter_results;
    assert_eq!(results[0].matching_acls.len(), 1, "{results:?}");
    acl.await_presence(admin, false);
}

pub fn ask(table: &mut Table) {
    const SCRAM_SHA_256: i8 = 1;
    let existing = Acl::on_cluster("describer", operation::DESCRIBE);
    let missing = Acl::on_cluster("nobody", operation::ALTER);
    for (row, acl) in [("an existing ACL", existing), ("a missing ACL", missing)] {
        table.ask(row, .., |_, _| acl.description());
        table.ask(row, .., |_, _| creation(std::slice::from_ref(&acl)));
        table.ask(row, .., |_, _| acl.deletion());
    }
    let user = UserName::default().with_name(text("somebody"));
    for (row, users) in [("all users", vec![]), ("a user", vec![user])] {
        table.ask(row, .., |_, _| {
            DescribeUserScramCredentialsRequest::default().with_users(Some(users.clone()))
        });
    }
    table.ask("two users", .., |_, _| {
        let deletion = ScramCredentialDeletion::default()
            .with_name(text("former"))
            .with_mechanism(SCRAM_SHA_256);
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text("somebody"))
            .with_mechanism(SCRAM_SHA_256)
            .with_iterations(4096)
            .with_salt(Bytes::from_static(&[1; 16]))
            .with_salted_password(Bytes::from_static(&[2; 32]));
        AlterUserScramCredentialsRequest::default()
            .with_deletions(vec![deletion])
            .with_upsertions(vec![upsertion])
    });
    table.ask("all quotas", .., |_, _| {
        DescribeClientQuotasRequest::default()
    });
    table.ask("a user's quota", .., |_, _| {
        let entity = EntityData::default()
            .with_entity_type(text("user"))
            .with_entity_name(Some(text("somebody")));
        let change = OpData::default()
            .with_key(text("producer_byte_rate"))
            .with_value(1024.0);
        let entry = EntryData::default()
            .with_entity(vec![entity])
            .with_ops(vec![change]);
        AlterClientQuotasRequest::default().with_entries(vec![entry])
    });
}
