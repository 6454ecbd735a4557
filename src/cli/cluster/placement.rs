//! Each core's pool, partitions and settings on all nodes, from `/v1/cores`: for `cluster status --cores` and
//! `topic describe`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::volumes::DiskVolume;
use crate::cluster::admin::StatusPages;
use crate::topic::joined;
use ringmain_base::text::printable;
use ringmain_base::units::show_bytes;
use ringmain_command::{AdminClient, Column, ConnectArgs, Listing};
use ringmain_config::format_cores;
use ringmain_config::per_core::EffectiveSetting;
use ringmain_status::MovedPartition;
use ringmain_status::placement::{CoresInUse, PoolStatus, TopicOnCore};
use ringmain_status::stats::query::CoreStats;

/// The most topics that the text names for one core.
const TOPICS_SHOWN_MAX: usize = 8;

/// `topic describe` omits the cores rather than wait for a hung node.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Deserialize)]
pub(crate) struct CoresPage {
    pub nodes: Vec<PageNode>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PageNode {
    pub id: i32,
    /// Why the node has no data to show.
    pub error: Option<String>,
    pub version: Option<String>,
    pub uptime_s: u64,
    pub cores: Vec<CoreStats>,
    pub pools: Vec<PoolStatus>,
    pub cores_in_use: Option<CoresInUse>,
    pub warnings: Vec<String>,
    pub moves: Vec<MovedPartition>,
    pub disks: Vec<DiskVolume>,
}

/// `orders 0-3,7; logs 1`. `count` includes the partitions of topics that are not listed.
pub(super) fn topics_text(topics: &[TopicOnCore], count: usize) -> String {
    let shown = &topics[..topics.len().min(TOPICS_SHOWN_MAX)];
    let text = |it: &TopicOnCore| format!("{} {}", it.topic, format_cores(&it.partitions));
    let mut parts: Vec<String> = shown.iter().map(text).collect();
    match count.saturating_sub(shown.iter().map(|it| it.partitions.len()).sum()) {
        0 if parts.is_empty() => return "-".to_owned(),
        0 => {}
        more => parts.push(format!("{more} more")),
    }
    parts.join("; ")
}

/// One row for each value of a setting, with the brokers and cores that have it. `None` if there is no row.
pub(super) fn settings_text<'a>(
    settings: impl Iterator<Item = (i32, usize, &'a EffectiveSetting)>,
) -> Option<String> {
    let mut cores_of = BTreeMap::<_, Vec<usize>>::new();
    for (broker, core, it) in settings {
        let key = (&it.name, it.value, &it.source, &it.key, broker);
        cores_of.entry(key).or_default().push(core);
    }
    let mut brokers_of = BTreeMap::<_, Vec<i32>>::new();
    for ((name, value, source, key, broker), cores) in cores_of {
        let row = (name, cores, value, source, key);
        brokers_of.entry(row).or_default().push(broker);
    }
    let mut listing = Listing::new(&[
        Column::Text("SETTING"),
        Column::Text("BROKER"),
        Column::Text("CORES"),
        Column::Number("VALUE"),
        Column::Text("SOURCE"),
    ]);
    for ((name, cores, value, source, key), brokers) in &brokers_of {
        listing.row([
            (*name).clone(),
            joined(brokers),
            format_cores(cores),
            match name.ends_with(".bytes") {
                true => show_bytes(*value),
                false => value.to_string(),
            },
            match key == name {
                true => (*source).clone(),
                false => format!("{source} ({key})"),
            },
        ]);
    }
    (!brokers_of.is_empty()).then(|| listing.text())
}

/// The cores that have a topic's partitions.
#[derive(Debug, Default)]
pub(crate) struct TopicCores {
    pub cores: Vec<TopicCore>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct TopicCore {
    broker: i32,
    core: usize,
    pool: Option<String>,
    partitions: Vec<usize>,
    settings: Vec<EffectiveSetting>,
}

impl TopicCores {
    /// Failed lookups become warnings.
    pub fn query(admin: &Result<AdminClient, String>, connect: &ConnectArgs, topic: &str) -> Self {
        let admin = admin.as_ref().map_err(String::clone);
        let page =
            admin.and_then(|it| it.cores(Some(topic), connect.timeout.min(DESCRIBE_TIMEOUT)));
        let mut found = Self::default();
        let nodes = page.map(|it| it.nodes).unwrap_or_else(|reason| {
            found
                .warnings
                .push(format!("cores are not shown: {reason}"));
            Vec::new()
        });
        for node in nodes {
            let broker = node.id;
            let problem = node.error.map(|it| format!("cores are not shown: {it}"));
            let warnings = problem.into_iter().chain(node.warnings);
            (found.warnings).extend(warnings.map(|it| format!("broker {broker}: {it}")));
            found.cores.extend(node.cores.into_iter().filter_map(|it| {
                let listed = it.topics.into_iter().find(|it| it.topic == topic)?;
                Some(TopicCore {
                    broker,
                    core: it.core,
                    pool: it.pool,
                    partitions: listed.partitions,
                    settings: it.settings,
                })
            }));
        }
        found
    }

    /// Returns paragraphs, each followed by an empty line. `all` includes the settings that have their default value.
    pub fn text(&self, all: bool) -> String {
        let mut text = String::new();
        if !self.cores.is_empty() {
            let mut listing = Listing::new(&[
                Column::Number("BROKER"),
                Column::Number("CORE"),
                Column::Text("POOL"),
                Column::Text("PARTITIONS"),
            ]);
            for it in &self.cores {
                listing.row([
                    it.broker.to_string(),
                    it.core.to_string(),
                    it.pool.clone().unwrap_or_else(|| "-".to_owned()),
                    format_cores(&it.partitions),
                ]);
            }
            text = listing.text() + "\n\n";
        }
        let settings = (self.cores.iter()).flat_map(|core| {
            core.settings
                .iter()
                .map(move |it| (core.broker, core.core, it))
        });
        let has_any = settings.clone().next().is_some();
        match settings_text(settings.filter(|it| all || it.2.source != "default")) {
            Some(table) => text += &format!("settings of these cores:\n{table}\n\n"),
            None if has_any => {
                text += "these cores have the default settings; --all lists them\n\n"
            }
            None => {}
        }
        for warning in &self.warnings {
            text += &format!("{}\n\n", printable(warning));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cores_topics_are_named_and_the_other_partitions_counted() {
        let topics = [TopicOnCore {
            topic: "orders".to_owned(),
            partitions: vec![0, 1, 2, 7],
        }];
        assert_eq!(topics_text(&topics, 4), "orders 0-2,7");
        assert_eq!(topics_text(&topics, 9), "orders 0-2,7; 5 more");
        assert_eq!(topics_text(&[], 0), "-");
    }

    #[test]
    fn cores_and_brokers_with_the_same_value_share_a_row() {
        let setting = |value, source: &str, key: &str| EffectiveSetting {
            name: "poll.us".to_owned(),
            value,
            source: source.to_owned(),
            key: key.to_owned(),
        };
        let (default, own) = (
            setting(0, "default", "poll.us"),
            setting(50, "broker", "2.poll.us"),
        );
        let defaults = [(1, 0), (1, 1), (2, 0), (2, 1)].map(|(node, core)| (node, core, &default));
        let text = settings_text(defaults.into_iter().chain([(1, 2, &own)])).unwrap();
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let rows: Vec<String> = text.lines().skip(1).map(words).collect();
        assert_eq!(
            rows,
            [
                "poll.us 1,2 0-1 0 default",
                "poll.us 1 2 50 broker (2.poll.us)"
            ]
        );
    }
}
