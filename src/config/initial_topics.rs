//! `ringmain.initial.topics`, in the format of `KAFKA_CREATE_TOPICS`.

use super::BrokerConfig;

pub const KEY: &str = "ringmain.initial.topics";

const POLICIES: [&str; 2] = ["compact", "delete"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialTopic {
    pub name: String,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    pub cleanup_policy: Option<String>,
}

impl BrokerConfig {
    /// Each entry, or the warning that it is malformed. The controller checks names and policies.
    pub fn initial_topics(&self) -> Vec<Result<InitialTopic, String>> {
        parse(
            self.settings
                .static_entries
                .get(KEY)
                .map_or("", String::as_str),
        )
    }
}

/// Replaces the characters of `KAFKA_CREATE_TOPICS_SEPARATOR`, but none that an entry can contain.
pub(super) fn with_commas(list: &str, separators: &str) -> String {
    let is_in_entry = |it: char| it.is_ascii_alphanumeric() || ".-_:".contains(it);
    list.replace(|it| separators.contains(it) && !is_in_entry(it), ",")
}

fn parse(list: &str) -> Vec<Result<InitialTopic, String>> {
    let mut topics = Vec::new();
    // A compose file's list of variables keeps the quotes.
    let list = list.trim_matches(['"', '\'']);
    let entries = list.split(|it: char| it == ',' || it == ';' || it.is_whitespace());
    for entry in entries.filter(|it| !it.is_empty()) {
        match topics.last_mut() {
            Some(Ok(InitialTopic {
                cleanup_policy: Some(policy),
                ..
            })) if POLICIES.contains(&entry) => {
                policy.extend([",", entry]);
            }
            _ => topics.push(parse_entry(entry).ok_or_else(|| {
                format!(
                    "`{}` creates no topic; write NAME:PARTITIONS:REPLICAS, and perhaps :compact",
                    entry.escape_debug()
                )
            })),
        }
    }
    topics
}

fn parse_entry(entry: &str) -> Option<InitialTopic> {
    let mut fields = entry.splitn(4, ':');
    let mut next = || fields.next().filter(|it| !it.is_empty());
    let topic = InitialTopic {
        name: next()?.to_owned(),
        partitions: next().map(str::parse).transpose().ok()?,
        replication_factor: next().map(str::parse).transpose().ok()?,
        cleanup_policy: next().map(str::to_owned),
    };
    let is_positive = topic.partitions.is_none_or(|it| it > 0)
        && topic.replication_factor.is_none_or(|it| it > 0);
    is_positive.then_some(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_optional_fields_and_any_separator() {
        let topic = |name: &str, partitions, replication_factor, policy: Option<&str>| {
            Ok(InitialTopic {
                name: name.to_owned(),
                partitions,
                replication_factor,
                cleanup_policy: policy.map(str::to_owned),
            })
        };
        assert_eq!(
            parse(&with_commas(
                "\"in:3:2|b:1:1:compact,delete\n c, \"",
                r"|\n"
            )),
            [
                topic("in", Some(3), Some(2), None),
                topic("b", Some(1), Some(1), Some("compact,delete")),
                topic("c", None, None, None)
            ]
        );
        for entry in [":1:1", "a:x:1", "a:0:1", "a:1:-1", "a:1:99999"] {
            assert!(matches!(parse(entry)[..], [Err(_)]), "{entry}");
        }
    }
}
