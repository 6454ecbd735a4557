//! Creates the topics of `ringmain.initial.topics` that do not exist, at each startup.

use std::time::Duration;

use ringmain_base::log::warn;
use ringmain_io::tasks::spawn;

use ringmain_cluster::controller::NewTopic;
use ringmain_cluster::{ControlHandle, ControllerErrorKind};
use ringmain_config::BrokerConfig;
use ringmain_config::initial_topics::{InitialTopic, KEY};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The number of attempts between two warnings that a topic has not been created yet.
const ATTEMPTS_PER_WARNING: u64 = 60;

/// Resolves after one attempt. A topic that needs more brokers is created when they have joined.
pub(super) async fn create(config: &BrokerConfig, control: &ControlHandle) {
    let mut topics = config
        .initial_topics()
        .into_iter()
        .flatten()
        .map(request)
        .collect();
    topics = attempt(topics, control, 0).await;
    let control = control.clone();
    spawn(async move {
        let mut number = 0;
        while !topics.is_empty() {
            tokio::time::sleep(RETRY_PAUSE).await;
            number += 1;
            topics = attempt(topics, &control, number).await;
        }
    });
}

/// Returns the topics to try again.
async fn attempt(topics: Vec<NewTopic>, control: &ControlHandle, number: u64) -> Vec<NewTopic> {
    use ControllerErrorKind::{InvalidReplicationFactor, TopicAlreadyExists};
    let mut waiting = Vec::new();
    for topic in topics {
        let name = topic.name.escape_debug().to_string();
        let results = control.create_topics(vec![topic.clone()], false).await;
        let refusal = results.map(|mut it| it.pop()?.result.err());
        let error = match refusal {
            Ok(None) => continue,
            Ok(Some(error)) if error.kind == TopicAlreadyExists => continue,
            Ok(Some(error)) if error.kind != InvalidReplicationFactor => {
                warn!(%error, "cannot create the topic `{name}` of {KEY} (KAFKA_CREATE_TOPICS); correct its entry");
                continue;
            }
            Ok(Some(error)) | Err(error) => error,
        };
        if number.is_multiple_of(ATTEMPTS_PER_WARNING) {
            warn!(%error, "cannot create the topic `{name}` of {KEY} (KAFKA_CREATE_TOPICS) yet; trying again");
        }
        waiting.push(topic);
    }
    waiting
}

fn request(topic: InitialTopic) -> NewTopic {
    let defaults = NewTopic::with_defaults(topic.name);
    NewTopic {
        num_partitions: topic.partitions.unwrap_or(defaults.num_partitions),
        replication_factor: topic
            .replication_factor
            .unwrap_or(defaults.replication_factor),
        configs: Vec::from_iter(
            topic
                .cleanup_policy
                .map(|it| ("cleanup.policy".to_owned(), Some(it))),
        ),
        ..defaults
    }
}
