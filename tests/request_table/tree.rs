//! Converts a response to a comparable tree, by parsing its derived `Debug` output. Values that differ between runs are
//! replaced by a placeholder.
//!
//! - Array elements are keyed by their name or number, not by their position, because Kafka's order is that of hash
//!   tables.
//! - Fields that are 0 or false are omitted, and so are error messages, which are meant for people.

use std::collections::HashMap;
use std::fmt::Debug;

use serde_json::{Map, Value};
use uuid::Uuid;

/// The fields that can key an array's elements. The first one that an element has is used.
const KEYS: [&str; 16] = [
    "name",
    "topic",
    "topic_name",
    "topic_id",
    "group_id",
    "transactional_id",
    "resource_name",
    "key",
    "api_key",
    "partition_index",
    "partition",
    "partition_id",
    "index",
    "node_id",
    "broker_id",
    "member_id",
];

const LEFT_OUT: [&str; 3] = [
    "unknown_tagged_fields",
    "error_message",
    "batch_index_error_message",
];

/// The names and ids that are specific to one run.
#[derive(Default)]
pub struct Names {
    /// The suffix of each name that the run generated. A number follows it.
    pub mark: String,
    pub ids: HashMap<Uuid, String>,
}

impl Names {
    /// The tree of a response.
    pub fn tree(&self, response: &impl Debug) -> Value {
        let text = format!("{response:?}");
        let mut reader = Reader { rest: &text };
        let tree = reader.value("", self);
        assert!(reader.rest.is_empty(), "not read: {}", reader.rest);
        tree
    }

    /// Removes the run's suffix from names, and replaces ids by their topics' names.
    fn plain(&self, text: &str) -> String {
        if let Ok(id) = Uuid::try_parse(text) {
            return match self.ids.get(&id) {
                Some(name) => format!("id of {name}"),
                None if id.is_nil() => "no id".to_owned(),
                None => "some id".to_owned(),
            };
        }
        let mut plain = String::new();
        let mut parts = text.split(&self.mark);
        plain.push_str(parts.next().unwrap_or_default());
        for part in parts {
            plain.push_str(part.trim_start_matches(|it: char| it.is_ascii_digit()));
        }
        without_uuid(&plain)
    }
}

/// Removes the random UUID at the end of a member id.
fn without_uuid(text: &str) -> String {
    let uuid_at = text.len().checked_sub(36).filter(|at| *at > 0);
    match uuid_at.and_then(|at| text.split_at_checked(at)) {
        Some((before, id)) if Uuid::try_parse(id).is_ok() => format!("{before}UUID"),
        _ => text.to_owned(),
    }
}

/// Reads what `#[derive(Debug)]` writes.
struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn skip(&mut self, text: &str) -> bool {
        self.rest = self.rest.trim_start();
        let after = self.rest.strip_prefix(text);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn word(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        let end = self
            .rest
            .find([' ', ',', ':', '(', ')', '[', ']', '{', '}']);
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        word
    }

    /// Reads a literal up to its closing quote, leaving escapes unchanged.
    fn quoted(&mut self) -> &'a str {
        let mut is_escaped = false;
        let end = self.rest.bytes().position(|byte| {
            let closes = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            closes
        });
        let (text, rest) = self.rest.split_at(end.expect("a closing quote"));
        self.rest = &rest[1..];
        text
    }

    fn value(&mut self, field: &str, names: &Names) -> Value {
        if self.skip("b\"") {
            return bytes(&names.plain(self.quoted()));
        }
        if self.skip("\"") {
            return text(field, &names.plain(self.quoted()));
        }
        if self.skip("[") {
            return self.elements(field, names);
        }
        if self.skip("{") {
            assert!(self.skip("}"), "{field}: a tagged field that nobody knows");
            return Value::Null;
        }
        let word = self.word();
        if self.skip("{") {
            return self.fields(names);
        }
        if self.skip("(") {
            let value = self.value(field, names);
            assert!(self.skip(")"), "one value in {word}");
            return value;
        }
        match word {
            "None" => Value::Null,
            "true" | "false" => Value::Bool(word == "true"),
            _ => match word.parse::<i64>() {
                Ok(number) => self::number(field, number),
                Err(_) => text(field, &names.plain(word)),
            },
        }
    }

    fn fields(&mut self, names: &Names) -> Value {
        let mut fields = Map::new();
        while !self.skip("}") {
            let field = self.word();
            assert!(self.skip(":"), "a colon behind {field}");
            let value = self.value(field, names);
            if !LEFT_OUT.contains(&field) {
                fields.insert(field.to_owned(), value);
            }
            self.skip(",");
        }
        Value::Object(fields)
    }

    fn elements(&mut self, field: &str, names: &Names) -> Value {
        let mut plain = Vec::new();
        let mut keyed = Map::new();
        while !self.skip("]") {
            let mut element = self.value(field, names);
            self.skip(",");
            match &mut element {
                Value::Object(fields) => {
                    let mut key = take_key(fields);
                    while keyed.contains_key(&key) {
                        key.push_str(" again");
                    }
                    keyed.insert(key, element);
                }
                _ => plain.push(element),
            }
        }
        if keyed.is_empty() {
            Value::Array(plain)
        } else {
            Value::Object(keyed)
        }
    }
}

fn take_key(fields: &mut Map<String, Value>) -> String {
    let is_set =
        |it: &&&str| !matches!(fields.get(**it), None | Some(Value::Null)) && fields[**it] != "";
    let key = KEYS.iter().find(is_set).and_then(|it| fields.remove(*it));
    match key {
        Some(Value::String(text)) => text,
        Some(other) => other.to_string(),
        None => "nameless".to_owned(),
    }
}

/// Removes the fields that are 0 or false.
pub fn prune(tree: Value) -> Value {
    match tree {
        Value::Object(fields) => {
            let kept = fields.into_iter().map(|(key, value)| (key, prune(value)));
            Value::Object(kept.filter(|(_, it)| *it != 0 && *it != false).collect())
        }
        other => other,
    }
}

fn bytes(escaped: &str) -> Value {
    const SHOWN_CHARS_MAX: usize = 40;
    if escaped.len() <= SHOWN_CHARS_MAX {
        return Value::String(format!("b\"{escaped}\""));
    }
    let digest = crc32c::crc32c(escaped.as_bytes());
    Value::String(format!("bytes with digest {digest:08x}"))
}

/// Replaces the numbers whose exact value does not matter by a placeholder.
fn number(field: &str, number: i64) -> Value {
    let is_any = match field {
        "port"
        | "producer_id"
        | "session_id"
        | "total_bytes"
        | "usable_bytes"
        | "finalized_features_epoch" => number > 0,
        "log_append_time_ms" | "transaction_start_time_ms" => number >= 0,
        _ => false,
    };
    if is_any { "some".into() } else { number.into() }
}

/// Replaces the strings whose exact value does not matter by a placeholder.
fn text(field: &str, text: &str) -> Value {
    let is_any = ["documentation", "cluster_id", "log_dir"].contains(&field);
    if is_any && !text.is_empty() {
        "some".into()
    } else {
        text.into()
    }
}

/// Calls `change` for each field of the tree, the outer ones first.
pub fn change_fields(tree: &mut Value, change: &impl Fn(&str, &mut Value)) {
    if let Value::Object(fields) = tree {
        for (field, value) in fields {
            change(field, value);
            change_fields(value, change);
        }
    }
}

/// Keeps only these elements in lists of topics, groups and the like. For requests that list everything.
pub fn only(kept: &[&str]) -> impl Fn(&mut Value) {
    const LISTS: [&str; 4] = [
        "topics",
        "groups",
        "config_resources",
        "replica_election_results",
    ];
    move |tree| {
        change_fields(tree, &|field, value| {
            if let Value::Object(elements) = value
                && LISTS.contains(&field)
            {
                elements.retain(|key, _| kept.contains(&key.as_str()));
            }
        });
    }
}

/// Removes the settings with these names, or all settings if `names` is empty.
pub fn without_configs(names: &[&str]) -> impl Fn(&mut Value) {
    move |tree| {
        change_fields(tree, &|field, value| {
            if let Value::Object(configs) = value
                && field == "configs"
            {
                configs.retain(|name, _| !names.is_empty() && !names.contains(&name.as_str()));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::MetadataResponse;
    use kafka_protocol::messages::metadata_response::{
        MetadataResponsePartition, MetadataResponseTopic,
    };
    use serde_json::json;

    use super::*;
    use crate::support::calls::name;

    #[test]
    fn a_response_becomes_a_tree_without_what_differs_from_run_to_run() {
        let mut names = Names {
            mark: "-run".to_owned(),
            ..Names::default()
        };
        names.ids.insert(Uuid::from_u128(7), "orders".to_owned());
        let partition = MetadataResponsePartition::default()
            .with_partition_index(3)
            .with_error_code(5);
        let topic = MetadataResponseTopic::default()
            .with_name(Some(name("ord\"ers-run12")))
            .with_topic_id(Uuid::from_u128(7))
            .with_partitions(vec![partition]);
        let response = MetadataResponse::default().with_topics(vec![topic.clone(), topic]);
        let tree = prune(names.tree(&response));
        let topic = json!({
            "topic_id": "id of orders",
            "topic_authorized_operations": i32::MIN,
            "partitions": { "3": {
                "error_code": 5, "leader_epoch": -1, "isr_nodes": [], "replica_nodes": [], "offline_replicas": [],
            }},
        });
        assert_eq!(
            tree["topics"],
            json!({ "ord\\\"ers": topic, "ord\\\"ers again": topic })
        );
    }
}
