//! The control loop: commands in, one after the other; images out.
//!
//! ```text
//!   shards, admin                     control thread
//!   ControlHandle --(bounded)--> decide -> append + flush -> apply -> publish -> reply
//! ```
//!
//! A reply is sent when the records are durable *and* every shard has the image that holds them:
//! who was told that a topic exists finds it on any connection. Commands that queued up meanwhile
//! share one append.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::controller::group_configs::{self, GroupEdits, GroupRefusals};
use super::controller::{
    Command, ConfigChange, ConfigResult, ControllerContext, ControllerError, ControllerErrorKind,
    Decision, DeleteTopicResult, FeatureUpdate, NewTopic, NewTopicResult, PartitionGrowth,
    PartitionGrowthResult, ProducerIdBlock, Reply, TopicSelector, decide,
};
use super::entries::{MetadataEntry, encode_entries};
use super::image::{BrokerImage, MetadataImage};
use super::records::MetadataRecord;
use super::store::{BATCH_BYTES_MAX, MetadataStore, StoreError};
use crate::io::ring::across_threads;

/// The commands that may wait. Beyond it, [`ControlHandle::submit`] waits.
const QUEUED_COMMANDS_MAX: usize = 1024;

/// The commands that share one append, and the bytes of records after which no further one joins.
const GROUP_COMMANDS_MAX: usize = 256;
const GROUP_BYTES_MAX: usize = 1 << 20;

type Answer<T = Reply> = Result<T, ControllerError>;

enum Request {
    Command(Command, flume::Sender<Answer>),
    AlterGroupConfigs {
        edits: GroupEdits,
        validate_only: bool,
        reply: flume::Sender<Answer<GroupRefusals>>,
    },
}

/// Sends a request's answer, or instead the error of its append.
type Respond = Box<dyn FnOnce(Option<&ControllerError>) + Send>;

fn respond<T: Send + 'static>(reply: flume::Sender<Answer<T>>, answer: Answer<T>) -> Respond {
    Box::new(move |error| {
        // Nobody may be waiting any more.
        let _ = reply.send(error.cloned().map_or(answer, Err));
    })
}

/// The receiving end, for [`run`].
pub struct ControlReceiver(flume::Receiver<Request>);

/// Sends commands to the control loop, from any executor or thread.
#[derive(Clone)]
pub struct ControlHandle(flume::Sender<Request>);

/// A handle and its receiver. The loop ends when all handles are gone.
pub fn control_channel() -> (ControlHandle, ControlReceiver) {
    let (sender, receiver) = flume::bounded(QUEUED_COMMANDS_MAX);
    (ControlHandle(sender), ControlReceiver(receiver))
}

impl ControlHandle {
    /// Resolves when the command's records are durable and all shards know them. Once accepted, a
    /// command is carried out even if the future is dropped.
    pub async fn submit(&self, command: Command) -> Answer {
        self.call(|reply| Request::Command(command, reply)).await
    }

    /// Resolves as [`ControlHandle::submit`] does.
    pub(crate) async fn alter_group_configs(
        &self,
        edits: GroupEdits,
        validate_only: bool,
    ) -> Answer<GroupRefusals> {
        self.call(|reply| Request::AlterGroupConfigs {
            edits,
            validate_only,
            reply,
        })
        .await
    }

    async fn call<T>(
        &self,
        request: impl FnOnce(flume::Sender<Answer<T>>) -> Request,
    ) -> Answer<T> {
        let (reply, answer) = flume::bounded(1);
        self.0
            .send_async(request(reply))
            .await
            .map_err(|_| stopping())?;
        across_threads(answer.recv_async())
            .await
            .map_err(|_| stopping())?
    }

    pub async fn register_broker(&self, broker: BrokerImage) -> Result<(), ControllerError> {
        match self.submit(Command::RegisterBroker(broker)).await? {
            Reply::BrokerRegistered => Ok(()),
            other => Err(mismatch(&other)),
        }
    }

    /// One result for each distinct name.
    pub async fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Result<Vec<NewTopicResult>, ControllerError> {
        let command = Command::CreateTopics {
            topics,
            validate_only,
        };
        match self.submit(command).await? {
            Reply::TopicsCreated(results) => Ok(results),
            other => Err(mismatch(&other)),
        }
    }

    /// One result for each distinct topic.
    pub async fn delete_topics(
        &self,
        topics: Vec<TopicSelector>,
    ) -> Result<Vec<DeleteTopicResult>, ControllerError> {
        match self.submit(Command::DeleteTopics { topics }).await? {
            Reply::TopicsDeleted(results) => Ok(results),
            other => Err(mismatch(&other)),
        }
    }

    /// One result for each distinct name.
    pub async fn create_partitions(
        &self,
        topics: Vec<PartitionGrowth>,
        validate_only: bool,
    ) -> Result<Vec<PartitionGrowthResult>, ControllerError> {
        let command = Command::CreatePartitions {
            topics,
            validate_only,
        };
        match self.submit(command).await? {
            Reply::PartitionsCreated(results) => Ok(results),
            other => Err(mismatch(&other)),
        }
    }

    /// One result for each distinct resource.
    pub async fn alter_configs(
        &self,
        changes: Vec<ConfigChange>,
        validate_only: bool,
    ) -> Result<Vec<ConfigResult>, ControllerError> {
        let command = Command::AlterConfigs {
            changes,
            validate_only,
        };
        match self.submit(command).await? {
            Reply::ConfigsAltered(results) => Ok(results),
            other => Err(mismatch(&other)),
        }
    }

    /// Changes the levels of all the features named, or of none.
    pub async fn update_features(
        &self,
        updates: BTreeMap<String, FeatureUpdate>,
        validate_only: bool,
    ) -> Result<(), ControllerError> {
        let command = Command::UpdateFeatures {
            updates,
            validate_only,
        };
        match self.submit(command).await? {
            Reply::FeaturesUpdated => Ok(()),
            other => Err(mismatch(&other)),
        }
    }

    /// Producer ids that nobody else has or will have.
    pub async fn allocate_producer_ids(&self) -> Result<ProducerIdBlock, ControllerError> {
        match self.submit(Command::AllocateProducerIds).await? {
            Reply::ProducerIds(block) => Ok(block),
            other => Err(mismatch(&other)),
        }
    }
}

fn stopping() -> ControllerError {
    ControllerErrorKind::NotController.with("The controller is stopping.")
}

fn mismatch(reply: &Reply) -> ControllerError {
    ControllerErrorKind::UnknownServerError.with(format!("The controller answered {reply:?}."))
}

/// Runs until all handles are gone, or the store fails: then the process must end, for what the
/// disk holds is known only to recovery. Every command gets an answer.
///
/// `publish` resolves when all shards have applied the image. It is first called with the next
/// image that a command makes: `image` itself the shards have already.
pub async fn run<S, P>(
    mut store: S,
    image: MetadataImage,
    receiver: ControlReceiver,
    mut context: ControllerContext,
    mut publish: P,
) -> Result<(), StoreError>
where
    S: MetadataStore,
    P: AsyncFnMut(Arc<MetadataImage>),
{
    let mut image = Arc::new(image);
    while let Ok(first) = receiver.0.recv_async().await {
        let group = Group::collect(
            &image,
            first,
            &receiver.0,
            &mut context,
            store.supports_entries(),
        );
        // A snapshot drops the log's frames of format 2, so that earlier releases can start again.
        let ends_group_configs = image.configured_groups().next().is_some()
            && group.image.configured_groups().next().is_none();
        if !group.records.is_empty() {
            if let Err(error) = store.append_entries(&group.records) {
                let kind = ControllerErrorKind::StorageError;
                group.refuse(&kind.with(error.to_string()));
                if error.is_refusal() {
                    tracing::warn!(%error, "a change of the metadata was refused");
                    continue;
                }
                return Err(error);
            }
            image = Arc::new(group.image);
            publish(image.clone()).await;
        }
        for respond in group.answers {
            respond(None);
        }
        if store.is_snapshot_due() || ends_group_configs {
            match store.snapshot(&image) {
                Ok(()) => tracing::debug!(version = image.version(), "metadata snapshot written"),
                Err(error) if error.is_refusal() => {
                    tracing::warn!(%error, "no metadata snapshot was written");
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Commands that share one append.
struct Group {
    /// The image after the records.
    image: MetadataImage,
    records: Vec<MetadataEntry>,
    answers: Vec<Respond>,
}

impl Group {
    fn collect(
        image: &MetadataImage,
        first: Request,
        receiver: &flume::Receiver<Request>,
        context: &mut ControllerContext,
        supports_entries: bool,
    ) -> Self {
        let mut group = Self {
            image: image.clone(),
            records: Vec::new(),
            answers: Vec::new(),
        };
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(request) = next {
            let answer = match request {
                Request::Command(command, reply) => {
                    respond(reply, group.decide(command, context, &mut bytes))
                }
                Request::AlterGroupConfigs { reply, .. } if !supports_entries => {
                    let message = "This metadata store cannot hold group configs.";
                    respond(
                        reply,
                        Err(ControllerErrorKind::InvalidRequest.with(message)),
                    )
                }
                Request::AlterGroupConfigs {
                    edits,
                    validate_only,
                    reply,
                } => {
                    let (entries, refusals) = group_configs::decide(&group.image, edits);
                    let entries = if validate_only { Vec::new() } else { entries };
                    respond(reply, group.add(entries, &mut bytes).map(|()| refusals))
                }
            };
            group.answers.push(answer);
            // A topic that is made anew is to find its former partitions gone.
            let ends = matches!(
                group.records.last(),
                Some(MetadataEntry::Record(MetadataRecord::TopicDeleted { .. }))
            );
            let has_room = group.answers.len() < GROUP_COMMANDS_MAX && bytes < GROUP_BYTES_MAX;
            let has_room = has_room && !ends;
            next = has_room.then(|| receiver.try_recv().ok()).flatten();
        }
        group
    }

    /// Decides a command on the image that those before it in the group have made.
    fn decide(
        &mut self,
        command: Command,
        context: &mut ControllerContext,
        bytes: &mut usize,
    ) -> Answer {
        let Decision { records, reply } = decide(&self.image, command, context)?;
        self.add(MetadataEntry::from_records(&records), bytes)?;
        Ok(reply)
    }

    fn add(&mut self, records: Vec<MetadataEntry>, bytes: &mut usize) -> Answer<()> {
        if records.is_empty() {
            return Ok(());
        }
        let len = encode_entries(&records).len();
        // Together with those before it, which are below GROUP_BYTES_MAX, it must fit a batch.
        if len > BATCH_BYTES_MAX - 2 * GROUP_BYTES_MAX {
            return Err(ControllerErrorKind::PolicyViolation.with(format!(
                "The change takes {len} bytes of metadata, which is too many for one request."
            )));
        }
        self.image = self.image.with_entries(&records).map_err(|error| {
            tracing::error!(%error, "the controller decided records that do not fit");
            ControllerErrorKind::UnknownServerError.with(error.to_string())
        })?;
        *bytes += len;
        self.records.extend(records);
        Ok(())
    }

    /// Answers all with the error: who had no records of its own may have seen those of others.
    fn refuse(self, error: &ControllerError) {
        for respond in self.answers {
            respond(Some(error));
        }
    }
}

#[cfg(test)]
mod tests;
