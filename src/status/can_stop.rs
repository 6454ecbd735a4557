//! Whether each node can be stopped now without losing the quorum, a leader or `min.insync.replicas`.
//!
//! This node's image may be stale, and even a current image shows a hung node as in sync until it is fenced. So every
//! check probes the nodes, and then confirms the image through the quorum. A check changes nothing; [`reserve`] also
//! takes the cluster's [permit to stop](ringmain_cluster::controller::stop_permit), so that nodes that ask concurrently
//! stop one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::cluster::QuorumSummary;
use super::state::AdminState;
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;
use ringmain_base::log::info;
use ringmain_base::text::{counted, listed};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::controller::stop_permit::{PermitRequest, StopPermit};
use ringmain_config::Endpoint;
use ringmain_engine::net::dialing::first_success;
use ringmain_engine::net::duplex;
use ringmain_engine::net::peer_login::PeerLoginError;
use ringmain_observability::audience::Names;
use ringmain_security::node::NodeSecurity;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(50);
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
/// The most partitions that a reason names.
const EXAMPLES_MAX: usize = 3;
/// How long a permit may keep the other nodes from stopping.
pub const PERMIT_SECONDS: RangeInclusive<u32> = 1..=3600;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reservation {
    pub node: i32,
    /// Within [`PERMIT_SECONDS`].
    pub seconds: u32,
    /// If true, only the quorum and the permit are checked.
    #[serde(default)]
    pub ignore_partitions: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StopCheck {
    pub node: i32,
    pub can_stop: bool,
    pub reasons: Vec<String>,
}

impl StopCheck {
    fn new(node: NodeId, reasons: Vec<String>) -> Self {
        Self {
            node: node.0,
            can_stop: reasons.is_empty(),
            reasons,
        }
    }
}

/// One result for each registered node. Its reasons name only `topics`.
pub async fn check(state: &AdminState, topics: &Names) -> Vec<StopCheck> {
    match survey(state).await {
        Ok(survey) => evaluate(&survey, partition_risks(&survey), topics),
        Err(reason) => {
            let refuse = |node| StopCheck::new(node, vec![reason.clone()]);
            state.image().nodes().map(refuse).collect()
        }
    }
}

/// Checks one node, and gives it the permit if it can stop. `None` if it is not registered.
pub async fn reserve(
    state: &AdminState,
    reservation: &Reservation,
    topics: &Names,
) -> Option<StopCheck> {
    let node = NodeId(reservation.node);
    state.image().nodes().find(|it| *it == node)?;
    let survey = match survey(state).await {
        Ok(survey) => survey,
        Err(reason) => return Some(StopCheck::new(node, vec![reason])),
    };
    let risks = match reservation.ignore_partitions {
        true => Risks::new(),
        false => partition_risks(&survey),
    };
    let check = (evaluate(&survey, risks, topics).into_iter()).find(|it| it.node == node.0)?;
    if !check.can_stop {
        return Some(check);
    }
    let seconds = reservation.seconds;
    let request = PermitRequest::new(&survey.image, node, seconds)?;
    if let Err(error) = state.control()?.take_stop_permit(request).await {
        return Some(StopCheck::new(node, vec![error.message]));
    }
    info!(%node, seconds, "a node has the permit to stop");
    Some(check)
}

/// A snapshot of the cluster's state.
struct Survey {
    image: Arc<MetadataImage>,
    quorum: QuorumSummary,
    responsive: BTreeSet<NodeId>,
    /// The node that has the permit to stop.
    permitted: Option<NodeId>,
}

impl Survey {
    fn is_up(&self, node: NodeId) -> bool {
        self.responsive.contains(&node) && self.image.is_in_service(node)
    }
}

/// The error is the reason why no node can stop.
async fn survey(state: &AdminState) -> Result<Survey, String> {
    if state.quorum().is_none() {
        return Err("it is the only node".to_owned());
    }
    // Probe before confirming the image, so that the image shows a node that restarts in between as out of its ISRs.
    let security = state.security().cloned().unwrap_or_default();
    let image = state.image();
    // A dedicated controller has no inter-broker listener, and no credentials for those of others.
    let is_probed = |node: &NodeId| state.has_broker_role() && image.broker(*node).is_some();
    let (probed, others) = (image.nodes())
        .filter(|it| image.is_in_service(*it))
        .partition(is_probed);
    let (mut responsive, members) = tokio::join!(
        responsive_brokers(&image, probed, security),
        responsive_members(state, others)
    );
    responsive.extend(members);
    let Ok(Some(quorum)) = timeout(CONFIRMATION_TIMEOUT, state.confirmed_quorum()).await else {
        return Err(format!(
            "node {} cannot confirm its metadata with a majority of the voters",
            state.node_id()
        ));
    };
    let image = state.image();
    let permit = StopPermit::last_in(&image).filter(|it| it.holds(&image, state.age_of(*it)));
    Ok(Survey {
        image,
        quorum,
        responsive,
        permitted: permit.map(|it| it.node),
    })
}

/// Returns the `nodes` that respond to the quorum's leader after this call begins.
async fn responsive_members(state: &AdminState, nodes: Vec<NodeId>) -> Vec<NodeId> {
    let mut silent = nodes.clone();
    let election_timeout = state.config().map(|it| it.cluster.election_timeout);
    let limit = election_timeout.unwrap_or_default().max(PROBE_TIMEOUT);
    let started = Instant::now();
    let _ = timeout(limit, async {
        while !silent.is_empty() {
            sleep(QUORUM_POLL_INTERVAL).await;
            let elapsed = started.elapsed();
            let quorum = state.describe_quorum().await;
            for member in quorum.iter().flat_map(|it| &it.members) {
                if member.since_response.is_some_and(|it| it < elapsed) {
                    silent.retain(|node| *node != member.node);
                }
            }
        }
    })
    .await;
    nodes
        .into_iter()
        .filter(|it| !silent.contains(it))
        .collect()
}

async fn responsive_brokers(
    image: &MetadataImage,
    nodes: Vec<NodeId>,
    security: Arc<NodeSecurity>,
) -> BTreeSet<NodeId> {
    let mut probes = JoinSet::new();
    for node in nodes {
        if let Some(registration) = image.registration(node) {
            let probe = timeout(
                PROBE_TIMEOUT,
                probe(registration.inter_broker.clone(), Arc::clone(&security)),
            );
            probes.spawn(async move { matches!(probe.await, Ok(true)).then_some(node) });
        }
    }
    probes
        .join_all()
        .await
        .into_iter()
        .flatten()
        .collect_compact()
}

/// Whether a broker responds at any address of the name.
async fn probe(endpoint: Endpoint, security: Arc<NodeSecurity>) -> bool {
    let name = endpoint.clone();
    let Ok(Ok(addresses)) = spawn_blocking(move || name.resolve_all()).await else {
        return false;
    };
    let attempt = |address| probe_at(address, &endpoint.host, &security);
    first_success(addresses, attempt, sleep).await.is_ok()
}

/// The kernel accepts connections for a paused process too, so only a response counts.
async fn probe_at(
    address: SocketAddr,
    host: &str,
    security: &NodeSecurity,
) -> Result<(), PeerLoginError> {
    /// Length, API key 18, version 0, correlation id, empty client id.
    const API_VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 0, 0, 0];
    let socket = TcpStream::connect(address).await?;
    let mut stream = duplex::dial(socket, host, security, security.inter_broker()).await?;
    stream.write_all(&API_VERSIONS).await?;
    stream.flush().await?;
    let length = stream.read_u32().await?;
    tokio::io::copy(&mut stream.take(length.into()), &mut tokio::io::sink()).await?;
    Ok(())
}

/// For each node, the partitions that stopping it would harm, keyed by the description of the harm.
type Risks<'a> = BTreeMap<NodeId, BTreeMap<&'static str, Vec<(&'a str, i32)>>>;

fn partition_risks(survey: &Survey) -> Risks<'_> {
    let (image, mut risks) = (&survey.image, Risks::new());
    for topic in image.topics() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            let required = image.min_in_sync(topic.key(index));
            for &node in &partition.replicas {
                let risk = match partition
                    .isr
                    .iter()
                    .filter(|it| **it != node && survey.is_up(**it))
                    .count()
                {
                    0 if partition.replicas.len() == 1 => "it has the only copy of",
                    0 => "no other replica is up and in sync for",
                    left if left < required => {
                        "fewer than min.insync.replicas would be up and in sync for"
                    }
                    _ => continue,
                };
                risks
                    .entry(node)
                    .or_default()
                    .entry(risk)
                    .or_default()
                    .push((&*topic.name, index));
            }
        }
    }
    risks
}

fn evaluate(survey: &Survey, risks: Risks<'_>, topics: &Names) -> Vec<StopCheck> {
    let quorum = &survey.quorum;
    // A voter that is also a learner has a new disk, and has not replaced its old vote yet.
    let votes = |id: &&i32| survey.is_up(NodeId(**id)) && !quorum.learners.contains(id);
    let check = |node: NodeId| {
        let (voters, mut reasons) = (quorum.voters.len(), Vec::new());
        let left = quorum
            .voters
            .iter()
            .filter(votes)
            .filter(|id| **id != node.0)
            .count();
        if 2 * left <= voters {
            reasons.push(format!(
                "the quorum would lose its majority, with {left} of {voters} voters up"
            ));
        }
        let risks = risks.get(&node).into_iter().flatten();
        reasons.extend(
            risks.map(|(risk, partitions)| format!("{risk} {}", examples(partitions, topics))),
        );
        let other = survey.permitted.filter(|it| *it != node);
        reasons.extend(other.map(|it| format!("node {it} has the permit to stop")));
        StopCheck::new(node, reasons)
    };
    survey.image.nodes().map(check).collect()
}

fn examples(partitions: &[(&str, i32)], topics: &Names) -> String {
    let visible = partitions.iter().filter(|(topic, _)| topics.has(topic));
    let names = visible.map(|(topic, index)| format!("{topic}-{index}"));
    let names: Vec<_> = names.take(EXAMPLES_MAX).collect();
    match names.is_empty() {
        true => counted(partitions.len() as u64, "partition"),
        false => listed(names, partitions.len()),
    }
}
