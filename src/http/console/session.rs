//! What a handler can do on behalf of its caller.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::access::{Admission, Visitor};
use super::registry::{self, RegistryTimeout};
use super::{ApiError, Console};
use ringmain_base::NodeId;
use ringmain_client::Cluster;
use ringmain_engine::net::console_link::User;
use ringmain_io::tasks::{AnyOutput, spawn_blocking};
use ringmain_registry::client::RegistryClient;
use ringmain_security::acl::lockout::Administrator;
use ringmain_security::acl::{AclSet, Caller, Operation, ResourceType};
use ringmain_security::{ANONYMOUS, audit};
use ringmain_status::http_memory::{Lease, Use};
use ringmain_status::{AdminState, stats};

const VIA: &str = "console";
pub(super) const CALLS_MAX: usize = 16;
const RECORD_CALLS_MAX: usize = 12;
/// The memory for one fetch, and for one page with its JSON.
const RECORD_CALL_BYTES: usize = 16 << 20;
const QUEUE_TIME_MAX: Duration = Duration::from_secs(2);

/// Each call takes a thread, and connections to the nodes.
static CALLS: Semaphore = Semaphore::const_new(CALLS_MAX);

/// Calls that tail a topic block while they wait for records, and must leave permits for other calls.
static RECORD_CALLS: Semaphore = Semaphore::const_new(RECORD_CALLS_MAX);

/// The access that a call requires.
pub(crate) enum Need {
    Describe,
    Records,
    /// Holds the description for the audit log, such as `delete topic orders`.
    Change(String),
}

/// A caller that may at least describe. The extractor rejects all other callers.
#[derive(Clone)]
pub(crate) struct Session {
    console: Console,
    user: User,
    /// Why the caller may not read records or make changes.
    restriction: Option<ApiError>,
    /// The ACLs as of the start of the request.
    acls: Arc<AclSet>,
}

impl FromRequestParts<Console> for Session {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, ApiError> {
        let visitor = Visitor::from_request_parts(parts, console).await?;
        let principal = visitor.principal(console, &parts.headers).await?;
        let restriction = match visitor.restriction(principal.is_some()) {
            Some(error) if !matches!(visitor.admission, Admission::DescribeOnly(_)) => {
                return Err(error);
            }
            restriction => restriction,
        };
        Ok(Self {
            console: console.clone(),
            user: User {
                principal: principal.as_deref().unwrap_or(ANONYMOUS).to_owned(),
                address: visitor.address,
            },
            restriction,
            acls: console.security.image().acls,
        })
    }
}

type Call = Box<dyn FnOnce(&mut Cluster) -> Result<AnyOutput, ApiError> + Send>;
type Work = Box<dyn FnOnce(&Session, Need) -> Result<AnyOutput, ApiError> + Send>;

impl Session {
    /// Runs blocking client code with the caller's principal. A successful change is logged, even if the caller has
    /// disconnected.
    pub async fn kafka<T: Send + 'static>(
        &self,
        need: Need,
        call: impl FnOnce(&mut Cluster) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let call: Call = Box::new(move |cluster| Ok(Box::new(call(cluster)?)));
        let output = self.kafka_boxed(need, call).await?;
        Ok(*output.downcast().expect("the output of this call"))
    }

    async fn kafka_boxed(&self, need: Need, call: Call) -> Result<AnyOutput, ApiError> {
        let work: Work = Box::new(move |this, need| {
            let nodes = &this.console.nodes;
            let Need::Change(what) = need else {
                return nodes.read_as(&this.user, call);
            };
            let result = nodes.change_as(&this.user, call)?;
            this.log_change(&what);
            Ok(result)
        });
        self.run(need, work).await
    }

    /// Like [`Self::kafka`] for a change, but blocks the calling thread. Checks no access and logs nothing.
    pub fn kafka_here<T>(
        &self,
        call: impl FnOnce(&mut Cluster) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        self.console.nodes.change_as(&self.user, call)
    }

    /// Like [`Self::kafka`], but calls the schema registry.
    pub async fn registry<T: Send + 'static>(
        &self,
        need: Need,
        call: impl FnOnce(&RegistryClient) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let client = self.registry_client(RegistryTimeout::Long)?;
        let work: Work = Box::new(move |this, need| {
            let output = call(&client)?;
            if let (Need::Change(what), Some(registry)) = (need, &this.console.registry)
                && registry.is_external()
            {
                this.log_change(&what);
            }
            Ok(Box::new(output))
        });
        let output = self.run(need, work).await?;
        Ok(*output.downcast().expect("the output of this call"))
    }

    /// For reads within a call of [`Self::kafka`].
    pub fn registry_client(
        &self,
        registry_timeout: RegistryTimeout,
    ) -> Result<RegistryClient, ApiError> {
        let registry = self
            .console
            .registry
            .as_ref()
            .ok_or_else(registry::absent)?;
        Ok(registry.client(self, registry_timeout))
    }

    async fn run(&self, need: Need, work: Work) -> Result<AnyOutput, ApiError> {
        if let (Some(error), Need::Records | Need::Change(_)) = (&self.restriction, &need) {
            return Err(error.clone());
        }
        if !self.state().is_serving() {
            let message = "this node is starting or stopping; /readyz says what it waits for";
            return Err(ApiError::unavailable(message));
        }
        let lease = match need {
            Need::Records => Some(self.admit_scan().await?),
            _ => None,
        };
        let permits = async {
            let for_records = match need {
                Need::Records => Some(RECORD_CALLS.acquire().await),
                _ => None,
            };
            (for_records, CALLS.acquire().await)
        };
        let Ok(permits) = timeout(QUEUE_TIME_MAX, permits).await else {
            let message = format!(
                "the console runs at most {CALLS_MAX} requests at once, {RECORD_CALLS_MAX} of them for records; try again"
            );
            return Err(ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "busy",
                message,
            ));
        };
        let this = self.clone();
        let called = spawn_blocking(move || {
            let _held = (permits, lease);
            work(&this, need)
        });
        called.await.unwrap_or_else(|_| {
            let message = "the request has failed; the node's log says why";
            Err(ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "internal",
                message,
            ))
        })
    }

    /// Waits for the base memory reservation of a call that reads records.
    pub async fn admit_scan(&self) -> Result<Lease, ApiError> {
        let memory = self.state().http_memory();
        Ok(memory.admit(Use::Records, RECORD_CALL_BYTES).await?)
    }

    /// Returns an empty lease, for memory that a call needs beyond its base reservation.
    pub fn memory(&self) -> Lease {
        self.state().http_memory().lease(Use::Work)
    }

    /// Checks that the caller may make changes. For changes that this node makes itself, without a Kafka request.
    pub fn require_changes(&self) -> Result<(), ApiError> {
        self.restriction.clone().map_or(Ok(()), Err)
    }

    pub fn log_change(&self, what: &str) {
        audit::changed(self.caller(), VIA, format_args!("{what}"));
    }

    /// The response of every registered node, by id. ACLs are not applied: filter with [`Self::may`].
    pub async fn query_nodes(
        &self,
        query: stats::Query,
    ) -> Vec<(NodeId, Result<stats::QueryResponse, String>)> {
        self.console.nodes.query_all(query).await
    }

    /// Checks the ACLs without writing to the audit log.
    pub fn may(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let authorizer = self.console.security.authorizer();
        authorizer.is_none_or(|it| it.allows(&self.acls, self.caller(), operation, resource, name))
    }

    /// Whether no resource of the type is denied.
    pub fn may_all(&self, operation: Operation, resource: ResourceType) -> bool {
        let authorizer = self.console.security.authorizer();
        authorizer.is_none_or(|it| it.allows_all(&self.acls, self.caller(), operation, resource))
    }

    /// The ACLs as of the start of the request.
    pub fn acls(&self) -> &AclSet {
        &self.acls
    }

    /// The caller, for the decision whether a change locks it out.
    pub fn administrator(&self) -> Administrator {
        Administrator {
            principal: Some(self.user.principal.clone()),
            address: self.user.address,
            authorizer: self.console.security.authorizer().cloned(),
            acls: self.acls().clone(),
        }
    }

    /// Returns the caller if it may not describe all topics, so that totals over topics must be filtered.
    pub fn restricted_viewer(&self) -> Option<User> {
        let sees_all = self.may_all(Operation::Describe, ResourceType::Topic);
        (!sees_all).then(|| self.user.clone())
    }

    /// A denial goes to the audit log.
    pub fn require(
        &self,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> Result<(), ApiError> {
        if self.may(operation, resource, name) {
            return Ok(());
        }
        audit::denied(self.caller(), VIA, operation, resource, name);
        Err(ApiError::forbidden(format!(
            "{} needs the permission {} on the {}; see `ringmain acl`",
            self.user.principal,
            operation.name(),
            resource.name().to_lowercase()
        )))
    }

    pub fn state(&self) -> &AdminState {
        &self.console.state
    }

    pub fn user(&self) -> &User {
        &self.user
    }

    fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.user.principal,
            address: self.user.address,
        }
    }
}
