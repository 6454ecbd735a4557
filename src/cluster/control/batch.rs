//! Requests that are decided one after the other and share one append.

use std::collections::{BTreeMap, BTreeSet};

use super::{ControlResult, ReplyTo};
use crate::balancing::{Observation, Round};
use crate::controller::delegation_tokens::{self, TokenCommand, TokenResult};
use crate::controller::draft::Drafts;
use crate::controller::elect_leaders::{self, ElectionResults, ElectionType};
use crate::controller::links::{self, LinkCommand, LinkReply};
use crate::controller::named_configs::{self, Named, NamedEdits, NamedRefusals};
use crate::controller::reassign::{self, ReassignErrors, Reassignments};
use crate::controller::security::{self, SecurityRefusals};
use crate::controller::stop_permit::{self, PermitRequest};
use crate::controller::tiers::{self, TierRequest};
use crate::controller::{
    ConfigChange, ConfigResource, ConfigResult, ControllerContext, ControllerError,
    ControllerErrorKind, Decision, DeleteTopicResult, FeatureUpdate, NewTopic, NewTopicResult,
    PartitionGrowth, PartitionGrowthResult, ProducerIdBlock, TopicSelector, configs, features,
    partitions, producer_ids, throttles, topics, unregister,
};
use crate::entries::{MetadataEntry, encode_entries};
use crate::events::Events;
use crate::image::MetadataImage;
use crate::quorum::{QuorumDescription, QuorumRequest};
use crate::records::MetadataRecord;
use crate::reports::SharedReports;
use crate::store::BATCH_BYTES_MAX;
use ringmain_base::NodeId;
use ringmain_base::limits::SECURITY_CHANGES_PER_REQUEST_MAX;
use ringmain_security::image::SecurityChange;
use ringmain_security::sasl::credential::UserCredential;
use ringmain_storage::log_manager::PartitionKey;

/// A batch accepts no more commands once it has this many commands, or this many bytes of records.
const GROUP_COMMANDS_MAX: usize = 256;
const GROUP_BYTES_MAX: usize = 1 << 20;

/// A request to this node's control plane. With `validate_only`, it gets the same response but changes nothing.
pub enum Request {
    CreateTopics {
        topics: Vec<NewTopic>,
        validate_only: bool,
        reply: ReplyTo<Vec<NewTopicResult>>,
    },
    DeleteTopics(Vec<TopicSelector>, ReplyTo<Vec<DeleteTopicResult>>),
    CreatePartitions {
        topics: Vec<PartitionGrowth>,
        validate_only: bool,
        reply: ReplyTo<Vec<PartitionGrowthResult>>,
    },
    AlterConfigs {
        changes: Vec<ConfigChange>,
        validate_only: bool,
        reply: ReplyTo<Vec<ConfigResult>>,
    },
    UpdateFeatures {
        updates: BTreeMap<String, FeatureUpdate>,
        validate_only: bool,
        reply: ReplyTo<()>,
    },
    AllocateProducerIds(ReplyTo<ProducerIdBlock>),
    Link(String, LinkCommand, ReplyTo<LinkReply>),
    Reassign(Reassignments, ReplyTo<ReassignErrors>),
    Unregister(NodeId, ReplyTo<()>),
    UnregisterController(NodeId, ReplyTo<()>),
    GiveUpSoleReplicas(Vec<PartitionKey>, ReplyTo<()>),
    StopPermit(PermitRequest, ReplyTo<()>),
    Balance(Round, ReplyTo<()>),
    /// The control plane responds at once.
    ObserveLoad(ReplyTo<Option<Observation>>),
    /// The control plane passes it to the quorum's leader.
    Quorum(QuorumRequest, ReplyTo<QuorumDescription>),
    AlterNamedConfigs {
        kind: Named,
        edits: NamedEdits,
        validate_only: bool,
        reply: ReplyTo<NamedRefusals>,
    },
    AlterSecurity {
        changes: Vec<SecurityChange>,
        validate_only: bool,
        reply: ReplyTo<SecurityRefusals>,
    },
    Tiers(TierRequest, ReplyTo<()>),
    Tokens(TokenCommand, ReplyTo<TokenResult>),
    StoreInitialUsers(Vec<UserCredential>, ReplyTo<()>),
    ElectLeaders {
        kind: ElectionType,
        partitions: Option<BTreeSet<PartitionKey>>,
        reply: ReplyTo<ElectionResults>,
    },
}

impl Request {
    pub(crate) fn refuse(&self, error: ControllerError) {
        match self {
            Self::Quorum(_, reply) => drop(reply.try_send(Err(error))),
            Self::CreateTopics { reply, .. } => drop(reply.try_send(Err(error))),
            Self::DeleteTopics(_, reply) => drop(reply.try_send(Err(error))),
            Self::CreatePartitions { reply, .. } => drop(reply.try_send(Err(error))),
            Self::AlterConfigs { reply, .. } => drop(reply.try_send(Err(error))),
            Self::UpdateFeatures { reply, .. } => drop(reply.try_send(Err(error))),
            Self::AllocateProducerIds(reply) => drop(reply.try_send(Err(error))),
            Self::Link(_, _, reply) => drop(reply.try_send(Err(error))),
            Self::Reassign(_, reply) => drop(reply.try_send(Err(error))),
            Self::Tiers(_, reply) => drop(reply.try_send(Err(error))),
            Self::Unregister(_, reply) => drop(reply.try_send(Err(error))),
            Self::UnregisterController(_, reply) => drop(reply.try_send(Err(error))),
            Self::GiveUpSoleReplicas(_, reply) => drop(reply.try_send(Err(error))),
            Self::StopPermit(_, reply) => drop(reply.try_send(Err(error))),
            Self::Balance(_, reply) => drop(reply.try_send(Err(error))),
            Self::ObserveLoad(reply) => drop(reply.try_send(Err(error))),
            Self::AlterNamedConfigs { reply, .. } => drop(reply.try_send(Err(error))),
            Self::AlterSecurity { reply, .. } => drop(reply.try_send(Err(error))),
            Self::Tokens(_, reply) => drop(reply.try_send(Err(error))),
            Self::StoreInitialUsers(_, reply) => drop(reply.try_send(Err(error))),
            Self::ElectLeaders { reply, .. } => drop(reply.try_send(Err(error))),
        }
    }
}

/// Sends a request's response or, if the append failed, the append's error.
type Respond = Box<dyn FnOnce(Option<&ControllerError>) + Send>;

fn respond<T: Send + 'static>(reply: &ReplyTo<T>, answer: ControlResult<T>) -> Respond {
    let reply = reply.clone();
    Box::new(move |error| {
        // The caller may have stopped waiting.
        let _ = reply.try_send(error.cloned().map_or(answer, Err));
    })
}

/// Dropping a batch sends no responses, so its requests can be decided again.
pub struct Batch {
    /// The image after the entries.
    pub image: MetadataImage,
    pub entries: Vec<MetadataEntry>,
    /// The quorum's voters, which are not in the image.
    pub voters: Vec<NodeId>,
    pub reports: SharedReports,
    /// Whether the next block of producer ids is the first of this process.
    pub(crate) must_skip_producer_ids: bool,
    bytes: usize,
    /// Counted apart from the bytes, because a change that has no effect still takes time to decide.
    security_changes: usize,
    responders: Vec<Respond>,
    events: Events,
}

impl Batch {
    pub fn new(image: &MetadataImage) -> Self {
        Self {
            image: image.clone(),
            entries: Vec::new(),
            voters: Vec::new(),
            reports: SharedReports::default(),
            must_skip_producer_ids: false,
            bytes: 0,
            security_changes: 0,
            responders: Vec::new(),
            events: Events::default(),
        }
    }

    pub(crate) fn has_capacity(&self) -> bool {
        // Ends the batch after a deletion, so that a re-created topic finds its former partitions gone.
        let ends = matches!(
            self.entries.last(),
            Some(MetadataEntry::Record(MetadataRecord::TopicDeleted { .. }))
        );
        self.responders.len() < GROUP_COMMANDS_MAX
            && self.bytes < GROUP_BYTES_MAX
            && self.security_changes < SECURITY_CHANGES_PER_REQUEST_MAX
            && !ends
    }

    /// Decides a request against the image that results from the batch's earlier requests.
    pub(crate) fn decide(&mut self, request: &Request, context: &mut ControllerContext) {
        let answer = match request {
            Request::Quorum(_, reply) => respond(
                reply,
                Err(ControllerErrorKind::InvalidRequest.with("This metadata store has no quorum.")),
            ),
            Request::CreateTopics {
                topics,
                validate_only,
                reply,
            } => {
                let decision = topics::create_topics(&self.image, topics.clone(), context);
                respond(reply, self.add_decision(decision, *validate_only))
            }
            Request::DeleteTopics(topics, reply) => {
                let decision = topics::delete_topics(&self.image, topics);
                respond(reply, self.add_decision(decision, false))
            }
            Request::CreatePartitions {
                topics,
                validate_only,
                reply,
            } => {
                let decision =
                    partitions::create_partitions(&self.image, topics.clone(), context.defaults);
                respond(reply, self.add_decision(decision, *validate_only))
            }
            Request::AlterConfigs {
                changes,
                validate_only,
                reply,
            } => respond(reply, self.alter_configs(changes, *validate_only, context)),
            Request::UpdateFeatures {
                updates,
                validate_only,
                reply,
            } => {
                let decision = features::update(&self.image, updates.clone(), context.features);
                let answer = decision.and_then(|it| self.add_decision(it, *validate_only));
                respond(reply, answer)
            }
            Request::AllocateProducerIds(reply) => {
                respond(reply, self.allocate_producer_ids(context))
            }
            Request::AlterNamedConfigs {
                kind,
                edits,
                validate_only,
                reply,
            } => {
                let (entries, refusals) = named_configs::decide(&self.image, *kind, edits.clone());
                let entries = if *validate_only { Vec::new() } else { entries };
                respond(reply, self.add(entries).map(|()| refusals))
            }
            Request::AlterSecurity {
                changes,
                validate_only,
                reply,
            } => {
                self.security_changes += changes.len();
                let (entries, refusals) = security::decide(&self.image, changes);
                let entries = if *validate_only { Vec::new() } else { entries };
                respond(reply, self.add(entries).map(|()| refusals))
            }
            Request::Tiers(request, reply) => {
                let entries = tiers::decide(&self.image, request, context);
                respond(reply, entries.and_then(|it| self.add(it)))
            }
            Request::StopPermit(request, reply) => {
                let entries = stop_permit::decide(&self.image, request);
                respond(reply, entries.and_then(|it| self.add(it)))
            }
            Request::Tokens(command, reply) => {
                let answer = match delegation_tokens::decide(&self.image, command) {
                    Ok((entries, time_ms)) => self.add(entries).map(|()| Ok(time_ms)),
                    Err(refusal) => Ok(Err(refusal)),
                };
                respond(reply, answer)
            }
            Request::StoreInitialUsers(users, reply) => {
                let entries = security::decide_initial_users(&self.image, users);
                respond(reply, entries.and_then(|it| self.add(it)))
            }
            Request::ElectLeaders {
                kind,
                partitions,
                reply,
            } => {
                let (drafts, results) =
                    elect_leaders::decide(&self.image, *kind, partitions.as_ref(), &self.reports);
                respond(reply, self.add_drafts(drafts).map(|()| results))
            }
            Request::GiveUpSoleReplicas(keys, reply) => {
                let drafts = elect_leaders::give_up_sole_replicas(&self.image, keys);
                respond(reply, self.add_drafts(drafts))
            }
            Request::Link(name, command, reply) => {
                let decided = links::decide(&self.image, name, command, context);
                let answer = decided.and_then(|(entries, it)| self.add(entries).map(|()| it));
                respond(reply, answer)
            }
            Request::Balance(round, reply) => {
                let (drafts, entries) = round.decide(&self.image, &self.reports);
                respond(
                    reply,
                    self.add_drafts(drafts).and_then(|()| self.add(entries)),
                )
            }
            Request::ObserveLoad(reply) => respond(reply, Ok(None)),
            Request::Reassign(request, reply) => respond(reply, self.reassign(request)),
            Request::Unregister(node, reply) | Request::UnregisterController(node, reply)
                if self.voters.contains(node) =>
            {
                let message = format!(
                    "Node {node} is a voter. Run `ringmain cluster remove-voter {node}` first."
                );
                respond(
                    reply,
                    Err(ControllerErrorKind::InvalidRequest.with(message)),
                )
            }
            Request::Unregister(node, reply) => {
                let entries = unregister::decide(&self.image, *node);
                respond(reply, entries.and_then(|it| self.add(it)))
            }
            Request::UnregisterController(node, reply) => {
                let entries = unregister::decide_controller(&self.image, *node);
                respond(reply, entries.and_then(|it| self.add(it)))
            }
        };
        self.responders.push(answer);
    }

    fn alter_configs(
        &mut self,
        changes: &[ConfigChange],
        validate_only: bool,
        context: &ControllerContext,
    ) -> ControlResult<Vec<ConfigResult>> {
        let decision = configs::alter_configs(&self.image, changes.to_vec(), context);
        let results = self.add_decision(decision, validate_only)?;
        let is_default = |it: &ConfigResource| *it == ConfigResource::BrokerDefault;
        if !validate_only
            && (results.iter()).any(|it| is_default(&it.resource) && it.result.is_ok())
            && let Some(change) = changes.iter().find(|it| is_default(&it.resource))
        {
            self.add(throttles::follow_edit(&self.image, &change.edit))?;
        }
        Ok(results)
    }

    fn reassign(&mut self, request: &Reassignments) -> ControlResult<ReassignErrors> {
        let before = self.image.clone();
        let (drafts, errors) = reassign::decide(&before, request);
        self.add_drafts(drafts)?;
        self.add(throttles::follow_request(&before, &self.image, request))?;
        Ok(errors)
    }

    fn allocate_producer_ids(
        &mut self,
        context: &mut ControllerContext,
    ) -> ControlResult<ProducerIdBlock> {
        if self.must_skip_producer_ids {
            let skip = producer_ids::skip(&self.image, context);
            self.add(vec![MetadataEntry::Record(skip)])?;
            self.must_skip_producer_ids = false;
        }
        let decision = producer_ids::allocate(&self.image, context)?;
        self.add_decision(decision, false)
    }

    fn add_decision<T>(&mut self, decision: Decision<T>, validate_only: bool) -> ControlResult<T> {
        if !validate_only {
            let level = tiers::level_for(&decision.records);
            let records = decision.records.into_iter().map(MetadataEntry::Record);
            self.add(level.into_iter().chain(records).collect())?;
        }
        Ok(decision.reply)
    }

    fn add_drafts(&mut self, drafts: Drafts) -> ControlResult<()> {
        let before = self.image.clone();
        self.add(drafts.entries())?;
        self.events.add_partitions(&before, drafts);
        Ok(())
    }

    /// Raises the metadata level first if an entry needs that.
    fn add(&mut self, mut entries: Vec<MetadataEntry>) -> ControlResult<()> {
        let Some(level) = entries.iter().map(MetadataEntry::level).max() else {
            return Ok(());
        };
        entries.retain(|it| !matches!(it, MetadataEntry::MetadataLevelSet(_)));
        if !self.image.supports_metadata_level(level) {
            return Err(ControllerErrorKind::InvalidRequest.with(format!(
                "The change needs metadata level {level}. Upgrade all nodes first, and unregister those that are gone."
            )));
        }
        if level > self.image.metadata_level() {
            entries.insert(0, MetadataEntry::MetadataLevelSet(level));
        }
        let len = encode_entries(&entries).len();
        // The entries must fit one append together with the earlier ones, which are below GROUP_BYTES_MAX.
        if len > BATCH_BYTES_MAX - 2 * GROUP_BYTES_MAX {
            return Err(ControllerErrorKind::PolicyViolation.with(format!(
                "The change takes {len} bytes of metadata, which is too many for one request."
            )));
        }
        let image = self.image.with_entries(&entries).map_err(|error| {
            ringmain_base::log::error!(%error, "the controller decided records that do not fit");
            ControllerErrorKind::UnknownServerError.with(error.to_string())
        })?;
        self.events
            .append(Events::of_entries(&self.image, &entries));
        self.image = image;
        self.bytes += len;
        self.entries.extend(entries);
        Ok(())
    }

    /// To be called when the entries are committed.
    pub(crate) fn log_events(&mut self) {
        std::mem::take(&mut self.events).log();
    }

    /// To be called when the entries are durable and all shards have them.
    pub fn answer(self) {
        for respond in self.responders {
            respond(None);
        }
    }

    /// Fails all requests with the error, because a request without records may have seen those of the others.
    pub(crate) fn refuse(self, error: &ControllerError) {
        for respond in self.responders {
            respond(Some(error));
        }
    }
}
