//! `link reverse` of a topic whose uncopied records are only in the object store.

use super::*;
use crate::links::start_single;
use crate::support::calls::LATEST;

/// Writes batches like [`large_batch`], whose values consist of `letter`.
fn write(cluster: &Cluster, letter: &str, batches: usize) {
    let value = letter.repeat(100_000);
    (0..batches).for_each(|_| _ = cluster.append("t", &Batch::of(&[&*value; 3])));
}

/// Waits until the mirror ends at `end`, and each node that is up has only the last segment.
fn wait_uploaded(primary: &Cluster, end: i64) {
    wait_equal("the end", end, || primary.offset("t", LATEST));
    wait_local_start(primary, (end - 1) / 9 * 9);
    for node in primary.up() {
        wait_until("one local segment", || node.segments("t-0").len() == 1);
    }
}

#[test]
#[ignore = "gate, release"]
fn uploaded_records_beyond_the_cut_are_kept_apart_and_their_objects_are_swept() {
    let ((mut primary, store), standby) = (start(3, directory), start_single());
    primary.create("t", &[1, 2, 3], TIERED);
    // The cut is within the second object.
    write(&primary, "s", 4);
    standby.run(&format!("link create l --source {}", primary.bootstrap()));
    wait_equal("the copy", 12, || standby.offset("t", LATEST));
    standby.run("link failover l --yes");
    write(&primary, "u", 6);
    wait_uploaded(&primary, 30);
    let former = store.logs();
    assert_eq!(former.len(), 3);
    write(&standby, "n", 7);
    primary[3].kill();

    let done = &standby.json("link reverse l --yes")["topics"][0];
    assert_eq!(done["uncopied_records"], 18);
    let kept = done["kept_in"].as_str().unwrap();
    assert_eq!(initials(&primary, kept, 18), "u".repeat(18));
    assert_eq!(primary.offset(kept, LATEST), 18);
    let mut expected = "s".repeat(12) + &"n".repeat(21);
    wait_equal("the copy", 33, || primary.offset("t", LATEST));
    assert_eq!(initials(&primary, "t", 33), expected);
    wait_uploaded(&primary, 33);

    // Node 3 returns with a segment of uncopied records, at offsets that the mirror has used again.
    primary[3].start();
    for id in [3, 2] {
        primary.elect("t", id);
        assert_eq!(initials(&primary, "t", expected.len()), expected, "{id}");
        write(&standby, &id.to_string(), 3);
        expected += &id.to_string().repeat(9);
        wait_uploaded(&primary, expected.len() as i64);
    }
    assert_eq!(initials(&primary, "t", expected.len()), expected);
    wait_equal("the objects", 5, || store.logs().len());
    assert_eq!(
        Vec::from_iter(former.iter().map(|it| it.exists())),
        [true, false, false]
    );
    assert!(!has_text(&store, ".log", &"u".repeat(100)));
    assert!(primary.run("tier verify t").contains("intact"));
    assert_eq!(
        primary.json("link verify l")["partitions"][0]["records"],
        51
    );
}
