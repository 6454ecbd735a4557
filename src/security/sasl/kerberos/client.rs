//! The side that presents a ticket.

use std::sync::Arc;

use super::tickets::Tickets;
use super::{HTTP_SERVICE, NO_SECURITY_LAYER, example_entry};
use crate::SecurityError;
use crate::sasl::jaas;
use ringmain_base::text::printable;
use ringmain_config::kerberos::KerberosLogin;
use ringmain_config::security::SecuritySettings;
use ringmain_io::gssapi::{Context, GssError, GssErrorKind};

pub(crate) struct Client {
    service_name: String,
    tickets: Arc<Tickets>,
}

impl Client {
    /// Blocks to load the library. Does not use the network.
    pub fn load(settings: &SecuritySettings, mechanism_key: &str) -> Result<Self, SecurityError> {
        let key = settings.name_of(jaas::KEY);
        let Some(login) = KerberosLogin::load(settings).map_err(SecurityError)? else {
            return Err(SecurityError(format!(
                "{}: GSSAPI, the default, is Kerberos; set it to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER, or set {key} to {}",
                settings.name_of(mechanism_key),
                example_entry("NAME@REALM")
            )));
        };
        let tickets = Tickets::load(login.source, settings)
            .map_err(|problem| SecurityError(format!("{key}: {problem}")))?;
        Ok(Self {
            service_name: login.service_name,
            tickets: Arc::new(tickets),
        })
    }

    /// The exchange with the broker at `host`, and its first token. Blocks if it has to ask the KDC.
    pub fn start(&self, host: &str) -> Result<(Initiating, Vec<u8>), SecurityError> {
        let (context, token) = self.first_token(&self.service_name, host)?;
        let renew_on_drop = RenewOnDrop(Some(Arc::clone(&self.tickets)));
        Ok((Initiating::Proof(context, renew_on_drop), token))
    }

    /// Returns the token for one request with HTTP Negotiate. Blocks like [`Self::start`].
    pub(crate) fn http_token(&self, host: &str) -> Result<Vec<u8>, SecurityError> {
        Ok(self.first_token(HTTP_SERVICE, host)?.1)
    }

    fn first_token(&self, service: &str, host: &str) -> Result<(Context, Vec<u8>), SecurityError> {
        let initiated = self.tickets.initiate(&format!("{service}@{host}"));
        initiated.map_err(|error| {
            let advice = match error.kind {
                GssErrorKind::ClockSkew => "remove the clock skew between this host and the KDC",
                GssErrorKind::KdcUnreachable => "check the KDC, and its address in krb5.conf",
                GssErrorKind::UnknownService if service == HTTP_SERVICE => {
                    "create that principal and add its key to the node's keytab, or use the host name that has one"
                }
                GssErrorKind::UnknownService => {
                    "check sasl.kerberos.service.name, and that the host name is the one in the broker's principal"
                }
                _ => &self.tickets.advice(),
            };
            let problem = format!("no Kerberos ticket for {service}/{host} ({error}); {advice}");
            SecurityError(printable(&problem))
        })
    }
}

/// Which token is awaited.
pub(crate) enum Initiating {
    Proof(Context, RenewOnDrop),
    Offer(Context),
    Outcome,
}

/// Marks the tickets for renewal if the exchange ends before the server's proof, because the ticket may be for a key
/// that is gone.
pub(crate) struct RenewOnDrop(Option<Arc<Tickets>>);

impl Drop for RenewOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(|it| it.note_refusal());
    }
}

impl Initiating {
    /// The next state and its token, or `None` when the log-in is complete. Blocks to read `krb5.conf`.
    pub fn step(self, response: &[u8]) -> Result<Option<(Self, Vec<u8>)>, SecurityError> {
        let invalid = |error: GssError| {
            SecurityError(printable(&format!(
                "the server's Kerberos token is invalid: {error}"
            )))
        };
        match self {
            Self::Proof(mut context, mut renew_on_drop) => {
                context.complete(response).map_err(invalid)?;
                renew_on_drop.0 = None;
                Ok(Some((Self::Offer(context), Vec::new())))
            }
            Self::Offer(mut context) => match context.unwrap(response).map_err(invalid)?[..] {
                [layers, _, _, _] if layers & NO_SECURITY_LAYER[0] != 0 => {
                    let choice = context.wrap(&NO_SECURITY_LAYER).map_err(invalid)?;
                    Ok(Some((Self::Outcome, choice)))
                }
                _ => Err(SecurityError(
                    "the server insists on a SASL security layer, which Kafka's protocol does not have".into(),
                )),
            },
            Self::Outcome => Ok(None),
        }
    }
}
