//! Kafka's client properties, as its tools take them with `--command-config`, and librdkafka's.

mod file;
mod jaas_file;
mod librdkafka;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::kerberos::{KerberosLogin, TicketSource};
use super::layers::Entries;
use super::secrets::is_secret;
use super::security::{SecurityProtocol, SecuritySettings, SentFiles};
use super::{jaas, table};
pub use file::ClientFile;

const SECURITY_PREFIXES: [&str; 3] = ["security.", "ssl.", "sasl."];
/// The security keys that a broker does not have.
const CLIENT_KEYS: [&str; 3] = [
    "security.protocol",
    "sasl.mechanism",
    "sasl.oauthbearer.header.urlencode",
];
/// A key within this edit distance of a security key counts as a misspelling.
const TYPOS_MAX: usize = 2;

/// Holds secrets, so it has no `Debug`.
#[derive(Clone, Default)]
pub struct ClientProperties {
    pub protocol: SecurityProtocol,
    entries: Entries,
    sent_files: Option<SentFiles>,
}

/// Client properties sent to a broker, with the contents of the key stores and trust stores, so that the broker reads
/// no file.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SentProperties {
    entries: Entries,
    /// In base64, by path.
    files: BTreeMap<String, String>,
}

impl fmt::Debug for SentProperties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(super::secrets::HIDDEN)
    }
}

impl SentProperties {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether there is more than what a client needs to verify a server's certificate.
    pub fn has_secret(&self) -> bool {
        const PUBLIC: [&str; 11] = [
            "client.id",
            "security.protocol",
            "ssl.ca.location",
            "ssl.ca.pem",
            "ssl.cipher.suites",
            "ssl.enabled.protocols",
            "ssl.endpoint.identification.algorithm",
            "ssl.protocol",
            "ssl.truststore.certificates",
            "ssl.truststore.location",
            "ssl.truststore.type",
        ];
        self.entries.keys().any(|it| !PUBLIC.contains(&it.as_str()))
    }

    pub fn receive(&self) -> Result<ClientProperties, String> {
        let mut files = BTreeMap::new();
        for (path, text) in &self.files {
            let bytes = STANDARD
                .decode(text)
                .map_err(|_| "a store is not in base64")?;
            files.insert(path.clone(), bytes);
        }
        Ok(ClientProperties {
            sent_files: Some(Arc::new(files)),
            ..ClientProperties::of_entries(self.entries.clone())?
        })
    }
}

impl ClientProperties {
    /// The error quotes no value except that of `security.protocol`.
    pub fn read(path: &Path) -> Result<Self, String> {
        ClientFile::read(path)?.properties()
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut entries = Entries::new();
        for property in file::parse(text)? {
            check_key(&property.key).map_err(|it| format!("line {}: {it}", property.line))?;
            let holds_secret = |key: &String| is_secret(key) || key.contains(".auth.");
            if !holds_secret(&property.key) && property.joined_keys.iter().any(holds_secret) {
                // Errors quote addresses and names, and `client.id` is sent to the broker.
                return Err(format!(
                    "line {}: a stray backslash joins a secret's line to this value; remove it",
                    property.line
                ));
            }
            entries.insert(property.key, property.value);
        }
        let mut properties = Self::of_entries(entries)?;
        if properties.protocol.has_sasl()
            && properties.get(jaas::KEY).is_none()
            && !librdkafka::has_credentials(&properties.entries)
            && let Some(options) = std::env::var_os("KAFKA_OPTS")
        {
            let mut keys = ["sasl.mechanism", "sasl.mechanisms"].into_iter();
            let mechanism = keys.find_map(|it| properties.get(it)).unwrap_or("GSSAPI");
            let login = jaas_file::login(&options, mechanism)?;
            (properties.entries).extend(login.map(|it| (jaas::KEY.to_owned(), it)));
        }
        librdkafka::translate(&mut properties.entries, properties.protocol)?;
        Ok(properties)
    }

    fn of_entries(entries: Entries) -> Result<Self, String> {
        let protocol = match entries.get("security.protocol") {
            None => SecurityProtocol::Plaintext,
            Some(name) => SecurityProtocol::from_name(name).ok_or_else(|| {
                format!(
                    "security.protocol is `{name}`; use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
                )
            })?,
        };
        Ok(Self {
            protocol,
            entries,
            sent_files: None,
        })
    }

    /// The security settings and `client.id`. Reads the stores and the keytab.
    pub fn to_sent(&self) -> Result<SentProperties, String> {
        let mut entries = self.entries.clone();
        entries.retain(|key, _| {
            key == "client.id" || SECURITY_PREFIXES.iter().any(|it| key.starts_with(it))
        });
        let (mut files, settings) = (BTreeMap::new(), self.security_settings());
        for key in ["ssl.keystore.location", "ssl.truststore.location"] {
            if let Some(path) = settings.get(key).filter(|_| self.protocol.has_tls()) {
                let bytes = super::load::read_bytes(path.as_ref());
                let bytes = bytes.map_err(|error| format!("`{key}` cannot be read: {error}"))?;
                files.insert(path.to_owned(), STANDARD.encode(bytes));
            }
        }
        let mechanism = self.get("sasl.mechanism").unwrap_or("GSSAPI");
        if self.protocol.has_sasl()
            && mechanism == "GSSAPI"
            && let Some(login) = KerberosLogin::load(&settings)?
            && let TicketSource::Keytab { path, .. } = login.source
        {
            let bytes = super::load::read_bytes(path.as_ref());
            let bytes = bytes.map_err(|error| format!("the keytab cannot be read: {error}"))?;
            files.insert(path, STANDARD.encode(bytes));
        }
        Ok(SentProperties { entries, files })
    }

    /// `None` if it is not set or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        let value = self.entries.get(key).map(String::as_str);
        value.filter(|it| !it.is_empty())
    }

    /// Rewrites an error about [`Self::security_settings`] to use the key names written in the file.
    pub fn in_written_names(&self, message: &str) -> String {
        librdkafka::in_written_names(&self.entries, message)
    }

    pub fn security_settings(&self) -> SecuritySettings {
        SecuritySettings::of_client(self.entries.clone()).with_sent_files(self.sent_files.clone())
    }

    /// Uses `schema.registry.ssl.*` if any is set, and otherwise `ssl.*`. Mixing them could pair one key store with
    /// another's password.
    pub fn schema_registry_tls(&self) -> Result<SecuritySettings, String> {
        const PREFIX: &str = "schema.registry.";
        let mut entries = Entries::new();
        for (key, value) in &self.entries {
            if let Some(key) = key.strip_prefix(PREFIX).filter(|it| it.starts_with("ssl.")) {
                check_key(key).map_err(|it| format!("after `{PREFIX}`, {it}"))?;
                entries.insert(key.to_owned(), value.clone());
            }
        }
        if entries.is_empty() {
            return Ok(self.security_settings());
        }
        librdkafka::translate(&mut entries, SecurityProtocol::Ssl)?;
        Ok(SecuritySettings::of_client(entries))
    }
}

/// Unknown keys are ignored, but an ignored security key could leave a connection unprotected.
fn check_key(key: &str) -> Result<(), String> {
    let is_security = |key: &str| SECURITY_PREFIXES.iter().any(|it| key.starts_with(it));
    let shared = table::broker_settings().map(|it| it.name);
    let known = shared
        .filter(|it| is_security(it))
        .chain(CLIENT_KEYS)
        .chain(librdkafka::keys());
    let normalized = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let nearest = known
        .filter(|it| it.len().abs_diff(key.len()) <= TYPOS_MAX)
        .map(|it| (strsim::damerau_levenshtein(&normalized, it), it))
        .min();
    match nearest {
        Some((_, name)) if name == key => Ok(()),
        Some((..=TYPOS_MAX, name)) => Err(format!("`{key}` is unknown; did you mean `{name}`?")),
        _ if is_security(key) => Err(format!(
            "`{key}` is unknown or not supported; remove it, or use the keys of Kafka's Java client"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_keys_are_ignored_and_the_last_value_wins() {
        let text = "acks=all\nsecurity.protocol=SSL\nsecurity.protocol = sasl_ssl\nclient.id=app\n";
        let properties = ClientProperties::parse(text).unwrap();
        assert_eq!(properties.protocol, SecurityProtocol::SaslSsl);
        assert_eq!(properties.get("client.id"), Some("app"));
    }

    #[test]
    fn the_keys_of_librdkafka_become_those_of_java() {
        let text = r#"
            metadata.broker.list=a:1
            security.protocol=sasl_ssl
            sasl.mechanisms=PLAIN
            sasl.username=alice
            sasl.password=a\t"b
            ssl.ca.location=/ca.pem
            ssl.endpoint.identification.algorithm=none"#;
        let properties = ClientProperties::parse(text).unwrap();
        for (key, expected) in [
            ("bootstrap.servers", Some("a:1")),
            ("sasl.mechanism", Some("PLAIN")),
            ("ssl.truststore.location", Some("/ca.pem")),
            ("ssl.endpoint.identification.algorithm", None),
        ] {
            assert_eq!(properties.get(key), expected, "{key}");
        }
        let entry = properties.get("sasl.jaas.config").unwrap();
        assert!(
            entry.ends_with(r#""username"="alice" "password"="a\\t\"b";"#),
            "{entry}"
        );
        assert_eq!(
            properties.in_written_names("`ssl.truststore.location` is empty"),
            "`ssl.ca.location` is empty"
        );
    }

    #[test]
    fn a_keytab_in_librdkafkas_keys_is_sent_with_the_properties() {
        let keytab = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&keytab, "keys").unwrap();
        let path = keytab.path().to_str().unwrap();
        let text = format!(
            "security.protocol=sasl_plaintext\nsasl.kerberos.keytab={path}\nsasl.kerberos.principal=a@R"
        );
        let sent = ClientProperties::parse(&text).unwrap().to_sent().unwrap();
        let settings = sent.receive().unwrap().security_settings();
        assert_eq!(settings.sent_files().unwrap()[path], b"keys");
        let expected = TicketSource::Keytab {
            principal: "a@R".to_owned(),
            path: path.to_owned(),
        };
        let login = KerberosLogin::load(&settings).unwrap().unwrap();
        assert_eq!(login.source, expected);
    }

    #[test]
    fn a_principal_without_a_keytab_takes_only_its_own_tickets() {
        let text = "security.protocol=sasl_plaintext\nsasl.kerberos.principal=a@R";
        let settings = ClientProperties::parse(text).unwrap().security_settings();
        let expected = TicketSource::Cache {
            principal: Some("a@R".to_owned()),
            name: None,
        };
        let login = KerberosLogin::load(&settings).unwrap().unwrap();
        assert_eq!(login.source, expected);
    }

    #[test]
    fn a_backslash_in_a_password_of_librdkafka_is_no_escape() {
        let text = "sasl.password=a\\user\\\r\nsecurity.protocol=sasl_ssl\nsasl.username=b";
        let properties = ClientProperties::parse(text).unwrap();
        assert_eq!(properties.get("sasl.password"), Some("a\\user\\"));
        assert_eq!(properties.get("security.protocol"), Some("sasl_ssl"));
    }

    #[test]
    fn mistakes_in_security_keys_are_refused_without_their_values() {
        for (text, expected) in [
            ("secuirty.protocol=SSL", "did you mean `security.protocol`"),
            ("SECURITY_PROTOCOL=SSL", "did you mean `security.protocol`"),
            ("ssl.key.pasword=hunter2", "did you mean `ssl.key.password`"),
            (
                "\nssl.crl.location=hunter2",
                "line 2: `ssl.crl.location` is unknown",
            ),
            ("sasl.pasword=hunter2", "did you mean `sasl.password`"),
            (
                "security.protocol=sasl_ssl\nsasl.password=hunter2",
                "must be set together",
            ),
            (
                "security.protocol=ssl\nssl.key.location=/hunter2",
                "`ssl.key.location` names no readable file",
            ),
            (
                "security.protocol=SSL\\\nssl.key.password=hunter2",
                "stray backslash",
            ),
            (
                "client.id=a\\\nbasic.auth.user.info=a:hunter2",
                "stray backslash",
            ),
            ("security.protocol=TLS", "use PLAINTEXT, SSL"),
            ("security.protocol=", "use PLAINTEXT, SSL"),
        ] {
            let error = ClientProperties::parse(text).err().unwrap();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
