//! Delegation tokens (KIP-48). These responses begin with the error code, and have no message.

use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::{
    ApiKey, CreateDelegationTokenRequest, DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest, RenewDelegationTokenRequest,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::connection::Client;
use super::error::ClientError;
use super::responses::{read_structs, text};
use ringmain_protocol::wire::{Reader, WireError};

/// Has no `Debug`, which would print the HMAC. Principals are `TYPE:NAME`.
pub struct Token {
    pub id: String,
    pub owner: String,
    pub requester: String,
    pub renewers: Vec<String>,
    pub issued_at_ms: i64,
    pub expires_at_ms: i64,
    /// The maximum expiry time, which no renewal can exceed.
    pub renewable_until_ms: i64,
    /// The token's password.
    pub hmac: Vec<u8>,
}

impl Client {
    /// Creates a new token on each call. The owner defaults to the caller, and the lifetime to the broker's maximum.
    pub fn create_token(
        &mut self,
        owner: Option<&str>,
        renewers: &[String],
        lifetime_ms: Option<i64>,
    ) -> Result<Token, ClientError> {
        let (owner_type, owner_name) = owner.map(split_principal).unzip();
        let renewer = |principal: &String| {
            let (kind, name) = split_principal(principal);
            CreatableRenewers::default()
                .with_principal_type(kind)
                .with_principal_name(name)
        };
        let request = CreateDelegationTokenRequest::default()
            .with_owner_principal_type(owner_type)
            .with_owner_principal_name(owner_name)
            .with_renewers(renewers.iter().map(renewer).collect())
            .with_max_lifetime_ms(lifetime_ms.unwrap_or(-1));
        let (api, what) = (ApiKey::CreateDelegationToken, "cannot create a token");
        let token = self.token_call(api, 3, &request, what, read_token)?;
        Ok(Token {
            renewers: renewers.to_vec(),
            ..token
        })
    }

    /// Returns the tokens that the caller may describe, unordered.
    pub fn tokens(&mut self) -> Result<Vec<Token>, ClientError> {
        let request = DescribeDelegationTokenRequest::default().with_owners(None);
        let (api, what) = (ApiKey::DescribeDelegationToken, "cannot list tokens");
        self.token_call(api, 3, &request, what, read_tokens)
    }

    /// Returns the new expiry time. `None` uses the broker's default renewal period.
    pub fn renew_token(
        &mut self,
        token: &Token,
        period_ms: Option<i64>,
    ) -> Result<i64, ClientError> {
        let request = RenewDelegationTokenRequest::default()
            .with_hmac(token.hmac.clone().into())
            .with_renew_period_ms(period_ms.unwrap_or(-1));
        let what = format!("cannot renew token {}", token.id);
        self.token_call(ApiKey::RenewDelegationToken, 2, &request, &what, |it| {
            it.read_i64()
        })
    }

    /// Returns the new expiry time. `None` deletes the token at once.
    pub fn expire_token(
        &mut self,
        token: &Token,
        period_ms: Option<i64>,
    ) -> Result<i64, ClientError> {
        let request = ExpireDelegationTokenRequest::default()
            .with_hmac(token.hmac.clone().into())
            .with_expiry_time_period_ms(period_ms.unwrap_or(-1));
        let what = format!("cannot expire token {}", token.id);
        self.token_call(ApiKey::ExpireDelegationToken, 2, &request, &what, |it| {
            it.read_i64()
        })
    }

    /// `read` parses what follows the error code. `what` is the prefix of the error message.
    fn token_call<T>(
        &mut self,
        api: ApiKey,
        version: i16,
        request: &impl Encodable,
        what: &str,
        read: impl FnOnce(&mut Reader<'_>) -> Result<T, WireError>,
    ) -> Result<T, ClientError> {
        // Each of these requests, or its response, has an HMAC.
        self.require_private("a token's password")?;
        let version = self.version(api, version, version)?;
        self.query(api, version, request, |body, _| {
            let mut reader = Reader::of_response(body);
            match reader.read_i16()? {
                0 => read(&mut reader).map(Ok),
                code => Ok(Err(ClientError::refused(what, code, None))),
            }
        })?
    }
}

fn split_principal(principal: &str) -> (StrBytes, StrBytes) {
    let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
    (text(kind), text(name))
}

fn read_principal(reader: &mut Reader<'_>) -> Result<String, WireError> {
    let (kind, name) = (reader.read_string(true)?, reader.read_string(true)?);
    Ok(format!("{kind}:{name}"))
}

/// The fields that CreateDelegationToken 3 and DescribeDelegationToken 3 share.
fn read_token(reader: &mut Reader<'_>) -> Result<Token, WireError> {
    Ok(Token {
        owner: read_principal(reader)?,
        requester: read_principal(reader)?,
        issued_at_ms: reader.read_i64()?,
        expires_at_ms: reader.read_i64()?,
        renewable_until_ms: reader.read_i64()?,
        id: reader.read_string(true)?.to_owned(),
        hmac: {
            let length = reader.read_bytes_length(true)?.unwrap_or(0);
            reader.take(length)?.to_vec()
        },
        renewers: Vec::new(),
    })
}

fn read_tokens(reader: &mut Reader<'_>) -> Result<Vec<Token>, WireError> {
    read_structs(reader, |reader| {
        let token = read_token(reader)?;
        let renewers = read_structs(reader, read_principal)?;
        Ok(Token { renewers, ..token })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn no_bytes_make_the_reader_panic(body: Vec<u8>) {
            let _ = read_tokens(&mut Reader::of_response(&body));
        }
    }
}
