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

use super::groups::{Add, text};
use super::*;

fn add_sample(add: Add<'_>, key: ApiKey, request: impl Encodable) {
    add(key, &|version, body| request.encode(body, version).unwrap());
}

pub fn add_samples(add: Add<'_>) {
    let bytes = || Bytes::from_static(b"some bytes");
    let request = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    add_sample(add, ApiKey::SaslHandshake, request);
    let request = SaslAuthenticateRequest::default().with_auth_bytes(bytes());
    add_sample(add, ApiKey::SaslAuthenticate, request);

    let request = DescribeAclsRequest::default()
        .with_resource_name_filter(Some(text("a-topic")))
        .with_host_filter(None);
    add_sample(add, ApiKey::DescribeAcls, request);
    let creation = AclCreation::default()
        .with_resource_name(text("a-topic"))
        .with_principal(text("User:a"))
        .with_host(text("*"));
    let request = CreateAclsRequest::default().with_creations(vec![creation; 2]);
    add_sample(add, ApiKey::CreateAcls, request);
    let filter = DeleteAclsFilter::default()
        .with_principal_filter(Some(text("User:a")))
        .with_host_filter(None);
    let request = DeleteAclsRequest::default().with_filters(vec![filter; 2]);
    add_sample(add, ApiKey::DeleteAcls, request);

    let user = UserName::default().with_name(text("somebody"));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(vec![user]));
    add_sample(add, ApiKey::DescribeUserScramCredentials, request);
    let deletion = ScramCredentialDeletion::default().with_name(text("somebody"));
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text("another"))
        .with_salt(bytes())
        .with_salted_password(bytes());
    let request = AlterUserScramCredentialsRequest::default()
        .with_deletions(vec![deletion])
        .with_upsertions(vec![upsertion]);
    add_sample(add, ApiKey::AlterUserScramCredentials, request);

    let entity = EntityData::default()
        .with_entity_type(text("user"))
        .with_entity_name(Some(text("somebody")));
    let operation = OpData::default().with_key(text("a-key")).with_value(1.5);
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![operation]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    add_sample(add, ApiKey::AlterClientQuotas, request);

    let renewer = CreatableRenewers::default().with_principal_name(text("somebody"));
    let request = CreateDelegationTokenRequest::default().with_renewers(vec![renewer]);
    add_sample(add, ApiKey::CreateDelegationToken, request);
    let request = RenewDelegationTokenRequest::default().with_hmac(bytes());
    add_sample(add, ApiKey::RenewDelegationToken, request);
    let request = ExpireDelegationTokenRequest::default().with_hmac(bytes());
    add_sample(add, ApiKey::ExpireDelegationToken, request);
    let owner = DescribeDelegationTokenOwner::default().with_principal_name(text("somebody"));
    let request = DescribeDelegationTokenRequest::default().with_owners(Some(vec![owner]));
    add_sample(add, ApiKey::DescribeDelegationToken, request);
}

pub fn decode(key: ApiKey, body: &mut Bytes, version: i16) -> Option<bool> {
    Some(match key {
        ApiKey::SaslHandshake => SaslHandshakeRequest::decode(body, version).is_ok(),
        ApiKey::SaslAuthenticate => SaslAuthenticateRequest::decode(body, version).is_ok(),
        ApiKey::DescribeAcls => DescribeAclsRequest::decode(body, version).is_ok(),
        ApiKey::CreateAcls => CreateAclsRequest::decode(body, version).is_ok(),
        ApiKey::DeleteAcls => DeleteAclsRequest::decode(body, version).is_ok(),
        ApiKey::DescribeUserScramCredentials => {
            DescribeUserScramCredentialsRequest::decode(body, version).is_ok()
        }
        ApiKey::AlterUserScramCredentials => {
            AlterUserScramCredentialsRequest::decode(body, version).is_ok()
        }
        ApiKey::AlterClientQuotas => AlterClientQuotasRequest::decode(body, version).is_ok(),
        ApiKey::CreateDelegationToken => {
            CreateDelegationTokenRequest::decode(body, version).is_ok()
        }
        ApiKey::RenewDelegationToken => RenewDelegationTokenRequest::decode(body, version).is_ok(),
        ApiKey::ExpireDelegationToken => {
            ExpireDelegationTokenRequest::decode(body, version).is_ok()
        }
        ApiKey::DescribeDelegationToken => {
            DescribeDelegationTokenRequest::decode(body, version).is_ok()
        }
        _ => return None,
    })
}
