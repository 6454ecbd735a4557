//! Stores that limit a key's versions, deny absent keys, or have lost an encryption key.

use ringmain_storage::framing::frame;

use super::*;
use crate::harness::mock_s3::MockS3;

fn create_and_wait_catalog(cluster: &Cluster, s3: &MockS3, topic: &str) {
    cluster.create(topic, &[1], TIERED);
    wait_until("the catalog", || {
        s3.bucket().has_text("/metadata", &format!("{topic:?}"))
    });
}

#[test]
#[ignore = "gate, release"]
fn a_store_that_limits_versions_and_denies_absent_keys_is_restored_and_adopted_safely() {
    const VERSIONS_MAX: usize = 3;
    let s3 = MockS3::start();
    s3.bucket().versions_max = Some(VERSIONS_MAX);
    let mut former = start_on(configure(1), &s3.store);
    let id = cluster_id(&former);
    create_and_wait_catalog(&former, &s3, "t");
    fill(&former, 4);
    wait_local_start(&former, 9);
    for offset in 1..=VERSIONS_MAX + 1 {
        former.run(&format!("group reset-offsets g --topic t --to {offset}"));
        create_and_wait_catalog(&former, &s3, &format!("t{offset}"));
    }
    wait_until("the last offset", || {
        s3.bucket().has_text("/offsets-", "[[0,4]]")
    });

    let cluster = start_on(configure(1), &s3.store);
    let report = cluster.json("tier restore --all");
    assert_eq!(report["topics"].as_array().unwrap().len(), 5, "{report}");
    assert_eq!(report["offsets"][0]["offset"], 4, "{report}");
    assert_eq!(initials(&cluster, "t", 9), "x".repeat(9));
    let adopt = format!("tier adopt --yes -- {id}");
    assert!(failure_of(&cluster, &adopt).contains("still runs"));

    // No writer is listed when the command begins.
    s3.bucket().versions_max = Some(0);
    let heartbeats = s3.bucket().keys(&format!("writers/{id}/"));
    for key in heartbeats {
        s3.bucket().delete_all_versions(&key);
    }
    std::thread::scope(|scope| {
        let mock = &s3.bucket;
        scope.spawn(move || {
            std::thread::sleep(std::time::Duration::from_secs(2));
            mock.lock().unwrap().versions_max = Some(VERSIONS_MAX);
        });
        let refusal = failure_of(&cluster, &adopt);
        assert!(refusal.contains("still runs"), "{refusal}");
    });

    // A node of release 0.3.0 keeps using one key, even after writes to it are rejected.
    let key = format!("writers/{id}/9.directory.1");
    let json =
        r#"{"saved_at_ms":0,"contents":{"sequence":3,"durable_sequence":3,"interval_ms":100}}"#;
    s3.bucket().versions.insert(key.clone(), VERSIONS_MAX);
    (s3.bucket()).insert(&key, frame(b"RMTC", json.as_bytes()), None);
    former[1].wait_log(&["this node deletes nothing", &key]);
    let recoveries = || former[1].log().matches("in full again").count();
    let (before, refused) = (recoveries(), s3.bucket().refused_writes);
    s3.bucket().versions_max = Some(0);
    wait_until("failed heartbeats", || {
        s3.bucket().refused_writes > refused + 20
    });
    assert_eq!(recoveries(), before);
    s3.bucket().versions_max = Some(VERSIONS_MAX);
    former[1].kill();
    let refusal = failure_of(&cluster, &adopt);
    assert!(
        refusal.contains(&format!("delete all versions of {key}")),
        "{refusal}"
    );
    s3.bucket().delete_all_versions(&key);
    cluster.run(&adopt);

    let ranges = s3.bucket().keys("restores/");
    for key in &ranges {
        s3.bucket().encrypt(key, "first");
    }
    s3.bucket().disabled_kms_key = Some("first".to_owned());
    let refusal = failure_of(&cluster, "tier restore t");
    assert!(refusal.contains("or delete that object"), "{refusal}");
    let adopted = s3.bucket().keys(".log");
    fill(&cluster, 4);
    wait_local_start(&cluster, 18);
    cluster.run("topic delete-records t --before 18 --yes");
    wait_equal("only the adopted objects", adopted, || {
        s3.bucket().keys(".log")
    });
}

#[test]
#[ignore = "gate, release"]
fn a_disabled_kms_key_costs_only_the_records_that_it_has_encrypted() {
    let s3 = MockS3::start();
    let mut former = configure(1);
    former[1].set("ringmain.tier.s3.sse", "aws:kms");
    former[1].set("ringmain.tier.s3.sse.kms.key.id", "first");
    let mut former = start_on(former, &s3.store);
    create_and_wait_catalog(&former, &s3, "old");
    (0..4).for_each(|_| _ = former.append("old", &large_batch()));
    wait_equal("the upload", 1, || s3.bucket().keys("manifest").len());
    former[1].stop();
    // As if written by a core that the node no longer has.
    let ends = format!(
        "{}-9-0",
        s3.bucket().keys("/metadata")[0].replace("metadata", "ends")
    );
    s3.bucket().insert(&ends, vec![0], Some("first"));
    s3.bucket().disabled_kms_key = Some("first".to_owned());
    former[1].set("ringmain.tier.s3.sse.kms.key.id", "second");
    former[1].start();
    create_and_wait_catalog(&former, &s3, "t");
    fill(&former, 4);
    wait_local_start(&former, 9);

    let cluster = start_on(configure(1), &s3.store);
    let report = failure_of(&cluster, "tier restore --all");
    assert!(
        report.contains("topic `old`") && report.contains("KMS.DisabledException"),
        "{report}"
    );

    assert_eq!(initials(&cluster, "t", 9), "x".repeat(9));
    let report = cluster.run("tier restore t");
    assert!(report.contains(&ends), "{report}");

    former.run("topic delete old --yes");
    assert!(failure_of(&former, "tier status").contains("run `ringmain tier claim`"));
    assert_eq!(s3.bucket().keys(".log").len(), 2);
    assert_eq!(former.json("tier claim --yes")["writers"], 1);
    wait_equal("the objects", 1, || s3.bucket().keys(".log").len());
}
