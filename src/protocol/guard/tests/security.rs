//! Samples of the requests for SASL, ACLs, SCRAM credentials, quotas and delegation tokens.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;

use super::*;

pub fn add_samples(samples: &mut Samples) {
    let bytes = || Bytes::from_static(b"some bytes");
    samples.add(|_| SaslHandshakeRequest::default().with_mechanism(text("PLAIN")));
    samples.add(|_| SaslAuthenticateRequest::default().with_auth_bytes(bytes()));

    let request = DescribeAclsRequest::default()
        .with_resource_name_filter(Some(text("a-topic")))
        .with_host_filter(None);
    samples.add(|_| request.clone());
    let creation = AclCreation::default()
        .with_resource_name(text("a-topic"))
        .with_principal(text("User:a"))
        .with_host(text("*"));
    let request = CreateAclsRequest::default().with_creations(vec![creation; 2]);
    samples.add(|_| request.clone());
    let filter = DeleteAclsFilter::default()
        .with_principal_filter(Some(text("User:a")))
        .with_host_filter(None);
    let request = DeleteAclsRequest::default().with_filters(vec![filter; 2]);
    samples.add(|_| request.clone());

    let user = UserName::default().with_name(text("somebody"));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(vec![user]));
    samples.add(|_| request.clone());
    let deletion = ScramCredentialDeletion::default().with_name(text("somebody"));
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text("another"))
        .with_salt(bytes())
        .with_salted_password(bytes());
    let request = AlterUserScramCredentialsRequest::default()
        .with_deletions(vec![deletion])
        .with_upsertions(vec![upsertion]);
    samples.add(|_| request.clone());

    let entity = EntityData::default()
        .with_entity_type(text("user"))
        .with_entity_name(Some(text("somebody")));
    let operation = OpData::default().with_key(text("a-key")).with_value(1.5);
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![operation]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    samples.add(|_| request.clone());

    let renewer = CreatableRenewers::default().with_principal_name(text("somebody"));
    let request = CreateDelegationTokenRequest::default().with_renewers(vec![renewer]);
    samples.add(|_| request.clone());
    samples.add(|_| RenewDelegationTokenRequest::default().with_hmac(bytes()));
    samples.add(|_| ExpireDelegationTokenRequest::default().with_hmac(bytes()));
    let owner = DescribeDelegationTokenOwner::default().with_principal_name(text("somebody"));
    let request = DescribeDelegationTokenRequest::default().with_owners(Some(vec![owner]));
    samples.add(|_| request.clone());
}
