//! The node's implementation of the services that the registry needs.

use std::net::Ipv4Addr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::nodes::Nodes;
use ringmain_base::NodeId;
use ringmain_base::memory::Reservation;
use ringmain_base::sync::lock;
use ringmain_client::Client;
use ringmain_cluster::controller::schemas;
use ringmain_cluster::{ControlHandle, ControllerError, ControllerErrorKind};
use ringmain_config::memory::HttpBudgets;
use ringmain_config::{BrokerConfig, TopicConfig};
use ringmain_engine::net::console_link::User;
use ringmain_engine::shard::ShardsHandle;
use ringmain_engine::shard::registry_link::{AppendIfError, RegistryLink};
use ringmain_registry::TOPIC;
use ringmain_registry::api::{Rights, Unrestricted, VIA};
use ringmain_registry::service::{AppendError, Caller, ForwardError, RegistryHost, Topic};
use ringmain_security::acl::{self, AclSet, Authorizer, Operation, ResourceType};
use ringmain_security::node::NodeSecurity;
use ringmain_security::{REGISTRY_PRINCIPAL, audit};
use ringmain_status::AdminState;
use ringmain_status::http_memory::Use;

const BARRIER_TIME_MAX: Duration = Duration::from_secs(2);
const CREATION_TIME_MAX: Duration = Duration::from_secs(10);
const NOT_SERVING: &str = "this node is starting or stopping";

pub(super) struct NodeHost {
    pub config: Arc<BrokerConfig>,
    pub state: AdminState,
    pub security: Arc<NodeSecurity>,
    pub nodes: Arc<Nodes>,
    pub control: ControlHandle,
    pub shards: Arc<OnceLock<ShardsHandle>>,
    pub link: Arc<RegistryLink>,
    pub runtime: Handle,
}

impl NodeHost {
    fn call_controller<T>(
        &self,
        time_max: Duration,
        call: impl Future<Output = Result<T, ControllerError>>,
    ) -> Result<T, String> {
        self.check_serving()?;
        let answer = self
            .runtime
            .block_on(async { timeout(time_max, call).await });
        let answer = answer.map_err(|_| "the controller does not respond")?;
        answer.map_err(|it| it.to_string())
    }

    fn check_serving(&self) -> Result<(), String> {
        self.state
            .is_serving()
            .then_some(())
            .ok_or_else(|| NOT_SERVING.to_owned())
    }
}

impl RegistryHost for NodeHost {
    fn node_id(&self) -> NodeId {
        self.config.node_id
    }

    fn topic(&self) -> Option<Topic> {
        let image = self.state.image();
        let topic = image.topic(TOPIC)?;
        let partition = topic.partitions.first()?;
        let inherits = !topic.overrides.contains_key("cleanup.policy");
        let in_force = inherits.then(|| self.state.config()).flatten();
        let defaults = &in_force.as_ref().unwrap_or(&self.config).topic_defaults;
        let policy = TopicConfig::from_overrides(defaults, &topic.overrides).cleanup_policy;
        Some(Topic {
            id: topic.id,
            leader: Some(partition.leader).filter(|it| it.0 >= 0),
            leader_epoch: partition.leader_epoch.0,
            partitions: topic.partitions.len(),
            is_only_compacted: policy.compact && !policy.delete,
            used_ids: schemas::used_ids(&topic.overrides),
            link: image
                .links()
                .unpromoted(topic.id)
                .map(|it| it.link.clone().unwrap_or_default()),
        })
    }

    fn await_current_metadata(&self) -> Result<(), String> {
        self.call_controller(BARRIER_TIME_MAX, self.control.await_current_image())
    }

    fn create_topic(&self) -> Result<(), String> {
        let topic = schemas::new_topic(&self.state.image(), 0);
        let created = self.control.create_topics(vec![topic], false);
        let mut results = self.call_controller(CREATION_TIME_MAX, created)?;
        let error = results.pop().and_then(|it| it.result.err());
        match error.filter(|it| it.kind != ControllerErrorKind::TopicAlreadyExists) {
            Some(error) => Err(format!("cannot create `{TOPIC}`: {error}")),
            None => Ok(()),
        }
    }

    fn count_used_ids(&self, count: i64) -> Result<(), String> {
        let counted = (self.control).alter_configs(vec![schemas::count_used_ids(count)], false);
        let mut results = self.call_controller(BARRIER_TIME_MAX, counted)?.into_iter();
        results.try_for_each(|it| it.result.map_err(|error| error.message))
    }

    fn budgets(&self) -> HttpBudgets {
        self.state.http_memory().budgets
    }

    fn memory(&self) -> Box<dyn Reservation> {
        Box::new(self.state.http_memory().lease(Use::Work))
    }

    fn connect(&self, node: NodeId) -> Result<Client, String> {
        self.check_serving()?;
        let user = User {
            principal: REGISTRY_PRINCIPAL.to_owned(),
            address: Ipv4Addr::LOCALHOST.into(),
        };
        self.nodes
            .client_of(node, &user, "ringmain-schema-registry")
    }

    fn append(
        &self,
        topic: &Topic,
        log_end: i64,
        batch: Bytes,
        time_max: Duration,
    ) -> Result<(), AppendError> {
        let shards = self
            .shards
            .get()
            .ok_or_else(|| AppendError::Refused(NOT_SERVING.to_owned()))?;
        let appended = shards.append_if(topic.id, 0, topic.leader_epoch, log_end, batch, time_max);
        self.runtime
            .block_on(appended)
            .map_err(|error| match error {
                AppendIfError::Conflict => AppendError::Conflict,
                AppendIfError::Refused(reason) => AppendError::Refused(reason),
                AppendIfError::TooLarge => AppendError::TooLarge,
                AppendIfError::Unknown(reason) => AppendError::Unknown(reason),
            })
    }

    fn forward(&self, node: NodeId, request: &str) -> Result<String, ForwardError> {
        self.nodes.forward(node, request)
    }

    fn rights<'a>(&'a self, caller: &'a Caller) -> Box<dyn Rights + 'a> {
        let Some(authorizer) = self.security.authorizer() else {
            return Box::new(Unrestricted);
        };
        Box::new(AclRights {
            authorizer,
            acls: self.security.image().acls,
            caller: acl::Caller {
                principal: &caller.principal,
                address: caller.address,
            },
        })
    }

    fn note_deletion(&self) {
        self.link.deletions.fetch_add(1, Ordering::SeqCst);
    }

    fn last_writer(&self) -> Option<String> {
        let writer = lock(&self.link.last_writer).clone()?;
        let [client, principal] =
            [&writer.client_id, &writer.principal].map(|it| audit::shorten(it));
        Some(format!(
            "client `{client}` of {principal} at {}",
            writer.address
        ))
    }
}

struct AclRights<'a> {
    authorizer: &'a Authorizer,
    acls: Arc<AclSet>,
    caller: acl::Caller<'a>,
}

impl Rights for AclRights<'_> {
    fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        self.authorizer
            .allows(&self.acls, self.caller, operation, resource, name)
    }

    fn denied(&self, operation: Operation, resource: ResourceType, name: &str) {
        audit::denied(self.caller, VIA, operation, resource, name);
    }
}
