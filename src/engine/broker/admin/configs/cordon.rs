//! `ringmain.cordoned` of other brokers. Unlike other per-broker settings, any broker can describe and alter it,
//! because the target broker may be down.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

use super::{BROKER, RequestedChange, alter_broker, refused};
use crate::broker::admin::AdminAccess;
use ringmain_base::NodeId;
use ringmain_cluster::ConfigResource;
use ringmain_cluster::controller::{ConfigChange, ConfigEdit};
use ringmain_config::Entries;
use ringmain_config::alter::BrokerScope;
use ringmain_config::cluster::CORDONED;
use ringmain_config::describe::{DescribedSetting, describe_broker};

/// Returns `None` unless the request is for only this setting of a registered broker.
pub(super) fn describe(
    broker: &AdminAccess,
    resource: &DescribeConfigsResource,
) -> Option<Vec<DescribedSetting>> {
    let is_cordon =
        matches!(resource.configuration_keys.as_deref(), Some([key]) if key.as_str() == CORDONED);
    if resource.resource_type != BROKER || !is_cordon {
        return None;
    }
    let image = broker.image();
    let node = image
        .broker(NodeId(resource.resource_name.parse().ok()?))?
        .id;
    let mut settings = broker.config().settings.clone();
    settings
        .dynamic_broker_entries
        .clone_from(image.broker_overrides(node));
    Some(describe_broker(&settings, Some(&[CORDONED.to_owned()])))
}

/// Returns `None` unless the request changes only this setting of one broker.
pub(super) fn alter(
    broker: &AdminAccess,
    name: &str,
    requested_change: &RequestedChange,
) -> Option<ConfigChange> {
    if !matches!(requested_change, RequestedChange::Change(changes) if matches!(&changes[..], [it] if it.name == CORDONED))
    {
        return None;
    }
    let resource = ConfigResource::Broker(NodeId(name.parse().ok()?));
    let altered = alter_broker(
        &broker.config(),
        BrokerScope::ThisBroker,
        &Entries::new(),
        requested_change,
    );
    let edit = ConfigEdit::from_fn(move |present| {
        let mut entries = present.clone();
        entries.remove(CORDONED);
        entries.extend(altered.clone().map_err(refused)?.entries);
        Ok(entries)
    });
    Some(ConfigChange { resource, edit })
}
