//! Chooses the listener whose certificates and users the registry uses, and authenticates callers.

use std::sync::Arc;

use axum::http::request::Parts;

use crate::admin::login::{Credentials, log_in};
use crate::admin::{Negotiation, Peer, is_local};
use ringmain_config::BrokerConfig;
use ringmain_config::schema_registry::SECURITY_LISTENER;
use ringmain_registry::RegistryError;
use ringmain_registry::api::VIA;
use ringmain_registry::service::Caller;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;

pub(super) struct Access {
    pub listener: Arc<ListenerSecurity>,
    /// Whether the operator has configured the listener explicitly.
    is_named: bool,
    pub state: AdminState,
    security: Arc<NodeSecurity>,
}

impl Access {
    /// Unless a listener is configured, chooses the strictest one, and prefers client listeners to the inter-broker
    /// listener.
    pub fn new(config: &BrokerConfig, state: AdminState, security: Arc<NodeSecurity>) -> Self {
        let listeners = (0..config.client_listeners.len()).map(|it| security.listener(it));
        let name = config.schema_registry.security_listener.clone();
        let rank = |it: &Arc<ListenerSecurity>| {
            let is_named = name
                .as_ref()
                .is_some_and(|name| it.name().eq_ignore_ascii_case(name));
            let is_for_clients = !std::ptr::eq(&**it, security.inter_broker());
            (
                is_named,
                it.authenticates(),
                is_for_clients,
                it.protocol().has_tls(),
                !it.has_only_kerberos(),
            )
        };
        Self {
            // Reversed, so that the first of equally ranked listeners wins.
            listener: listeners
                .rev()
                .max_by_key(rank)
                .unwrap_or_else(|| security.listener(0)),
            is_named: name.is_some(),
            state,
            security,
        }
    }

    pub async fn caller(&self, peer: &Peer, head: &Parts) -> Result<Caller, RegistryError> {
        let (headers, negotiation) = (&head.headers, Negotiation::of(head));
        let has_rules = self.listener.authenticates() || self.security.authorizer().is_some();
        if has_rules && !self.security.is_current() {
            let message = "The node does not have the current users and ACLs yet; try again";
            return Err(RegistryError::new(503, message));
        }
        let (address, protocol) = (peer.address.ip().to_canonical(), self.listener.protocol());
        let mut principal = peer.principal.to_string();
        if protocol.has_sasl() {
            if !(protocol.has_tls() || self.is_named || is_local(address, headers)) {
                return Err(RegistryError::new(
                    403,
                    format!(
                        "The registry needs a log-in, and by default takes no password over plain HTTP from another host; set `{SECURITY_LISTENER}` to a listener with TLS, or to one without to accept that"
                    ),
                ));
            }
            let refused = |message| RegistryError::new(401, message);
            let credentials = Credentials::of_headers(headers);
            let credentials = credentials.ok_or_else(|| {
                refused("Log in with a user's password (Basic), an OAuth token (Bearer) or a Kerberos ticket (Negotiate)")
            })?;
            let login = log_in(
                &self.state,
                &self.listener,
                VIA,
                address,
                credentials,
                &negotiation,
            )
            .await;
            principal = login
                .ok_or_else(|| refused("The user name, the password or the token is wrong"))?
                .principal;
        }
        Ok(Caller { principal, address })
    }
}
