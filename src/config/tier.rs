//! The settings of tiered storage, for the node's object store and for topics.

mod azure;
mod credentials;
mod google;
mod remote;
mod s3;

use std::path::{Component, PathBuf};
use std::time::Duration;

use super::broker::BrokerConfig;
use super::error::Problem;
use super::layers::{BrokerSettings, Entries, Reader};
use super::topic::TopicDefaults;
use super::value::Value;
pub use azure::{Application, AzureConfig, AzureCredentials};
pub use credentials::Credentials;
pub use google::GoogleCredentials;
pub use remote::{RemoteConfig, Service, ServiceSettings};
pub use s3::S3Config;

pub const URL: &str = "ringmain.tier.url";
pub const ENABLE: &str = "remote.storage.enable";
const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const CACHE: &str = "ringmain.tier.cache.bytes";
const URL_FORMS: &str =
    "s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, gs://BUCKET/PREFIX or file:///DIRECTORY";

/// The internal topics. Their coordinators read them from the local log, and a restore omits them.
pub const INTERNAL_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
];

/// The memory for parts of uploads, on a node that has enough.
const UPLOAD_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// It holds no secret.
    pub url: String,
    pub location: Location,
    pub threads: usize,
    pub upload_bytes: usize,
    /// The node's memory, from which the size limits of objects and listings follow.
    pub memory_bytes: u64,
}

#[derive(Debug, Clone)]
pub enum Location {
    Directory(PathBuf),
    Remote(Box<RemoteConfig>),
}

fn text(settings: &BrokerSettings, name: &str) -> Option<String> {
    let text = match settings.value(name) {
        Some(Value::Password(secret)) => secret,
        _ => settings.reader().text(name)?,
    };
    Some(text.trim().to_owned()).filter(|it| !it.is_empty())
}

/// Whether topics may be tiered.
pub fn has_store(settings: &BrokerSettings) -> bool {
    let is_enabled = settings.reader().boolean(SYSTEM_ENABLE);
    text(settings, URL).is_some() && (is_enabled || !settings.is_explicit(SYSTEM_ENABLE))
}

/// No message repeats a value: a URL may hold a secret by mistake.
pub fn location(settings: &BrokerSettings) -> Result<Option<Location>, Problem> {
    let Some(url) = text(settings, URL) else {
        let is_enabled = settings.reader().boolean(SYSTEM_ENABLE);
        let is_wanted = is_enabled || remote::has_endpoint(settings);
        let sentence = format!("is not set, and tiered storage needs it; set it to {URL_FORMS}");
        return match is_wanted {
            true => Err(Problem::unusable(URL, sentence)),
            false => Ok(None),
        };
    };
    let (scheme, path) = url.split_once("://").unwrap_or_default();
    let location = match &*scheme.to_ascii_lowercase() {
        "file" => Location::Directory(directory(path)?),
        scheme => Location::Remote(Box::new(RemoteConfig::from_settings(
            settings, scheme, path,
        )?)),
    };
    Ok(has_store(settings).then_some(location))
}

fn directory(path: &str) -> Result<PathBuf, Problem> {
    let path: PathBuf = PathBuf::from(path).components().collect();
    let has_dots = path.components().any(|it| it == Component::ParentDir);
    if !path.is_absolute() || has_dots || path.parent().is_none() {
        let sentence = "needs an absolute path without `..`, as in file:///mnt/tier";
        return Err(Problem::unusable(URL, sentence));
    }
    Ok(path)
}

/// The node's settings for object store tasks. Some are dynamic.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TierTuning {
    pub task_interval: Duration,
    pub sweep_interval: Duration,
    pub catalog_interval: Duration,
    pub fetch_wait: Duration,
    pub list_offsets_timeout: Duration,
    pub copy_bytes_per_second: u64,
    pub fetch_bytes_per_second: u64,
    pub skips_uploaded: bool,
    pub upload_delay_ms_max: Option<u64>,
    cache_bytes: u64,
    is_cache_size_explicit: bool,
}

impl TierTuning {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        let write_interval_min = match location(settings) {
            Ok(Some(Location::Remote(remote))) => remote.service.write_interval_min(),
            _ => Duration::ZERO,
        };
        Self {
            task_interval: reader.duration("remote.log.manager.task.interval.ms"),
            sweep_interval: reader.duration("ringmain.tier.sweep.interval.ms"),
            catalog_interval: (reader.duration("ringmain.tier.catalog.interval.ms"))
                .max(write_interval_min),
            fetch_wait: reader.duration("remote.fetch.max.wait.ms"),
            list_offsets_timeout: reader.duration("remote.list.offsets.request.timeout.ms"),
            copy_bytes_per_second: reader.unsigned("remote.log.manager.copy.max.bytes.per.second"),
            fetch_bytes_per_second: reader
                .unsigned("remote.log.manager.fetch.max.bytes.per.second"),
            skips_uploaded: reader.boolean("follower.fetch.last.tiered.offset.enable"),
            upload_delay_ms_max: reader.limit("ringmain.tier.upload.max.delay.ms"),
            cache_bytes: reader.unsigned(CACHE),
            is_cache_size_explicit: settings.is_explicit(CACHE),
        }
    }
}

impl BrokerConfig {
    /// `None` without tiered storage.
    pub fn object_store(&self, shards: usize) -> Option<StoreConfig> {
        let location = location(&self.settings).ok()??;
        let memory_bytes = self.memory_bytes.unwrap_or(u64::MAX);
        Some(StoreConfig {
            url: text(&self.settings, URL)?,
            location,
            threads: shards.div_ceil(4).clamp(2, 8),
            upload_bytes: UPLOAD_BYTES_MAX.min(memory_bytes / 32) as usize,
            memory_bytes,
        })
    }

    /// The cache size per shard. By default, all shards together take at most half of the unbudgeted memory.
    pub fn tier_cache_bytes(&self, shards: usize) -> usize {
        let bytes = self.tier.cache_bytes;
        let share = self.memory_bytes.map(|it| it / 8 / shards.max(1) as u64);
        let share = share.filter(|_| !self.tier.is_cache_size_explicit);
        usize::try_from(bytes.min(share.unwrap_or(bytes))).unwrap_or(usize::MAX)
    }

    /// Returns the tier settings of a topic with these overrides; `None` unless the topic is tiered and this node has
    /// an object store.
    pub fn tier_config(&self, overrides: &Entries) -> Option<TierConfig> {
        let is_tiered = is_tiered(overrides) && self.topic_defaults.has_object_store();
        is_tiered.then(|| TierConfig {
            skips_uploaded: self.tier.skips_uploaded,
            upload_delay_ms_max: self.tier.upload_delay_ms_max,
            ..TierConfig::of_topic(&self.topic_defaults, overrides)
        })
    }

    /// Whether both configurations give every replica the same settings.
    pub fn has_same_replica_settings(&self, other: &Self) -> bool {
        let tiered = Entries::from([(ENABLE.to_owned(), "true".to_owned())]);
        self.topic_defaults == other.topic_defaults
            && self.tier_config(&tiered) == other.tier_config(&tiered)
    }
}

/// The effective settings of a tiered topic's replicas. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TierConfig {
    pub local_retention_ms: Option<u64>,
    pub local_retention_bytes: Option<u64>,
    pub is_copy_disabled: bool,
    /// A closed segment is uploaded once it has reached either of these (KIP-1241).
    pub copy_lag_ms: Option<u64>,
    pub copy_lag_bytes: Option<u64>,
    /// The active segment is rolled this long after its first append.
    pub upload_delay_ms_max: Option<u64>,
    /// An empty follower begins at the tier end (KIP-1023).
    pub skips_uploaded: bool,
}

impl TierConfig {
    fn of_topic(defaults: &TopicDefaults, overrides: &Entries) -> Self {
        let reader = Reader(|name: &str| defaults.effective(name, overrides));
        let local = |unit: &str| match reader.integer(&format!("local.retention.{unit}")) {
            -2 => reader.limit(&format!("retention.{unit}")),
            limit => u64::try_from(limit).ok(),
        };
        let lag = |unit: &str| {
            reader
                .limit(&format!("remote.copy.lag.{unit}"))
                .or(local(unit))
        };
        Self {
            local_retention_ms: local("ms"),
            local_retention_bytes: local("bytes"),
            is_copy_disabled: reader.boolean("remote.log.copy.disable"),
            copy_lag_ms: lag("ms"),
            copy_lag_bytes: lag("bytes"),
            upload_delay_ms_max: None,
            skips_uploaded: false,
        }
    }
}

pub(super) fn is_true(overrides: &Entries, name: &str) -> bool {
    let text = overrides.get(name);
    text.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

/// The setting has no broker default, so only the topic's overrides matter.
pub fn is_tiered(overrides: &Entries) -> bool {
    is_true(overrides, ENABLE)
}

/// KIP-950: disabling tiering deletes the uploaded data, so the change must request that explicitly.
pub fn check_change(topic: &str, before: &Entries, after: &Entries) -> Result<(), String> {
    if is_tiered(after) && INTERNAL_TOPICS.contains(&topic) {
        return Err(format!("The internal topic {topic} cannot be tiered."));
    }
    if is_tiered(before) && !is_tiered(after) && !is_true(after, DELETE_ON_DISABLE) {
        return Err(format!(
            "It is invalid to disable remote storage without deleting remote data. To keep the remote data and upload no \
             more, set `{ENABLE}=true,remote.log.copy.disable=true`. To delete it, set \
             `{ENABLE}=false,{DELETE_ON_DISABLE}=true`."
        ));
    }
    Ok(())
}

/// Kafka's rules for the entries of a tiered topic.
pub(super) fn check_topic(defaults: &TopicDefaults, entries: &Entries) -> Result<(), String> {
    if !is_tiered(entries) {
        return Ok(());
    }
    if !defaults.has_object_store() {
        return Err(format!(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log \
             storage. Set {URL} on all nodes first."
        ));
    }
    let reader = Reader(|name: &str| defaults.effective(name, entries));
    if reader
        .list("cleanup.policy")
        .iter()
        .any(|it| it == "compact")
    {
        return Err("Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.".to_owned());
    }
    for unit in ["bytes", "ms"] {
        let total = reader.integer(&format!("retention.{unit}"));
        let local = reader.integer(&format!("local.retention.{unit}"));
        let invalid = format!("Invalid value {local} for configuration local.retention.{unit}");
        if total >= 0 && local == -1 {
            return Err(format!(
                "{invalid}: Value must not be -1 as retention.{unit} value is set as {total}."
            ));
        }
        if total >= 0 && local > total {
            return Err(format!(
                "{invalid}: Value must not be more than retention.{unit} property value: {total}"
            ));
        }
        if reader.boolean("remote.log.copy.disable") && local != -2 && local != total {
            return Err(format!(
                "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and `retention.{unit}` \
                 must be set to the identical value because there will be no more logs copied to the remote storage."
            ));
        }
        let local = if local == -2 { total } else { local };
        let lag = reader.integer(&format!("remote.copy.lag.{unit}"));
        if local >= 0 && lag > local {
            return Err(format!(
                "Invalid value {lag} for configuration remote.copy.lag.{unit}: Value must not exceed \
                 local.retention.{unit} (effective value: {local})"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(text: &str) -> Entries {
        let pairs = text.split(' ').filter_map(|it| it.split_once('='));
        let entry = |(key, value): (&str, &str)| (key.replace('~', "ringmain.tier."), value.into());
        pairs.map(entry).collect()
    }

    #[test]
    fn only_topic_defaults_and_upload_settings_reach_replicas() {
        let settings = crate::BrokerSettings::from_static(entries("~url=file:///mnt/tier"));
        let config = crate::BrokerConfig::from_settings(settings).unwrap();
        for (change, is_same) in [
            ("max.connections=5 ringmain.direct.bytes=65536", true),
            ("log.retention.ms=5", false),
            ("min.insync.replicas=2", false),
            ("log.flush.interval.messages=1000", false),
            ("follower.fetch.last.tiered.offset.enable=true", false),
            ("~upload.max.delay.ms=5000", false),
        ] {
            let changed = config.with_dynamic(entries(change), Entries::new());
            let found = changed.unwrap().has_same_replica_settings(&config);
            assert_eq!(found, is_same, "{change}");
        }
    }

    #[test]
    fn a_store_is_named_in_full_or_refused_without_repeating_a_secret() {
        let s3 = "~url=s3://b/p ~s3.endpoint=http://127.0.0.1:9";
        let keys = "~s3.access.key.id=id ~s3.secret.access.key=hunter2";
        let role = "~s3.instance.metadata.url=http://127.0.0.1:8";
        let azure = "~url=az://c/p ~azure.account.name=a ~azure.endpoint=http://127.0.0.1:9";
        let app = "~azure.client.id=c ~azure.tenant.id=t ~azure.authority.url=http://127.0.0.1:8/";
        let google = "~url=gs://b ~gcs.endpoint=http://127.0.0.1:9";
        for (text, refusal) in [
            ("~url=file:///mnt/tier/".to_owned(), None),
            (format!("{s3} {keys}"), None),
            (format!("{s3} {role}"), None),
            (format!("{azure} ~azure.account.key=hunter2"), None),
            (
                format!("{azure}/a/ ~azure.sas.token=?sv=1&sig=hunter2"),
                None,
            ),
            (format!("{azure} {app} ~azure.client.secret=hunter2"), None),
            (
                format!("{azure} {app} ~azure.federated.token.file=/t"),
                None,
            ),
            (
                format!(
                    "{azure} ~azure.managed.identity.url=http://127.0.0.1:8/t ~azure.client.id=c"
                ),
                None,
            ),
            (azure.to_owned(), Some("an az:// store needs")),
            (format!("{azure}/c ~azure.account.key=k"), Some("https://")),
            (format!("{azure}?sig=hunter2"), Some("https://")),
            (
                format!("{azure} ~azure.account.name=a/b"),
                Some("account.name` must"),
            ),
            (format!("{azure} ~azure.sas.token=hunter2"), Some("sig=")),
            (
                format!("{azure} ~azure.sas.token=https://h/c?sv=1&sig=hunter2"),
                Some("sig="),
            ),
            (
                format!("{azure} ~azure.account.key=k ~azure.sas.token=sig=s"),
                Some("keep one"),
            ),
            (
                format!("{azure} ~azure.client.secret=hunter2"),
                Some("is not set, and"),
            ),
            (
                format!("{azure} {app} ~azure.client.secret=s ~azure.tenant.id=<t>"),
                Some("tenant.id` must"),
            ),
            ("~url=az://c?sig=hunter2".to_owned(), Some("must be az://")),
            (
                "~azure.endpoint=http://h".to_owned(),
                Some("url` is not set"),
            ),
            (format!("{google} ~gcs.credentials.file=/k"), None),
            (
                format!("{google} ~gcs.metadata.url=http://127.0.0.1:8"),
                None,
            ),
            (google.to_owned(), Some("a gs:// store needs")),
            (
                format!("{google} ~gcs.credentials.file=/k ~gcs.metadata.url=http://h"),
                Some("keep one"),
            ),
            (
                format!("{google} ~gcs.credentials.file={{hunter2}}"),
                Some("not its contents"),
            ),
            ("~url=gs://b".to_owned(), Some("gcs.endpoint` is not set")),
            (format!("{SYSTEM_ENABLE}=true"), Some("url` is not set")),
            ("~url=/mnt/tier".to_owned(), Some("must be s3://")),
            ("~url=file://tier".to_owned(), Some("absolute")),
            ("~url=s3://".to_owned(), Some("must be s3://")),
            ("~url=s3://id:hunter2@b".to_owned(), Some("must be s3://")),
            (format!("~url=s3://b {keys}"), Some("endpoint` is not set")),
            (s3.to_owned(), Some("key.id` is not set")),
            (
                format!("{s3} ~s3.access.key.id=id"),
                Some("access.key` is not"),
            ),
            (format!("{s3} {keys} {role}"), Some("keep one")),
            (
                format!("{s3} {role} ~s3.session.token=hunter2"),
                Some("keep one"),
            ),
            (
                format!("{s3} ~s3.credentials.profile=a"),
                Some("file` is not set"),
            ),
            (
                format!("{s3} ~s3.container.token.file=/t"),
                Some("url` is not set"),
            ),
            (
                format!("{s3} ~s3.container.credentials.url=/v2/hunter2"),
                Some("http://"),
            ),
            (
                format!("{s3} ~s3.role.arn=r ~s3.web.identity.token.file=/t"),
                Some("sts.endpoint` is not set"),
            ),
            (format!("{s3} {keys} ~s3.sse.kms.key.id=k"), Some("aws:kms")),
            (format!("{s3} {keys} ~s3.endpoint=host:9"), Some("https://")),
            (
                format!("{s3} {keys} ~s3.endpoint=http://h:x"),
                Some("https://"),
            ),
            (
                format!("{s3} ~s3.endpoint=http://i:hunter2@h"),
                Some("https://"),
            ),
        ] {
            let found = location(&BrokerSettings::from_static(entries(&text)));
            assert!(!format!("{found:?}").contains("hunter2"), "{text}");
            match (found, refusal) {
                (Ok(Some(_)), None) => {}
                (Err(problem), Some(part)) if problem.to_string().contains(part) => {}
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }

    #[test]
    fn the_catalog_is_saved_no_more_often_than_google_allows() {
        let store = "~gcs.endpoint=http://h ~gcs.credentials.file=/k ~catalog.interval.ms=100";
        for (url, ms) in [("gs://b", 1000), ("file:///tier", 100)] {
            let settings = BrokerSettings::from_static(entries(&format!("~url={url} {store}")));
            let interval = TierTuning::from_settings(&settings).catalog_interval;
            assert_eq!(interval.as_millis(), ms, "{url}");
        }
    }

    #[test]
    fn a_tiered_topic_follows_kafkas_rules() {
        let settings = BrokerSettings::from_static(entries("~url=file:///tier"));
        let defaults = TopicDefaults::from_broker(&settings);
        for (text, refusal) in [
            ("local.retention.ms=1 local.retention.bytes=-1", None),
            ("remote.log.copy.disable=true", None),
            ("cleanup.policy=delete,compact", Some("only supports")),
            ("local.retention.ms=-1", Some("must not be -1")),
            (
                "retention.bytes=5 local.retention.bytes=6",
                Some("more than"),
            ),
            (
                "remote.log.copy.disable=true local.retention.ms=1",
                Some("identical"),
            ),
            (
                "remote.log.copy.disable=true retention.bytes=-5 local.retention.bytes=-1",
                Some("identical"),
            ),
            (
                "local.retention.ms=1 remote.copy.lag.ms=2",
                Some("not exceed"),
            ),
        ] {
            let found = check_topic(&defaults, &entries(&format!("{ENABLE}=true {text}")));
            assert_eq!(found.is_err(), refusal.is_some(), "{text}");
            assert!(
                found
                    .err()
                    .zip(refusal)
                    .is_none_or(|(it, part)| it.contains(part))
            );
        }
        let on = entries(&format!("{ENABLE}=true"));
        assert!(check_change("t", &on, &Entries::new()).is_err());
        assert!(check_change("t", &on, &entries(&format!("{DELETE_ON_DISABLE}=true"))).is_ok());
    }
}
