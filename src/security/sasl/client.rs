//! The SASL client, for a command or for a node that connects to its peers.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::credential::ScramMechanism;
use super::oauth::{self, TokenSource};
use super::{MAX_NAME_BYTES, Mechanism, jaas, kerberos, scram};
use crate::{FetchFailure, SecurityError};
use ringmain_config::security::SecuritySettings;

/// The credentials with which a client or a node logs in. Is `Send` and `Sync`.
pub struct SaslClient(Credentials);

enum Credentials {
    Plain(Account),
    Scram(ScramMechanism, Account, Arc<scram::Password>),
    OAuth(Arc<TokenSource>),
    Kerberos(kerberos::Client),
}

impl SaslClient {
    /// `mechanism_key` is the setting that names the mechanism, such as `sasl.mechanism`. Does not use the network.
    pub fn load(settings: &SecuritySettings, mechanism_key: &str) -> Result<Self, SecurityError> {
        let key = settings.name_of(mechanism_key);
        let mechanism = Mechanism::from_setting(&key, settings.get(mechanism_key))?;
        let settings = settings.for_mechanism(mechanism.name());
        Ok(Self(match mechanism {
            Mechanism::Plain => Credentials::Plain(Account::load(&settings, mechanism)?),
            Mechanism::Scram(hash) => {
                let account = Account::load(&settings, mechanism)?;
                let password = scram::Password::new(hash, &account.password);
                let password = password.with_token_auth(account.is_token);
                Credentials::Scram(hash, account, Arc::new(password))
            }
            Mechanism::OAuthBearer => Credentials::OAuth(Arc::new(TokenSource::load(&settings)?)),
            Mechanism::Gssapi => {
                Credentials::Kerberos(kerberos::Client::load(&settings, mechanism_key)?)
            }
        }))
    }

    pub fn mechanism(&self) -> Mechanism {
        match self.0 {
            Credentials::Plain(_) => Mechanism::Plain,
            Credentials::Scram(hash, ..) => Mechanism::Scram(hash),
            Credentials::OAuth(_) => Mechanism::OAuthBearer,
            Credentials::Kerberos(_) => Mechanism::Gssapi,
        }
    }

    /// The user that logs in. `None` if the broker derives the user from a token or a ticket.
    pub fn user(&self) -> Option<&str> {
        match &self.0 {
            Credentials::Plain(account) | Credentials::Scram(_, account, _) => {
                (!account.is_token).then_some(account.user.as_str())
            }
            Credentials::OAuth(_) | Credentials::Kerberos(_) => None,
        }
    }

    pub(crate) fn has_delegation_token(&self) -> bool {
        matches!(&self.0, Credentials::Scram(_, account, _) if account.is_token)
    }

    /// Fails while the endpoint that gives OAuth tokens is down. Blocks.
    pub(crate) fn reach_issuer(&self) -> Result<(), FetchFailure> {
        match &self.0 {
            Credentials::OAuth(source) => source.reach_issuer(),
            Credentials::Plain(_) | Credentials::Scram(..) | Credentials::Kerberos(_) => Ok(()),
        }
    }

    /// The exchange with the broker at `host`, and its first token. Blocks if an OAuth token or a Kerberos ticket has to
    /// be fetched.
    pub fn start(&self, host: &str) -> Result<(ClientExchange, Vec<u8>), SecurityError> {
        let (state, token) = match &self.0 {
            Credentials::Plain(Account { user, password, .. }) => {
                (State::Plain, format!("\0{user}\0{password}"))
            }
            Credentials::Scram(_, account, password) => {
                let (started, token) = password.start(&account.user, scram::new_nonce());
                (State::ScramFirst(started), token)
            }
            Credentials::OAuth(source) => {
                (State::OAuth(source.clone()), source.initial_response()?)
            }
            Credentials::Kerberos(client) => {
                let (initiating, token) = client.start(host)?;
                return Ok((ClientExchange(Some(State::Kerberos(initiating))), token));
            }
        };
        Ok((ClientExchange(Some(state)), token.into_bytes()))
    }

    /// The value of an HTTP `Authorization` header for one request to `host`. Blocks as [`Self::start`] does.
    pub fn http_authorization(&self, host: &str) -> Result<String, SecurityError> {
        match &self.0 {
            Credentials::Plain(account) | Credentials::Scram(_, account, _) => {
                let Account {
                    user,
                    password,
                    is_token,
                } = account;
                if *is_token {
                    return Err(SecurityError(
                        "HTTP does not take a delegation token; log in as a user".into(),
                    ));
                }
                if user.contains(':') {
                    return Err(SecurityError(
                        "HTTP Basic cannot send a user name that contains `:`; use another user"
                            .into(),
                    ));
                }
                Ok(format!(
                    "Basic {}",
                    STANDARD.encode(format!("{user}:{password}"))
                ))
            }
            Credentials::OAuth(source) => Ok(format!("Bearer {}", source.token()?)),
            Credentials::Kerberos(client) => {
                let token = client.http_token(host)?;
                Ok(format!("Negotiate {}", STANDARD.encode(token)))
            }
        }
    }
}

struct Account {
    user: String,
    password: String,
    /// Whether `user` and `password` are a delegation token's id and HMAC.
    is_token: bool,
}

impl Account {
    /// As in Kafka, the login modules of PLAIN and SCRAM can stand in for each other.
    fn load(settings: &SecuritySettings, mechanism: Mechanism) -> Result<Self, SecurityError> {
        let key = settings.name_of(jaas::KEY);
        let entry = jaas::Entry::load(settings)?.unwrap_or_default();
        let (Some(user), Some(password)) = (entry.option("username"), entry.option("password"))
        else {
            return Err(SecurityError(format!(
                "{key}: {} needs a user name and a password; set it to `{} required username=\"NAME\" password=\"PASSWORD\";`",
                mechanism.name(),
                jaas::login_module(mechanism)
            )));
        };
        let is_token = entry
            .option("tokenauth")
            .is_some_and(|it| it.eq_ignore_ascii_case("true"));
        if is_token && mechanism == Mechanism::Plain {
            return Err(SecurityError(format!(
                "{key}: a delegation token needs the mechanism SCRAM-SHA-256 or SCRAM-SHA-512"
            )));
        }
        if user.len() > MAX_NAME_BYTES || user.contains('\0') {
            return Err(SecurityError(format!(
                "{key}: username must have at most {MAX_NAME_BYTES} bytes and no NUL"
            )));
        }
        Ok(Self {
            user: user.to_owned(),
            password: password.to_owned(),
            is_token,
        })
    }
}

/// Is `Send`.
pub struct ClientExchange(Option<State>);

/// Which response is awaited.
enum State {
    Plain,
    ScramFirst(scram::Started),
    ScramFinal(scram::Proved),
    OAuth(Arc<TokenSource>),
    Kerberos(kerberos::Initiating),
}

impl ClientExchange {
    /// Takes the server's response to the last token. Returns the next token, or `None` when the log-in is complete.
    /// Blocks only if its [mechanism does](Mechanism::blocks).
    pub fn step(&mut self, response: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        match self.0.take() {
            Some(State::Plain | State::OAuth(_)) if response.is_empty() => Ok(None),
            Some(State::ScramFirst(started)) => {
                let (proved, token) = started.prove(response)?;
                self.0 = Some(State::ScramFinal(proved));
                Ok(Some(token.into_bytes()))
            }
            Some(State::ScramFinal(proved)) => proved.verify(response).map(|()| None),
            Some(State::OAuth(source)) => {
                source.note_refusal();
                Ok(Some(oauth::SEPARATOR.to_string().into_bytes()))
            }
            Some(State::Kerberos(initiating)) => {
                let (next, token) = initiating.step(response)?.unzip();
                self.0 = next.map(State::Kerberos);
                Ok(token)
            }
            Some(State::Plain) | None => Err(SecurityError(
                "the server sent an unexpected SASL response; check that both sides use the same mechanism".into(),
            )),
        }
    }
}
