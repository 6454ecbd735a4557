//! The security settings of one listener or one client, with Kafka's prefixes resolved.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::layers::{BrokerSettings, Entries};
use super::table;
use ringmain_base::compact::CollectCompact;

pub const LISTENER_PREFIX: &str = "listener.name.";
pub const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";
pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
pub const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
pub const OAUTH_MODULE: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";

/// A value of `sasl.jaas.config`.
pub(super) fn jaas_entry<'a>(
    module: &str,
    options: impl Iterator<Item = (String, &'a str)>,
) -> String {
    let quoted = |text: &str| {
        format!(
            "\"{}\"",
            text.replace('\\', r"\\")
                .replace('"', "\\\"")
                .replace('\n', r"\n")
                .replace('\r', r"\r")
        )
    };
    let options = options.map(|(name, value)| format!(" {}={}", quoted(&name), quoted(value)));
    format!("{module} required{};", options.collect::<String>())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SecurityProtocol {
    #[default]
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

impl SecurityProtocol {
    const ALL: [Self; 4] = [
        Self::Plaintext,
        Self::Ssl,
        Self::SaslPlaintext,
        Self::SaslSsl,
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|it| it.name().eq_ignore_ascii_case(name.trim()))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Looks a key up under each prefix, then in the table's defaults. It holds
/// secrets, so it has no `Debug`.
#[derive(Clone)]
pub struct SecuritySettings {
    entries: Entries,
    /// The most specific first.
    prefixes: Vec<String>,
    /// For settings received in a request: the files sent with them, by path. No other file may be read.
    sent_files: Option<SentFiles>,
}

pub(crate) type SentFiles = Arc<BTreeMap<String, Vec<u8>>>;

impl SecuritySettings {
    /// The properties of a client, as in Kafka's `--command-config` file.
    pub fn of_client(entries: Entries) -> Self {
        Self {
            entries,
            prefixes: vec![String::new()],
            sent_files: None,
        }
    }

    pub fn with_sent_files(self, sent_files: Option<SentFiles>) -> Self {
        Self { sent_files, ..self }
    }

    pub fn sent_files(&self) -> Option<&SentFiles> {
        self.sent_files.as_ref()
    }

    pub fn of_listener(settings: &BrokerSettings, listener: &str) -> Self {
        let layers = settings.layers().into_iter().rev();
        Self {
            entries: layers
                .flat_map(|(_, entries)| entries.clone())
                .collect_compact(),
            prefixes: vec![
                format!("{LISTENER_PREFIX}{}.", listener.to_ascii_lowercase()),
                String::new(),
            ],
            sent_files: None,
        }
    }

    /// For a client inside the node. The listeners' keys and certificates do not apply to it.
    pub(crate) fn under_prefix(settings: &BrokerSettings, prefix: &str) -> Self {
        Self {
            prefixes: vec![prefix.to_owned()],
            ..Self::of_listener(settings, "")
        }
    }

    /// Also looks under `listener.name.LISTENER.MECHANISM.`. A client's settings stay as they are.
    pub fn for_mechanism(&self, mechanism: &str) -> Self {
        let mut narrowed = self.clone();
        if let [listener, _] = &self.prefixes[..] {
            let prefix = format!("{listener}{}.", mechanism.to_ascii_lowercase());
            narrowed.prefixes.insert(0, prefix);
        }
        narrowed
    }

    /// The explicitly set value, trimmed. It may be empty.
    pub fn explicit(&self, key: &str) -> Option<&str> {
        self.find(key).map(|(_, value)| value.trim())
    }

    /// The effective value, trimmed; `None` if it is null or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        let value = self.explicit(key);
        let value = value.or_else(|| table::broker_setting(key)?.default);
        value.filter(|it| !it.is_empty())
    }

    pub fn list(&self, key: &str) -> Vec<&str> {
        let items = self.get(key).unwrap_or_default().split(',');
        items.map(str::trim).filter(|it| !it.is_empty()).collect()
    }

    /// For messages: the key as it was written, or with its most specific prefix if it is not set.
    pub fn name_of(&self, key: &str) -> String {
        match self.find(key) {
            Some((name, _)) => name.clone(),
            None => format!("{}{key}", self.prefixes[0]),
        }
    }

    /// Whether both have the same values for all keys that contain `part`.
    pub fn has_same(&self, part: &str, other: &Self) -> bool {
        let is_wanted = |(key, _): &(&String, &String)| key.contains(part);
        let theirs = other.entries.iter().filter(is_wanted);
        self.entries.iter().filter(is_wanted).eq(theirs)
    }

    fn find(&self, key: &str) -> Option<(&String, &String)> {
        let mut prefixes = self.prefixes.iter();
        prefixes.find_map(|prefix| self.entries.get_key_value(&format!("{prefix}{key}")))
    }
}
