//! Derives the cluster's values of the [`RETENTION_SETTINGS`] from the files of all registered nodes. As in
//! [`node_files`](super::node_files), the safest value counts, and each node's file is stored beside the result.
//! Releases up to 0.5.0 do not report these settings, and preserve the keys:
//!
//! ```text
//! log.retention.ms               -1
//! ringmain.retention.node.1      {"directory":"a","file":{"log.retention.ms":"-1"},"dynamic":{}}
//! ringmain.retention.node.2      {"directory":"b","file":{},"dynamic":{}}
//! ringmain.retention.unreported  {"3":"c"}
//! ```
//!
//! **Invariant:** a value becomes less safe only in a decision in which an operator's change of that setting arrives
//! from a node that has kept its directory. So a value outlasts the nodes that brought it, whether they are
//! unregistered or come back empty.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::image::{MetadataImage, Overrides};
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;
use ringmain_config::retention::{RETENTION_SETTINGS, RetentionSetting};

const NODE_PREFIX: &str = "ringmain.retention.node.";
/// The directory id of each broker whose file is unknown.
const UNREPORTED: &str = "ringmain.retention.unreported";
/// Distinguishes a reported file that lacks the settings from the report of an earlier release.
const MARKER: &str = "ringmain.retention.reported";

/// The settings that one node sets explicitly.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NodeRetention {
    directory: String,
    file: Overrides,
    /// Per-broker values, from an earlier release or from the time when the node ran alone.
    dynamic: Overrides,
}

impl NodeRetention {
    pub fn stored(defaults: &Overrides, node: NodeId) -> Option<Self> {
        serde_json::from_str(defaults.get(&node_key(node))?).ok()
    }

    pub fn value(&self, setting: &RetentionSetting) -> Option<String> {
        (setting.value_in(&self.dynamic)).or_else(|| setting.value_in(&self.file))
    }
}

/// What a node with this file adds to its registration and heartbeats.
pub(crate) fn report(file: &Overrides) -> Overrides {
    let mut report = values_in(file);
    report.insert(MARKER.to_owned(), String::new());
    report
}

/// The brokers whose files are unknown, because they or the controller run an earlier release.
pub(crate) fn unreported_brokers<'a>(
    image: &'a MetadataImage,
    defaults: &'a Overrides,
) -> impl Iterator<Item = NodeId> + 'a {
    let brokers = image.brokers().map(|it| it.id);
    brokers.filter(|it| !defaults.contains_key(&node_key(*it)))
}

/// Updates `defaults` with the files of the image's nodes and the values derived from them. `report_of` returns a node's
/// last report, which need not be a [`report`].
pub(super) fn merge(
    image: &MetadataImage,
    defaults: &mut Overrides,
    report_of: impl Fn(NodeId) -> Option<Overrides>,
) {
    let directory_of = |node| Some(image.registration(node)?.directory_id.clone());
    let mut known = Vec::new();
    let mut unreported = BTreeMap::new();
    for node in image.nodes() {
        let directory = directory_of(node).unwrap_or_default();
        let former = NodeRetention::stored(defaults, node).filter(|it| it.directory == directory);
        let reported = report_of(node).filter(|it| it.contains_key(MARKER));
        let file = reported.map(|it| values_in(&it));
        let is_broker = image.broker(node).is_some();
        match file.or_else(|| Some(former.as_ref()?.file.clone())) {
            Some(file) => {
                let dynamic = match is_broker {
                    true => values_in(image.broker_overrides(node)),
                    false => Overrides::new(),
                };
                let present = NodeRetention {
                    directory,
                    file,
                    dynamic,
                };
                known.push((node, is_broker, former, present));
            }
            None if is_broker => drop(unreported.insert(node.0, directory)),
            None => {}
        }
    }
    if known.is_empty() {
        return;
    }
    let formerly_unreported: BTreeMap<i32, String> = (defaults.remove(UNREPORTED))
        .and_then(|it| serde_json::from_str(&it).ok())
        .unwrap_or_default();
    let has_lost_a_file = (formerly_unreported.into_iter()).any(|(node, directory)| {
        !directory.is_empty() && directory_of(NodeId(node)) != Some(directory)
    });
    for setting in &RETENTION_SETTINGS {
        let (mut candidates, mut is_edited) = (Vec::new(), false);
        for (_, is_broker, former, present) in &known {
            let value = present.value(setting);
            is_edited |= former.as_ref().is_some_and(|it| it.value(setting) != value);
            let if_unset = is_broker.then(|| match has_lost_a_file {
                true => setting.cautious_default(),
                false => setting.default_value(),
            });
            candidates.extend(value.or(if_unset));
        }
        candidates.extend(setting.value_in(defaults).filter(|_| !is_edited));
        match setting.safest(candidates) {
            Some(value) => defaults.insert(setting.name.to_owned(), value),
            None => defaults.remove(setting.name),
        };
    }
    defaults.retain(|key, _| !key.starts_with(NODE_PREFIX));
    for (node, _, _, present) in known {
        let text = serde_json::to_string(&present).expect("it has only strings");
        defaults.insert(node_key(node), text);
    }
    if !unreported.is_empty() {
        let text = serde_json::to_string(&unreported).expect("its keys are numbers");
        defaults.insert(UNREPORTED.to_owned(), text);
    }
}

fn node_key(node: NodeId) -> String {
    format!("{NODE_PREFIX}{node}")
}

fn values_in(entries: &Overrides) -> Overrides {
    let value = |it: &RetentionSetting| Some((it.name.to_owned(), it.value_in(entries)?));
    RETENTION_SETTINGS
        .iter()
        .filter_map(value)
        .collect_compact()
}
