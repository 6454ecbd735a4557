//! `/v1/status` for a caller who may not see all topics, or the cluster.
//!
//! Numbers and list lengths are preserved. A string is kept only if it is known to contain no hidden name, so a new
//! field is hidden until it is listed here.

use serde_json::Value;

use ringmain_config::secrets::HIDDEN;
use ringmain_observability::audience::Audience;
use ringmain_security::node::without_principals;

/// These fields are public, including everything nested in them. The stop checks were computed for the same audience,
/// and internal topics have the same names everywhere.
const PUBLIC: [&str; 21] = [
    "address",
    "bottleneck",
    "cluster_id",
    "cores_in_use",
    "differing_settings",
    "goal",
    "hold",
    "id",
    "io_backend",
    "kind",
    "last_stall",
    "mode",
    "obstacle",
    "path",
    "pools",
    "rack",
    "short_internal_topics",
    "state",
    "stop_checks",
    "url",
    "version",
];

/// Adds `has_hidden_text`.
pub(super) fn apply(mut status: Value, audience: &Audience) -> Value {
    status["has_hidden_text"] = hide(&mut status, "", audience).into();
    status
}

/// `key` is the key of the value, or of the list that contains it. Returns whether anything was hidden.
fn hide(value: &mut Value, key: &str, audience: &Audience) -> bool {
    let sees_partition = |name: &str| {
        let topic = name.rsplit_once('-');
        topic.is_some_and(|it| audience.topics.has(it.0))
    };
    let mut has_hidden = false;
    match value {
        _ if PUBLIC.contains(&key) => {}
        Value::Array(items) => items
            .iter_mut()
            .for_each(|it| has_hidden |= hide(it, key, audience)),
        Value::Object(reasons) if key == "not_ready" => {
            for reason in reasons.values_mut() {
                *reason = without_principals(reason.as_str().unwrap_or_default()).into();
            }
        }
        Value::Object(members) => {
            // The other strings in an object with a `partition` field describe that partition.
            let partition = members.get("partition").and_then(Value::as_str);
            if !(audience.sees_cluster && partition.is_some_and(sees_partition)) {
                for (key, member) in members {
                    has_hidden |= hide(member, key, audience);
                }
            }
        }
        Value::String(text) => {
            has_hidden = match key {
                "single_copy_topics" | "no_spare_replica_topics" => !audience.topics.has(text),
                "partition" | "own_replicas_out_of_sync" => !sees_partition(text),
                _ => !(key.ends_with("_partitions") && sees_partition(text)),
            };
            if has_hidden {
                HIDDEN.clone_into(text);
            }
        }
        _ => {}
    }
    has_hidden
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use ringmain_observability::audience::Names;

    #[test]
    fn only_the_texts_about_visible_topics_stay() {
        let offline = |partition, reason| json!({"partition": partition, "reason": reason});
        let status = |partition, reason, user| {
            json!({
                "version": "1",
                "not_ready": {"quorum": format!("refused: User:{user} lacks ClusterAction")},
                "offline_partitions": [offline("own-0", "damaged"), offline(partition, reason)],
                "cluster": {"leaderless_partitions": ["own-0", partition], "term": 3},
                "no_spare_replica_topics": ["own", partition],
                "short_internal_topics": [{"topic": "_schemas"}],
                "disks": [{"volume": {"bottleneck": "bytes", "backlog": {"state": "growing"}}}],
                "new_field": reason,
            })
        };
        let audience = Audience {
            sees_cluster: true,
            topics: Names::Some(Arc::new(|it: &str| it == "own")),
            ..Audience::UNPRIVILEGED
        };
        let mut expected = status(HIDDEN, HIDDEN, HIDDEN);
        expected["has_hidden_text"] = true.into();
        let whole = status("other-0", "other-0 is damaged", "CN=a b");
        assert_eq!(apply(whole, &audience), expected);
    }
}
