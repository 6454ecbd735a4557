//! Copied ACLs, and the fence that keeps producers off the source.

use super::*;

const FENCE: &str = "acl add --deny User:* --operation write --topic";

/// Resources without ACLs are open to everyone.
pub(super) fn authorizing() -> Pair {
    let settings = format!(
        "{SETTINGS}\"authorizer.class.name\" = \"org.apache.kafka.metadata.authorizer.StandardAuthorizer\"\n\
         \"allow.everyone.if.no.acl.found\" = true\n"
    );
    let [source, target] = [(); 2].map(|()| Settings::default().config(&settings).start());
    Pair { source, target }
}

#[test]
#[ignore = "gate, release"]
fn a_right_and_a_quota_that_both_sides_had_follow_the_source() {
    let pair = authorizing();
    let (source, target) = (&pair.source, &pair.target);
    for broker in [source, target] {
        output(
            broker,
            "acl add --allow User:both --operation read --topic t",
        );
        output(broker, "quota set --user both --producer-byte-rate 111111");
    }
    output(
        target,
        "acl add --allow User:own --operation read --topic t",
    );
    pair.create("--acls --quotas");
    output(source, &format!("{FENCE} t"));
    output(source, "quota set --user both --producer-byte-rate 222222");
    output(source, "acl remove --principal User:both --yes");
    wait_until("the revocation", || {
        !output(target, "acl list").contains("User:both")
    });
    let acls = output(target, "acl list");
    assert!(
        acls.contains("User:own") && !acls.contains("User:*"),
        "{acls}"
    );
    assert_has(&output(target, "quota list --json"), &["222222"]);
    pair.await_status("User:own");
}

#[test]
#[ignore = "gate, release"]
fn the_manuals_fence_stops_the_sources_producers_and_nobody_else() {
    let pair = authorizing();
    let (source, target) = (&pair.source, &pair.target);
    calls::create_topic(&mut source.wire(), "t", 1);
    pair.create("--acls");
    write(source, "t", &Batch::of(&["a"]));
    output(source, &format!("{FENCE} t"));
    pair.await_status("allow.everyone.if.no.acl.found");
    output(source, "acl add --allow User:* --operation all --topic t");
    output(source, &format!("{FENCE} *"));
    let refused = calls::produce(&mut source.wire(), "t", 0, Batch::of(&["no"]).build());
    assert_eq!(
        refused.error_code,
        kafka_protocol::ResponseError::TopicAuthorizationFailed.code()
    );
    pair.await_status("caught up");
    output(target, "link promote l --yes");
    assert_eq!(write(target, "t", &Batch::of(&["b"])), 1);
}

#[test]
#[ignore = "gate, release"]
fn copying_acls_and_quotas_can_begin_later_and_ends_without_removing_any() {
    let pair = authorizing();
    let (source, target) = (&pair.source, &pair.target);
    output(source, "acl add --allow User:a --operation read --topic t");
    output(source, &format!("{FENCE} read-only"));
    output(source, "quota set --user a --producer-byte-rate 111111");
    pair.create("--quotas");
    assert!(!output(target, "acl list").contains("User:a"));

    output(target, "link alter l --acls --no-quotas");
    assert_has(&output(target, "acl list"), &["User:a", "read-only"]);
    assert_has(&output(target, "quota list --json"), &["111111"]);

    output(source, "quota set --user a --producer-byte-rate 222222");
    output(target, "link alter l --no-acls --quotas");
    assert_has(&output(target, "acl list"), &["User:a"]);
    assert_has(&output(target, "quota list --json"), &["222222"]);

    output(source, "acl remove --principal User:a --yes");
    output(target, "link alter l --acls");
    wait_until("the revocation", || {
        !output(target, "acl list").contains("User:a")
    });
}

#[test]
#[ignore = "gate, release"]
fn the_status_names_only_what_its_caller_may_describe() {
    let pair = authorizing();
    let (source, target) = (&pair.source, &pair.target);
    for topic in ["open", "private-mirror", "private-taken", "private-left"] {
        calls::create_topic(&mut source.wire(), topic, 1);
    }
    output(source, "topic alter private-mirror -c flush.ms=5");
    output(source, "topic alter open -c flush.ms=6");
    calls::create_topic(&mut target.wire(), "private-taken", 1);
    pair.create("--exclude-topic private-left --exclude-group private-group");
    pair.await_status("lack a mirror");
    for rule in [
        "--deny User:* --operation all --topic private- --prefix",
        "--allow User:* --operation all --cluster",
    ] {
        output(target, &format!("acl add {rule}"));
    }
    assert_has(&output(target, "link status l"), &["private-mirror"]);

    output(
        target,
        "acl add --deny User:* --operation alter --cluster --yes",
    );
    for shown in [
        output(target, "link status l --partitions"),
        pair.status().to_string(),
        target.admin_get("/v1/links").1,
    ] {
        assert!(!shown.contains("private"), "{shown}");
        assert_has(&shown, &["open: flush.ms=6", "[hidden]1", "need Describe"]);
    }
}
