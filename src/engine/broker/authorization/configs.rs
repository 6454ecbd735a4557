//! Describing, altering and listing the settings of topics, groups and brokers.

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, alter_configs_response, incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;

use super::{AdminCall, AdminRule, CLUSTER_DENIED, check_repetition, message};
use crate::broker::admin::configs::{self, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::broker::context::RequestContext;
use crate::broker::errors::ResponseError;
use crate::broker::repeated;
use ringmain_security::acl::CLUSTER;
use ringmain_security::acl::Operation::{self, AlterConfigs, DescribeConfigs};
use ringmain_security::acl::ResourceType::{Cluster, Group, Topic};
use ringmain_security::audit::shorten;

/// Keeps each audit event short enough that no key is truncated.
const KEYS_PER_EVENT: usize = 16;

/// A resource's type and name.
type Resource = (i8, StrBytes);

/// Removes the denied resources from a request.
fn take_denied<T>(
    context: &RequestContext,
    operation: Operation,
    items: &mut Vec<T>,
    resource_of: impl Fn(&T) -> Resource,
) -> Vec<(Resource, ResponseError)> {
    let mut denied = Vec::new();
    items.retain(|item| {
        let (kind, name) = resource_of(item);
        let checked = match kind {
            TOPIC => context.require(operation, Topic, &name),
            GROUP => context.require(operation, Group, &name),
            BROKER | BROKER_LOGGER | CLIENT_METRICS => context.require(operation, Cluster, CLUSTER),
            // The handlers refuse other types.
            _ => Ok(()),
        };
        denied.extend(checked.err().map(|error| ((kind, name), error)));
        checked.is_ok()
    });
    denied
}

impl AdminRule for DescribeConfigsRequest {
    fn validate(&self) -> Result<(), String> {
        let resources = self.resources.iter();
        check_repetition(resources.map(|it| (it.resource_type, &it.resource_name)))
    }

    async fn serve(mut self, call: AdminCall<'_>) -> Self::Response {
        let denied = take_denied(call.context, DescribeConfigs, &mut self.resources, |it| {
            (it.resource_type, it.resource_name.clone())
        });
        let _turn = call.broker.describing.acquire(1).await;
        let mut response = configs::describe_configs(call.broker, self).await;
        for ((kind, name), error) in denied {
            response.results.push(
                DescribeConfigsResult::default()
                    .with_resource_type(kind)
                    .with_resource_name(name)
                    .with_error_code(error.code())
                    .with_error_message(message(error)),
            );
        }
        response
    }
}

/// The two APIs differ only in their types. The handlers return results in request order.
macro_rules! alter_rule {
    ($request:ty, $handler:path, $result:ty, $verb:literal) => {
        impl AdminRule for $request {
            async fn serve(mut self, call: AdminCall<'_>) -> Self::Response {
                let denied = take_denied(call.context, AlterConfigs, &mut self.resources, |it| {
                    (it.resource_type, it.resource_name.clone())
                });
                let changed = self.resources.iter().filter(|_| !self.validate_only);
                let keys: Vec<Vec<StrBytes>> = changed
                    .map(|it| it.configs.iter().map(|it| it.name.clone()).collect())
                    .collect();
                let mut response = $handler(call.broker, self).await;
                for (result, keys) in response.responses.iter().zip(keys) {
                    if result.error_code == 0 {
                        let (kind, name) = (result.resource_type, &result.resource_name);
                        audit(call.context, $verb, kind, name, &keys);
                    }
                }
                let repeated = repeated(denied.iter().map(|(resource, _)| resource.clone()));
                for (resource, error) in denied {
                    let (error, reason) = match repeated.contains(&resource) {
                        true => (
                            ResponseError::InvalidRequest,
                            Some(configs::NAMED_TWICE.into()),
                        ),
                        false => (error, message(error)),
                    };
                    response.responses.push(
                        <$result>::default()
                            .with_resource_type(resource.0)
                            .with_resource_name(resource.1)
                            .with_error_code(error.code())
                            .with_error_message(reason),
                    );
                }
                response
            }
        }
    };
}

alter_rule!(
    AlterConfigsRequest,
    configs::alter_configs,
    alter_configs_response::AlterConfigsResourceResponse,
    "replaced"
);
alter_rule!(
    IncrementalAlterConfigsRequest,
    configs::incremental_alter_configs,
    incremental_alter_configs_response::AlterConfigsResourceResponse,
    "altered"
);

/// Omits the values, because any of them may be a secret.
fn audit(context: &RequestContext, verb: &str, kind: i8, name: &str, keys: &[StrBytes]) {
    let resource = match kind {
        TOPIC => format!("topic {name}"),
        GROUP => format!("group {}", shorten(name)),
        CLIENT_METRICS => format!("client metrics subscription {}", shorten(name)),
        BROKER_LOGGER => format!("the loggers of broker {}", shorten(name)),
        _ if name.is_empty() => "all brokers".to_owned(),
        _ => format!("broker {}", shorten(name)),
    };
    let none = keys.is_empty().then_some(keys);
    for keys in keys.chunks(KEYS_PER_EVENT).chain(none) {
        let keys: Vec<String> = keys.iter().map(|key| shorten(key)).collect();
        let keys = keys.join(", ");
        context.audit_change(format_args!("{verb} the configs of {resource}: [{keys}]"));
    }
}

impl AdminRule for ListConfigResourcesRequest {
    async fn serve(self, call: AdminCall<'_>) -> Self::Response {
        if !call.context.authorize(DescribeConfigs, Cluster, CLUSTER) {
            return Self::Response::default().with_error_code(CLUSTER_DENIED.code());
        }
        configs::list_config_resources(call.broker, call.version(), self)
    }
}
