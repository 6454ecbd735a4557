//! Forgets a failed disk of the node that serves the request.

use axum::http::StatusCode;

use crate::console::{ApiError, Json, Session};
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};
use ringmain_status::forget::{ForgetError, ForgetPlan, ForgetRequest};

pub(super) async fn forget(
    session: Session,
    Json(request): Json<ForgetRequest>,
) -> Result<Json<ForgetPlan>, ApiError> {
    session.require_changes()?;
    session.require(Operation::Alter, ResourceType::Cluster, CLUSTER)?;
    let (is_change, forced) = (
        !request.dry_run,
        if request.force { " by force" } else { "" },
    );
    // Runs as a task, so that the change is logged even if the caller disconnects.
    let forgetting = tokio::spawn(async move {
        let plan = session.state().forget_disk(request).await?;
        if is_change {
            session.log_change(&format!("forget the disk {}{forced}", plan.id));
        }
        Ok(plan)
    });
    match forgetting.await.map_err(ApiError::unavailable)? {
        Ok(plan) => Ok(Json(plan)),
        Err(ForgetError::Unknown(message)) => Err(ApiError::not_found(message)),
        Err(ForgetError::Refused(message)) => {
            Err(ApiError::new(StatusCode::CONFLICT, "refused", message))
        }
        Err(ForgetError::Unavailable(message)) => Err(ApiError::unavailable(message)),
    }
}
