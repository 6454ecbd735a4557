//! The registry's schemas in the object store.

use super::*;
use crate::harness::registry::schema;
use crate::harness::wait_for;

fn with_registry(store: &ObjectStore) -> Cluster {
    let mut cluster = configure(1);
    cluster.enable_registry();
    start_on(cluster, store)
}

fn wait_saved(store: &ObjectStore, used_ids: i64) {
    wait_until("the copy of the schemas", || {
        has_text(store, "index", &format!("\"used_ids\":{used_ids},"))
    });
}

#[track_caller]
fn assert_schema(cluster: &Cluster, id: i64, name: &str) {
    let found = wait_for("the id", || {
        cluster[1].registry().get(&format!("/schemas/ids/{id}"))
    });
    assert_eq!(found["schema"], schema(name)["schema"]);
}

#[test]
#[ignore = "gate, release"]
fn a_restore_brings_the_schemas_back_and_reuses_no_id_that_the_store_lacks() {
    let mut store = ObjectStore::directory();
    let mut former = with_registry(&store);
    former.create("t", &[1], TIERED);
    let registry = former[1].registry();
    for name in ["a", "b"] {
        registry.register("t-value", &schema(name));
    }
    let level = json!({"compatibility": "FULL"});
    registry.call("PUT /config/t-value", &level).unwrap();
    registry.register("gone", &schema("c"));
    registry
        .call("DELETE /subjects/gone", &Value::Null)
        .unwrap();
    registry.register("last", &schema("d"));
    wait_catalog(&store, "t");
    wait_saved(&store, 4);
    store.stop();
    assert_eq!(registry.register("t-value", &schema("unsaved")), 5);
    assert_eq!(registry.register(":.other:s", &schema("unsaved")), 1);
    former[1].kill();
    store.resume();

    let cluster = with_registry(&store);
    for (line, versions) in [("--all --dry-run", 4), ("t", 4), ("--all", 0)] {
        let report = cluster.json(&format!("tier restore {line}"));
        assert_eq!(report["schemas"]["versions"], versions, "{report}");
    }
    for (id, name) in (1..).zip(["a", "b", "c", "d"]) {
        assert_schema(&cluster, id, name);
    }
    let registry = cluster[1].registry();
    assert_eq!(registry.get("/subjects"), Ok(json!(["last", "t-value"])));
    assert_eq!(
        registry.get("/config/t-value").unwrap()["compatibilityLevel"],
        "FULL"
    );
    assert_eq!(registry.register("t-value", &schema("a")), 1);
    assert!(registry.register("t-value", &schema("new")) > 5);
    assert!(registry.register(":.other:s", &schema("new")) > 1);
}

#[test]
fn a_restore_is_refused_where_an_id_has_another_schema() {
    let store = fixture();
    let cluster = with_registry(&store);
    assert_eq!(cluster[1].registry().register("own", &schema("own")), 1);
    let refusal = failure_of(&cluster, "tier restore --all");
    assert!(refusal.contains("another schema as id 1"), "{refusal}");
    assert!(!cluster.run("topic list").contains("orders"));
    cluster.run("tier restore --all --without-schemas");
    assert_schema(&cluster, 1, "own");
    assert!(cluster[1].registry().register("own", &schema("new")) > 3);
}

#[test]
fn schemas_that_the_store_lacks_are_not_replaced_by_those_of_the_new_cluster() {
    let store = ObjectStore::directory();
    // Without a registry of this release, nothing copies the topic.
    let mut former = start_on(configure(1), &store);
    former.create("_schemas", &[1], &[("cleanup.policy", "compact")]);
    former.create("t", &[1], TIERED);
    wait_catalog(&store, "t");
    former[1].kill();

    let used = with_registry(&store);
    assert_eq!(used[1].registry().register("own", &schema("own")), 1);
    let refusal = failure_of(&used, "tier restore --all");
    assert!(refusal.contains("lacks schemas"), "{refusal}");

    let empty = with_registry(&store);
    let report = empty.json("tier restore --all");
    assert_eq!(report["schemas"]["is_complete"], false, "{report}");
    assert!(empty[1].registry().register("own", &schema("own")) > 1000);
    let former_id = report["cluster_id"].as_str().unwrap();
    empty.run(&format!("tier restore --all --from-cluster={former_id}"));
}

/// `tests/fixtures/tier/README.md` says what it holds.
fn fixture() -> ObjectStore {
    let store = ObjectStore::directory();
    let fixture = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/fixtures/tier/schemas-1.tar.gz"
    );
    fs::create_dir_all(store.root()).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-xzf", fixture, "-C"]).arg(store.root());
    assert!(tar.status().unwrap().success());
    store
}

#[test]
fn schemas_of_the_first_format_are_restored_before_the_registry_is_on() {
    let store = fixture();
    let mut cluster = start_on(configure(1), &store);
    cluster.run("tier restore --all");
    cluster[1].stop();
    cluster.enable_registry();
    cluster[1].start();
    assert_schema(&cluster, 1, "a");
    let registry = cluster[1].registry();
    assert_eq!(registry.try_register("orders-value", &schema("b")), Ok(3));
    assert!(registry.register(":.other:s", &schema("new")) > 1);
}

#[test]
#[ignore = "gate, release"]
fn adoption_adds_the_schemas_that_were_registered_since_the_restore() {
    let store = ObjectStore::directory();
    let mut former = with_registry(&store);
    former.create("t", &[1], TIERED);
    former[1].registry().register("t-value", &schema("a"));
    wait_catalog(&store, "t");
    wait_saved(&store, 1);
    let cluster = with_registry(&store);
    let report = cluster.json("tier restore --all");
    former[1].registry().register("t-value", &schema("b"));
    wait_saved(&store, 2);
    former[1].stop();
    cluster.run(&format!(
        "tier adopt --yes -- {}",
        report["cluster_id"].as_str().unwrap()
    ));
    assert_schema(&cluster, 2, "b");
}
