//! What a listener starts with if its dynamic settings cannot be loaded, as when a file that they name is gone. The
//! node must start, because only a running node can learn that the settings were deleted, or accept a request to delete
//! them.
//!
//! | Unusable | The listener |
//! |---|---|
//! | Key store | Shows the certificate of the node's file |
//! | Trust store, other TLS settings, SASL | Admits nobody, since the node's file may admit clients that these exclude |
//!
//! The controller listener takes the file's trust store and SASL settings instead, because the metadata arrives through it.

use std::sync::Arc;

use ringmain_base::log::error;

use super::{CONTROLLER_MECHANISM, ListenerSecurity, Loaded};
use crate::SecurityError;
use crate::sasl::SaslServer;
use ringmain_config::BrokerSettings;
use ringmain_config::security::SecuritySettings;

/// Parts of the names of settings.
const KEY_STORE: &[&str] = &["ssl.keystore.", "ssl.key.password"];
const TRUST_STORE: &[&str] = &["ssl.truststore."];
const BOTH_STORES: &[&str] = &["ssl.keystore.", "ssl.key.password", "ssl.truststore."];
const ALL_TLS: &[&str] = &["ssl."];
const ALL_SASL: &[&str] = &["sasl."];

const USES_FILE: &str = "uses the node's configuration file in their place";
const IS_CLOSED: &str = "admits nobody";

impl ListenerSecurity {
    /// Why the dynamic settings that determine trust are not in effect.
    pub(crate) fn trust_problem(&self) -> Option<SecurityError> {
        let loaded = self.current();
        (loaded.tls_problem.clone()).or_else(|| loaded.sasl_problem.clone())
    }

    /// Omits as few dynamic settings as possible. Returns `problem` if that does not help. Blocks.
    pub(super) fn fall_back_tls(&self, problem: SecurityError) -> Result<(), SecurityError> {
        let current = self.current();
        // The controller listener never omits all TLS settings, because that could drop `ssl.client.auth`.
        let attempts = [KEY_STORE, TRUST_STORE, BOTH_STORES].into_iter();
        let mut attempts = attempts.chain((!self.is_for_quorum()).then_some(ALL_TLS));
        let found = attempts.find_map(|parts| {
            let loaded = self.with_new_tls(&self.without(&current, parts)?).ok()??;
            Some((parts, loaded.tls?, loaded.peer_tls))
        });
        let Some((parts, tls, peer_tls)) = found else {
            return Err(problem);
        };
        let trusts_other_clients =
            parts == ALL_TLS || (parts != KEY_STORE && tls.asks_for_certificate());
        let trusts_other_nodes = parts != KEY_STORE && peer_tls.is_some();
        let is_closed = trusts_other_clients && !self.is_for_quorum();
        let tls_problem = (trusts_other_clients || trusts_other_nodes).then(|| problem.clone());
        if current.tls.is_none() || tls_problem != current.tls_problem {
            self.log_fallback(&problem, is_closed);
        }
        self.replace(Loaded {
            tls: Some(if is_closed {
                Arc::new(tls.closed())
            } else {
                tls
            }),
            peer_tls,
            tls_problem,
            // The fingerprint stays unset, so that each reload retries the effective settings.
            ..Loaded::clone(&current)
        });
        Ok(())
    }

    /// Returns `problem` if the file's SASL settings cannot be loaded either. Blocks.
    pub(super) fn fall_back_sasl(&self, problem: SecurityError) -> Result<(), SecurityError> {
        let current = self.current();
        let from_file = self.without(&current, ALL_SASL);
        let Some(loaded) = from_file.and_then(|it| self.with_new_sasl(&it).ok()?) else {
            return Err(problem);
        };
        self.log_fallback(&problem, !self.is_for_quorum());
        let closed = || Arc::new(SaslServer::closed(Arc::clone(&self.credentials)));
        self.replace(Loaded {
            sasl: (loaded.sasl).map(|it| if self.is_for_quorum() { it } else { closed() }),
            peer_sasl: loaded.peer_sasl,
            sasl_problem: Some(problem),
            ..Loaded::clone(&current)
        });
        Ok(())
    }

    fn is_for_quorum(&self) -> bool {
        self.peer_mechanism_key == Some(CONTROLLER_MECHANISM)
    }

    /// `loaded` without the dynamic settings whose names have one of the `parts`. `None` if there are none.
    fn without(&self, loaded: &Loaded, parts: &[&str]) -> Option<Loaded> {
        let mut layers = BrokerSettings::clone(&loaded.layers);
        // TLS and SASL cannot be set as defaults for all brokers.
        (layers.dynamic_broker_entries).retain(|key, _| !parts.iter().any(|it| key.contains(it)));
        (layers != *loaded.layers).then(|| Loaded {
            settings: Arc::new(SecuritySettings::of_listener(&layers, &self.name)),
            ..loaded.clone()
        })
    }

    fn log_fallback(&self, problem: &SecurityError, is_closed: bool) {
        let effect = if is_closed { IS_CLOSED } else { USES_FILE };
        error!(
            listener = self.name,
            "dynamic settings cannot be used, so this listener {effect}: {problem}; put back what they name, or delete \
             them with `ringmain config unset`"
        );
    }
}
