//! Shared by the handlers of ACLs, SCRAM credentials and quotas: authorization, and committing validated changes.

use super::AdminAccess;
use crate::broker::context::RequestContext;
use crate::broker::errors::{Refusal, ResponseError};
use ringmain_io::executor::yield_if_needed;
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};
use ringmain_security::image::SecurityChange;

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
