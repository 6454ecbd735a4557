//! The side that accepts tickets. It needs its keytab, and never the KDC.

use std::io;
use std::sync::Arc;

use super::names::NameRules;
use super::{HTTP_SERVICE, NO_SECURITY_LAYER, check_keytab_file, example_entry, replays};
use crate::SecurityError;
use crate::sasl::{Login, LoginError, Mechanism, ServerStep, jaas};
use ringmain_config::kerberos::{KerberosLogin, TicketSource};
use ringmain_config::security::SecuritySettings;
use ringmain_io::gssapi::{
    self, Accepted, Acceptor, Context, GssError, GssErrorKind, Mechanisms, ReplayCache,
};

const RULES: &str = "sasl.kerberos.principal.to.local.rules";

pub(crate) struct Server {
    principal: String,
    keytab: String,
    rules: NameRules,
}

impl Server {
    /// Blocks to load the library, and to look for the principal's key in the keytab.
    pub fn load(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        let key = settings.name_of(jaas::KEY);
        let login = KerberosLogin::load(settings).map_err(SecurityError)?;
        let Some(TicketSource::Keytab { principal, path }) = login.map(|it| it.source) else {
            return Err(SecurityError(format!(
                "{}: GSSAPI, the default, is Kerberos and needs a keytab; set it to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or \
                 OAUTHBEARER, or set {key} to {}",
                settings.name_of("sasl.enabled.mechanisms"),
                example_entry("kafka/HOST@REALM")
            )));
        };
        let refuse = |problem: String| SecurityError(format!("{key}: {problem}"));
        let realm = gssapi::default_realm().map_err(|it| refuse(it.text))?;
        let rules = settings.list(RULES);
        if realm.is_none() && rules == ["DEFAULT"] {
            return Err(SecurityError(format!(
                "{}: DEFAULT maps nobody, because no krb5.conf with a default_realm is found; name one in KRB5_CONFIG",
                settings.name_of(RULES)
            )));
        }
        let rules = NameRules::parse(&rules, realm)
            .map_err(|problem| SecurityError(format!("{} {problem}", settings.name_of(RULES))))?;
        let this = Self {
            principal,
            keytab: path,
            rules,
        };
        // Use an in-memory cache, so that checking the settings writes nothing.
        let unused = ReplayCache::in_memory().map_err(|it| refuse(without_memory_file(it)))?;
        this.acceptor(&this.principal, Mechanisms::Kerberos, &unused)
            .map_err(refuse)?;
        Ok(this)
    }

    pub fn start(self: &Arc<Self>) -> Accepting {
        Accepting::Ticket(Arc::clone(self))
    }

    /// For HTTP Negotiate, with the host and realm of the listener's principal. Also returns this side's proof, if the
    /// client wants one. Blocks.
    pub fn check_ticket(&self, token: &[u8]) -> Result<(Login, Vec<u8>), LoginError> {
        let (_, host_and_realm) = (self.principal.split_once('/'))
            .ok_or_else(|| refusal("the listener's principal has no host"))?;
        let principal = format!("{HTTP_SERVICE}/{host_and_realm}");
        let (accepted, login) = self.accept(token, &principal, Mechanisms::KerberosOrSpnego)?;
        Ok((login, accepted.reply))
    }

    /// With the principal named, tickets for other services in the keytab are refused.
    fn acceptor(
        &self,
        principal: &str,
        mechanisms: Mechanisms,
        replays: &ReplayCache,
    ) -> Result<Acceptor, String> {
        let keytab = &self.keytab;
        check_keytab_file(keytab)?;
        Acceptor::acquire(principal, keytab, replays, mechanisms).map_err(|error| {
            format!(
                "the keytab {keytab} has no key of {principal} ({error}); `klist -k {keytab}` lists its principals"
            )
        })
    }

    fn accept(
        &self,
        token: &[u8],
        principal: &str,
        forms: Mechanisms,
    ) -> Result<(Accepted, Login), LoginError> {
        // The library would blame the keytab.
        if token.is_empty() {
            return Err(refusal("the first token is empty"));
        }
        let accepted = replays::record(|cache| {
            let acceptor = self.acceptor(principal, forms, cache).map_err(refusal)?;
            (acceptor.accept(token)).map_err(|error| self.explain(&error, principal))
        });
        let accepted = accepted.map_err(|it| refusal(without_memory_file(it)))??;
        let name = self.rules.apply(&accepted.client).map_err(|problem| {
            let reason = format!("{problem}; add a rule for it to {RULES}");
            with_cause(reason, "no rule maps the principal to a user")
                .with_user(Some(&accepted.client))
        })?;
        Ok((accepted, Login::of_user(&name)))
    }

    /// Only the causes that the client can fix are reported to it.
    fn explain(&self, error: &GssError, principal: &str) -> LoginError {
        let keytab = &self.keytab;
        let (cause, advice) = match error.kind {
            GssErrorKind::ClockSkew => (
                "clock skew",
                "synchronize the clocks of the client, this node and the KDC".to_owned(),
            ),
            GssErrorKind::Expired => (
                "the ticket has expired",
                "get a new one, or look for clock skew".to_owned(),
            ),
            GssErrorKind::KeyVersion | GssErrorKind::WrongKey => (
                "the broker has no key for the ticket's key version",
                format!(
                    "if `kvno {principal}` shows a newer one than `klist -k {keytab}`, add the new key to the keytab; \
                     otherwise the client needs a new ticket"
                ),
            ),
            GssErrorKind::OtherService => (
                "the ticket is for another service",
                format!(
                    "the client's service name and the host that it dials must give {principal}"
                ),
            ),
            GssErrorKind::Replay => return refusal(format!("the token is a replay ({error})")),
            _ => return refusal(error.text.clone()),
        };
        with_cause(format!("{cause} ({error}); {advice}"), cause)
    }
}

fn without_memory_file(error: io::Error) -> String {
    format!("the replay cache cannot be made: {error}; allow the system call memfd_create")
}

fn refusal(reason: impl Into<String>) -> LoginError {
    LoginError::invalid_credentials(Mechanism::Gssapi, reason)
}

fn with_cause(reason: String, cause: &str) -> LoginError {
    let mut error = refusal(reason);
    error.message += &format!(": {cause}");
    error
}

/// What the next token must be.
pub(crate) enum Accepting {
    Ticket(Arc<Server>),
    /// It acknowledges this side's proof.
    Empty(Context, Login),
    Choice(Context, Login),
}

impl Accepting {
    /// Blocks to read files. A challenge comes with the next state.
    pub fn step(self, token: &[u8]) -> Result<(ServerStep, Option<Self>), LoginError> {
        let offer = |mut context: Context, login| {
            let offer = (context.wrap(&NO_SECURITY_LAYER)).map_err(|it| refusal(it.text))?;
            let next = Self::Choice(context, login);
            Ok((ServerStep::Challenge(offer), Some(next)))
        };
        match self {
            Self::Ticket(server) => {
                match server.accept(token, &server.principal, Mechanisms::Kerberos)? {
                    (accepted, login) if accepted.reply.is_empty() => {
                        offer(accepted.context, login)
                    }
                    (Accepted { context, reply, .. }, login) => Ok((
                        ServerStep::Challenge(reply),
                        Some(Self::Empty(context, login)),
                    )),
                }
            }
            Self::Empty(context, login) if token.is_empty() => offer(context, login),
            Self::Empty(..) => Err(refusal("the second token is not empty")),
            Self::Choice(mut context, login) => {
                // As in Kafka, the authorization id at the end of the token is ignored.
                match context.unwrap(token).map_err(|it| refusal(it.text))?[..] {
                    [1, _, _, _, ..] => Ok((ServerStep::Done(Vec::new(), login), None)),
                    _ => Err(refusal(
                        "the client wants a SASL security layer; use SASL_SSL for encryption",
                    )),
                }
            }
        }
    }
}
