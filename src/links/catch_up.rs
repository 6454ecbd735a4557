//! Stores when each compacted mirror was last caught up with its source. After a restart or an election, the leader
//! uses that time to decide whether the source may have removed a tombstone that was never copied.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::runner::{Runner, tombstone_retention_ms};
use super::source::Source;
use ringmain_base::{Offset, TimestampMs, TopicId};
use ringmain_client::topics::LATEST;
use ringmain_cluster::controller::links::LinkCommand;
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_storage::log_manager::PartitionKey;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many times per `delete.retention.ms` the time is stored, within the bounds below. Each update costs a metadata
/// entry.
const UPDATES_PER_RETENTION: i64 = 10;
const UPDATE_INTERVAL_MS_MIN: i64 = 1_000;
const UPDATE_INTERVAL_MS_MAX: i64 = 300_000;

/// The source's high watermarks of all partitions of a topic, read at `asked` or later.
struct Goal {
    asked: TimestampMs,
    ends: Vec<(PartitionKey, Offset)>,
}

#[derive(Default)]
pub(super) struct CatchUp {
    goals: BTreeMap<TopicId, Goal>,
    polled: Option<Instant>,
}

impl CatchUp {
    /// A failure leaves the stored time too early, which is safe, and the next poll tries again.
    pub fn poll(&mut self, runner: &Runner, source: &mut Source) {
        if self.polled.is_some_and(|it| it.elapsed() < POLL_INTERVAL) {
            return;
        }
        self.polled = Some(Instant::now());
        let image = runner.host.state.image();
        let mut due = due_mirrors(runner, &image);
        self.goals.retain(|id, _| due.remove(id).is_some());
        if !due.is_empty() {
            self.read_goals(source, &due);
        }
        if !self.goals.is_empty() {
            self.store_reached(runner);
        }
    }

    fn read_goals(&mut self, source: &mut Source, due: &DueMirrors<'_>) {
        let asked = TimestampMs::now();
        let names: Vec<&str> = due.values().map(|(topic, _)| &*topic.name).collect();
        let Ok(directory) = source.metadata(Some(&names)) else {
            return;
        };
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for (topic, source_id) in due.values() {
            if let Ok(info) = directory.mirrored_topic(&topic.name, *source_id)
                && info.partitions.len() == topic.partitions.len()
            {
                ours.push(*topic);
                theirs.push(info);
            }
        }
        let mut offsets = source.offsets(&theirs, LATEST, false).into_iter();
        for topic in ours {
            let ends: Vec<_> = (topic.keys().zip(&mut offsets))
                .filter_map(|(key, end)| Some((key, Offset(end.ok()?))))
                .collect();
            if ends.len() == topic.partitions.len() {
                self.goals.insert(topic.id, Goal { asked, ends });
            }
        }
    }

    fn store_reached(&mut self, runner: &Runner) {
        let keys = self.goals.values().flat_map(|it| &it.ends).map(|it| it.0);
        let committed = runner.host.shards.high_watermarks(keys.collect());
        let mut reached = Vec::new();
        self.goals.retain(|id, goal| {
            let is_reached = goal
                .ends
                .iter()
                .all(|(key, end)| committed.get(key) >= Some(end));
            reached.extend(is_reached.then_some((*id, goal.asked)));
            !is_reached
        });
        if !reached.is_empty() {
            let _ = runner
                .host
                .change(&runner.name, LinkCommand::CaughtUp(reached));
        }
    }
}

/// The mirrors whose catch-up time needs an update, each with its topic id at the source.
type DueMirrors<'a> = BTreeMap<TopicId, (&'a TopicImage, TopicId)>;

fn due_mirrors<'a>(runner: &Runner, image: &'a MetadataImage) -> DueMirrors<'a> {
    let defaults = runner.host.topic_defaults();
    let (now, mut due) = (TimestampMs::now(), BTreeMap::new());
    for (id, mirror) in image.links().mirrors_of(&runner.name) {
        if let Some(topic) = image.topic_by_id(id).filter(|_| mirror.is_fetching())
            && let Some(retention_ms) = tombstone_retention_ms(&defaults, topic)
        {
            let interval_ms = (retention_ms / UPDATES_PER_RETENTION)
                .clamp(UPDATE_INTERVAL_MS_MIN, UPDATE_INTERVAL_MS_MAX);
            // Updates are aligned to the interval, so that topics share a metadata batch.
            if now.0 / interval_ms > mirror.since_ms / interval_ms {
                due.insert(id, (&**topic, mirror.source_id));
            }
        }
    }
    due
}
