//! Unknown keys. Kafka ignores them, so inherited files are full of them. Most get a warning, but a likely misspelling
//! of a security or durability setting is an error.

use strsim::damerau_levenshtein;

use super::{Loading, Location};
use crate::error::Problem;
use crate::table::{self, Support};
use crate::{families, listener_keys, providers, secrets};

/// Kafka ignores these settings of clients, so they are common in brokers' files.
const CLIENT_KEYS: [&str; 4] = [
    "bootstrap.servers",
    "sasl.mechanism",
    "sasl.oauthbearer.header.urlencode",
    "security.protocol",
];
/// A key within this edit distance of a setting is a near miss, regardless of its words.
const TYPOS_MAX: usize = 2;
/// No plugin has keys under these first words.
const RESERVED_WORDS: [&str; 6] = [
    "authorizer",
    "listener",
    "ringmain",
    "sasl",
    "security",
    "ssl",
];
/// Parts of the names of the other settings that affect access control or durability.
const CRITICAL_PARTS: [&str; 20] = [
    "allow.everyone",
    "broker.id",
    "broker.rack",
    "cleanup.policy",
    "config.providers",
    "controller.quorum.",
    "delete.topic",
    "listener",
    "log.dir",
    "log.flush.",
    "min.insync",
    "min.isr",
    "node.id",
    "principal",
    "process.roles",
    "reauth",
    "replication.factor",
    "retention",
    "super.users",
    "unclean.",
];

/// Where a key was written, which indicates how likely it was meant as a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// Other programs use the prefix `KAFKA_` too.
    Variable,
    /// A properties file, `--override` or a `KAFKA_CFG_` variable, which may have been written for Kafka.
    Kafka,
    /// Written for Ringmain, so every near miss is a mistake.
    Toml,
}

pub(super) fn is_setting(key: &str) -> bool {
    families::setting_of(key).is_some() || providers::is_parameter(key)
}

/// Whether a key is so close to a setting, or so plainly a key, that it cannot be the second line of a secret.
pub(super) fn cannot_be_secret(key: &str, value: &str) -> bool {
    // Options of JAAS entries have quoted values, and Base64 has no dots.
    let is_plain_key = key.contains('.')
        && is_well_formed(key)
        && !key.contains(|c: char| c.is_ascii_uppercase())
        && !key.starts_with("user_")
        && !value.starts_with(['"', '\''])
        && !value.is_empty();
    is_plain_key
        || is_setting(key)
        || why_ignored(key).is_some()
        || families::advice(key).is_some()
        || (key.contains('.') && table::nearest_broker_setting(key).is_some())
}

impl Loading {
    pub(super) fn unknown_key(&mut self, key: &str, here: Location, origin: Origin) {
        if key == "zookeeper.connect" {
            self.zookeeper = Some(here.clone());
        }
        match judge(key, origin) {
            Ok(warning) => self.warnings.push(here.locate(warning)),
            Err(problem) => self.problem(Some(here), problem),
        }
    }

    /// Brokers that found each other through ZooKeeper would each become a cluster of one.
    pub(super) fn check_zookeeper(&mut self) {
        let is_set = |key: &str| self.entries.get(key).is_some_and(|it| !it.is_empty());
        let has_quorum =
            is_set("controller.quorum.voters") || is_set("controller.quorum.bootstrap.servers");
        let needs_peers = |key: &&str| {
            let factor = self.entries.get(*key).and_then(|it| it.parse::<i32>().ok());
            factor.is_some_and(|it| it > 1)
        };
        let factors = [
            "default.replication.factor",
            "offsets.topic.replication.factor",
        ];
        if let Some(key) = factors.into_iter().find(needs_peers)
            && !has_quorum
            && let Some(location) = self.zookeeper.clone()
        {
            let sentence = format!(
                "cannot join this node to others, which `{key}` asks for; list the nodes in \
                 `controller.quorum.voters`, or set the factor to 1 to run alone"
            );
            self.problem(
                Some(location),
                Problem::unusable("zookeeper.connect", sentence),
            );
        }
        if self.zookeeper.is_some() && !has_quorum {
            self.set(crate::zookeeper::IGNORED, true.to_string());
        }
    }
}

/// Returns the warning for an unknown key, or an error.
fn judge(written: &str, origin: Origin) -> Result<String, Problem> {
    let key = secrets::shown_key(written);
    if let Some(reason) = why_ignored(written) {
        return Ok(format!("`{key}` has no effect: {reason}"));
    }
    if let Some(advice) = families::advice(written) {
        return Err(Problem::RemovedKey { key, advice });
    }
    let dotted = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let nearest = near_miss(&dotted);
    let is_mistake = match origin {
        Origin::Variable => nearest
            .is_some_and(|it| is_critical(it) && damerau_levenshtein(&dotted, it) <= TYPOS_MAX),
        _ if !is_well_formed(written) || has_reserved_word(&dotted) => true,
        Origin::Kafka => nearest.is_some_and(is_critical),
        // In TOML, a key after a table header gets the table's name as a prefix.
        Origin::Toml => {
            let mut ends = written
                .match_indices('.')
                .map(|(dot, _)| &written[dot + 1..]);
            nearest.is_some() || ends.any(is_setting)
        }
    };
    if is_mistake {
        let nearest = nearest.or_else(|| table::nearest_broker_setting(&key));
        return Err(Problem::UnknownKey { key, nearest });
    }
    let hint = nearest.map(|it| format!("; did you mean `{it}`?"));
    let hint = hint.unwrap_or_default();
    Ok(format!("ignored, because `{key}` is no setting{hint}"))
}

/// For the keys that are known not to be settings.
fn why_ignored(key: &str) -> Option<&'static str> {
    match key {
        _ if CLIENT_KEYS.contains(&key) => Some("it is a setting of clients"),
        _ if listener_keys::is_address_limit(key) => Some(listener_keys::ADDRESS_LIMIT_ADVICE),
        "logs.dir" => {
            Some("Bitnami's chart sets it, and Kafka ignores it too; the data is in `log.dirs`")
        }
        _ => table::removed(key),
    }
}

/// Anything else is a stray line, or a variable's name.
fn is_well_formed(key: &str) -> bool {
    let is_in_key = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    key.starts_with(|c: char| c.is_ascii_lowercase()) && key.chars().all(is_in_key)
}

fn first_word(key: &str) -> &str {
    key.split('.').next().unwrap_or_default()
}

fn has_reserved_word(key: &str) -> bool {
    let word = first_word(key);
    // Short words must match exactly, because too many other words are one edit away.
    let is_meant = |it: &&str| word == *it || (it.len() > 4 && damerau_levenshtein(word, it) <= 1);
    RESERVED_WORDS.iter().any(is_meant)
}

/// Returns the setting that a key probably misspells. A plugin's key may end like a setting, but has its own first
/// word.
fn near_miss(key: &str) -> Option<&'static str> {
    let is_meant = |name: &&str| {
        damerau_levenshtein(key, name) <= TYPOS_MAX
            || damerau_levenshtein(first_word(key), first_word(name)) <= 1
            || name.ends_with(key)
            || !table::topic_synonyms(key).is_empty()
    };
    let lacks_words = || {
        let (start, end) = (format!("{key}."), format!(".{key}"));
        let mut names = table::broker_settings().map(|it| it.name);
        names.find(|it| (it.starts_with(&start) || it.ends_with(&end)) && is_critical(it))
    };
    if let Some(setting) = key.strip_prefix("kafka.").and_then(table::broker_setting) {
        return Some(setting.name);
    }
    match key {
        "min.isr" | "minimum.insync.replicas" => Some("min.insync.replicas"),
        "log.directory" | "log.directories" => Some("log.dirs"),
        _ => table::nearest_broker_setting(key)
            .filter(is_meant)
            .or_else(|| key.contains('.').then(lacks_words).flatten()),
    }
}

fn is_critical(name: &str) -> bool {
    let is_inert =
        table::broker_setting(name).is_some_and(|it| matches!(it.support, Support::Inert(_)));
    !is_inert && (has_reserved_word(name) || CRITICAL_PARTS.iter().any(|it| name.contains(it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_and_foreign_keys_get_a_warning_wherever_they_stand() {
        for key in [
            "inter.broker.protocol.version",
            "zookeeper.connection.timeout.ms",
            "group.share.enable",
            "delegation.token.master.key",
            "logs.dir",
            "bootstrap.servers",
            "listener.name.external.max.connections.per.ip",
            "listener.name.external.max.connections.per.ip.overrides",
            "foo",
            "confluent.balancer.topic.replication.factor",
            "confluent.license.topic.replication.factor",
            "rsm.config.storage.s3.bucket.name",
            "cruise.control.metrics.topic.min.isr",
            "strimzi.authorization.client.id",
        ] {
            for origin in [Origin::Variable, Origin::Kafka, Origin::Toml] {
                let warning = judge(key, origin).expect(key);
                assert!(!warning.contains("did you mean"), "{warning}");
            }
        }
        assert!(
            judge(
                "confluent.metrics.reporter.ssl.keystore.location",
                Origin::Kafka
            )
            .is_ok()
        );
    }

    #[test]
    fn a_near_miss_of_a_security_or_durability_key_is_an_error() {
        for (key, meant) in [
            ("ssl.client.auht", "ssl.client.auth"),
            ("authorizer.class", "authorizer.class.name"),
            ("super.user", "super.users"),
            ("allow.everyone", "allow.everyone.if.no.acl.found"),
            ("listener", "listeners"),
            ("min.insync.replica", "min.insync.replicas"),
            ("min.in.sync.replicas", "min.insync.replicas"),
            ("min_insync_replicas", "min.insync.replicas"),
            ("min.isr", "min.insync.replicas"),
            ("replication.factor", "default.replication.factor"),
            ("unclean.leader.election", "unclean.leader.election.enable"),
            ("log.flush.interval.message", "log.flush.interval.messages"),
            ("retention.ms", "log.retention.ms"),
            ("logs.dirs", "log.dirs"),
            ("log.directory", "log.dirs"),
            ("kafka.ssl.client.auth", "ssl.client.auth"),
            ("kafka.authorizer.class.name", "authorizer.class.name"),
            ("ringmian.cores", "ringmain.cores"),
        ] {
            let error = judge(key, Origin::Kafka).expect_err(key).to_string();
            assert!(
                error.ends_with(&format!("did you mean `{meant}`?")),
                "{error}"
            );
        }
        for key in [
            "ssl.require.certificates",
            "listeners.name.a.ssl.client.auth",
            "KAFKA_NODE_ID",
            "[server]",
        ] {
            assert!(judge(key, Origin::Kafka).is_err(), "{key}");
        }
    }

    #[test]
    fn another_near_miss_is_an_error_only_in_toml() {
        let warning = judge("auto.create.topic.enable", Origin::Kafka).unwrap();
        assert!(warning.ends_with("did you mean `auto.create.topics.enable`?"));
        for key in ["auto.create.topic.enable", "my.table.num.partitions"] {
            assert!(judge(key, Origin::Toml).is_err(), "{key}");
        }
    }
}
