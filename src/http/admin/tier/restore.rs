//! Creates topics from what another cluster has left in the object store. Their objects stay where they are.

mod partition;

use serde::{Deserialize, Serialize};

use super::TierError;
use super::origins::unrestored_uploads;
use ringmain_base::limits::SECURITY_CHANGES_PER_REQUEST_MAX;
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_base::text::printable;
use ringmain_base::{Offset, ProducerId, TimestampMs};
use ringmain_cluster::controller::named_configs::Named;
use ringmain_cluster::controller::schemas::used_ids;
use ringmain_cluster::controller::tiers::{RestoredTopic, TierRequest};
use ringmain_cluster::controller::{ConfigEdit, NewTopic, PARTITIONS_PER_REQUEST_MAX};
use ringmain_cluster::image::tiers::TierState;
use ringmain_cluster::{ControlHandle, ControllerError, ControllerErrorKind, MetadataImage};
use ringmain_config::{Entries, TopicDefaults};
use ringmain_tier::catalog::{self, Catalog, LastProgress, RestoredRanges, SavedTopic};
use ringmain_tier::forks;
use ringmain_tier::inspect::{Listing, newest_manifest};
use ringmain_tier::keys::Origin;
use ringmain_tier::rotation::Rotation;
use ringmain_tier::store::Store;

/// How many producer ids the former cluster may have allocated after it last saved its catalog.
const UNSAVED_PRODUCER_IDS: i64 = 1_000_000;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreRequest {
    /// Defaults to the only other cluster in the object store.
    pub cluster_id: Option<String>,
    /// If `None`, restores all topics, ACLs, quotas and group configs.
    pub topic: Option<String>,
    pub new_name: Option<String>,
    /// Defaults to the former replication factor, capped at the number of brokers.
    pub replication_factor: Option<i16>,
    pub dry_run: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub without_schemas: bool,
}

/// For the schema registry's part of a restore.
pub(crate) struct SchemasRequest<'a> {
    pub cluster_id: &'a str,
    /// The number of used schema ids according to the catalog, if the catalog has the registry's topic.
    pub used_ids: Option<i64>,
    pub only_skips_ids: bool,
    pub dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RestoredSchemas {
    /// The number of versions that this run added.
    pub versions: usize,
    /// False if some schemas are known to be missing.
    pub is_complete: bool,
}

type RestoreSchemas<'a> =
    dyn Fn(&SchemasRequest<'_>) -> Result<Option<RestoredSchemas>, TierError> + 'a;

#[derive(Debug, Serialize, Deserialize)]
pub struct RestoreReport {
    pub cluster_id: String,
    pub(crate) catalog_saved_at_ms: i64,
    pub topics: Vec<TopicReport>,
    pub acls_and_quotas: usize,
    pub group_configs: usize,
    /// None if that cluster had no schema registry.
    #[serde(default)]
    pub schemas: Option<RestoredSchemas>,
    /// The group offsets for the restored topics. The caller commits them.
    pub offsets: Vec<RestoredOffset>,
    pub problems: Vec<String>,
    /// Anomalies that lost no records.
    #[serde(default)]
    pub notes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TopicReport {
    pub name: String,
    pub outcome: Outcome,
    pub replication_factor: i16,
    /// Empty for a topic that was not tiered.
    pub partitions: Vec<PartitionReport>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Restored,
    /// The topic was not tiered, so all its records are lost.
    CreatedEmpty,
    /// Restored by an earlier run.
    AlreadyRestored,
    /// The report's `problems` give the reason.
    Failed,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PartitionReport {
    pub partition: i32,
    pub start_offset: i64,
    pub end_offset: i64,
    pub bytes: u64,
    /// The number of offsets after `end_offset` that are known to have existed. There may have been more.
    pub lost_records: i64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RestoredOffset {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    /// At most the partition's end.
    pub offset: i64,
    pub saved_offset: i64,
}

impl From<ControllerError> for TierError {
    fn from(error: ControllerError) -> Self {
        match error.kind {
            ControllerErrorKind::NotController | ControllerErrorKind::StorageError => {
                Self::Unavailable(error.message)
            }
            _ => Self::Refused(error.message),
        }
    }
}

pub(crate) struct Restore<'a, S> {
    pub store: &'a S,
    pub control: &'a ControlHandle,
    pub image: &'a MetadataImage,
    pub defaults: &'a TopicDefaults,
    pub request: &'a RestoreRequest,
    pub schemas: &'a RestoreSchemas<'a>,
}

impl<S: Store> Restore<'_, S> {
    /// After a failure, running it again completes the remaining work.
    pub async fn run(&self) -> Result<RestoreReport, TierError> {
        let request = self.request;
        if request.new_name.is_some() && request.topic.is_none() {
            return Err(TierError::Refused("a new name needs a topic".to_owned()));
        }
        let cluster_id = self.source().await?;
        let saved = catalog::load_catalog(self.store, &cluster_id).await?;
        let mut catalog = saved.contents;
        let mut progress = catalog::load_progress(self.store, &cluster_id).await?;
        let forked = forks::merge(
            self.store,
            &cluster_id,
            &mut catalog,
            &mut progress.problems,
        )
        .await?;
        let is_wanted =
            |it: &&SavedTopic| request.topic.as_ref().is_none_or(|name| *name == it.name);
        let mut topics: Vec<_> = catalog.topics.iter().filter(is_wanted).collect();
        if let Some(name) = request.topic.as_ref().filter(|_| topics.is_empty()) {
            return Err(TierError::NotFound(format!(
                "cluster {cluster_id} had no topic `{}`; --all --dry-run lists its topics",
                printable(name)
            )));
        }
        // Restore schemas first, so that no record can be read before its schema, and a conflict changes nothing.
        let is_of_registry = |it: &&SavedTopic| it.name == SCHEMAS_TOPIC && !it.is_tiered;
        let mut schemas = None;
        if *cluster_id != **self.image.cluster_id() {
            let saved = catalog.topics.iter().find(is_of_registry);
            schemas = (self.schemas)(&SchemasRequest {
                cluster_id: &cluster_id,
                used_ids: saved.map(|it| used_ids(&it.configs)),
                only_skips_ids: request.without_schemas,
                dry_run: request.dry_run,
            })?;
            topics.retain(|it| !is_of_registry(it));
        }
        let mut report = RestoreReport {
            schemas,
            cluster_id,
            catalog_saved_at_ms: saved.saved_at_ms,
            topics: Vec::new(),
            acls_and_quotas: 0,
            group_configs: 0,
            offsets: Vec::new(),
            problems: std::mem::take(&mut progress.problems),
            notes: std::mem::take(&mut progress.notes),
        };
        if !request.dry_run {
            let next = catalog
                .next_producer_id
                .0
                .saturating_add(UNSAVED_PRODUCER_IDS);
            let skip = TierRequest::SkipProducerIds(ProducerId(next));
            self.control.change_tiers(skip).await?;
        }
        // Restore ACLs before topics, so that no topic is ever open to a principal that its ACLs deny.
        if request.topic.is_none() {
            self.restore_settings(&catalog, &mut report).await?;
        }
        for topic in topics {
            let name = request.new_name.as_ref().unwrap_or(&topic.name);
            if forked.contains(&topic.name) {
                report.notes.push(format!(
                    "`{name}` is from another history of that cluster, whose ACLs are not restored"
                ));
            }
            match self
                .restore_topic(topic, name, &progress, &mut report)
                .await
            {
                Ok(restored) => report.topics.push(restored),
                Err(TierError::Refused(reason) | TierError::Denied(reason)) => {
                    report.problems.push(format!("topic `{name}`: {reason}"));
                    report.topics.push(TopicReport {
                        name: name.clone(),
                        outcome: Outcome::Failed,
                        replication_factor: topic.replication_factor,
                        partitions: Vec::new(),
                    });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(report)
    }

    async fn source(&self) -> Result<String, TierError> {
        let mut known = catalog::list_clusters(self.store).await?;
        let own = &**self.image.cluster_id();
        let wanted = self.request.cluster_id.as_deref();
        if let Some(id) = wanted.filter(|id| known.iter().any(|it| it == id)) {
            return Ok(id.to_owned());
        }
        let has_own = known.iter().any(|it| it == own);
        known.retain(|it| it != own);
        if let (None, [only]) = (wanted, &known[..]) {
            return Ok(only.clone());
        }
        known.extend(has_own.then(|| format!("{own} (this cluster)")));
        Err(TierError::NotFound(match known.is_empty() {
            true => "the object store has no cluster's catalog; give this node the ringmain.tier.url of the former cluster".to_owned(),
            false => format!("choose one of these with --from-cluster: {}", printable(&known.join(", "))),
        }))
    }

    async fn restore_settings(
        &self,
        catalog: &Catalog,
        report: &mut RestoreReport,
    ) -> Result<(), TierError> {
        let dry_run = self.request.dry_run;
        for changes in catalog.security.chunks(SECURITY_CHANGES_PER_REQUEST_MAX) {
            let refusals = self
                .control
                .alter_security(changes.to_vec(), dry_run)
                .await?;
            report.acls_and_quotas += changes.len() - refusals.len();
            report
                .problems
                .extend(refusals.into_values().map(|it| it.message));
        }
        let edit = |(group, saved): (&String, &Entries)| {
            let saved = saved.clone();
            let merged = move |present: &Entries| {
                Ok(saved.clone().into_iter().chain(present.clone()).collect())
            };
            (group.clone(), ConfigEdit::from_fn(merged))
        };
        let edits = catalog.group_configs.iter().map(edit).collect();
        let refusals = self
            .control
            .alter_named_configs(Named::Group, edits, dry_run)
            .await?;
        report.group_configs = catalog.group_configs.len() - refusals.len();
        report
            .problems
            .extend(refusals.into_values().map(|it| it.message));
        Ok(())
    }

    async fn restore_topic(
        &self,
        saved: &SavedTopic,
        name: &str,
        progress: &LastProgress,
        report: &mut RestoreReport,
    ) -> Result<TopicReport, TierError> {
        if !(1..=PARTITIONS_PER_REQUEST_MAX).contains(&(saved.partition_count as usize)) {
            return Err(TierError::Refused(format!(
                "it has {} partitions, and at most {PARTITIONS_PER_REQUEST_MAX} can be restored",
                saved.partition_count
            )));
        }
        let mut restored = self.plan(saved, name, &report.cluster_id);
        let outcome = match (self.image.topic(name), saved.is_tiered) {
            (None, true) => Outcome::Restored,
            (None, false) => Outcome::CreatedEmpty,
            (Some(_), false) => Outcome::AlreadyRestored,
            (Some(topic), true) => {
                let origins = self.image.tier_place(topic.key(0)).origins;
                let Some(origin) = origins.last().filter(|it| it.topic_id == saved.id) else {
                    let reason =
                        "another topic has this name; delete it, or restore with --as NEW_NAME";
                    return Err(TierError::Refused(reason.to_owned()));
                };
                let lack = unrestored_uploads(self.store, self.image, topic, origin).await?;
                report.problems.extend(lack);
                Outcome::AlreadyRestored
            }
        };
        let offsets = progress.offsets.iter().filter(|it| it.topic_id == saved.id);
        let offsets =
            offsets.flat_map(|it| it.offsets.iter().map(move |offset| (&it.group, *offset)));
        let offsets: Vec<_> = offsets.collect();
        let (mut partitions, mut ranges) = (Vec::new(), RestoredRanges::new());
        for index in (0..saved.partition_count).filter(|_| saved.is_tiered) {
            let state = match outcome {
                Outcome::AlreadyRestored => self.restored_state(name, index).await?,
                _ => {
                    let (state, range) = self
                        .newest_state(saved, index, progress, report)
                        .await?
                        .unzip();
                    ranges.insert(index, range.unwrap_or_default());
                    state
                }
            };
            restored.states.extend(state.map(|it| (index, it)));
            let end = state.map_or(Offset::ZERO, |it| it.end.offset);
            let known_end = progress.high_watermarks.get(&(saved.id, index));
            partitions.push(PartitionReport {
                partition: index,
                start_offset: state.map_or(0, |it| it.start.0),
                end_offset: end.0,
                bytes: state.map_or(0, |it| it.bytes),
                lost_records: known_end.map_or(0, |it| it.0.saturating_sub(end.0).max(0)),
            });
        }
        let replication_factor = restored.topic.replication_factor;
        if outcome != Outcome::AlreadyRestored {
            self.create(restored).await?;
        }
        if outcome == Outcome::Restored && !self.request.dry_run {
            let key = catalog::restored_key(self.image.cluster_id(), saved.id, name);
            // A trial restore may have read-only credentials. The object store client logs the failure.
            let _ = Rotation::new(key)
                .save(self.store, &ranges, TimestampMs::now().0)
                .await;
        }
        for (group, (partition, offset)) in offsets {
            if let Some(it) = partitions.get(partition as usize) {
                report.offsets.push(RestoredOffset {
                    group: group.clone(),
                    topic: name.to_owned(),
                    partition,
                    offset: offset.0.min(it.end_offset),
                    saved_offset: offset.0,
                });
            }
        }
        Ok(TopicReport {
            name: name.to_owned(),
            outcome,
            replication_factor,
            partitions,
        })
    }

    /// In a dry run, the controller only validates the topic's name, configs and replicas.
    async fn create(&self, restored: RestoredTopic) -> Result<(), ControllerError> {
        if !self.request.dry_run {
            let request = TierRequest::Restore(Box::new(restored));
            return self.control.change_tiers(request).await;
        }
        let results = self.control.create_topics(vec![restored.topic], true);
        (results.await?.into_iter()).try_for_each(|it| it.result.map(drop))
    }

    /// Returns the state of the records that an earlier run restored and that are still retained. The former cluster's
    /// manifests may have grown or been deleted since. The topic's own uploads are excluded, because they are not the
    /// records that were lost.
    async fn restored_state(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<Option<TierState>, TierError> {
        let Some(key) = self.image.topic(topic).map(|it| it.key(partition)) else {
            return Ok(None);
        };
        let (place, mut state) = (self.image.tier_place(key), self.image.tier(key));
        if let Some(state) = &mut state
            && state.manifest.is_some_and(|it| it.generation == place.generation)
            // The manifest that the image names may have been replaced during this run.
            && let Some(manifest) = newest_manifest(self.store, &place, &Listing::of(self.store, &place).await?, None).await?
        {
            (state.end.offset, state.bytes) = (state.start, 0);
            for object in manifest.objects_from(state.start) {
                if object.stamp.generation != place.generation {
                    (state.end.epoch, state.end.offset) = (object.end_epoch, object.end);
                    state.bytes = state.bytes.saturating_add(object.bytes);
                }
            }
        }
        Ok(state)
    }

    /// Returns the topic to create, without its partitions' tier states.
    fn plan(&self, saved: &SavedTopic, name: &str, cluster_id: &str) -> RestoredTopic {
        let mut configs = saved.configs.clone();
        for (name, value) in &saved.inherited {
            let default = self.defaults.effective(name, &Entries::new());
            if default.and_then(|it| it.as_integer()) != value.parse().ok() {
                configs.insert(name.clone(), value.clone());
            }
        }
        let mut origins = saved.origins.clone();
        origins.extend(saved.is_tiered.then(|| Origin {
            cluster_id: cluster_id.to_owned(),
            topic_id: saved.id,
            generation: saved.generation,
            is_adopted: false,
        }));
        origins.iter_mut().for_each(|it| it.is_adopted = false);
        let brokers = i16::try_from(self.image.uncordoned_broker_count()).unwrap_or(i16::MAX);
        let replication_factor = self.request.replication_factor;
        RestoredTopic {
            topic: NewTopic {
                name: name.to_owned(),
                num_partitions: saved.partition_count,
                replication_factor: replication_factor
                    .unwrap_or(saved.replication_factor.min(brokers)),
                assignments: Vec::new(),
                configs: configs
                    .into_iter()
                    .map(|(key, it)| (key, Some(it)))
                    .collect(),
            },
            generation: saved.generation.saturating_add(1),
            origins,
            states: Vec::new(),
        }
    }
}
