//! Which brokers have an object store. Each reports that with its [file](super::node_files), and the controller stores
//! the result beside the election defaults, where releases up to 0.5.0 preserve it:
//!
//! ```text
//! ringmain.tier.brokers   [1,2]
//! ```
//!
//! **Invariant:** a broker without a store never serves beside a tiered topic. No topic becomes tiered while such a
//! broker is registered, and one that registers later exits before it is unfenced.

use std::collections::BTreeSet;

use super::retention_files::unreported_brokers;
use crate::image::{MetadataImage, Overrides};
use ringmain_base::NodeId;
use ringmain_config::BrokerSettings;
use ringmain_config::tier::{self, URL, is_tiered};

const BROKERS: &str = "ringmain.tier.brokers";
/// In a node's report. The URL itself is not sent, because it may hold a secret by mistake.
const HAS_STORE: &str = "ringmain.tier.has.store";

/// What a node with this file adds to its registration and heartbeats.
pub(crate) fn report(file: &Overrides) -> (String, String) {
    let has_store = tier::has_store(&BrokerSettings::from_static(file.clone()));
    (HAS_STORE.to_owned(), has_store.to_string())
}

/// `None` if the report does not say.
pub(crate) fn has_store(report: &Overrides) -> Option<bool> {
    report.get(HAS_STORE)?.parse().ok()
}

/// Updates `defaults` with the last reports of the image's brokers.
pub(super) fn merge(
    image: &MetadataImage,
    defaults: &mut Overrides,
    report_of: impl Fn(NodeId) -> Option<Overrides>,
) {
    let former = stored(defaults);
    let brokers = image.brokers().map(|it| it.id).filter(|node| {
        let reported = report_of(*node).and_then(|it| has_store(&it));
        reported.unwrap_or_else(|| former.contains(node))
    });
    let brokers = Vec::from_iter(brokers);
    if brokers.is_empty() {
        defaults.remove(BROKERS);
    } else {
        let text = serde_json::to_string(&brokers).expect("it has only numbers");
        defaults.insert(BROKERS.to_owned(), text);
    }
}

/// Refuses to make a topic tiered while a broker may lack a store. A single node has checked its own settings.
pub(super) fn check_change(
    image: &MetadataImage,
    before: &Overrides,
    after: &Overrides,
) -> Result<(), String> {
    let becomes_tiered = is_tiered(after) && !is_tiered(before);
    let Some(defaults) = image.election_defaults().filter(|_| becomes_tiered) else {
        return Ok(());
    };
    let (with_store, unreported) = (
        stored(defaults),
        Vec::from_iter(unreported_brokers(image, defaults)),
    );
    for broker in image.brokers().filter(|it| !with_store.contains(&it.id)) {
        let node = broker.id;
        if !unreported.contains(&node) {
            return Err(format!(
                "No topic can be tiered while broker {node} has no object store. Set {URL} there and restart it, or \
                 unregister it if it is gone."
            ));
        }
        // No release starts without a store once a topic is tiered, and a fenced broker has yet to start or to report.
        if !broker.fenced && !image.topics().any(|it| is_tiered(&it.overrides)) {
            return Err(format!(
                "It is not known whether broker {node} has an object store. Upgrade all nodes before you tier the \
                 first topic."
            ));
        }
    }
    Ok(())
}

/// Whether a broker that has no store may start.
pub fn check_start_without_store(image: &MetadataImage) -> Result<(), String> {
    let tiered = image.topics().find(|it| is_tiered(&it.overrides));
    tiered.map_or(Ok(()), |topic| {
        Err(format!(
            "the topic `{}` is tiered, and this node has no object store; set `{URL}` as on the other nodes, \
             and do not set `remote.log.storage.system.enable` to false",
            topic.name
        ))
    })
}

fn stored(defaults: &Overrides) -> BTreeSet<NodeId> {
    (defaults.get(BROKERS))
        .and_then(|it| serde_json::from_str(it).ok())
        .unwrap_or_default()
}
