//! No topic becomes tiered while a broker has no object store.

use super::cluster::{Cluster, new_controller};
use super::*;
use crate::controller::{retention_files, tier_stores};
use ringmain_config::tier::{ENABLE, URL};

fn report(has_store: bool) -> Option<Overrides> {
    let url = (URL.to_owned(), "file:///tier".to_owned());
    let file = Overrides::from_iter(has_store.then_some(url));
    let mut report = retention_files::report(&file);
    report.extend([tier_stores::report(&file)]);
    Some(report)
}

/// Asserts the outcome of creating a tiered topic, and of tiering `t`.
#[track_caller]
fn assert_refusal(cluster: &Cluster, expected: Option<&str>) {
    let topic = NewTopic {
        configs: vec![(ENABLE.to_owned(), Some("true".to_owned()))],
        ..NewTopic::with_defaults("new")
    };
    let image = &cluster.image;
    let mut created = crate::controller::topics::create_topics(image, vec![topic], &mut context());
    let change = ConfigChange {
        resource: ConfigResource::Topic("t".to_owned()),
        edit: ConfigEdit::from_fn(|_| Ok([(ENABLE.to_owned(), "true".to_owned())].into())),
    };
    let mut altered = crate::controller::configs::alter_configs(image, vec![change], &context());
    for error in [
        created.reply.remove(0).result.err(),
        altered.reply.remove(0).result.err(),
    ] {
        match (&error, expected) {
            (Some(error), Some(part)) => assert!(error.message.contains(part), "{error:?}"),
            _ => assert_eq!(error.is_some(), expected.is_some(), "{error:?}"),
        }
    }
}

#[test]
fn tiering_waits_until_every_registered_broker_has_a_store() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    for node in 1..=4 {
        cluster.start(node, |it| it.file = report(node < 3));
    }
    assert_refusal(&cluster, Some("broker 3 has no object store"));
    cluster.start(3, |it| it.file = report(true));
    cluster.kill(4);
    cluster.controller = new_controller();
    cluster.pass_seconds(1);
    assert_refusal(&cluster, Some("broker 4 has no object store"));
    let unregistered = [MetadataEntry::BrokerUnregistered(NodeId(4))];
    cluster.image = cluster.image.with_entries(&unregistered).unwrap();
    assert_refusal(&cluster, None);
    cluster.start(1, |it| it.file = report(false));
    assert_refusal(&cluster, Some("broker 1 has no object store"));
}

#[test]
fn a_running_broker_of_an_earlier_release_holds_back_only_the_first_tiered_topic() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    for node in 1..=2 {
        cluster.start(node, |it| it.file = report(true));
    }
    assert_refusal(&cluster, Some("not known whether broker 3"));
    let tiered = MetadataRecord::TopicConfigsReplaced {
        id: id(2),
        overrides: [(ENABLE.to_owned(), "true".to_owned())].into(),
    };
    let records = [topic(2, "tiered", 1, &[1]), tiered];
    cluster.image = cluster.image.with(&records).unwrap();
    assert_refusal(&cluster, None);
}

#[test]
fn the_stored_brokers_are_read_and_written_alike() {
    let stored = include_str!("../../../../tests/fixtures/tier-brokers-entries.json");
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let entries = decode_entries(stored).unwrap();
    cluster.image = cluster.image.with_entries(&entries).unwrap();
    assert_eq!(cluster.settle(), 0);
    assert_refusal(&cluster, None);
}
