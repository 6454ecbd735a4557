//! Lists running reassignments with their progress.

use serde::Serialize;

use crate::console::{ApiError, Json, Need, Session};
use ringmain_client::Cluster;
use ringmain_client::reassignment_progress::{Outlook, assess};
use ringmain_client::survey::Survey;
use ringmain_cluster::planner::Goal;
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};
use ringmain_status::balancing::BalancingStatus;
use ringmain_status::problems::{Commands, Problem};

#[derive(Debug, Serialize)]
pub(super) struct Reassignments {
    items: Vec<Reassignment>,
    /// Its moves are in `items`.
    balancing: BalancingStatus,
    /// What blocks automatic moves.
    problems: Vec<Problem>,
}

#[derive(Debug, Serialize)]
struct Reassignment {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    adding: Vec<i32>,
    removing: Vec<i32>,
    copied_bytes: Option<u64>,
    total_bytes: Option<u64>,
    /// `None` for a user's reassignment.
    goal: Option<Goal>,
    #[serde(flatten)]
    outlook: Option<Outlook>,
}

pub(super) async fn list(session: Session) -> Result<Json<Reassignments>, ApiError> {
    session.require(Operation::Describe, ResourceType::Cluster, CLUSTER)?;
    let image = session.state().image();
    let mut balancing = BalancingStatus::of(&image, &session.state().rebalance_config());
    // Listing reassignments needs the quorum. Skip the request in the usual, empty case, so that the page works without
    // one.
    let has_any = image.reassignments().next().is_some();
    let mut items = match has_any {
        true => session.kafka(Need::Describe, running).await?,
        false => Vec::new(),
    };
    items.retain(|it| session.may(Operation::Describe, ResourceType::Topic, &it.topic));
    for item in &mut items {
        item.goal = balancing.goal_of(&item.topic, item.partition);
    }
    balancing.moves.clear();
    Ok(Json(Reassignments {
        items,
        problems: balancing.problems(&Commands::new(None)),
        balancing,
    }))
}

fn running(cluster: &mut Cluster) -> Result<Vec<Reassignment>, ApiError> {
    let running = cluster.home().reassignments()?;
    if running.is_empty() {
        return Ok(Vec::new());
    }
    let info = cluster.info()?;
    let dirs = Survey::new(cluster)?.dirs();
    let has_responded = |node: &i32| dirs.contains_key(node);
    let except = |all: &[i32], others: &[i32]| -> Vec<i32> {
        all.iter()
            .copied()
            .filter(|it| !others.contains(it))
            .collect()
    };
    let items = assess(&running, &info, &dirs).into_iter().map(|it| {
        let (adding, removing) = (except(&it.to, &it.from), except(&it.from, &it.to));
        Reassignment {
            copied_bytes: it.copied_bytes.filter(|_| adding.iter().all(has_responded)),
            total_bytes: it.from.iter().any(has_responded).then_some(it.copy_bytes),
            topic: it.topic,
            partition: it.partition,
            replicas: [it.to.as_slice(), &removing].concat(),
            adding,
            removing,
            goal: None,
            outlook: it.outlook,
        }
    });
    Ok(items.collect())
}
