//! Finds the source's topics that a link copies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::api::Note;
use super::settings::source_topic;
use super::source::{Source, explain, refusal};
use super::{LinkHost, tombstones};
use ringmain_base::TimestampMs;
use ringmain_base::text::shortened;
use ringmain_client::configs::DescribedConfig;
use ringmain_client::{ClusterInfo, TopicInfo};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::controller::links::LinkCommand;
use ringmain_cluster::controller::links::following::{
    SourceTopic, SourceTopics, Treatment, first_phase, followed_settings, treatment,
};
use ringmain_cluster::links::{Link, NameFilter, Phase};
use ringmain_protocol::pattern::{Pattern, Subject};

pub(super) const TOPICS_PER_REQUEST: usize = 500;
/// A topic's settings take over a kilobyte. So each periodic survey reads all settings of only a few mirrors, and
/// covers all mirrors within this many surveys.
const SURVEYS_PER_ROTATION: usize = 24;
const TOPICS_PER_SURVEY_MIN: usize = 16;
/// Each survey reads these settings of all mirrors. After a failover, a stale value would delete records that the source
/// was meant to keep.
const RETENTION_SETTINGS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];
/// Kafka's system topics, in addition to those that it marks as internal.
const INTERNAL_TOPICS: [&str; 5] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__remote_log_metadata",
    "__share_group_state",
    "__transaction_state",
];

/// A compiled [`NameFilter`].
pub struct Matcher {
    include: Vec<Pattern>,
    exclude: Vec<Pattern>,
}

impl Matcher {
    pub fn new(filter: &NameFilter) -> Result<Self, String> {
        if filter.include.len() + filter.exclude.len() > NameFilter::PATTERNS_MAX {
            return Err(format!(
                "a filter may have {} patterns; join them with `|`",
                NameFilter::PATTERNS_MAX
            ));
        }
        let compile = |patterns: &[String]| -> Result<Vec<Pattern>, String> {
            let compiled = patterns.iter().map(|text| {
                Pattern::compile(text, Subject::AnyString).map_err(|error| {
                    format!(
                        "`{}`: {error}; give a name, or a regular expression such as 'orders.*'",
                        shortened(text)
                    )
                })
            });
            compiled.collect()
        };
        Ok(Self {
            include: compile(&filter.include)?,
            exclude: compile(&filter.exclude)?,
        })
    }

    pub fn matches(&mut self, name: &str) -> bool {
        let any =
            |patterns: &mut [Pattern]| patterns.iter_mut().any(|it| it.is_match(name) == Ok(true));
        (self.include.is_empty() || any(&mut self.include)) && !any(&mut self.exclude)
    }
}

/// The topics whose mirrors had the source's settings when those were last read, oldest first.
///
/// Compacted topics are never included: a mirror compacts by its own settings, so stale settings would remove records
/// that the source keeps.
#[derive(Default)]
pub(super) struct CheckedTopics(VecDeque<CheckedTopic>);

#[derive(Default)]
struct CheckedTopic {
    name: String,
    notes: Vec<Note>,
    retention: Retention,
}

/// The values of [`RETENTION_SETTINGS`].
type Retention = [Option<String>; RETENTION_SETTINGS.len()];

fn retention_of(configs: &[DescribedConfig]) -> Retention {
    RETENTION_SETTINGS.map(|name| configs.iter().find(|it| it.name == name)?.value.clone())
}

impl CheckedTopics {
    /// Removes the topics whose settings should be read again.
    fn expire(&mut self) {
        let count = self.0.len();
        let due = count
            .div_ceil(SURVEYS_PER_ROTATION)
            .max(TOPICS_PER_SURVEY_MIN);
        self.0.drain(..due.min(count));
    }

    /// Removes the topics whose retention has changed at the source, or cannot be read.
    fn expire_changed(&mut self, source: &mut Source) -> Result<(), String> {
        let mut unchanged = BTreeSet::new();
        for topics in self.0.make_contiguous().chunks(TOPICS_PER_REQUEST) {
            let known = BTreeMap::from_iter(topics.iter().map(|it| (&*it.name, &it.retention)));
            let names = Vec::from_iter(known.keys().copied());
            let keys = Some(&RETENTION_SETTINGS[..]);
            let described = source.try_call_any(|it| it.describe_topics_configs(&names, keys))?;
            for (topic, configs) in described.map_err(explain)? {
                if configs.is_ok_and(|it| known.get(&*topic) == Some(&&retention_of(&it))) {
                    unchanged.insert(topic);
                }
            }
        }
        self.0.retain(|it| unchanged.contains(&it.name));
        Ok(())
    }
}

/// A snapshot of the source's topics.
pub(super) struct Survey {
    pub info: ClusterInfo,
    /// The topics that have a fetching mirror or need one, except recently checked topics.
    pub topics: Vec<SourceTopic>,
    pub notes: Vec<Note>,
}

impl Survey {
    pub fn take(
        source: &mut Source,
        host: &LinkHost,
        name: &str,
        link: &Link,
    ) -> Result<Self, String> {
        Self::take_replacing(&BTreeSet::new(), source, host, name, link)
    }

    /// Also includes the `replaced` topics, although this cluster has topics of those names.
    pub fn take_replacing(
        replaced: &BTreeSet<String>,
        source: &mut Source,
        host: &LinkHost,
        name: &str,
        link: &Link,
    ) -> Result<Self, String> {
        let checked = &mut CheckedTopics::default();
        Self::read((checked, replaced), source, host, name, link)
    }

    /// Of the `checked` topics, reads all settings again only for the oldest, and for those with a new retention.
    pub fn take_after(
        checked: &mut CheckedTopics,
        source: &mut Source,
        host: &LinkHost,
        name: &str,
        link: &Link,
    ) -> Result<Self, String> {
        Self::read((checked, &BTreeSet::new()), source, host, name, link)
    }

    fn read(
        (checked, replaced): (&mut CheckedTopics, &BTreeSet<String>),
        source: &mut Source,
        host: &LinkHost,
        name: &str,
        link: &Link,
    ) -> Result<Self, String> {
        let (image, mut matcher) = (host.state.image(), Matcher::new(&link.spec.topics)?);
        let defaults = host.topic_defaults();
        // Any setting may change during an outage.
        let info = source
            .metadata(None)
            .inspect_err(|_| checked.0.clear())?
            .info;
        let (phase, mut wanted, mut notes) =
            (first_phase(&image, name, link), BTreeMap::new(), Vec::new());
        for topic in copyable(&info) {
            match treatment(&image, (name, link), phase, (&topic.name, topic.id)) {
                Treatment::Follow(_) => drop(wanted.insert(topic.name.as_str(), topic)),
                _ if replaced.contains(&topic.name) => {
                    _ = wanted.insert(topic.name.as_str(), topic)
                }
                _ if !matcher.matches(&topic.name) => {}
                Treatment::Create(_) => drop(wanted.insert(topic.name.as_str(), topic)),
                Treatment::Refuse(reason) => notes.push(Note::new("topic", &topic.name, reason)),
                Treatment::Leave => {}
            }
        }
        checked.expire();
        checked.0.retain(|CheckedTopic { name: topic, .. }| {
            let theirs = wanted.get(topic.as_str());
            theirs.is_some_and(|it| it.partitions.len() <= mirrored_partitions(&image, topic))
        });
        checked.expire_changed(source)?;
        for topic in &checked.0 {
            wanted.remove(topic.name.as_str());
            notes.extend_from_slice(&topic.notes);
        }
        let (names, mut topics): (Vec<&str>, _) = (wanted.keys().copied().collect(), Vec::new());
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let described = source.try_call_any(|it| it.describe_topics_configs(names, None))?;
            for (topic, configs) in described.map_err(explain)? {
                match (wanted.remove(topic.as_str()), configs) {
                    (Some(topic), Ok(configs)) => {
                        let first_note = notes.len();
                        let is_compacted = tombstones::retention_ms(&configs).is_some();
                        let retention = retention_of(&configs);
                        let topic = source_topic(topic, configs, &defaults, &mut notes);
                        if !is_compacted && is_followed(&image, &topic) {
                            checked.0.push_back(CheckedTopic {
                                name: topic.name.clone(),
                                notes: notes[first_note..].to_vec(),
                                retention,
                            });
                        }
                        topics.push(topic);
                    }
                    (Some(_), Err((code, _))) => {
                        let reason = format!("its settings cannot be read: {}", refusal(code));
                        notes.push(Note::new("topic", topic, reason));
                    }
                    (None, _) => {}
                }
            }
        }
        drop(wanted);
        Ok(Self {
            info,
            topics,
            notes,
        })
    }

    pub fn info_of(&self, topic: &str) -> Option<&TopicInfo> {
        let found = self
            .info
            .topics
            .binary_search_by(|it| it.name.as_str().cmp(topic));
        found.ok().map(|at| &self.info.topics[at])
    }

    /// The topics that the link is to copy, and that lack a mirror or some partitions of it in `image`.
    pub fn unmirrored(&self, image: &MetadataImage, name: &str) -> Result<Vec<Note>, String> {
        let Some(link) = image.links().get(name) else {
            return Ok(Vec::new());
        };
        let (mut matcher, phase) = (
            Matcher::new(&link.spec.topics)?,
            first_phase(image, name, link),
        );
        let failures = self.notes.iter().filter(|it| it.kind == "topic");
        let failures = BTreeMap::from_iter(failures.map(|it| (&it.name, &it.reason)));
        let mut found = Vec::new();
        for topic in copyable(&self.info).filter(|it| matcher.matches(&it.name)) {
            let (ours, theirs) = (
                mirrored_partitions(image, &topic.name),
                topic.partitions.len(),
            );
            let reason = match treatment(image, (name, link), phase, (&topic.name, topic.id)) {
                Treatment::Refuse(reason) => reason,
                Treatment::Create(_) => "its mirror is not created yet".to_owned(),
                _ if ours < theirs => {
                    format!("it has {theirs} partitions at the source, and {ours} mirrored")
                }
                Treatment::Follow(_) | Treatment::Leave => continue,
            };
            let reason = failures.get(&topic.name).copied().unwrap_or(&reason);
            found.push(Note::new("topic", &topic.name, reason));
        }
        Ok(found)
    }

    /// Creates the missing mirrors and partitions, and changes settings. Adds a note for each failure.
    pub fn follow(&mut self, host: &LinkHost, name: &str) -> Result<(), String> {
        let image = host.state.image();
        let topics: Vec<_> = self
            .topics
            .iter()
            .filter(|it| !is_followed(&image, it))
            .cloned()
            .collect();
        if topics.is_empty() {
            return Ok(());
        }
        let command = LinkCommand::FollowTopics(SourceTopics {
            cluster_id: self.info.cluster_id.clone().unwrap_or_default(),
            topics,
            now: TimestampMs::now(),
        });
        let refused = host.change(name, command).map_err(|it| it.message)?;
        self.notes.extend(
            refused
                .into_iter()
                .map(|(topic, reason)| Note::new("topic", topic, reason)),
        );
        Ok(())
    }
}

/// The topics that a link can copy.
pub fn copyable(info: &ClusterInfo) -> impl Iterator<Item = &TopicInfo> {
    info.topics.iter().filter(|it| {
        !(it.is_internal || INTERNAL_TOPICS.contains(&&*it.name) || it.partitions.is_empty())
    })
}

fn mirrored_partitions(image: &MetadataImage, name: &str) -> usize {
    image.topic(name).map_or(0, |topic| {
        match image.links().mirror(topic.id).map(|it| it.phase) {
            Some(Phase::Promoted { partitions }) => usize::try_from(partitions).unwrap_or(0),
            Some(_) => topic.partitions.len(),
            None => 0,
        }
    })
}

fn is_followed(image: &MetadataImage, topic: &SourceTopic) -> bool {
    image.topic(&topic.name).is_some_and(|local| {
        local.partitions.len() >= topic.partitions
            && followed_settings(local, topic) == local.overrides
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_survey_reads_the_settings_of_the_topics_that_were_checked_longest_ago() {
        for (count, expected) in [(3_usize, 3), (100, 16), (500, 21), (24_000, 1000)] {
            let topics = (0..count).map(|it| CheckedTopic {
                name: it.to_string(),
                ..CheckedTopic::default()
            });
            let mut checked = CheckedTopics(topics.collect());
            checked.expire();
            let kept = checked.0.into_iter().map(|it| it.name);
            assert!(
                kept.eq((expected..count).map(|it| it.to_string())),
                "{count}"
            );
        }
    }

    #[test]
    fn filters_match_whole_names_and_exclusion_wins() {
        let filter = NameFilter {
            include: vec!["orders.*".to_owned(), "a".to_owned()],
            exclude: vec![".*-test".to_owned()],
        };
        let mut matcher = Matcher::new(&filter).unwrap();
        let names = ["orders", "orders-eu", "orders-test", "a", "ab"];
        assert_eq!(
            names.map(|it| matcher.matches(it)),
            [true, true, false, true, false]
        );
    }
}
