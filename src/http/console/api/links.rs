//! Lists the cluster links with their progress.

use serde::Serialize;

use crate::console::{ApiError, Json, Need, Session};
use ringmain_client::Cluster;
use ringmain_links::api::{LinkStatus, status};
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};

#[derive(Debug, Default, Serialize)]
pub(super) struct Links {
    items: Vec<LinkStatus>,
}

pub(super) async fn list(session: Session) -> Result<Json<Links>, ApiError> {
    if !session.may(Operation::Alter, ResourceType::Cluster, CLUSTER) {
        session.require(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER)?;
    }
    if session.state().image().links().iter().len() == 0 {
        return Ok(Json(Links::default()));
    }
    Ok(Json(session.kafka(Need::Describe, all).await?))
}

fn all(cluster: &mut Cluster) -> Result<Links, ApiError> {
    let (items, _) = status(cluster, None)?;
    Ok(Links { items })
}
