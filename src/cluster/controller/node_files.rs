//! Derives the cluster's values of the [`ELECTION_SETTINGS`] from the config files of all registered nodes. The
//! controller and the leaders must agree on them, so they are stored in the metadata. Where the files differ, the
//! safest value wins.
//!
//! Each node's file is stored beside the result, so that it still applies while the node is down. Releases up to 0.4.0
//! read the result, and preserve the other keys:
//!
//! ```text
//! min.insync.replicas   2
//! ringmain.file.1       {"min.insync.replicas":"2"}
//! ringmain.file.2       {}
//! ```
//!
//! Those releases stored the first controller's values, and do not report their files. While a node's file is unknown, the
//! stored values stand in for it, so they can only become safer.
//!
//! **Invariant:** the controller and the leaders read these settings only from the metadata image. The controller
//! stores them in the same decision that registers a node.

use std::cmp::Reverse;

use crate::image::{
    ELECTION_SETTINGS, FLUSH_MESSAGES, MIN_IN_SYNC, MetadataImage, Overrides, UNCLEAN_ELECTION,
};
use ringmain_base::NodeId;

const KEY_PREFIX: &str = "ringmain.file.";

/// The file that the node reported last.
pub(crate) fn stored_file(defaults: &Overrides, node: NodeId) -> Option<Overrides> {
    serde_json::from_str(defaults.get(&format!("{KEY_PREFIX}{node}"))?).ok()
}

/// Whether the node's last process may have acknowledged records without an fsync, because of the files.
pub(super) fn had_relaxed_flushing(image: &MetadataImage, node: NodeId) -> bool {
    let is_dynamic = (image.broker_default_overrides()).contains_key(FLUSH_MESSAGES);
    let Some(defaults) = image.election_defaults().filter(|_| !is_dynamic) else {
        return false;
    };
    let file = stored_file(defaults, node);
    let text = file.as_ref().unwrap_or(defaults).get(FLUSH_MESSAGES);
    text.is_some_and(|it| it.trim().parse::<u64>() != Ok(1))
}

/// Returns `stored` updated with the files of the image's nodes and the values derived from them. `file_of` returns
/// `None` for an unknown file.
pub(super) fn merge(
    image: &MetadataImage,
    stored: &Overrides,
    file_of: impl Fn(NodeId) -> Option<Overrides>,
) -> Overrides {
    let mut merged = stored.clone();
    merged.retain(|key, _| !key.starts_with(KEY_PREFIX));
    let (mut brokers, mut controllers, mut has_unknown) = (Vec::new(), Vec::new(), false);
    for node in image.nodes() {
        let Some(mut file) = file_of(node) else {
            has_unknown = true;
            continue;
        };
        file.retain(|name, _| ELECTION_SETTINGS.contains(&name.as_str()));
        let text = serde_json::to_string(&file).expect("it has only strings");
        merged.insert(format!("{KEY_PREFIX}{node}"), text);
        match image.broker(node) {
            Some(_) => brokers.push(file),
            None => controllers.push(file),
        }
    }
    for name in ELECTION_SETTINGS {
        // `None` is the default.
        let mut candidates = Vec::from_iter(has_unknown.then(|| stored.get(name)));
        // With Kafka, operators put a setting into the files of one role only. Only brokers flush.
        for (files, always_counts) in [(&brokers, name == FLUSH_MESSAGES), (&controllers, false)] {
            if always_counts || files.iter().any(|it| it.contains_key(name)) {
                candidates.extend(files.iter().map(|it| it.get(name)));
            }
        }
        // Only a single node accepts a per-broker value. It must not get lost when that node grows into a cluster.
        let own = image.brokers();
        let own = own.filter_map(|it| image.broker_overrides(it.id).get(name));
        let from_files = safest(name, candidates);
        match safest(name, own.map(Some).chain([from_files])) {
            Some(text) => merged.insert(name.to_owned(), text.clone()),
            None => merged.remove(name),
        };
    }
    merged
}

/// Among equally safe values, the choice is independent of their order, and an explicit value wins over the default.
fn safest<'a>(
    name: &str,
    candidates: impl IntoIterator<Item = Option<&'a String>>,
) -> Option<&'a String> {
    let risk = |text: Option<&String>| {
        let text = text.map_or("", |it| it.trim());
        let number = text.parse::<i64>().unwrap_or(1);
        match name {
            MIN_IN_SYNC => number.saturating_neg(),
            UNCLEAN_ELECTION => text.eq_ignore_ascii_case("true").into(),
            _ => number,
        }
    };
    let candidates = candidates.into_iter();
    candidates.min_by_key(|it| (risk(*it), Reverse(*it)))?
}
