//! DescribeConfigs for keys with a variable part, which are not in the settings table.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

use super::{BROKER, described_setting};
use crate::broker::admin::AdminAccess;
use crate::broker::errors::text;
use ringmain_config::alter::BrokerScope;
use ringmain_config::describe::describe_families;

/// Returns nothing unless the resource is this broker or the cluster default.
pub(super) fn describe(
    broker: &AdminAccess,
    resource: &DescribeConfigsResource,
    with_synonyms: bool,
    with_documentation: bool,
) -> Vec<DescribeConfigsResourceResult> {
    if resource.resource_type != BROKER {
        return Vec::new();
    }
    let Ok(scope) = BrokerScope::of_resource(&resource.resource_name, broker.node_id().0) else {
        return Vec::new();
    };
    let wanted = resource.configuration_keys.as_deref().unwrap_or_default();
    describe_families(&broker.config().settings, scope)
        .into_iter()
        .filter(|it| wanted.is_empty() || wanted.iter().any(|key| key.as_str() == it.key))
        .map(|it| {
            let mut result = described_setting(it.described, with_synonyms, with_documentation);
            for synonym in result.synonyms.iter_mut().take(it.prefixed_synonyms) {
                synonym.name = text(&it.key);
            }
            result.with_name(text(&it.key))
        })
        .collect()
}
