//! Released items that the broker no longer uses.
#![allow(deprecated)]

use std::sync::Arc;

use super::control::{Batch, ControlReceiver, Request, mismatch};
use super::controller::{
    ConfigEdit, DeleteTopicResult, NewTopic, NewTopicResult, PartitionGrowth,
    PartitionGrowthResult, ProducerIdBlock, TopicSelector,
};
use super::image::Overrides;
use super::store::{MetadataStore, StoreError};
use super::{
    BrokerImage, Command, ControlHandle, ControllerContext, ControllerError, ControllerErrorKind,
    MetadataImage, Reply, TopicImage,
};

/// Operators set log levels by this name.
const LOGGER: &str = "ringmain::cluster::control";

/// Runs until all handles are gone, or the store fails: then the process must end, for what the
/// disk holds is known only to recovery. Every command gets an answer.
///
/// `publish` resolves when all shards have applied the image. It is first called with the next
/// image that a command makes: `image` itself the shards have already.
#[deprecated(
    note = "a broker commits commands through its quorum; use `cli::serve::run` to run one"
)]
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
    while let Ok(first) = receiver.requests().recv_async().await {
        let mut group = Batch::new(&image);
        let mut next = Some(first);
        while let Some(request) = next {
            if matches!(request, Request::AlterNamedConfigs { .. }) && !store.supports_entries() {
                let message = "This metadata store cannot hold group configs or subscriptions.";
                request.refuse(ControllerErrorKind::InvalidRequest.with(message));
            } else {
                group.decide(&request, &mut context);
            }
            next = group
                .has_room()
                .then(|| receiver.requests().try_recv().ok())
                .flatten();
        }
        // A snapshot drops the log's frames of format 2, so that earlier releases can start again.
        let ends_group_configs = image.configured_groups().next().is_some()
            && group.image.configured_groups().next().is_none();
        if !group.entries.is_empty() {
            if let Err(error) = store.append_entries(&group.entries) {
                let kind = ControllerErrorKind::StorageError;
                group.refuse(&kind.with(error.to_string()));
                if error.is_refusal() {
                    ringmain_base::log::warn!(target: LOGGER, %error, "a change of the metadata was refused");
                    continue;
                }
                return Err(error);
            }
            group.log_events();
            image = Arc::new(group.image.clone());
            publish(image.clone()).await;
        }
        group.answer();
        if store.is_snapshot_due() || ends_group_configs {
            match store.snapshot(&image) {
                Ok(()) => {
                    ringmain_base::log::debug!(target: LOGGER, version = image.version(), "metadata snapshot written");
                }
                Err(error) if error.is_refusal() => {
                    ringmain_base::log::warn!(target: LOGGER, %error, "no metadata snapshot was written");
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

impl ControlHandle {
    #[deprecated(note = "use `submit`")]
    pub async fn register_broker(&self, broker: BrokerImage) -> Result<(), ControllerError> {
        match self.submit(Command::RegisterBroker(broker)).await? {
            Reply::BrokerRegistered => Ok(()),
            other => Err(mismatch(&other)),
        }
    }

    /// One result for each distinct name.
    #[deprecated(note = "use `submit`")]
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
    #[deprecated(note = "use `submit`")]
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
    #[deprecated(note = "use `submit`")]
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

    /// Producer ids that nobody else has or will have.
    #[deprecated(note = "use `submit`")]
    pub async fn allocate_producer_ids(&self) -> Result<ProducerIdBlock, ControllerError> {
        match self.submit(Command::AllocateProducerIds).await? {
            Reply::ProducerIds(block) => Ok(block),
            other => Err(mismatch(&other)),
        }
    }
}

impl ConfigEdit {
    /// AlterConfigs: the overrides are these, whatever they were.
    #[deprecated(note = "use `from_fn`")]
    pub fn replace(overrides: Overrides) -> Self {
        Self::from_fn(move |_| Ok(overrides.clone()))
    }
}

impl MetadataImage {
    /// The topics from `name` on (itself included), in order: a page of a long listing.
    #[deprecated(note = "use `topics` with `skip_while`")]
    pub fn topics_from(&self, name: &str) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics().skip_while(move |topic| *topic.name < *name)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::path::Path;

    use futures_lite::future::{block_on, zip};
    use ringmain_base::TopicId;

    use super::*;
    use crate::store::sim::{Faults, SimFiles};
    use crate::store::{LocalMetadataStore, MetadataFiles, SnapshotPolicy};
    use crate::{Defaults, control_channel};

    #[test]
    fn run_stores_and_publishes_before_it_answers_and_ends_when_the_store_fails() {
        let (files, dir) = (SimFiles::new(0), Path::new("/data"));
        files.create_dir_all(dir).unwrap();
        let policy = SnapshotPolicy {
            records_max: 1,
            ..SnapshotPolicy::default()
        };
        let open = || LocalMetadataStore::open_on(files.clone(), dir, "cluster", policy).unwrap();
        let context = ControllerContext::permissive(Defaults::default(), || TopicId::ZERO);
        let ((store, image), (handle, receiver)) = (open(), control_channel());
        let published = RefCell::new(Vec::new());
        let publish =
            async |image: Arc<MetadataImage>| published.borrow_mut().push(image.version());
        let client = async {
            let allocate = async |faults| {
                files.set_faults(faults);
                let block = handle.allocate_producer_ids().await;
                block.map(|it| it.first.0).map_err(|it| it.kind)
            };
            let full = Faults {
                full_at: Some(1),
                ..Faults::default()
            };
            assert_eq!(allocate(full).await, Err(ControllerErrorKind::StorageError));
            assert_eq!(allocate(Faults::default()).await, Ok(1 << 48));
            assert_eq!(*published.borrow(), [1]);
            let names = files.list_dir(&dir.join("metadata")).unwrap();
            assert!(names.iter().any(|it| it.ends_with(".snapshot")));
            let failing = Faults {
                sync_fails_at: Some(2),
                ..Faults::default()
            };
            assert_eq!(
                allocate(failing).await,
                Err(ControllerErrorKind::StorageError)
            );
            assert_eq!(
                allocate(Faults::default()).await,
                Err(ControllerErrorKind::NotController)
            );
        };
        let (end, ()) = block_on(zip(run(store, image, receiver, context, publish), client));
        assert!(matches!(end, Err(StoreError::Io { .. })));
        files.power_cut();
        assert!(open().1.version() >= 1);
    }
}
