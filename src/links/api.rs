//! The request and response bodies of [`ringmain_protocol::link`], and their client side. These types also form the
//! JSON of `ringmain link` and `/v1/links`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::ResponseError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use ringmain_base::compact::SortCompact;
use ringmain_base::text::printable;
use ringmain_client::{Client, ClientError, Cluster};
use ringmain_cluster::controller::links::reversing::TopicCut;
use ringmain_cluster::links::{LinkSpec, NameFilter, Seal};
use ringmain_config::client::SentProperties;
use ringmain_engine::partition::mirror::comparison::Tally;
use ringmain_engine::partition::mirror::reversal::Query;
use ringmain_protocol::link::LinkError;

/// The timeout of requests for which the node must contact the source cluster.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(300);

/// An empty list of topics means all topics of the link.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// The response is a [`Report`].
    Create {
        name: String,
        spec: Box<LinkSpec>,
        is_dry_run: bool,
    },
    /// The response to `Alter`, `Promote`, `Resume`, `Abort` and `Delete` lists the affected topics.
    Alter {
        name: String,
        changes: Box<Changes>,
        /// Nodes read these two here, not in `changes`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        copies_acls: Option<bool>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        copies_quotas: Option<bool>,
    },
    Promote {
        name: String,
        topics: Vec<String>,
        is_failover: bool,
        keeps_local_offsets: bool,
    },
    Resume {
        name: String,
        topics: Vec<String>,
        skips: bool,
    },
    Abort {
        name: String,
        topics: Vec<String>,
    },
    Delete {
        name: String,
    },
    /// The response has what this node knows, as a list of [`LinkStatus`].
    Status {
        name: Option<String>,
    },
    /// The response has a [`Note`] for each topic that the source has now, and that lacks its mirror.
    Unmirrored {
        name: String,
    },
    /// Sent to the partitions' leader. The response has a [`Verified`] for each partition that the leader had time for.
    Verify {
        name: String,
        partitions: Vec<Verified>,
    },
    /// The first step of a reversal. The response is [`Copied`].
    Copied {
        name: String,
    },
    /// Sent to the partitions' leader in either cluster. The response has a `Page` for each.
    Pages {
        partitions: Vec<(String, i32, Query)>,
    },
    /// Like `Create`, for the old primary: also fences `topics` there, and lifts the link's other fences.
    Fence {
        name: String,
        spec: Box<LinkSpec>,
        topics: BTreeSet<String>,
        security: BTreeSet<u64>,
        is_dry_run: bool,
    },
    /// Makes mirrors of fenced topics, and lists them.
    Cut {
        name: String,
        topics: Vec<TopicCut>,
    },
}

/// What a promoted link has copied.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Copied {
    pub topics: BTreeMap<String, CopiedTopic>,
    /// The digests of the ACLs and quotas that it has copied, and of those that its cluster has now.
    pub security: BTreeSet<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CopiedTopic {
    /// No later than the promotion.
    pub since_ms: i64,
    pub is_compacted: bool,
    /// Whether `since_ms` is longer ago than `delete.retention.ms`.
    pub have_tombstones_expired: bool,
    pub seals: Vec<(i32, Seal)>,
}

/// `None` leaves a setting unchanged, and so does an empty list in a filter.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Changes {
    pub source: Option<String>,
    pub client: Option<SentProperties>,
    pub topics: Option<NameFilter>,
    pub groups: Option<NameFilter>,
    /// 0 removes the throttle.
    pub throttle_bytes_per_second: Option<u64>,
}

/// An item at the source that is not copied.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Note {
    /// `topic`, `setting`, `group`, `user`, `acl`, `quota` or `feature`.
    pub kind: String,
    pub name: String,
    pub reason: String,
}

impl Note {
    pub(super) fn new(kind: &str, name: impl ToString, reason: impl ToString) -> Self {
        let short = |text: String| ringmain_base::text::shortened_to(&text, 1000).into_owned();
        Self {
            kind: kind.to_owned(),
            name: short(name.to_string()),
            reason: short(reason.to_string()),
        }
    }
}

pub const EXCLUSION_ADVICE: &str = "to do without one, give it to `ringmain link alter --exclude-topic`, together with the present exclusions that `ringmain link status` shows";

/// Names the topics that lack a mirror, and says what to do. `None` if there are none.
pub fn explain_unmirrored(topics: &[Note]) -> Option<String> {
    const NAMED_MAX: usize = 20;
    let named = topics.iter().take(NAMED_MAX);
    let mut named: Vec<_> = named
        .map(|it| format!("[{}: {}]", it.name, it.reason))
        .collect();
    if topics.len() > NAMED_MAX {
        named.push(format!(
            "and {} more, which `ringmain link verify` lists",
            topics.len() - NAMED_MAX
        ));
    }
    (!topics.is_empty()).then(|| {
        printable(&format!(
            "topics of the source lack a mirror: {}; {EXCLUSION_ADVICE}",
            named.join(" ")
        ))
    })
}

/// What a new link copies.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    pub source_cluster_id: String,
    pub source_brokers: usize,
    pub topics: Vec<ReportedTopic>,
    pub groups: Vec<String>,
    pub acls: usize,
    pub quotas: usize,
    pub not_copied: Vec<Note>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReportedTopic {
    pub name: String,
    pub partitions: usize,
    /// The replication factor in this cluster.
    pub replication_factor: i16,
    /// The number of offsets, including transaction markers and compacted records. `None` if the source does not report
    /// it.
    pub records: Option<u64>,
    /// The size of one replica.
    pub bytes: Option<u64>,
    pub settings: BTreeMap<String, String>,
}

/// In the order in which a mirror goes through them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    Fenced,
    Copying,
    Draining,
    Sealed,
    Promoted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionState {
    /// The partition has no leader, or its leader has not responded.
    Unknown,
    Copying,
    /// Copying resumes automatically once the cause is gone.
    Retrying,
    Stopped,
    Sealed,
    Promoted,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub partition: i32,
    pub leader: i32,
    pub state: PartitionState,
    pub cause: Option<String>,
    /// The end offset of the copied records.
    pub end: Option<i64>,
    /// The source's high watermark when it was last seen.
    pub source_end: Option<i64>,
    /// `None` rather than 0 while the source does not respond. After promotion, the offsets that the source has beyond
    /// the copy.
    pub lag: Option<u64>,
    pub aborted_transactions: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TopicStatus {
    pub name: String,
    pub state: Stage,
    /// `None` unless the lag of every partition is known.
    pub lag: Option<u64>,
    /// Groups that are active in this cluster with offsets that differ from the source's, and so block the topic's
    /// promotion.
    pub blocking_groups: BTreeSet<String>,
    /// Where `link reverse` keeps the records that only this cluster had. The topic exists only if there were any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncopied_topic: Option<String>,
    pub partitions: Vec<PartitionStatus>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LinkStatus {
    pub name: String,
    pub source: String,
    pub source_cluster_id: String,
    /// The patterns of `--exclude-topic`.
    #[serde(default)]
    pub excluded_topics: Vec<String>,
    /// `None` from a node of 0.4.0 or earlier, and for a caller that may not describe all topics and groups.
    #[serde(default)]
    pub scope: Option<Scope>,
    /// The earliest stage among the link's topics.
    pub state: Stage,
    pub throttle_bytes_per_second: Option<u64>,
    /// The total lag of the topics that are not promoted. `None` unless the lag of each is known.
    pub lag: Option<u64>,
    pub bytes_per_second: u64,
    pub records_per_second: u64,
    pub(crate) source_records_per_second: u64,
    /// `None` while the lag is unknown or does not shrink. 0 means caught up, and nothing is wrong.
    pub seconds_left: Option<u64>,
    pub stopped_partitions: usize,
    /// Unix times. `source_seen_ms` is the oldest of the times at which each partition's source end offset was last
    /// read.
    pub source_seen_ms: Option<i64>,
    pub groups_synced_ms: Option<i64>,
    pub groups: usize,
    /// Groups of the mirrored topics that have members at the source.
    pub groups_active_at_source: Vec<String>,
    pub problems: Vec<String>,
    /// What a promotion is waiting for.
    pub waiting_for: Vec<String>,
    /// Topics of the source that lack a mirror, and so hold up a promotion of the whole link.
    #[serde(default)]
    pub blocking_topics: BTreeSet<Note>,
    pub not_copied: Vec<Note>,
    pub topics: Vec<TopicStatus>,
}

/// What a link copies, apart from its excluded topics.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Scope {
    /// The patterns of `--topic`; none means all topics.
    pub included_topics: Vec<String>,
    pub groups: NameFilter,
    pub copies_acls: bool,
    pub copies_quotas: bool,
}

/// The progress of one partition's comparison. Send it back in the next request to continue.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Verified {
    pub topic: String,
    pub partition: i32,
    /// The offset range that both sides had when the comparison began, and the next offset to compare.
    pub from: i64,
    pub until: i64,
    pub next: Option<i64>,
    pub source_end: i64,
    /// The source's first offset, which is below `from` if this side has deleted more. `None` from a node of 0.5.0 or earlier.
    #[serde(default)]
    pub source_start: Option<i64>,
    /// This side's first offset, which is below `from` if the source has deleted more. `None` as for `source_start`.
    #[serde(default)]
    pub start: Option<i64>,
    #[serde(flatten)]
    pub tally: Tally,
    /// Records that only the source has, and whose keys may have been deleted here since the promotion, with tombstones
    /// that have expired.
    #[serde(default)]
    pub undecided_records: u64,
    pub difference: Option<String>,
    /// Names the state that the leader keeps until the next request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

impl Verified {
    pub fn is_done(&self) -> bool {
        let is_compared = self.next.is_some_and(|next| next >= self.until);
        self.difference.is_some() || (is_compared && self.token.is_none())
    }
}

impl PartitionStatus {
    /// Whether its lag is known, and nothing keeps it from shrinking.
    pub(super) fn is_following(&self) -> bool {
        match self.state {
            PartitionState::Copying => self.lag.is_some(),
            PartitionState::Sealed | PartitionState::Promoted => self.lag == Some(0),
            PartitionState::Unknown | PartitionState::Retrying | PartitionState::Stopped => false,
        }
    }
}

impl LinkStatus {
    pub fn partitions(&self) -> impl Iterator<Item = (&TopicStatus, &PartitionStatus)> {
        let topics = self.topics.iter();
        topics.flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)))
    }

    /// Merges in another node's status.
    fn merge(&mut self, other: Self) {
        self.bytes_per_second += other.bytes_per_second;
        self.records_per_second += other.records_per_second;
        self.source_records_per_second += other.source_records_per_second;
        self.source_seen_ms = self
            .source_seen_ms
            .into_iter()
            .chain(other.source_seen_ms)
            .min();
        self.groups_synced_ms = self.groups_synced_ms.max(other.groups_synced_ms);
        self.groups = self.groups.max(other.groups);
        self.groups_active_at_source
            .extend(other.groups_active_at_source);
        self.problems.extend(other.problems);
        self.waiting_for.extend(other.waiting_for);
        self.blocking_topics.extend(other.blocking_topics);
        self.not_copied.extend(other.not_copied);
        for theirs in other.topics {
            let Ok(at) = self.topics.binary_search_by(|it| it.name.cmp(&theirs.name)) else {
                continue;
            };
            let ours = &mut self.topics[at];
            ours.state = ours.state.min(theirs.state);
            ours.blocking_groups.extend(theirs.blocking_groups);
            for (ours, theirs) in ours.partitions.iter_mut().zip(theirs.partitions) {
                if (theirs.end.is_some(), theirs.source_end) > (ours.end.is_some(), ours.source_end)
                {
                    *ours = theirs;
                }
            }
        }
    }

    /// Computes the totals.
    pub(super) fn sum_up(&mut self) {
        let add = |sum: u64, lag: Option<u64>| Some(sum.saturating_add(lag?));
        for topic in &mut self.topics {
            topic.lag = topic.partitions.iter().map(|it| it.lag).try_fold(0, add);
        }
        let open = self.topics.iter().filter(|it| it.state != Stage::Promoted);
        self.lag = open.map(|it| it.lag).try_fold(0, add);
        self.state = self
            .topics
            .iter()
            .map(|it| it.state)
            .fold(self.state, Stage::min);
        let stopped = self
            .partitions()
            .filter(|(_, it)| it.state == PartitionState::Stopped);
        self.stopped_partitions = stopped.count();
        let are_following = self
            .partitions()
            .filter(|(topic, _)| topic.state != Stage::Promoted || self.state == Stage::Promoted)
            .all(|(_, it)| it.is_following());
        self.seconds_left = self
            .lag
            .and_then(|lag| self.seconds_for(lag, are_following));
        self.problems.sort_compact();
        self.problems.dedup();
    }

    pub(super) fn seconds_for(&self, lag: u64, are_following: bool) -> Option<u64> {
        let gain = self
            .records_per_second
            .saturating_sub(self.source_records_per_second);
        // A link that keeps up with a busy source never quite reaches zero lag, so half a second's records count as
        // caught up.
        if lag <= self.records_per_second / 2 {
            return (are_following && self.problems.is_empty()).then_some(0);
        }
        (gain > 0).then(|| lag.div_ceil(gain))
    }
}

/// Sends the request to one node.
pub fn send_to_node<T: DeserializeOwned>(
    client: &mut Client,
    request: &Request,
) -> Result<T, ClientError> {
    let refused = |what: &str, error: ResponseError, reason: String| ClientError::Refused {
        what: what.to_owned(),
        code: error.code(),
        reason,
    };
    let (what, timeout) = match request {
        Request::Status { .. } => ("cannot read links", Duration::ZERO),
        Request::Create { .. } => ("cannot create the link", SOURCE_TIMEOUT),
        Request::Pages { .. } => ("cannot compare the logs", SOURCE_TIMEOUT),
        Request::Copied { .. } | Request::Fence { .. } | Request::Cut { .. } => {
            ("cannot reverse the link", SOURCE_TIMEOUT)
        }
        Request::Verify { .. } | Request::Unmirrored { .. } => ("cannot verify", SOURCE_TIMEOUT),
        _ => ("cannot change the link", SOURCE_TIMEOUT),
    };
    let properties = match request {
        Request::Create { spec, .. } | Request::Fence { spec, .. } => Some(&spec.client),
        Request::Alter { changes, .. } => changes.client.as_ref(),
        _ => None,
    };
    if properties.is_some_and(SentProperties::has_secret) {
        client.require_private("the link's credentials")?;
    }
    let body = serde_json::to_vec(request).expect("requests have string keys and go to memory");
    let body = client.call_links(&body, timeout).map_err(|error| match error {
        ClientError::Lost { address, .. } => {
            let reason = format!(
                "{address} closed the connection; it has stopped, or it is no Ringmain node that has links: --bootstrap names the cluster that is copied to"
            );
            refused(what, ResponseError::UnsupportedVersion, reason)
        }
        error => error,
    })?;
    match serde_json::from_slice::<Result<T, LinkError>>(&body) {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) => Err(ClientError::Refused {
            what: what.to_owned(),
            code: error.code,
            reason: error.message.trim_end_matches('.').to_owned(),
        }),
        Err(_) => {
            let reason = "the response is unreadable; use the command of the node's release";
            Err(refused(
                what,
                ResponseError::UnsupportedVersion,
                reason.to_owned(),
            ))
        }
    }
}

/// Sends the request to any node that can reach the quorum.
pub fn change<T: DeserializeOwned>(
    cluster: &mut Cluster,
    request: &Request,
) -> Result<T, ClientError> {
    cluster.with_failover(|cluster| send_to_node(cluster.home(), request))
}

/// Returns the topics that lack a mirror, based on a new listing of the source.
pub fn unmirrored(cluster: &mut Cluster, name: &str) -> Result<Vec<Note>, ClientError> {
    let request = Request::Unmirrored {
        name: name.to_owned(),
    };
    send_to_node(cluster.home(), &request)
}

/// Queries all nodes, and merges their statuses. The flag is true if all nodes responded.
pub fn status(
    cluster: &mut Cluster,
    name: Option<&str>,
) -> Result<(Vec<LinkStatus>, bool), ClientError> {
    let request = Request::Status {
        name: name.map(str::to_owned),
    };
    let mut links: Vec<LinkStatus> = send_to_node(cluster.home(), &request)?;
    let mut is_complete = true;
    let info = cluster.metadata(Some(&[]))?;
    if info.brokers.len() > 1 && !links.is_empty() {
        // The first node may have another address in the metadata, so it is asked again, and counted once.
        for link in &mut links {
            (link.bytes_per_second, link.records_per_second) = (0, 0);
            link.source_records_per_second = 0;
            link.groups_active_at_source.clear();
            link.waiting_for.clear();
            link.not_copied.clear();
        }
        for broker in info.brokers {
            let asked = cluster.broker(&broker.address);
            match asked.and_then(|client| send_to_node::<Vec<LinkStatus>>(client, &request)) {
                Ok(theirs) => {
                    for theirs in theirs {
                        if let Some(ours) = links.iter_mut().find(|it| it.name == theirs.name) {
                            ours.merge(theirs);
                        }
                    }
                }
                Err(error) => {
                    is_complete = false;
                    let problem = format!("node {} has not answered: {error}", broker.id);
                    links
                        .iter_mut()
                        .for_each(|it| it.problems.push(problem.clone()));
                }
            }
        }
    }
    links.iter_mut().for_each(LinkStatus::sum_up);
    Ok((links, is_complete))
}
