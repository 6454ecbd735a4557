//! Objects that are lost or set aside, and directories that are not mounted.

use std::path::{Path, PathBuf};

use super::*;

/// `t` has three objects and one manifest.
fn uploaded() -> (Cluster, ObjectStore) {
    let (cluster, store) = start(1, directory);
    cluster.create("t", &[1], TIERED);
    fill(&cluster, 10);
    wait_local_start(&cluster, 27);
    wait_catalog(&store, "t");
    wait_equal("the manifests", 1, || store.objects("manifest").len());
    (cluster, store)
}

fn partition_folder(store: &ObjectStore) -> PathBuf {
    store.logs()[0].ancestors().nth(2).unwrap().to_owned()
}

fn without(path: &Path, store: &ObjectStore, action: impl FnOnce()) {
    let aside = store.root().with_file_name("aside");
    fs::rename(path, &aside).unwrap();
    action();
    fs::rename(&aside, path).unwrap();
}

#[test]
#[ignore = "gate, release"]
fn a_restore_rebuilds_a_lost_manifest_or_fails() {
    let (mut former, store) = uploaded();
    wait_until("the saved tier end", || {
        ["ends-1-0", "ends-1-1"]
            .iter()
            .any(|it| has_text(&store, it, r#""end":27"#))
    });
    former[1].kill();
    fs::remove_file(&store.objects("manifest")[0]).unwrap();
    let (cluster, logs) = (start_on(configure(1), &store), store.logs());
    for (path, problem) in [
        (logs[0].parent().unwrap(), "offsets 0 to 8 were uploaded"),
        (logs[1].parent().unwrap(), "no object has offset 9"),
        (logs[2].parent().unwrap(), "offsets 18 to 26 were uploaded"),
        (&*logs[1], "is missing"),
        (&*partition_folder(&store), "offsets 0 to 26 were uploaded"),
    ] {
        without(path, &store, || {
            let report = failure_of(&cluster, "tier restore t --dry-run");
            assert!(report.contains(problem), "{report}");
        });
    }
    without(logs[0].parent().unwrap(), &store, || {
        _ = failure_of(&cluster, "tier restore t --as short")
    });
    let report = failure_of(&cluster, "tier restore t --as short");
    assert!(report.contains("the first at offset 0"), "{report}");
    assert!(cluster.run("tier restore t").contains("rebuilt"));
    assert_eq!(initials(&cluster, "t", 27), "x".repeat(27));
    wait_equal("the new manifests", 2, || store.objects("manifest").len());
}

#[test]
#[ignore = "gate, release"]
fn what_was_absent_for_one_start_is_read_once_it_is_back() {
    let (mut cluster, store) = uploaded();
    let last_upload = store.logs()[2].parent().unwrap().to_owned();
    cluster[1].stop();
    for path in [last_upload, partition_folder(&store), store.root()] {
        without(&path, &store, || {
            cluster[1].start();
            fill(&cluster, 3);
            wait_until("the failure", || {
                !cluster
                    .command("tier status")
                    .output()
                    .unwrap()
                    .status
                    .success()
            });
            cluster[1].stop();
        });
    }
    flip(&store.objects("manifest")[0], 20);
    cluster[1].start();
    wait_local_start(&cluster, 54);
    assert_eq!(initials(&cluster, "t", 57), "x".repeat(57));
    assert!(cluster.run("tier verify").contains("intact"));
    cluster.run("tier status");
}

#[test]
#[ignore = "gate, release"]
fn an_unmounted_directory_is_not_taken_for_a_new_store() {
    let (mut cluster, mut store) = start(1, directory);
    cluster[1].stop();
    store.stop();
    fs::create_dir(store.root()).unwrap();
    cluster[1].start();
    cluster.create("t", &[1], TIERED);
    fill(&cluster, 7);
    assert!(failure_of(&cluster, "tier status").contains("mount the directory"));
    // As after an upgrade from 0.2.0.
    cluster[1].stop();
    fs::remove_file(cluster[1].data_dir.join("tier-writer")).unwrap();
    cluster[1].start();
    assert!(failure_of(&cluster, "tier status").contains("mount the directory"));
    fs::remove_dir(store.root()).expect("it is empty");
    store.resume();
    wait_local_start(&cluster, 18);
    assert_eq!(initials(&cluster, "t", 21), "x".repeat(21));
}

#[test]
#[ignore = "gate, release"]
fn a_node_that_has_never_had_the_shared_directory_uploads_nothing() {
    let (mut cluster, store, mut other) = (
        configure(3),
        ObjectStore::directory(),
        ObjectStore::directory(),
    );
    cluster.nodes.iter_mut().for_each(|it| store.configure(it));
    other.configure(&mut cluster[1]);
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("t", &[1], TIERED);
    fill(&cluster, 7);
    cluster[1].wait_log(&["no other broker writes to the directory"]);
    assert_eq!(other.logs().len(), 0);
    other.stop();
    std::os::unix::fs::symlink(store.root(), other.root()).unwrap();
    wait_local_start(&cluster, 18);
    assert_eq!(store.logs().len(), 2);
    assert_eq!(initials(&cluster, "t", 21), "x".repeat(21));
}
