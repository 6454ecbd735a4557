//! DescribeUserScramCredentials and AlterUserScramCredentials.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, ApiKey, DescribeUserScramCredentialsRequest,
};

use super::cluster::Cluster;
use super::connection::Client;
use super::error::ClientError;
use super::responses::{Status, read_structs, text};
use ringmain_base::compact::CollectCompact;
use ringmain_security::sasl::credential::{ITERATIONS, ScramMechanism};

const SALT_BYTES: usize = 32;

/// The iterations of each of a user's credentials.
pub type Credentials = BTreeMap<ScramMechanism, u32>;

/// Each mechanism needs a separate request, so a password change can partly succeed.
#[derive(Debug)]
pub struct PasswordError {
    pub source: ClientError,
    /// The mechanism whose password was changed before the failure.
    pub changed: Option<ScramMechanism>,
}

impl PasswordError {
    /// What to append to the message of `source`.
    pub fn consequence(&self) -> String {
        self.changed.map_or_else(String::new, |it| {
            format!("; only {} has the new password, so set it again", it.name())
        })
    }
}

impl Cluster {
    /// Sets the password for `mechanism` and for every mechanism in `stored`, so that the old password stops working.
    /// Without `mechanism`, a new user gets all mechanisms. Returns the user's credentials.
    pub fn set_password(
        &mut self,
        user: &str,
        password: &str,
        stored: &Credentials,
        mechanism: Option<ScramMechanism>,
        iterations: Option<u32>,
    ) -> Result<Credentials, PasswordError> {
        let mut credentials = Credentials::new();
        for next in ScramMechanism::ALL {
            let before = stored.get(&next).copied();
            let is_chosen =
                mechanism.map_or(stored.is_empty() || before.is_some(), |it| it == next);
            if !is_chosen && before.is_none() {
                continue;
            }
            let count = iterations.filter(|_| is_chosen).or(before);
            let count = count.unwrap_or(*ITERATIONS.start());
            self.with_failover(|it| it.home().set_credential(user, next, password, count))
                .map_err(|source| PasswordError {
                    source,
                    changed: credentials.keys().next().copied(),
                })?;
            credentials.insert(next, count);
        }
        self.await_brokers(|it| Ok(it.users(Some(user))?.get(user) == Some(&credentials)));
        Ok(credentials)
    }
}

impl Client {
    /// All users, or the one with this name if it exists.
    pub fn users(
        &mut self,
        name: Option<&str>,
    ) -> Result<BTreeMap<String, Credentials>, ClientError> {
        const WHAT: &str = "cannot list users";
        let api = ApiKey::DescribeUserScramCredentials;
        let wanted = name.map(|name| vec![UserName::default().with_name(text(name))]);
        let request = DescribeUserScramCredentialsRequest::default().with_users(wanted);
        let (status, results) = self.call_and_read(api, 0, &request, |reader| {
            let status = Status::read(reader)?;
            let results = read_structs(reader, |reader| {
                let name = reader.read_string(true)?.to_owned();
                let status = Status::read(reader)?;
                let credentials = read_structs(reader, |reader| {
                    let mechanism = ScramMechanism::from_code(reader.read_i8()?);
                    Ok(mechanism.zip(Some(reader.read_u32()?)))
                })?;
                Ok((name, status, credentials))
            })?;
            Ok((status, results))
        })?;
        status.check(WHAT, &[])?;
        let mut users = BTreeMap::new();
        for (name, status, credentials) in results {
            status.check(WHAT, &[ResponseError::ResourceNotFound])?;
            if !status.is_error() {
                users.insert(name, credentials.into_iter().flatten().collect_compact());
            }
        }
        Ok(users)
    }

    /// Sends the salted password, never the password. It is a secret too, because it suffices to log in with SCRAM.
    pub fn set_credential(
        &mut self,
        user: &str,
        mechanism: ScramMechanism,
        password: &str,
        iterations: u32,
    ) -> Result<(), ClientError> {
        self.require_private("the user's credential")?;
        let salt: [u8; SALT_BYTES] = rand::random();
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(mechanism as i8)
            .with_iterations(i32::try_from(iterations).unwrap_or(i32::MAX))
            .with_salt(salt.to_vec().into())
            .with_salted_password(mechanism.salt_password(password, &salt, iterations).into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
        let what = format!(
            "cannot set the {} password of user `{user}`",
            mechanism.name()
        );
        self.alter_credential(&request)?.check(&what, &[])
    }

    /// A credential that does not exist is no error, so that the call can be repeated.
    pub fn delete_credential(
        &mut self,
        user: &str,
        mechanism: ScramMechanism,
    ) -> Result<(), ClientError> {
        let deletion = ScramCredentialDeletion::default()
            .with_name(text(user))
            .with_mechanism(mechanism as i8);
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
        let what = format!(
            "cannot delete the {} password of user `{user}`",
            mechanism.name()
        );
        self.alter_credential(&request)?
            .check(&what, &[ResponseError::ResourceNotFound])
    }

    /// Brokers accept only one change per user in a request.
    fn alter_credential(
        &mut self,
        request: &AlterUserScramCredentialsRequest,
    ) -> Result<Status, ClientError> {
        self.call_and_read(ApiKey::AlterUserScramCredentials, 0, request, |reader| {
            let results = read_structs(reader, |reader| {
                reader.read_string(true)?;
                Status::read(reader)
            });
            results.map(Status::first)
        })
    }
}
