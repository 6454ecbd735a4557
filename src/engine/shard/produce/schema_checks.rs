//! Checks whether a topic accepts the schema ids of a produced batch. The registry decides, and each core caches the
//! allowed ids.
//!
//! **Invariant:** an id is allowed only by the response to a query that was sent after the registry's last deletion.

#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::partition::{Busy, PartitionError};
use crate::shard::produce::ProducePath;
use crate::shard::registry_link::{RegistryLink, SchemaIdQuery, SchemaIdVerdict};
use ringmain_base::TopicId;
use ringmain_base::limits::{ALLOWED_SCHEMA_IDS_PER_CORE_MAX, SCHEMA_REGISTRY_TIMEOUT};
use ringmain_base::schema_ids::{SchemaId, SchemaValidation, SubjectStrategy};
use ringmain_config::schema_registry;
use ringmain_io::executor;
use ringmain_io::ring::across_threads;
use ringmain_protocol::records::schema_ids::{BatchIds, DistinctIds};
use ringmain_protocol::records::{RecordError, RecordsError};

/// After a timeout, a core sends no query for this long. Otherwise each queued batch would wait for its own timeout.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(1);

/// One core's cache of allowed ids.
#[derive(Default)]
pub(crate) struct AllowedIds {
    ids: RefCell<HashSet<(Scope, SchemaId)>>,
    /// [`RegistryLink::deletions`] as of `ids`.
    deletions: Cell<u64>,
    timed_out_at: Cell<Option<Instant>>,
}

/// The scope in which an id is allowed. It includes the strategy, so no cached result outlives a change of the
/// strategy.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Scope {
    topic: TopicId,
    is_key: bool,
    strategy: SubjectStrategy,
}

/// The ids of a batch, and its topic's validation rules.
#[derive(Clone, Copy)]
pub(crate) struct IdCheck<'a> {
    pub topic: TopicId,
    pub validation: SchemaValidation,
    pub ids: &'a BatchIds,
}

impl<'a> IdCheck<'a> {
    fn scopes(self) -> impl Iterator<Item = (Scope, &'a DistinctIds)> {
        let sides = [
            (true, self.validation.key, &self.ids.keys),
            (false, self.validation.value, &self.ids.values),
        ];
        sides
            .into_iter()
            .filter_map(move |(is_key, strategy, ids)| {
                let (topic, strategy) = (self.topic, strategy?);
                Some((
                    Scope {
                        topic,
                        is_key,
                        strategy,
                    },
                    ids,
                ))
            })
    }
}

impl ProducePath {
    /// Whether [`Self::check_ids`] is conclusive, so that the registry need not be queried.
    pub(crate) fn can_judge_ids(&self, check: IdCheck<'_>) -> bool {
        let knows_all = |registry| self.allowed_ids.unknown(registry, check).is_none();
        !check.validation.is_on()
            || check.ids.check().is_err()
            || self.registry().is_none_or(knows_all)
    }

    /// Runs the checks that need no registry query.
    pub(crate) fn check_ids(&self, check: IdCheck<'_>) -> Result<(), RecordsError> {
        if !check.validation.is_on() {
            return Ok(());
        }
        let has_ids = || check.scopes().any(|(_, ids)| ids.iter().next().is_some());
        let checked = match self.registry().is_none() && has_ids() {
            true => Err(RecordsError::Invalid(format!(
                "the topic validates schema ids, but node {} runs no schema registry; set `{}` on all brokers, or turn \
                 off the topic's confluent.key.schema.validation and confluent.value.schema.validation",
                self.replicas.config().node_id,
                schema_registry::LISTEN
            ))),
            false => check.ids.check(),
        };
        checked.inspect_err(|_| self.metrics.count_schema_refusal())
    }

    /// [`Self::check_ids`], then asks the registry about the ids that this core does not know.
    pub(crate) async fn confirm_ids(&self, check: IdCheck<'_>) -> Result<(), PartitionError> {
        self.check_ids(check)?;
        let Some(registry) = self.registry().filter(|_| check.validation.is_on()) else {
            return Ok(());
        };
        let topic = self
            .view
            .image()
            .topic_by_id(check.topic)
            .map(|it| it.name.clone());
        let topic = topic.ok_or(PartitionError::NotHere)?;
        let confirmed = self
            .allowed_ids
            .confirm(registry, &topic, check, SCHEMA_REGISTRY_TIMEOUT);
        confirmed.await.inspect_err(|error| {
            if !matches!(error, PartitionError::Busy(_)) {
                self.metrics.count_schema_refusal();
            }
        })
    }
}

impl AllowedIds {
    /// Resolves when all ids are known to be allowed.
    async fn confirm(
        &self,
        registry: &RegistryLink,
        topic: &str,
        check: IdCheck<'_>,
        wait_max: Duration,
    ) -> Result<(), PartitionError> {
        let silent = || unavailable(format!("it has not responded within {wait_max:?}"));
        let confirmed = async {
            while let Some((scope, ids)) = self.unknown(registry, check) {
                if (self.timed_out_at.get()).is_some_and(|it| it.elapsed() < PAUSE_AFTER_TIMEOUT) {
                    return Err(silent());
                }
                self.query_registry(registry, topic, scope, ids).await?;
            }
            Ok(())
        };
        let outcome = executor::timeout(wait_max, confirmed).await;
        outcome.unwrap_or_else(|_| {
            self.timed_out_at.set(Some(Instant::now()));
            Err(silent())
        })
    }

    /// Returns the keys' or else the values' ids, if one of them is not known to be allowed.
    fn unknown<'a>(
        &self,
        registry: &RegistryLink,
        check: IdCheck<'a>,
    ) -> Option<(Scope, &'a DistinctIds)> {
        self.follow_deletions(registry);
        let mut scopes = check.scopes();
        scopes.find(|(scope, ids)| ids.iter().any(|it| !self.contains(*scope, it.id)))
    }

    async fn query_registry(
        &self,
        registry: &RegistryLink,
        topic: &str,
        scope: Scope,
        found: &DistinctIds,
    ) -> Result<(), PartitionError> {
        let deletions = self.deletions.get();
        let ids = found.iter().map(|it| it.id);
        let ids: Vec<SchemaId> = ids.filter(|id| !self.contains(scope, *id)).collect();
        let (sender, answer) = flume::bounded(1);
        let query = SchemaIdQuery {
            topic: topic.to_owned(),
            is_key: scope.is_key,
            strategy: scope.strategy,
            ids: ids.clone(),
            answer: sender,
        };
        let stopped = || unavailable("it has stopped".to_owned());
        registry
            .queries
            .try_send(query)
            .map_err(|error| match error {
                flume::TrySendError::Full(_) => {
                    unavailable("too many batches wait for it".to_owned())
                }
                flume::TrySendError::Disconnected(_) => stopped(),
            })?;
        match across_threads(answer.recv_async()).await {
            Ok(SchemaIdVerdict::Allowed) => {
                self.follow_deletions(registry);
                if self.deletions.get() == deletions {
                    self.remember(scope, ids);
                }
                Ok(())
            }
            Ok(SchemaIdVerdict::Refused(id, message)) => Err(refusal(found, id, message).into()),
            Ok(SchemaIdVerdict::Unavailable(reason)) => Err(unavailable(reason)),
            Err(_) => Err(stopped()),
        }
    }

    fn contains(&self, scope: Scope, id: SchemaId) -> bool {
        self.ids.borrow().contains(&(scope, id))
    }

    fn remember(&self, scope: Scope, ids: Vec<SchemaId>) {
        let mut allowed = self.ids.borrow_mut();
        if allowed.len() + ids.len() > ALLOWED_SCHEMA_IDS_PER_CORE_MAX {
            allowed.clear();
        }
        allowed.extend(ids.into_iter().map(|id| (scope, id)));
    }

    fn follow_deletions(&self, registry: &RegistryLink) {
        let deletions = registry.deletions.load(Ordering::Acquire);
        if self.deletions.replace(deletions) != deletions {
            self.ids.borrow_mut().clear();
        }
    }
}

fn unavailable(reason: String) -> PartitionError {
    Busy::SchemaRegistry(reason.into()).into()
}

fn refusal(found: &DistinctIds, id: SchemaId, message: String) -> RecordsError {
    let record = found.iter().find(|it| it.id == id);
    let record = record.map(|it| RecordError::with_message_of_batch(it.batch_index));
    RecordsError::Records {
        message,
        records: record.into_iter().collect(),
        invalid_timestamp: false,
    }
}
