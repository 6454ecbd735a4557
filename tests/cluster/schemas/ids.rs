//! An id keeps its schema whatever clients, links and operators do to `_schemas`.

use serde_json::{Value, json};

use super::{SINGLE, start};
use crate::harness::node::CONTROLLER_PORT;
use crate::harness::registry::schema;
use crate::harness::{Cluster, wait_equal, wait_for, wait_until};
use crate::support::batch::Batch;

#[track_caller]
fn assert_refused(cluster: &Cluster, line: &str, words: &str) {
    let output = cluster.command(line).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && text.contains(words),
        "{line}: {output:?}"
    );
}

#[test]
#[ignore = "gate"]
fn no_node_lets_the_topic_lose_records_until_all_registries_are_off() {
    let mut cluster = Cluster::configure(2, None, SINGLE);
    cluster.enable_registry();
    // The commands go to this node.
    cluster[1].unset("ringmain.schema.registry.listen");
    cluster.revive();
    cluster.wait_healthy();
    // After a change, its metadata is current.
    cluster.create("t", &[1], &[]);
    assert_refused(&cluster, "topic create _schemas -p 2", "one partition");
    cluster.create("_schemas", &[2, 1], &[]);
    assert_eq!(cluster[2].registry().register("s", &schema("a")), 1);
    for (line, words) in [
        ("topic delete _schemas --yes", "cannot be deleted"),
        ("topic alter _schemas --partitions 2", "one partition"),
        (
            "topic alter _schemas -c cleanup.policy=delete",
            "cleanup.policy=compact",
        ),
        (
            "topic alter _schemas -c cleanup.policy=compact,delete",
            "cleanup.policy=compact",
        ),
        (
            "topic delete-records _schemas --before end --yes",
            "_schemas",
        ),
    ] {
        assert_refused(&cluster, line, words);
    }
    cluster.run("topic alter _schemas -c ringmain.schema.ids.used=0");
    let described = cluster.run("topic describe _schemas");
    for setting in ["cleanup.policy=compact", "ringmain.schema.ids.used=1"] {
        assert!(described.contains(setting), "{described}");
    }
    assert_eq!(cluster[2].registry().register("s", &schema("b")), 2);
    cluster[2].stop();
    cluster[2].unset("ringmain.schema.registry.listen");
    cluster[2].start();
    wait_until("the deletion", || {
        let output = cluster.command("topic delete _schemas --yes").output();
        output.unwrap().status.success()
    });
}

#[test]
#[ignore = "gate"]
fn a_link_neither_truncates_nor_deletes_the_topic() {
    let mut source = Cluster::configure(1, None, SINGLE);
    source.revive();
    let mut target = start(Cluster::configure(1, None, SINGLE));
    source.create("_schemas", &[1], &[("cleanup.policy", "compact")]);
    let write = |id: i64| {
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"s","version":{id},"magic":1}}"#);
        let value = json!({"id": id, "schema": schema(&id.to_string())["schema"]});
        source.append(
            "_schemas",
            &Batch::keyed(&key, Some(value.to_string().into())),
        );
    };
    let registry = target[1].registry();
    write(1);
    target.run(&format!("link create l --source {}", source.bootstrap()));
    wait_for("a copied id", || registry.get("/schemas/ids/1"));
    source.run("topic alter _schemas -c cleanup.policy=compact,delete");
    source.run("topic delete-records _schemas --before end --yes");
    write(2);
    wait_for("a later id", || registry.get("/schemas/ids/2"));
    assert_refused(&target, "link abort l --yes", "cannot be deleted");
    target.run("link failover l --topic _schemas --yes");
    target.run("link abort l --yes");
    target[1].stop();
    target[1].start();
    wait_equal("the versions", Ok(json!([1, 2])), || {
        registry.get("/subjects/s/versions")
    });
    // The source may have given out more than was copied.
    assert!(registry.register("s", &schema("new")) > 1000);
}

#[test]
#[ignore = "gate"]
fn the_ids_that_an_unclean_election_loses_are_skipped() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.dedicate_controllers(2);
    let mut cluster = start(cluster);
    let configs = [("cleanup.policy", "compact"), ("min.insync.replicas", "1")];
    cluster.create("_schemas", &[1, 2], &configs);
    assert_eq!(cluster[1].registry().register("s", &schema("a")), 1);
    cluster[2].stop();
    cluster.wait_state("_schemas", 1, &[1]);
    assert_eq!(cluster[1].registry().register("s", &schema("lost")), 2);
    assert_eq!(
        cluster[1].registry().register(":.other:s", &schema("lost")),
        1
    );
    cluster[1].kill();
    cluster[2].start();
    cluster.run("topic alter _schemas -c unclean.leader.election.enable=true");
    let registry = cluster[2].registry();
    assert!(registry.register("s", &schema("b")) > 2);
    assert!(registry.register(":.other:s", &schema("b")) > 1);
    assert_eq!(
        registry.get("/schemas/ids/1").unwrap()["schema"],
        schema("a")["schema"]
    );
}

#[test]
fn rebuilt_metadata_keeps_the_schemas_and_their_topic_compacted() {
    let mut cluster = start(Cluster::configure(1, None, SINGLE));
    assert_eq!(cluster[1].registry().register("s", &schema("a")), 1);
    cluster[1].stop();
    let data_dir = cluster[1].data_dir.clone();
    std::fs::remove_file(data_dir.join("metadata/quorum.log")).unwrap();
    cluster.run(&format!(
        "cluster rebuild-metadata {} --yes",
        data_dir.display()
    ));
    cluster[1].start();
    assert_eq!(cluster[1].registry().register("s", &schema("b")), 2);
    assert_refused(&cluster, "topic delete _schemas --yes", "cannot be deleted");
}

#[test]
#[ignore = "gate"]
fn the_topic_grows_with_the_cluster_and_status_reports_missing_replicas() {
    let mut cluster = start(Cluster::configure(1, None, SINGLE));
    assert_eq!(cluster[1].registry().register("s", &schema("a")), 1);
    let server = cluster[1].address(CONTROLLER_PORT).to_string();
    cluster[1].stop();
    for id in 1..=3 {
        let node = match id {
            1 => &mut cluster[1],
            _ => cluster.add_node(1),
        };
        node.unset("controller.quorum.voters");
        node.set("controller.quorum.bootstrap.servers", &server);
        node.set("min.insync.replicas", "1");
        node.start();
    }
    cluster.wait_state("_schemas", 1, &[1, 2, 3]);
    cluster.wait_reassigned();
    let described = cluster.run("topic describe _schemas");
    assert!(described.contains("min.insync.replicas=2"), "{described}");
    let status = format!(
        "cluster status --admin {}",
        cluster[1].setting("ringmain.admin.listener")
    );
    let is_healthy = || {
        let output = cluster
            .command(&format!("{status} --json"))
            .output()
            .unwrap();
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["is_healthy"].take()
    };
    wait_equal("the health", json!(true), is_healthy);
    assert_refused(
        &cluster,
        "topic alter _schemas --replication-factor 2",
        "raise it to 3",
    );

    cluster.run("topic alter _schemas -c min.insync.replicas=1");
    wait_equal("the health", json!(false), is_healthy);
    let text = String::from_utf8(cluster.command(&status).output().unwrap().stdout).unwrap();
    let remedy = text
        .split('`')
        .find_map(|it| it.strip_prefix("ringmain topic alter"));
    cluster.run(&format!("topic alter{}", remedy.expect(&text)));
    wait_equal("the health", json!(true), is_healthy);
}
