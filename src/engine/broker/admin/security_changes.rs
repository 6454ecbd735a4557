//! Shared by the handlers of ACLs, SCRAM credentials and quotas: authorization, and committing validated changes.

use kafka_protocol::protocol::StrBytes;

use super::AdminAccess;
use crate::broker::context::RequestContext;
use crate::broker::errors::{ResponseError, controller_code, text};
use ringmain_cluster::ControllerError;
use ringmain_io::executor::yield_if_needed;
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};
use ringmain_security::image::SecurityChange;

/// The error of a request or of one of its items. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Refusal {
    pub code: ResponseError,
    pub message: StrBytes,
}

impl Refusal {
    pub fn new(code: ResponseError, message: &str) -> Self {
        Self {
            code,
            message: text(message),
        }
    }

    pub(crate) fn invalid(message: &str) -> Self {
        Self::new(ResponseError::InvalidRequest, message)
    }
}

impl From<ControllerError> for Refusal {
    fn from(error: ControllerError) -> Self {
        Self::new(controller_code(&error), &error.message)
    }
}

/// Returns `error_code` and `error_message`.
pub(crate) fn error_fields(result: Result<(), Refusal>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(()) => (0, None),
        Err(refusal) => (refusal.code.code(), Some(refusal.message)),
    }
}

pub(crate) fn authorize_cluster(
    context: &RequestContext,
    operation: Operation,
) -> Result<(), Refusal> {
    if context.authorize(operation, ResourceType::Cluster, CLUSTER) {
        return Ok(());
    }
    Err(Refusal::new(
        ResponseError::ClusterAuthorizationFailed,
        "Cluster authorization failed.",
    ))
}

/// Commits the valid changes in one batch and audits them. One result for each item, in order.
pub(crate) async fn commit(
    broker: &AdminAccess,
    context: &RequestContext,
    items: Vec<Result<SecurityChange, Refusal>>,
    validate_only: bool,
) -> Vec<Result<(), Refusal>> {
    let changes: Vec<_> = items.iter().flatten().cloned().collect();
    let outcome = if changes.is_empty() {
        Ok(Default::default())
    } else {
        broker
            .control
            .alter_security(changes, validate_only)
            .await
            .map_err(Refusal::from)
    };
    let mut results = Vec::with_capacity(items.len());
    let mut positions = 0_usize..;
    for item in items {
        yield_if_needed().await;
        results.push(item.and_then(|change| {
            let refusals = outcome.as_ref().map_err(Refusal::clone)?;
            if let Some(error) = positions.next().and_then(|it| refusals.get(&it)) {
                return Err(error.clone().into());
            }
            if !validate_only {
                context.audit_change(format_args!("{change}"));
            }
            Ok(())
        }));
    }
    results
}
