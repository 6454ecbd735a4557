//! The election settings that follow from the nodes' files.

use super::cluster::{Cluster, KEY, new_controller};
use super::*;
use crate::entries::MetadataEntry;
use crate::image::{ELECTION_SETTINGS, Overrides};

/// The values of [`ELECTION_SETTINGS`]: flushing, the minimum ISR and unclean elections. An empty one is not set.
type Values = [&'static str; 3];

fn file(values: Values) -> Option<Overrides> {
    let entries = ELECTION_SETTINGS.into_iter().zip(values);
    let entries = entries.filter(|(_, value)| !value.is_empty());
    Some(entries.map(|(name, it)| (name.into(), it.into())).collect())
}

fn in_force(cluster: &Cluster) -> [&str; 3] {
    let defaults = cluster.image.election_defaults().unwrap();
    ELECTION_SETTINGS.map(|name| defaults.get(name).map_or("", String::as_str))
}

#[test]
fn the_safest_value_of_the_files_counts() {
    const NONE: Values = [""; 3];
    const LAX: Values = ["500", "1", "true"];
    // The files of three brokers, those of the dedicated controllers, and the result.
    let rows: [([Values; 3], &[Values], Values); 8] = [
        ([NONE; 3], &[], NONE),
        ([LAX; 3], &[], LAX),
        ([LAX, LAX, NONE], &[], ["", "1", ""]),
        ([LAX, ["90", "10", "TRUE"], LAX], &[], ["90", "10", "true"]),
        ([LAX; 3], &[NONE], LAX),
        ([LAX; 3], &[["1", "2", "false"]], ["1", "2", "false"]),
        ([NONE; 3], &[LAX, LAX], ["", "1", "true"]),
        ([NONE; 3], &[LAX, NONE], ["", "1", ""]),
    ];
    for (brokers, controllers, expected) in rows {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        for (node, values) in (4..).zip(controllers) {
            let mut request = cluster.request(node);
            request.file = file(*values);
            (cluster.controller).handle_registration(&cluster.image, request, false);
            cluster.settle();
        }
        for (node, values) in (1..).zip(brokers) {
            cluster.start(node, |it| it.file = file(values));
        }
        assert_eq!(in_force(&cluster), expected, "{brokers:?} {controllers:?}");
    }
}

#[test]
fn a_stored_value_stands_in_for_the_files_of_an_earlier_release() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    for (node, expected) in [(1, 2), (2, 2), (3, 1)] {
        cluster.heartbeat(node, |it| it.file = file([""; 3]));
        assert_eq!(cluster.image.min_in_sync(KEY), expected, "node {node}");
    }
}

#[test]
fn a_file_counts_under_a_new_controller_and_until_its_node_is_unregistered() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    for (node, value) in [(1, "1"), (2, "1"), (3, "1"), (4, "3")] {
        cluster.start(node, |it| it.file = file(["", value, ""]));
    }
    cluster.kill(4);
    cluster.controller = new_controller();
    cluster.settle();
    assert_eq!(cluster.image.min_in_sync(KEY), 3);
    let unregistered = [MetadataEntry::BrokerUnregistered(NodeId(4))];
    cluster.image = cluster.image.with_entries(&unregistered).unwrap();
    cluster.settle();
    assert_eq!(cluster.image.min_in_sync(KEY), 1);
}

#[test]
fn a_file_that_ends_relaxed_flushing_does_not_hide_what_a_crash_has_lost() {
    for (flush, has_crashed, may_lose) in [
        ("1000", true, true),
        ("1000", false, false),
        ("1", true, false),
    ] {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        for node in 1..=3 {
            cluster.heartbeat(node, |it| it.file = file([flush, "2", ""]));
        }
        for node in [3, 2, 1] {
            cluster.kill(node);
        }
        cluster.start(2, |it| {
            it.file = file(["", "2", ""]);
            it.identity.previous_epoch = it.replaces.filter(|_| !has_crashed);
        });
        let (topic, _) = cluster.image.partition(KEY).unwrap();
        let row = format!("{flush} {has_crashed}");
        assert!(!cluster.image.has_relaxed_flushing(topic), "{row}");
        let found = cluster.image.may_lose_committed(topic, KEY);
        assert_eq!(found, may_lose, "{row}");
    }
}

#[test]
fn stored_files_are_read_and_written_alike() {
    let stored = include_str!("../../../../tests/fixtures/node-files-entries.json");
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let entries = decode_entries(stored).unwrap();
    cluster.image = cluster.image.with_entries(&entries).unwrap();
    assert_eq!(cluster.settle(), 0);
    cluster.start(3, |it| it.file = file([""; 3]));
    assert_eq!(in_force(&cluster), ["", "2", ""]);
}
