//! The thread that reads the topic from its leader, as a consumer does.
//!
//! A load builds a new replica in the background, and installs it at the high watermark. The thread reloads whenever it
//! may have missed a record: after compaction has overtaken it, or an unclean election has changed the log.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use super::replica::{Findings, Replica};
use super::{Registry, Topic};
use crate::TOPIC;
use ringmain_base::log::{info, warn};
use ringmain_base::sync::lock;
use ringmain_base::text::printable;
use ringmain_client::Client;
use ringmain_client::error::error_name;
use ringmain_client::fetch_response::whole_batches;
use ringmain_client::source::{FetchLimits, SourceFetch, SourceFetched};
use ringmain_client::topics::EARLIEST;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_protocol::batch::BatchHeader;
use ringmain_protocol::contents::BatchContents;

/// How long the status reports another registry after that registry's last record.
pub(super) const OTHER_WRITER_RETENTION: Duration = Duration::from_secs(3600);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const OFFSET_OUT_OF_RANGE: i16 = 1;
const LIMITS: FetchLimits = FetchLimits {
    // The node probes a leader that is silent for longer.
    wait_ms: 400,
    bytes: 1 << 20,
    partition_bytes: 1 << 20,
};

struct Follower<'a> {
    registry: &'a Registry,
    /// With the leader epoch for which it was opened.
    connection: Option<(i32, Client)>,
    loading: Option<Replica>,
}

impl Registry {
    pub(super) fn follow(&self) {
        let mut follower = Follower {
            registry: self,
            connection: None,
            loading: None,
        };
        loop {
            let topic = self.host.topic();
            let result = follower.step(topic.as_ref());
            let mut progress = lock(&self.progress);
            let must_pause = topic.is_none() || result.is_err();
            progress.failure = result
                .err()
                .map(|it| format!("cannot read `{TOPIC}`: {it}"));
            if must_pause {
                follower.connection = None;
                drop(self.changed.wait_timeout(progress, RETRY_PAUSE));
            }
        }
    }
}

impl Follower<'_> {
    fn step(&mut self, topic: Option<&Topic>) -> Result<(), String> {
        let id = topic.map(|it| it.id);
        if self
            .registry
            .replica()
            .topic
            .is_some_and(|it| Some(it) != id)
        {
            warn!("`{TOPIC}` was deleted, so the schema registry has forgotten all schemas");
            self.install(Replica::default());
        }
        self.loading.take_if(|it| it.topic != id);
        let Some(topic) = topic else {
            return Ok(());
        };
        if self.registry.replica().topic.is_none() && self.loading.is_none() {
            self.start_load(topic, 0);
        }
        self.check_size()?;
        if self
            .connection
            .as_ref()
            .is_none_or(|it| it.0 != topic.leader_epoch)
        {
            let client = self.registry.host.connect(topic.led()?)?;
            self.connection = Some((topic.leader_epoch, client));
            self.check_history(topic)?;
        }
        let offset = self.position().0;
        let wait_ms = if self.loading.is_some() {
            0
        } else {
            LIMITS.wait_ms
        };
        let Some(fetched) = self.fetch(topic, offset, wait_ms)? else {
            return self.load_from_log_start(topic);
        };
        let high_watermark = fetched.high_watermark;
        // One at a time, since a batch may be compressed.
        for batch in whole_batches(fetched.batches.freeze()) {
            let batch = BatchContents::read(&batch).map_err(|it| it.to_string())?;
            match &mut self.loading {
                Some(replica) => drop(apply(replica, &batch)?),
                None if self.registry.replica().has_gap_before_end_of(&batch) => {
                    self.start_load(topic, 0);
                    return Ok(());
                }
                None => self.extend(topic, &batch)?,
            }
        }
        if let Some(loaded) = self.loading.take_if(|it| it.next_offset >= high_watermark) {
            let (subjects, versions) = loaded.state.counts();
            info!(
                subjects,
                versions, "the schema registry has loaded `{TOPIC}`"
            );
            self.install(loaded);
        }
        Ok(())
    }

    /// Cluster links, producers and a leader with more memory can add more than this node's registry would accept.
    fn check_size(&self) -> Result<(), String> {
        let size_bytes = |it: &Replica| it.state.size_bytes();
        let bytes = (self.loading.as_ref())
            .map_or_else(|| size_bytes(&self.registry.replica()), size_bytes);
        match bytes > self.registry.host.budgets().loaded_schemas {
            true => Err(
                "its schemas take over half of this node's memory; raise `ringmain.memory.bytes`"
                    .to_owned(),
            ),
            false => Ok(()),
        }
    }

    fn extend(&self, topic: &Topic, batch: &BatchContents) -> Result<(), String> {
        let registry = self.registry;
        let mut replica = registry
            .replica
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        let deletions = replica.state.deletions;
        let findings = apply(&mut replica, batch);
        if replica.state.deletions != deletions {
            registry.host.note_deletion();
        }
        self.publish(&replica);
        if let Some((offset, key)) = findings?.foreign.filter(|_| topic.link.is_none()) {
            self.report_other_writer(topic, offset, &key);
        }
        Ok(())
    }

    fn start_load(&mut self, topic: &Topic, next_offset: i64) {
        self.loading = Some(Replica {
            topic: Some(topic.id),
            next_offset,
            ..Replica::default()
        });
    }

    fn load_from_log_start(&mut self, topic: &Topic) -> Result<(), String> {
        let starts = self.client().source_offsets(&[(TOPIC, 0)], EARLIEST, false);
        let start = starts
            .map_err(|it| it.to_string())?
            .pop()
            .unwrap_or(Err(-1));
        self.start_load(topic, start.map_err(error_name)?);
        Ok(())
    }

    /// Reloads unless the leader still has the batch that was read last.
    fn check_history(&mut self, topic: &Topic) -> Result<(), String> {
        let (next_offset, Some(epoch)) = self.position() else {
            return Ok(());
        };
        let fetched = self.fetch(topic, next_offset - 1, 0)?;
        let header = fetched.and_then(|it| BatchHeader::parse(&it.batches).ok());
        if header.is_none_or(|it| (it.next_offset().0, it.leader_epoch.0) != (next_offset, epoch)) {
            self.start_load(topic, 0);
        }
        Ok(())
    }

    fn position(&self) -> (i64, Option<i32>) {
        let of = |it: &Replica| (it.next_offset, it.last_epoch);
        self.loading
            .as_ref()
            .map_or_else(|| of(&self.registry.replica()), of)
    }

    /// `None` if the log does not have this offset.
    fn fetch(
        &mut self,
        topic: &Topic,
        offset: i64,
        wait_ms: i32,
    ) -> Result<Option<SourceFetched>, String> {
        let wanted = SourceFetch {
            topic: TOPIC,
            topic_id: topic.id,
            partition: 0,
            leader_epoch: topic.leader_epoch,
            offset,
        };
        let results = self
            .client()
            .fetch_from_source(&[wanted], FetchLimits { wait_ms, ..LIMITS });
        let fetched = results.map_err(|it| it.to_string())?.pop().flatten();
        let fetched = fetched.ok_or("its leader has left it out of a response")?;
        match fetched.error_code {
            0 => Ok(Some(fetched)),
            OFFSET_OUT_OF_RANGE => Ok(None),
            code => Err(error_name(code)),
        }
    }

    fn client(&mut self) -> &mut Client {
        &mut self
            .connection
            .as_mut()
            .expect("each step connects first")
            .1
    }

    fn install(&self, mut loaded: Replica) {
        let mut replica = self
            .registry
            .replica
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if loaded.topic == replica.topic {
            loaded.state.inherit_highest_ids(&replica.state);
        }
        let former = std::mem::replace(&mut *replica, loaded);
        self.registry.host.note_deletion();
        self.publish(&replica);
        // Freeing a large state takes a while.
        drop(replica);
        drop(former);
    }

    fn publish(&self, replica: &Replica) {
        lock(&self.registry.progress).position = replica.topic.map(|it| (it, replica.next_offset));
        self.registry.changed.notify_all();
    }

    fn report_other_writer(&self, topic: &Topic, offset: i64, key: &[u8]) {
        let host = &self.registry.host;
        let who = match topic.leader {
            Some(leader) if leader != host.node_id() => format!("node {leader} names its client"),
            _ => host
                .last_writer()
                .unwrap_or_else(|| "its client is unknown".to_owned()),
        };
        let key = String::from_utf8_lossy(key);
        let kind = match &key {
            _ if key.contains("\"seq\"") => "Redpanda's",
            _ if key.starts_with("{\"keytype\"") => "Confluent's",
            _ if key.contains("\"keytype\"") => "Karapace's",
            _ => "an unknown",
        };
        let message = format!(
            "another registry writes to `{TOPIC}`, in {kind} format ({who}); stop it, or the two may give one id to different schemas"
        );
        static WARNINGS: RateLimit<1, 60> = RateLimit::new();
        if WARNINGS.allows() {
            warn!(offset, "{message}");
        }
        lock(&self.registry.progress).other_writer = Some((Instant::now(), message));
    }
}

fn apply(replica: &mut Replica, batch: &BatchContents) -> Result<Findings, String> {
    static WARNINGS: RateLimit<20, 60> = RateLimit::new();
    let mut findings = Findings::default();
    let result = replica.apply(batch, &mut findings);
    for (offset, reason) in findings.skipped.iter().filter(|_| WARNINGS.allows()) {
        warn!(
            offset,
            reason = printable(reason),
            "the schema registry skips a record of `{TOPIC}`"
        );
    }
    result.map(|()| findings).map_err(|it| it.to_string())
}
