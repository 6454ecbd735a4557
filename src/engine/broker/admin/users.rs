//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

use super::AdminAccess;
use super::security_changes::{authorize_cluster, commit};
use crate::broker::context::RequestContext;
use crate::broker::errors::{Refusal, ResponseError, error_fields, text};
use ringmain_io::executor::yield_if_needed;
use ringmain_security::acl::Operation;
use ringmain_security::image::{CredentialSet, SecurityChange};
use ringmain_security::sasl::credential::{ITERATIONS, ScramCredential, ScramMechanism};

/// The salt is sent to any client that starts a login with the user's name. Clients use about 32 bytes.
const SALT_BYTES_MAX: usize = 1024;

type Changes<'a> = BTreeMap<&'a str, Result<SecurityChange, Refusal>>;

pub(crate) async fn handle_describe(
    broker: &AdminAccess,
    context: &RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let named = request.users.unwrap_or_default();
    if let Err(refusal) = authorize_cluster(context, Operation::Describe) {
        // Kafka leaves the names out.
        return DescribeUserScramCredentialsResponse::default()
            .with_results(vec![user_result("", Err(refusal.clone())); named.len()])
            .with_error_code(refusal.code.code())
            .with_error_message(Some(refusal.message));
    }
    let _permit = broker.describing.acquire(1).await;
    let image = broker.image();
    let credentials = &image.security().credentials;
    let all = credentials.users().take_while(|_| named.is_empty());
    let mut mentions = BTreeMap::<&str, usize>::new();
    for user in named.iter().map(|it| it.name.as_str()).chain(all) {
        yield_if_needed().await;
        *mentions.entry(user).or_default() += 1;
    }
    let mut results = Vec::new();
    for (user, count) in mentions {
        yield_if_needed().await;
        results.push(describe_user(credentials, user, count));
    }
    DescribeUserScramCredentialsResponse::default().with_results(results)
}

fn describe_user(
    credentials: &CredentialSet,
    user: &str,
    mentions: usize,
) -> DescribeUserScramCredentialsResult {
    let refuse = |code, message: &str| {
        user_result(user, Err(Refusal::new(code, &format!("{message}: {user}"))))
    };
    if mentions > 1 {
        let message =
            "Cannot describe SCRAM credentials for the same user twice in a single request";
        return refuse(ResponseError::DuplicateResource, message);
    }
    let infos = credentials.of_user(user).map(|(mechanism, credential)| {
        CredentialInfo::default()
            .with_mechanism(mechanism as i8)
            .with_iterations(credential.iterations.cast_signed())
    });
    let infos: Vec<_> = infos.collect();
    if infos.is_empty() {
        return refuse(
            ResponseError::ResourceNotFound,
            "Attempt to describe a user credential that does not exist",
        );
    }
    user_result(user, Ok(())).with_credential_infos(infos)
}

fn user_result(user: &str, result: Result<(), Refusal>) -> DescribeUserScramCredentialsResult {
    let (code, message) = error_fields(result);
    DescribeUserScramCredentialsResult::default()
        .with_user(text(user))
        .with_error_code(code)
        .with_error_message(message)
}

/// One result for each distinct user. As in Kafka, a request can change only one credential of a user.
pub(crate) async fn handle_alter(
    broker: &AdminAccess,
    context: &RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut accepted = authorize_cluster(context, Operation::Alter);
    if accepted.is_ok() && !request.deletions.is_empty() {
        // Check once, here, whether a credential exists. On a retry, the controller would not find a credential that
        // its own first attempt has removed.
        accepted = broker
            .control
            .await_current_image()
            .await
            .map_err(Refusal::from);
    }
    let image = broker.image();
    let mut changes = Changes::new();
    for deletion in &request.deletions {
        yield_if_needed().await;
        let change = accepted
            .clone()
            .and_then(|()| parse_deletion(&image.security().credentials, deletion));
        add(&mut changes, &deletion.name, change);
    }
    for upsertion in &request.upsertions {
        yield_if_needed().await;
        add(
            &mut changes,
            &upsertion.name,
            accepted.clone().and_then(|()| parse_upsertion(upsertion)),
        );
    }
    let (users, changes): (Vec<_>, Vec<_>) = changes.into_iter().unzip();
    let results = commit(broker, context, changes, false).await;
    let results = users.into_iter().zip(results).map(|(user, result)| {
        let (code, message) = error_fields(result);
        AlterUserScramCredentialsResult::default()
            .with_user(text(user))
            .with_error_code(code)
            .with_error_message(message)
    });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

/// Keeps a user's first error.
fn add<'a>(changes: &mut Changes<'a>, user: &'a str, change: Result<SecurityChange, Refusal>) {
    let refuse_second = |first: &mut Result<_, _>| {
        if first.is_ok() {
            let message = "A user credential cannot be altered twice in the same request";
            *first = Err(Refusal::new(ResponseError::DuplicateResource, message));
        }
    };
    changes
        .entry(user)
        .and_modify(refuse_second)
        .or_insert(change);
}

fn unacceptable(message: &str) -> Refusal {
    Refusal::new(ResponseError::UnacceptableCredential, message)
}

fn parse_user(user: &str, mechanism: i8) -> Result<(String, ScramMechanism), Refusal> {
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    let unknown = || {
        Refusal::new(
            ResponseError::UnsupportedSaslMechanism,
            "Unknown SCRAM mechanism",
        )
    };
    Ok((
        user.to_owned(),
        ScramMechanism::from_code(mechanism).ok_or_else(unknown)?,
    ))
}

fn parse_deletion(
    credentials: &CredentialSet,
    deletion: &ScramCredentialDeletion,
) -> Result<SecurityChange, Refusal> {
    let (user, mechanism) = parse_user(&deletion.name, deletion.mechanism)?;
    if credentials.find(&user, mechanism).is_none() {
        let message = "Attempt to delete a user credential that does not exist";
        return Err(Refusal::new(ResponseError::ResourceNotFound, message));
    }
    Ok(SecurityChange::CredentialRemoved { user, mechanism })
}

fn parse_upsertion(upsertion: &ScramCredentialUpsertion) -> Result<SecurityChange, Refusal> {
    let (user, mechanism) = parse_user(&upsertion.name, upsertion.mechanism)?;
    let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
    if iterations < *ITERATIONS.start() {
        return Err(unacceptable("Too few iterations"));
    }
    if iterations > *ITERATIONS.end() {
        return Err(unacceptable("Too many iterations"));
    }
    if !(1..=SALT_BYTES_MAX).contains(&upsertion.salt.len()) {
        return Err(unacceptable(&format!(
            "The salt must have 1 to {SALT_BYTES_MAX} bytes"
        )));
    }
    // Every password yields this length, so the user could never log in with another length.
    if upsertion.salted_password.len() != mechanism.key_bytes() {
        let (name, bytes) = (mechanism.name(), mechanism.key_bytes());
        return Err(unacceptable(&format!(
            "A salted password for {name} must have {bytes} bytes"
        )));
    }
    let credential = ScramCredential::from_salted_password(
        mechanism,
        &upsertion.salted_password,
        upsertion.salt.to_vec(),
        iterations,
    );
    Ok(SecurityChange::CredentialReplaced {
        user,
        mechanism,
        credential,
    })
}
