//! The nodes' part of `link reverse`. The command drives it, because only the command has rights in both clusters.

use std::collections::{BTreeMap, BTreeSet};

use futures_lite::future::block_on;
use kafka_protocol::ResponseError;

use super::api::{Copied, CopiedTopic, Report};
use super::requests::{invalid, refused};
use super::runner::tombstone_retention_ms;
use super::{Mirrors, security};
use ringmain_base::TimestampMs;
use ringmain_base::text::shortened;
use ringmain_cluster::controller::links::reversing::{Fencing, check_fence};
use ringmain_cluster::controller::links::{LinkCommand, select};
use ringmain_cluster::links::LinkSpec;
use ringmain_engine::broker::errors::partition_code;
use ringmain_engine::partition::mirror::reversal::{Page, Query};
use ringmain_engine::shard::mirrors::pages::PageError;
use ringmain_protocol::link::LinkError;

/// Bounds the size of a response.
pub const PAGES_PER_REQUEST_MAX: usize = 100;

impl Mirrors {
    pub(super) fn copied(&self, name: &str) -> Result<Copied, LinkError> {
        let link = self.link(name)?;
        let (image, defaults) = (self.host.state.image(), self.host.topic_defaults());
        let mut topics = BTreeMap::new();
        for (topic, mirror) in select(&image, name, &[]).map_err(refused)? {
            let retention_ms = tombstone_retention_ms(&defaults, topic);
            let age_ms = TimestampMs::now().0.saturating_sub(mirror.since_ms);
            let copied = CopiedTopic {
                since_ms: mirror.since_ms,
                is_compacted: retention_ms.is_some(),
                have_tombstones_expired: retention_ms.is_some_and(|it| age_ms > it),
                seals: Vec::from_iter(mirror.seals.clone()),
            };
            topics.insert(topic.name.to_string(), copied);
        }
        let mut security = link.copied_security.clone();
        security.extend(security::digests(image.security()));
        Ok(Copied { topics, security })
    }

    pub(super) fn pages(
        &self,
        partitions: Vec<(String, i32, Query)>,
    ) -> Result<Vec<Page>, LinkError> {
        if partitions.len() > PAGES_PER_REQUEST_MAX {
            let message = format!("a request may name {PAGES_PER_REQUEST_MAX} partitions");
            return Err(invalid(message));
        }
        let failed = |at: usize, code, reason: &dyn std::fmt::Display| {
            let (topic, partition, _) = &partitions[at];
            LinkError::new(code, format!("{}-{partition}: {reason}", shortened(topic)))
        };
        let (image, mut queries) = (self.host.state.image(), Vec::new());
        for (at, (topic, partition, query)) in partitions.iter().enumerate() {
            let unknown = ResponseError::UnknownTopicOrPartition;
            let topic =
                (image.topic(topic)).ok_or_else(|| failed(at, unknown, &"no such topic"))?;
            if query.from.0 < 0 || query.until.0 > i64::MAX / 2 || query.from > query.until {
                return Err(failed(
                    at,
                    ResponseError::InvalidRequest,
                    &"no such offsets",
                ));
            }
            queries.push((topic.key(*partition), *query));
        }
        let pages = block_on(self.host.shards.pages(queries));
        if pages.len() != partitions.len() {
            let code = ResponseError::RequestTimedOut;
            return Err(LinkError::new(code, "the node is stopping"));
        }
        let explained = pages.into_iter().enumerate().map(|(at, page)| {
            page.map_err(|error| match &error {
                PageError::Replica(cause) => failed(at, partition_code(cause), &error),
                PageError::Tier(_) => failed(at, ResponseError::KafkaStorageError, &error),
            })
        });
        explained.collect()
    }

    /// Fences nothing unless the link can read all of `topics` at the source.
    pub(super) fn fence(
        &self,
        name: &str,
        spec: LinkSpec,
        (topics, security): (&BTreeSet<String>, BTreeSet<u64>),
        is_dry_run: bool,
    ) -> Result<Report, LinkError> {
        block_on(self.host.control.await_current_image()).map_err(refused)?;
        let (survey, mut report) = self.survey_new((name, &spec), topics, false)?;
        let source_cluster_id = report.source_cluster_id.clone();
        let names = Vec::from_iter(topics.iter().map(String::as_str));
        check_fence(&self.host.state.image(), (name, &source_cluster_id), &names)
            .map_err(refused)?;
        if is_dry_run {
            return Ok(report);
        }
        let readable = BTreeSet::from_iter(report.topics.iter().map(|it| &it.name));
        let with_id = |topic: &String| {
            let info = survey.info_of(topic).filter(|_| readable.contains(topic));
            let unreadable = || invalid(format!("the link cannot read `{}`", shortened(topic)));
            Ok((topic.clone(), info.ok_or_else(unreadable)?.id))
        };
        let fencing = Fencing {
            spec,
            source_cluster_id,
            topics: topics
                .iter()
                .map(with_id)
                .collect::<Result<_, LinkError>>()?,
            security,
            now: TimestampMs::now(),
        };
        let command = LinkCommand::Fence(Box::new(fencing));
        self.host.change(name, command).map_err(refused)?;
        self.start_copying(name, survey, &mut report);
        Ok(report)
    }
}
