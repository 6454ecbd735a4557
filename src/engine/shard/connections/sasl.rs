//! SASL in Kafka's protocol: the first log-in of a connection, and re-authentication (KIP-368).

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use ringmain_base::TimestampMs;
use ringmain_protocol::frame::{RequestHeader, encode_response};
use ringmain_protocol::{decode, versions};
use ringmain_security::audit;
use ringmain_security::delegation::ActiveToken;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::sasl::{
    ActiveUser, Login, LoginError, Mechanism, ServerExchange, ServerStep,
};

/// What to do with a frame.
pub enum Verdict {
    /// Pass it to the broker.
    Serve,
    Respond(Bytes),
    /// The log-in is complete, and the client expects no response.
    Proceed,
    /// The log-in has failed: send this after the delay, then close.
    Fail(Option<(ResponseError, Bytes)>),
    /// The client has violated the protocol, or its session has expired.
    Close(String),
}

pub enum Handled {
    Decided(Verdict),
    /// Run this off the executor, and give its result to [`SaslSession::finish`].
    Blocks(Box<Step>),
}

/// A token, and the exchange that processes it.
pub struct Step {
    mechanism: Mechanism,
    exchange: Box<ServerExchange>,
    token: Bytes,
    /// `None` for a bare token.
    header: Option<RequestHeader>,
}

pub struct Stepped(Box<Step>, Result<ServerStep, LoginError>);

impl Step {
    pub fn run(mut self: Box<Self>) -> Stepped {
        let result = self.exchange.step(&self.token);
        Stepped(self, result)
    }
}

enum State {
    AwaitingHandshake,
    Exchanging {
        mechanism: Mechanism,
        exchange: Box<ServerExchange>,
        /// After SaslHandshake version 0, frames are bare tokens.
        is_bare: bool,
    },
    LoggedIn,
    Failed,
}

struct Identity {
    principal: Rc<str>,
    login: SaslLogin,
}

/// An [`Identity`] without its principal, which can move to another core.
#[derive(Clone)]
pub struct SaslLogin {
    mechanism: Mechanism,
    expires_at: Option<Instant>,
    /// The last delegation token that the connection has logged in with. A re-authentication as a user keeps it.
    token: Option<ActiveToken>,
    /// Set once the connection has logged in with a user's SCRAM password.
    user: Option<ActiveUser>,
}

pub struct SaslSession {
    listener: Arc<ListenerSecurity>,
    address: IpAddr,
    state: State,
    /// Set from the first login on.
    identity: Option<Identity>,
    /// Whether the client has asked to change SCRAM credentials, which may have been its own.
    has_altered_users: bool,
}

impl SaslSession {
    pub fn new(listener: Arc<ListenerSecurity>, address: IpAddr) -> Self {
        Self {
            listener,
            address,
            state: State::AwaitingHandshake,
            identity: None,
            has_altered_users: false,
        }
    }

    pub fn principal(&self) -> Option<&Rc<str>> {
        self.identity.as_ref().map(|it| &it.principal)
    }

    pub(super) fn delegation_token(&self) -> Option<&ActiveToken> {
        self.identity.as_ref()?.login.token.as_ref()
    }

    /// Why the client may no longer use the session, if its token or its user is gone.
    pub(super) fn revocation(&self) -> Option<&'static str> {
        let login = &self.identity.as_ref()?.login;
        if login.token.as_ref().is_some_and(ActiveToken::has_ended) {
            return Some("the session's delegation token has expired or been revoked");
        }
        let is_deleted = login.user.as_ref().is_some_and(ActiveUser::is_deleted);
        is_deleted.then_some("the session's user has been deleted")
    }

    pub(super) fn has_altered_users(&self) -> bool {
        self.has_altered_users
    }

    /// Only SCRAM has stored users and delegation tokens, and re-authentication keeps the mechanism.
    pub(super) fn is_revocable(&self) -> bool {
        (self.identity.as_ref()).is_some_and(|it| matches!(it.login.mechanism, Mechanism::Scram(_)))
    }

    pub(super) fn is_logged_in(&self) -> bool {
        matches!(self.state, State::LoggedIn)
    }

    /// `None` unless the client is logged in, and is not re-authenticating.
    pub(crate) fn login(&self) -> Option<SaslLogin> {
        let identity = self.identity.as_ref()?;
        self.is_logged_in().then(|| identity.login.clone())
    }

    /// Continues a session that began on another core.
    pub(crate) fn resume(&mut self, principal: &Rc<str>, login: SaslLogin) {
        self.identity = Some(Identity {
            principal: Rc::clone(principal),
            login,
        });
        self.state = State::LoggedIn;
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.state, State::Failed)
    }

    /// Called when the connection has ended. Some clients disconnect instead of acknowledging an OAUTHBEARER failure.
    /// If this client did, logs the failure and returns true.
    pub(crate) fn audit_pending_refusal(&self) -> bool {
        let State::Exchanging {
            mechanism,
            exchange,
            ..
        } = &self.state
        else {
            return false;
        };
        let refusal = exchange.pending_refusal();
        refusal
            .inspect(|it| self.audit(mechanism.name(), it.user.as_deref(), &it.reason))
            .is_some()
    }

    pub(crate) fn failure_delay(&self) -> Duration {
        self.listener.current().failure_delay
    }

    /// The API and header of a frame that is a SASL request.
    pub(crate) fn request_in(&self, frame: &[u8]) -> Option<(ApiKey, RequestHeader)> {
        let key = i16::from_be_bytes(*frame.first_chunk()?);
        let mut apis = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate].into_iter();
        let api = apis.find(|api| *api as i16 == key)?;
        if matches!(self.state, State::Exchanging { is_bare: true, .. }) {
            return None;
        }
        Some((api, RequestHeader::parse(frame).ok()?))
    }

    pub fn handle(&mut self, frame: &[u8]) -> Handled {
        let key = frame.first_chunk().map(|it| i16::from_be_bytes(*it));
        let is = |api: ApiKey| key == Some(api as i16);
        // Only the steps that succeed leave this state.
        let state = std::mem::replace(&mut self.state, State::Failed);
        if let Some(reason) = self.revocation() {
            return Handled::Decided(Verdict::Close(reason.to_owned()));
        }
        self.has_altered_users |= is(ApiKey::AlterUserScramCredentials);
        let verdict = match state {
            State::LoggedIn => match self.identity.as_ref().and_then(|it| it.login.expires_at) {
                Some(_) if is(ApiKey::SaslHandshake) => self.handshake(frame),
                Some(end) if Instant::now() > end => {
                    Err("the SASL session has expired without re-authentication".to_owned())
                }
                _ => Ok(self.enter(State::LoggedIn, Verdict::Serve)),
            },
            State::AwaitingHandshake if is(ApiKey::ApiVersions) => {
                Ok(self.enter(State::AwaitingHandshake, Verdict::Serve))
            }
            State::AwaitingHandshake if is(ApiKey::SaslHandshake) => self.handshake(frame),
            State::Exchanging {
                mechanism,
                exchange,
                is_bare: true,
            } => return self.take_token(mechanism, exchange, Bytes::copy_from_slice(frame), None),
            State::Exchanging {
                mechanism,
                exchange,
                ..
            } if is(ApiKey::SaslAuthenticate) => match parse::<SaslAuthenticateRequest>(frame) {
                Ok((header, request)) => {
                    return self.take_token(mechanism, exchange, request.auth_bytes, Some(header));
                }
                Err(reason) => Err(reason),
            },
            _ => Err(format!(
                "a request came before the log-in; the listener {} needs security.protocol={}",
                self.listener.name(),
                self.listener.protocol()
            )),
        };
        Handled::Decided(verdict.unwrap_or_else(Verdict::Close))
    }

    fn enter(&mut self, state: State, verdict: Verdict) -> Verdict {
        self.state = state;
        verdict
    }

    fn handshake(&mut self, frame: &[u8]) -> Result<Verdict, String> {
        let (header, request) = parse::<SaslHandshakeRequest>(frame)?;
        let server = self
            .listener
            .current()
            .sasl
            .clone()
            .ok_or("the listener has no SASL")?;
        let names = server
            .mechanisms()
            .into_iter()
            .map(|it| StrBytes::from_static_str(it.name()));
        let response = SaslHandshakeResponse::default().with_mechanisms(names.collect());
        let mechanism = Mechanism::from_name(&request.mechanism);
        let Some((mechanism, exchange)) = mechanism.and_then(|it| Some((it, server.start(it)?)))
        else {
            let name = mechanism.map_or("unknown", Mechanism::name);
            self.audit(name, None, "the mechanism is not enabled");
            let error = ResponseError::UnsupportedSaslMechanism;
            let response = response.with_error_code(error.code());
            return Ok(Verdict::Fail(Some((error, encode(&header, &response)?))));
        };
        let state = State::Exchanging {
            mechanism,
            exchange: Box::new(exchange),
            is_bare: header.api_version == 0,
        };
        Ok(self.enter(state, Verdict::Respond(encode(&header, &response)?)))
    }

    fn take_token(
        &mut self,
        mechanism: Mechanism,
        exchange: Box<ServerExchange>,
        token: Bytes,
        header: Option<RequestHeader>,
    ) -> Handled {
        let step = Box::new(Step {
            mechanism,
            exchange,
            token,
            header,
        });
        match step.exchange.blocks(&step.token) {
            true => Handled::Blocks(step),
            false => Handled::Decided(self.finish(step.run())),
        }
    }

    pub fn finish(&mut self, Stepped(step, result): Stepped) -> Verdict {
        let Step {
            mechanism,
            exchange,
            header,
            ..
        } = *step;
        // The server's token and the new session's lifetime, or the error message for the client.
        let outcome = match result {
            Ok(ServerStep::Challenge(token)) => {
                self.state = State::Exchanging {
                    mechanism,
                    exchange,
                    is_bare: header.is_none(),
                };
                Ok((token, None))
            }
            Ok(ServerStep::Done(token, login)) => {
                let lifetime = self.begin_session(mechanism, login);
                lifetime.map(|it| (token, it))
            }
            Err(error) => {
                self.audit(mechanism.name(), error.user.as_deref(), &error.reason);
                Err(error.message)
            }
        };
        match (header, outcome) {
            (Some(header), outcome) => {
                authenticated(&header, outcome).unwrap_or_else(Verdict::Close)
            }
            // The other mechanisms end with a token, even if it is empty.
            (None, Ok(_)) if mechanism == Mechanism::Gssapi && self.is_logged_in() => {
                Verdict::Proceed
            }
            (None, Ok((token, _))) => {
                let length = (token.len() as u32).to_be_bytes();
                Verdict::Respond([&length[..], &token].concat().into())
            }
            (None, Err(_)) => Verdict::Fail(None),
        }
    }

    fn begin_session(
        &mut self,
        mechanism: Mechanism,
        login: Login,
    ) -> Result<Option<Duration>, String> {
        if let Some(before) = &self.identity
            && (before.login.mechanism != mechanism || *before.principal != login.principal)
        {
            let message = "Cannot change principals or mechanisms during re-authentication";
            self.audit(mechanism.name(), Some(&login.principal), message);
            return Err(message.to_owned());
        }
        // At least 1, because 0 means that the session never expires.
        let until = |end_ms: i64| {
            Duration::from_millis(end_ms.saturating_sub(TimestampMs::now().0).max(1) as u64)
        };
        let limits = [
            login.expires_at_ms.map(until),
            self.listener.current().session_lifetime_max(mechanism),
        ];
        let lifetime = limits.into_iter().flatten().min();
        let former = self.identity.take().map(|it| it.login);
        let (former_token, former_user) = former.map_or((None, None), |it| (it.token, it.user));
        let has_password =
            matches!(mechanism, Mechanism::Scram(_)) && login.delegation_token.is_none();
        let name = (login.principal.strip_prefix("User:")).filter(|_| has_password);
        let user = former_user.or_else(|| name.map(|it| self.listener.active_user(it)));
        self.identity = Some(Identity {
            principal: login.principal.into(),
            login: SaslLogin {
                mechanism,
                expires_at: lifetime.and_then(|it| Instant::now().checked_add(it)),
                token: login.delegation_token.or(former_token),
                user,
            },
        });
        self.state = State::LoggedIn;
        Ok(lifetime)
    }

    pub(crate) fn audit(&self, mechanism: &str, user: Option<&str>, reason: &str) {
        audit::login_failed(self.address, self.listener.name(), mechanism, user, reason);
    }
}

fn authenticated(
    header: &RequestHeader,
    outcome: Result<(Vec<u8>, Option<Duration>), String>,
) -> Result<Verdict, String> {
    let response = SaslAuthenticateResponse::default();
    Ok(match outcome {
        Ok((token, lifetime)) => {
            let lifetime_ms = lifetime
                .filter(|_| header.api_version >= 1)
                .map_or(0, |it| it.as_millis());
            let response = response
                .with_auth_bytes(token.into())
                .with_session_lifetime_ms(lifetime_ms.try_into().unwrap_or(i64::MAX));
            Verdict::Respond(encode(header, &response)?)
        }
        Err(message) => {
            let error = ResponseError::SaslAuthenticationFailed;
            let response = response
                .with_error_code(error.code())
                .with_error_message(Some(message.into()));
            Verdict::Fail(Some((error, encode(header, &response)?)))
        }
    })
}

fn parse<T: Decodable>(frame: &[u8]) -> Result<(RequestHeader, T), String> {
    let malformed = || "a malformed SASL request".to_owned();
    let header = RequestHeader::parse(frame).map_err(|_| malformed())?;
    if !versions::find(header.api_key).is_some_and(|it| it.serves(header.api_version)) {
        return Err(format!(
            "version {} of a SASL request is not served",
            header.api_version
        ));
    }
    let body = Bytes::copy_from_slice(frame.get(header.body_start..).unwrap_or_default());
    let request = decode(header.api_key, header.api_version, body).map_err(|_| malformed())?;
    Ok((header, request))
}

fn encode(header: &RequestHeader, response: &impl Encodable) -> Result<Bytes, String> {
    encode_response(header, response)
        .map_err(|reason| format!("a SASL response cannot be encoded: {reason}"))
}
