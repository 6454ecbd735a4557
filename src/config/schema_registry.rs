//! The settings of the schema registry.

use super::broker::BrokerConfig;
use super::endpoint::Endpoint;
use super::error::Problem;
use super::layers::{BrokerSettings, Reader};
use super::{cluster, listeners};

pub const LISTEN: &str = "ringmain.schema.registry.listen";
pub const SECURITY_LISTENER: &str = "ringmain.schema.registry.security.listener";

impl BrokerConfig {
    /// Where the registry listens. `None` if this node runs none, which a dedicated controller never does.
    #[doc(hidden)]
    pub fn schema_registry(&self) -> Option<Endpoint> {
        let endpoint = endpoint(&self.settings).ok().flatten();
        endpoint.filter(|_| self.has_broker_role())
    }

    /// The name of the listener whose security the registry has, if one is set.
    #[doc(hidden)]
    pub fn schema_registry_listener(&self) -> Option<String> {
        text(&self.settings, SECURITY_LISTENER)
    }
}

pub(super) fn check(settings: &BrokerSettings) -> Result<(), Problem> {
    endpoint(settings)?;
    match text(settings, SECURITY_LISTENER) {
        // A dedicated controller may share its file with brokers, whose listeners it lacks.
        Some(name) if cluster::has_broker_role(settings) => {
            listeners::client_listener_index(settings, SECURITY_LISTENER, &name).map(drop)
        }
        _ => Ok(()),
    }
}

fn endpoint(settings: &BrokerSettings) -> Result<Option<Endpoint>, Problem> {
    let parsed = text(settings, LISTEN).map(|text| text.parse());
    parsed.transpose().map_err(|problem| Problem::Endpoint {
        key: LISTEN.to_owned(),
        problem,
    })
}

fn text(settings: &BrokerSettings, key: &str) -> Option<String> {
    let text = Reader(|name: &str| settings.value(name)).text(key);
    text.filter(|it| !it.is_empty())
}
