//! Subscriptions to client metrics (KIP-714).

use kafka_protocol::messages::{ApiKey, ListConfigResourcesRequest};

use super::configs::{ConfigChange, Resource};
use super::connection::Client;
use super::error::ClientError;
use super::responses::{read_structs, skip_throttle_time};
use ringmain_base::compact::SortCompact;
use ringmain_protocol::wire::WireError;

impl Client {
    /// Returns the subscriptions' names, sorted.
    pub fn client_subscriptions(&mut self) -> Result<Vec<String>, ClientError> {
        // Version 0 lists only client metrics resources.
        let version = self.version(ApiKey::ListConfigResources, 0, 0)?;
        let request = ListConfigResourcesRequest::default();
        let (code, mut names) =
            self.query(ApiKey::ListConfigResources, version, &request, read_names)?;
        ClientError::check("cannot list the subscriptions", code, None)?;
        names.sort_compact();
        Ok(names)
    }

    /// Applies all changes or none. A subscription exists while it has a config.
    pub fn alter_client_subscription(
        &mut self,
        name: &str,
        changes: &[ConfigChange],
    ) -> Result<(), ClientError> {
        let resource = Resource::ClientMetrics(name);
        self.alter_configs(resource, changes, &format!("cannot change {resource}"))
    }
}

fn read_names(body: &[u8], _version: i16) -> Result<(i16, Vec<String>), WireError> {
    let mut reader = skip_throttle_time(body, true)?;
    let code = reader.read_i16()?;
    let names = read_structs(&mut reader, |it| Ok(it.read_string(true)?.to_owned()))?;
    Ok((code, names))
}
