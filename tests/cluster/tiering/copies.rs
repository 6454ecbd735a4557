//! Backups and copies of a cluster that use the original's object store.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use super::*;
use crate::harness::disk::copy_over;

/// A node with `t` uploaded up to offset 9 and three more records, and a copy of it that is not started.
fn original_and_copy() -> (Cluster, Cluster, ObjectStore) {
    let (mut original, store) = start(1, directory);
    original.create("t", &[1], TIERED);
    fill(&original, 4);
    wait_local_start(&original, 9);
    original[1].stop();
    let copy = configure(1);
    copy_over(&original[1].data_dir, &copy[1].data_dir);
    (original, copy, store)
}

fn contents(store: &ObjectStore) -> BTreeMap<PathBuf, Vec<u8>> {
    let suffixes = [
        ".log", ".meta", "manifest", "metadata", "ends-1-0", "ends-1-1",
    ];
    let paths = suffixes.into_iter().flat_map(|it| store.objects(it));
    paths
        .map(|it| (it.clone(), fs::read(it).unwrap()))
        .collect()
}

fn create_later_topic(cluster: &Cluster, store: &ObjectStore) {
    let before = store.logs().len();
    cluster.create("later", &[1], TIERED);
    (0..4).for_each(|_| _ = cluster.append("later", &large_batch()));
    wait_equal("its upload", before + 1, || store.logs().len());
}

/// Waits until the node has been blocked for longer than the sweep interval.
fn wait_blocked(cluster: &Cluster) {
    let errors = || cluster[1].metric("tier_request_errors_total");
    let before = errors();
    wait_until("the errors", || errors() >= before + 15.0);
    let status = failure_of(cluster, "tier status");
    assert!(status.contains("another writer"), "{status}");
}

#[test]
#[ignore = "gate, release"]
fn a_restored_backup_keeps_its_new_records_and_the_abandoned_ones() {
    let (mut original, backup, store) = original_and_copy();
    original[1].start();
    fill(&original, 6);
    wait_local_start(&original, 27);
    create_later_topic(&original, &store);
    wait_catalog(&store, "later");
    wait_equal("the manifests", 2, || store.objects("manifest").len());
    original[1].kill();
    let abandoned = contents(&store);

    let mut backup = start_on(backup, &store);
    let new = "n".repeat(100_000);
    (0..11).for_each(|_| _ = backup.append("t", &Batch::of(&[&*new; 3])));
    backup[1].kill();
    backup[1].start();
    let expected = "x".repeat(12) + &"n".repeat(33);
    assert_eq!(initials(&backup, "t", 45), expected);
    wait_blocked(&backup);
    assert_eq!(initials(&backup, "t", 45), expected);
    assert!(contents(&store) == abandoned);
    let third = start_on(configure(1), &store);
    third.run("tier restore t");
    assert_eq!(initials(&third, "t", 27), "x".repeat(27));

    assert!(failure_of(&backup, "tier claim").contains("--yes"));
    assert_eq!(
        backup.json("tier claim --yes")["partitions"],
        json!(["t-0"])
    );
    wait_local_start(&backup, 36);
    assert_eq!(initials(&backup, "t", 45), expected);
    assert_eq!(store.logs().len(), 5);
    backup.run("tier status");
    backup[1].wait_log(&["tiered topics that the metadata lacks"]);
    third.run("tier restore later");
    assert_eq!(initials(&third, "later", 9), "x".repeat(9));
}

#[test]
#[ignore = "gate"]
fn a_snapshot_of_a_running_cluster_deletes_nothing_and_does_not_disturb_it() {
    let (mut original, copy, store) = original_and_copy();
    original[1].start();
    wait_heartbeat(&store);
    original[1].pause();
    copy_over(&original[1].data_dir, &copy[1].data_dir);
    original.revive();
    // The first may have been under way.
    (0..2).for_each(|_| wait_heartbeat(&store));
    let copy = start_on(copy, &store);
    fill(&original, 3);
    wait_local_start(&original, 18);
    assert!(failure_of(&copy, "tier claim --yes").contains("still runs"));
    copy.run("topic delete t --yes");
    wait_blocked(&copy);
    assert_eq!(initials(&original, "t", 21), "x".repeat(21));
    original.run("tier status");
    wait_equal("the original's sweep", 1, || {
        store.objects("manifest").len()
    });
}

#[test]
#[ignore = "gate"]
fn a_copy_of_a_silent_cluster_deletes_nothing_until_it_is_claimed() {
    let (_original, copy, store) = original_and_copy();
    let copy = start_on(copy, &store);
    copy.run("topic delete t --yes");
    wait_blocked(&copy);
    assert_eq!(store.logs().len(), 1);
    copy.run("tier claim --yes");
    wait_equal("the objects", 0, || store.logs().len());
}

fn wait_heartbeat(store: &ObjectStore) {
    let latest = || {
        (store.heartbeats().iter())
            .filter_map(|it| it.metadata().ok()?.modified().ok())
            .max()
    };
    let before = latest();
    wait_until("a heartbeat", || latest() > before);
}

#[test]
#[ignore = "gate, release"]
fn an_idle_copy_that_starts_first_leaves_the_originals_uploads_and_topics() {
    let (mut original, copy, store) = original_and_copy();
    let copy = start_on(copy, &store);
    wait_catalog(&store, "t");
    original[1].start();
    fill(&original, 3);
    wait_local_start(&original, 18);
    create_later_topic(&original, &store);
    wait_blocked(&copy);
    assert_eq!(initials(&original, "t", 21), "x".repeat(21));
    let third = start_on(configure(1), &store);
    wait_until("the later topic", || {
        third
            .command("tier restore later")
            .output()
            .unwrap()
            .status
            .success()
    });
    assert_eq!(initials(&third, "later", 9), "x".repeat(9));
}

#[test]
#[ignore = "gate, release"]
fn adoption_is_refused_while_it_would_delete_anothers_records() {
    let (mut former, store) = start(1, directory);
    former.create("t", &[1], TIERED);
    fill(&former, 4);
    wait_local_start(&former, 9);
    wait_catalog(&store, "t");
    let cluster = start_on(configure(1), &store);
    let trial = cluster.json("tier restore t");
    let adopt = format!("tier adopt --yes {}", trial["cluster_id"].as_str().unwrap());
    assert!(failure_of(&cluster, &adopt).contains("still runs"));
    fill(&former, 6);
    wait_local_start(&former, 27);
    former[1].kill();

    let lack = "lacks 2 of the segments";
    assert!(failure_of(&cluster, "tier restore t").contains(lack));
    // As after a restore by 0.2.0.
    let (ends, aside) = (store.root().join("restores"), store.root().join("aside"));
    fs::rename(&ends, &aside).unwrap();
    assert!(failure_of(&cluster, "tier restore t").contains(lack));
    fs::rename(&aside, &ends).unwrap();
    // The trial cluster's own records pass the former cluster's end, and expire.
    fill(&cluster, 7);
    cluster.run("topic delete-records t --before 30 --yes");
    assert!(failure_of(&cluster, &adopt).contains(lack));

    cluster.run("topic delete t --yes");
    cluster.run("tier restore t");
    cluster.run(&adopt);
    former[1].start();
    former[1].wait_log(&["has adopted this cluster's objects"]);
    assert!(failure_of(&former, "tier claim --yes").contains("has adopted"));
    // Release 0.2.0 ignores the adoption.
    fs::remove_dir_all(
        store
            .root()
            .join("writers")
            .join(trial["cluster_id"].as_str().unwrap()),
    )
    .unwrap();
    fill(&former, 3);
    wait_local_start(&former, 36);
    cluster[1].wait_log(&["has uploaded after its adoption"]);
    assert_eq!(initials(&former, "t", 39), "x".repeat(39));
    assert_eq!(initials(&cluster, "t", 27), "x".repeat(27));
}

#[test]
#[ignore = "gate"]
fn a_cluster_that_is_cut_off_from_its_store_is_adopted_only_on_confirmation_and_then_reports_it() {
    let (mut former, store) = (configure(1), ObjectStore::directory());
    // Only the former cluster reaches the object store through this symlink.
    let link = former[1].data_dir.with_extension("store");
    fs::create_dir_all(store.root()).unwrap();
    symlink(store.root(), &link).unwrap();
    store.configure(&mut former[1]);
    former[1].set("ringmain.tier.url", &format!("file://{}", link.display()));
    former.revive();
    former.create("t", &[1], &TIERED[..2]);
    fill(&former, 4);
    wait_equal("the upload", 1, || store.logs().len());
    wait_catalog(&store, "t");
    let cluster = start_on(configure(1), &store);
    wait_until("the commit of the upload", || {
        former.json("tier status")["partitions"][0]["remote"]["end_offset"] == 9
    });
    let id = cluster.json("tier restore t")["cluster_id"].take();
    let id = id.as_str().unwrap();
    fs::remove_file(&link).unwrap();

    assert!(failure_of(&cluster, &format!("tier adopt {id}")).contains("--yes"));
    assert_eq!(
        cluster.json("tier status")["unadopted_clusters"],
        json!([id])
    );

    cluster.run(&format!("tier adopt --yes {id}"));
    cluster.run("topic delete t --yes");
    wait_equal("the adopted objects", 0, || store.logs().len());
    symlink(store.root(), &link).unwrap();
    former[1].wait_log(&["ERROR", "has adopted this cluster's objects"]);
    assert!(failure_of(&former, "tier status").contains("has adopted"));
    former.run("topic alter t --config local.retention.bytes=1");
    // Once retention has run for another topic, local retention has run too.
    former.create("plain", &[1], &[TIERED[1], ("retention.bytes", "1")]);
    (0..4).for_each(|_| _ = former.append("plain", &large_batch()));
    wait_until("retention", || former.offset("plain", EARLIEST) > 0);
    assert_eq!(initials(&former, "t", 12), "x".repeat(12));
}
