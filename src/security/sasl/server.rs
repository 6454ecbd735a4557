//! The mechanisms of a listener, and the log-ins in progress on it.

use std::sync::Arc;

use super::credential::ScramMechanism;
use super::oauth::{self, Validator};
use super::plain::{self, Users};
use super::scram::{self, Credentials};
use super::{
    CredentialLookup, Login, LoginError, MAX_TOKEN_BYTES, MECHANISM_NAMES, Mechanism, ServerStep,
    kerberos,
};
use crate::delegation::TokenAuthority;
use crate::{FetchFailure, SecurityError};
use ringmain_config::security::SecuritySettings;

const ENABLED_MECHANISMS: &str = "sasl.enabled.mechanisms";

/// The mechanisms of one listener. Is `Send` and `Sync`.
pub struct SaslServer {
    mechanisms: Vec<Mechanism>,
    plain: Option<Arc<Users>>,
    scram: Credentials,
    oauth: Option<Arc<Validator>>,
    kerberos: Option<Arc<kerberos::Server>>,
}

impl SaslServer {
    /// Blocks to read files. [`Self::fetch_keys`] must follow.
    pub fn load(
        settings: &SecuritySettings,
        credentials: CredentialLookup,
    ) -> Result<Self, SecurityError> {
        let mechanisms = enabled_mechanisms(settings)?;
        let settings_of = |mechanism: Mechanism| {
            let is_enabled = mechanisms.contains(&mechanism);
            is_enabled.then(|| settings.for_mechanism(mechanism.name()))
        };
        let plain = settings_of(Mechanism::Plain).map(|it| Users::load(&it));
        let plain = plain.transpose()?.map(Arc::new);
        let oauth = settings_of(Mechanism::OAuthBearer).map(|it| Validator::load(&it));
        let oauth = oauth.transpose()?.map(Arc::new);
        let kerberos = settings_of(Mechanism::Gssapi).map(|it| kerberos::Server::load(&it));
        let kerberos = kerberos.transpose()?.map(Arc::new);
        Ok(Self {
            mechanisms,
            plain,
            scram: Credentials::new(credentials),
            oauth,
            kerberos,
        })
    }

    /// Returns a server without mechanisms, which rejects every log-in.
    pub(crate) fn closed(credentials: CredentialLookup) -> Self {
        Self {
            mechanisms: Vec::new(),
            plain: None,
            scram: Credentials::new(credentials),
            oauth: None,
            kerberos: None,
        }
    }

    /// Lets SCRAM accept delegation tokens.
    pub(crate) fn with_tokens(mut self, tokens: Option<Arc<TokenAuthority>>) -> Self {
        self.scram.tokens = tokens;
        self
    }

    /// Blocks to fetch the first keys of OAUTHBEARER, which a thread then keeps current until this is dropped.
    pub(crate) fn fetch_keys(&self, retries: bool) -> Result<(), FetchFailure> {
        self.oauth.iter().try_for_each(|it| it.fetch_keys(retries))
    }

    pub fn mechanisms(&self) -> Vec<Mechanism> {
        self.mechanisms.clone()
    }

    /// `None` if the mechanism is not enabled.
    pub fn start(&self, mechanism: Mechanism) -> Option<ServerExchange> {
        if !self.mechanisms.contains(&mechanism) {
            return None;
        }
        let state = match mechanism {
            Mechanism::Plain => State::Plain(self.plain.clone()?),
            Mechanism::Scram(hash) => State::ScramFirst(hash, self.scram.clone()),
            Mechanism::OAuthBearer => State::OAuth(self.oauth.clone()?),
            Mechanism::Gssapi => State::Kerberos(self.kerberos.as_ref()?.start()),
        };
        Some(ServerExchange {
            mechanism,
            state: Some(state),
        })
    }

    /// For HTTP Basic: tries PLAIN's users, then SCRAM's, which takes milliseconds.
    pub fn check_password(&self, user: &str, password: &str) -> Result<Login, LoginError> {
        let in_plain = |users: &Arc<Users>| users.verify(user, password);
        let in_scram = |mechanism: &Mechanism| match *mechanism {
            Mechanism::Scram(hash) => self.scram.verify_password(hash, user, password),
            Mechanism::Plain | Mechanism::OAuthBearer | Mechanism::Gssapi => false,
        };
        let is_plausible = !password.is_empty() && user.len() + password.len() <= MAX_TOKEN_BYTES;
        if is_plausible && (self.plain.iter().any(in_plain) || self.mechanisms.iter().any(in_scram))
        {
            return Ok(Login::of_user(user));
        }
        let is_known = self.plain.iter().any(|it| it.has(user)) || self.scram.has_user(user);
        Err(plain::invalid_password(is_known).with_user(is_known.then_some(user)))
    }

    /// For HTTP Bearer.
    pub fn check_token(&self, token: &str) -> Result<Login, LoginError> {
        let validated = match &self.oauth {
            Some(validator) => validator.validate(token),
            None => Err("OAUTHBEARER is not enabled".to_owned()),
        };
        validated.map_err(oauth::invalid_token)
    }

    /// For HTTP Negotiate. Also returns the server's token, which may be empty. Blocks to use files.
    pub fn check_ticket(&self, token: &[u8]) -> Result<(Login, Vec<u8>), LoginError> {
        match &self.kerberos {
            Some(_) if token.len() > MAX_TOKEN_BYTES => Err(LoginError::public(too_long())),
            Some(server) => server.check_ticket(token),
            None => Err(LoginError::public("GSSAPI is not enabled")),
        }
    }
}

fn too_long() -> String {
    format!("the token exceeds {MAX_TOKEN_BYTES} bytes")
}

fn enabled_mechanisms(settings: &SecuritySettings) -> Result<Vec<Mechanism>, SecurityError> {
    let key = settings.name_of(ENABLED_MECHANISMS);
    let mut mechanisms = Vec::new();
    for name in settings.list(ENABLED_MECHANISMS) {
        let mechanism = Mechanism::from_setting(&key, Some(name))?;
        if !mechanisms.contains(&mechanism) {
            mechanisms.push(mechanism);
        }
    }
    if mechanisms.is_empty() {
        return Err(SecurityError(format!(
            "{key} is empty; set it to {MECHANISM_NAMES}"
        )));
    }
    Ok(mechanisms)
}

/// One log-in in progress. Is `Send`.
pub struct ServerExchange {
    mechanism: Mechanism,
    /// Each step takes the state, and only a challenge restores one.
    state: Option<State>,
}

/// What the next token must be.
enum State {
    Plain(Arc<Users>),
    ScramFirst(ScramMechanism, Credentials),
    ScramFinal(Box<scram::Challenged>),
    OAuth(Arc<Validator>),
    /// The client acknowledges the error challenge (RFC 7628, 3.2.3).
    OAuthRefused(LoginError),
    Kerberos(kerberos::Accepting),
}

impl ServerExchange {
    /// Whether the step for `token` may read files, or derive the keys of a delegation token, which takes milliseconds.
    pub fn blocks(&self, token: &[u8]) -> bool {
        match &self.state {
            Some(State::ScramFirst(_, credentials)) => credentials.may_derive_keys(token),
            _ => self.mechanism.blocks(),
        }
    }

    /// Blocks only as [`Self::blocks`] says. After `Done` or an error, every further token is an error.
    pub fn step(&mut self, token: &[u8]) -> Result<ServerStep, LoginError> {
        let mechanism = self.mechanism;
        let refuse = |reason: &str| LoginError::invalid_credentials(mechanism, reason);
        let state = self.state.take();
        let state = state.ok_or_else(|| refuse("a token after the end of the log-in"))?;
        if token.len() > MAX_TOKEN_BYTES {
            return Err(refuse(&too_long()));
        }
        let (bytes, text) = (token, str::from_utf8(token));
        let token = match state {
            State::Kerberos(_) => "",
            _ => text.map_err(|_| refuse("the token is not UTF-8"))?,
        };
        match state {
            State::Kerberos(accepting) => {
                let (step, next) = accepting.step(bytes)?;
                self.state = next.map(State::Kerberos);
                Ok(step)
            }
            State::Plain(users) => Ok(ServerStep::Done(Vec::new(), users.log_in(token)?)),
            State::ScramFirst(hash, credentials) => {
                let (next, challenge) = credentials.challenge(hash, token, &scram::new_nonce())?;
                self.state = Some(State::ScramFinal(Box::new(next)));
                Ok(ServerStep::Challenge(challenge.into_bytes()))
            }
            State::ScramFinal(challenged) => {
                let (signature, login) = challenged.verify(token)?;
                Ok(ServerStep::Done(signature.into_bytes(), login))
            }
            State::OAuth(validator) => {
                let request = oauth::InitialResponse::parse(token).map_err(refuse)?;
                match validator.validate(request.token) {
                    Ok(login) => Ok(ServerStep::Done(Vec::new(), request.authorize(login)?)),
                    Err(reason) => {
                        let error = oauth::invalid_token(reason);
                        let challenge = error.message.clone().into_bytes();
                        self.state = Some(State::OAuthRefused(error));
                        Ok(ServerStep::Challenge(challenge))
                    }
                }
            }
            State::OAuthRefused(error) => Err(error),
        }
    }

    /// The refusal that the last challenge announced. Some clients disconnect instead of acknowledging it.
    pub fn pending_refusal(&self) -> Option<&LoginError> {
        match &self.state {
            Some(State::OAuthRefused(error)) => Some(error),
            _ => None,
        }
    }
}
