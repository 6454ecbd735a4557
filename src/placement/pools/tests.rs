use uuid::Uuid;

use super::*;
use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::{MetadataImage, MetadataRecord, PartitionImage};
use ringmain_config::BrokerSettings;

/// The shards are 0 to 3.
const CORES: [usize; 4] = [4, 5, 6, 7];

fn config(settings: &[(&str, &str)]) -> BrokerConfig {
    let entry = |(key, text): &(&str, &str)| (format!("ringmain.{key}"), (*text).to_owned());
    let settings = BrokerSettings::from_static(settings.iter().map(entry).collect());
    BrokerConfig::from_settings(settings).unwrap()
}

/// The layout of a node on cores 4 to 7. The keys omit the prefix `ringmain.`.
pub(crate) fn layout(settings: &[(&str, &str)]) -> CoreLayout {
    CoreLayout::new(&config(settings), &CORES)
}

fn topic(name: &str, pool: &str) -> TopicImage {
    TopicImage {
        id: TopicId(Uuid::from_u128(name.bytes().map(u128::from).sum())),
        name: name.into(),
        partitions: vec![PartitionImage::new(vec![NodeId(1)]); 2],
        overrides: [("ringmain.pool".to_owned(), pool.to_owned())].into(),
    }
}

#[test]
fn a_partition_runs_in_its_pool_and_a_pin_counts_only_there() {
    let layout = layout(&[
        ("pool.fast.cores", "6-7"),
        ("placement.pinned", "in-0:7,in-1:4,out-0:5,out-1:6"),
    ]);
    for (name, pool, partition, expected) in [
        ("t", "fast", 0, &[2, 3][..]),
        ("t", "", 0, &[0, 1]),
        ("t", "missing", 0, &[0, 1]),
        ("in", "fast", 0, &[3]),
        ("in", "fast", 1, &[2, 3]),
        ("out", "", 0, &[1]),
        ("out", "", 1, &[0, 1]),
    ] {
        let shards = layout.shards_for(&topic(name, pool), partition);
        let shards: Vec<u16> = shards.iter().map(|it| it.0).collect();
        assert_eq!(shards, expected, "{name}-{partition} in `{pool}`");
    }
    assert!(layout.errors().is_empty());
}

#[test]
fn replication_runs_on_a_pools_cores_only_for_that_pool_or_its_listener() {
    let pooled = layout(&[("pool.fast.cores", "6-7"), ("pool.fast.listeners", "OWN")]);
    for (listener, theirs, their_pool, expected) in [
        ("SHARED", 1, "", 1),
        ("SHARED", 3, "fast", 3),
        ("SHARED", 0, "fast", 2),
        ("SHARED", 3, "", 1),
        ("SHARED", 2, "other", 0),
        ("OWN", 1, "", 3),
    ] {
        let found = pooled.shard_for_peer(listener, theirs, their_pool.as_bytes());
        assert_eq!(
            found,
            Some(ShardId(expected)),
            "{listener} {theirs} {their_pool}"
        );
    }
    assert_eq!(
        layout(&[]).shard_for_peer("A", 7, b"fast"),
        Some(ShardId(3))
    );
}

#[test]
fn a_pool_or_pin_that_does_not_fit_the_node_has_no_effect_and_says_why() {
    for (settings, error) in [
        (
            &[("pool.b.cores", "7-8")][..],
            "`ringmain.pool.b.cores`: the broker has no core 8; choose among its cores, 4-7",
        ),
        (&[("pool.b.cores", "4-5")], "core 4 is also in pool `a`"),
        (&[("pool.b.cores", "5-7")], "would take all"),
        (
            &[("pool.b.cores", "5"), ("pool.b.listeners", "one")],
            "listener `ONE` is also in pool `a`",
        ),
        (
            &[("placement.pinned", "t-0:0")],
            "`t-0:0`: the broker has no core 0",
        ),
    ] {
        let valid = [("pool.a.cores", "4"), ("pool.a.listeners", "ONE")];
        let mut found = layout(&[&valid[..], settings].concat());
        let errors = std::mem::take(&mut found.errors);
        assert!(errors.len() == 1 && errors[0].contains(error), "{errors:?}");
        assert_eq!(found, layout(&valid), "{error}");
    }
}

#[test]
fn a_change_is_refused_only_for_the_errors_that_it_adds() {
    let config =
        config(&[("placement.pinned", "gone-0:0"), ("pool.a.cores", "4")]).on_cores(&CORES);
    let check = |cores: &str| {
        let entries = [("ringmain.pool.b.cores".to_owned(), cores.to_owned())].into();
        check_change(&config, BrokerScope::ThisBroker, &entries)
    };
    assert_eq!(check("5"), Ok(()));
    assert!(check("4").unwrap_err().contains("also in pool `a`"));
}

#[test]
fn unknown_names_and_contradictions_get_a_warning() {
    let topics = [("orders", ""), ("ticks", "fast"), ("logs", "fats")];
    let records = topics.map(|(name, pool)| {
        let topic = topic(name, pool);
        MetadataRecord::TopicCreated {
            id: topic.id,
            name: topic.name,
            partitions: topic.partitions,
            overrides: topic.overrides,
        }
    });
    let image = MetadataImage::empty("").with(&records).unwrap();
    let config = config(&[
        ("pool.fast.cores", "7"),
        ("pool.fast.listeners", "plaintxt"),
        ("pool.idle.listeners", "PLAINTEXT"),
        (
            "placement.pinned",
            "orders-0:4,orders-1:7,orders-2:4,ordrs-0:4,ticks-0:7,ticks-1:4,zebra-0:4",
        ),
    ]);
    let about = |only| warnings::of_node(&CoreLayout::new(&config, &CORES), &config, &image, only);
    let found = about(None);
    let expected = [
        "no client listener `PLAINTXT`; did you mean `PLAINTEXT`?",
        "`ringmain.pool.idle.listeners`: the pool has no cores",
        "no pool `fats`, so topic `logs` runs on the ordinary cores; did you mean `fast`?",
        "`orders-1`: the pin is ignored, because core 7 is reserved for pool `fast`",
        "`orders-2`: there is no such partition; the topic's last is `orders-1`",
        "there is no topic `ordrs`; did you mean `orders`?",
        "`ticks-1`: the pin is ignored, because core 4 is outside the topic's pool `fast`",
        "there is no topic `zebra`; the pin applies once it is created",
    ];
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (warning, text) in found.iter().zip(expected) {
        assert!(warning.text.contains(text), "{warning:?} lacks {text}");
    }
    assert_eq!(found[5].topics, ["orders"]);
    assert_eq!(about(Some("logs")), found[2..3]);
    assert_eq!(about(Some("orders")), found[3..5]);
}
