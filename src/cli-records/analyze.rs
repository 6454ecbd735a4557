//! The measurements of `ringmain topic analyze`.
//!
//! Reading order: [`window`] (exact offsets and times, from ListOffsets), `sample` (which batches are fetched), `tally`
//! (what is measured of each batch), [`report`] (the figures), [`advice`] (the recommendations).

pub mod advice;
pub mod report;
mod sample;
mod tally;
pub mod window;

use std::time::Duration;

use self::report::{Report, TopicSettings};
use self::window::{TimeRange, Window};
use ringmain_base::TimestampMs;
use ringmain_client::survey::Survey;
use ringmain_client::{ClientError, Cluster, TopicInfo};

#[derive(Debug, Clone, Copy)]
pub struct Options {
    pub range: TimeRange,
    /// Fetching stops with the response that reaches this limit. The pilot batch is not counted.
    pub bytes_max: u64,
    /// Fetching also stops after this time.
    pub time_max: Duration,
    pub shows_keys: bool,
}

/// Partitions that cannot be read are left out, and named in the report.
pub fn analyze(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    options: &Options,
) -> Result<Report, ClientError> {
    let settings = topic_settings(cluster, &topic.name);
    let mut survey = Survey::new(cluster)?;
    let window = Window::find(&mut survey, topic, options.range, TimestampMs::now().0);
    let sample = sample::read(&mut |it| survey.fetch(&topic.name, it), &window, options);
    Ok(Report::new(&topic.name, &window, &sample, settings))
}

/// Returns the defaults if the user may not describe the topic's settings.
fn topic_settings(cluster: &mut Cluster, topic: &str) -> TopicSettings {
    let names = ["compression.type", "max.message.bytes"];
    let configs = cluster.home().topic_configs(topic, Some(&names));
    let configs = configs.unwrap_or_default();
    let value = |name| configs.iter().find(|it| it.name == name)?.value.clone();
    TopicSettings {
        codec: value(names[0]).filter(|it| it != "producer"),
        batch_bytes_max: value(names[1]).and_then(|it| it.parse().ok()),
    }
}
