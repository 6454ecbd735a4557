//! Delegation tokens, on brokers that have no secret for them.

use bytes::Bytes;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

use super::support::calls::text;
use super::table::Table;

pub fn ask(table: &mut Table) {
    let create = CreateDelegationTokenRequest::default;
    table.ask("for the caller", .., |_, _| create());
    table.ask("for no owner", 3.., |_, _| {
        create()
            .with_owner_principal_type(None)
            .with_owner_principal_name(None)
    });
    table.ask("for another user", 3.., |_, _| {
        create()
            .with_owner_principal_type(Some(text("User")))
            .with_owner_principal_name(Some(text("somebody")))
    });
    table.ask("with a renewer that is no user", .., |_, _| {
        let renewer = CreatableRenewers::default()
            .with_principal_type(text("Group"))
            .with_principal_name(text("some"));
        create().with_renewers(vec![renewer])
    });
    let hmac = || Bytes::from_static(b"hmac");
    table.ask("a token", .., |_, _| {
        RenewDelegationTokenRequest::default().with_hmac(hmac())
    });
    table.ask("a token", .., |_, _| {
        ExpireDelegationTokenRequest::default().with_hmac(hmac())
    });
    for (row, owners) in [("all", None), ("of no owners", Some(Vec::new()))] {
        table.ask(row, .., |_, _| {
            DescribeDelegationTokenRequest::default().with_owners(owners.clone())
        });
    }
}
