//! librdkafka's names of client settings, as in the files of kcat and of Confluent's clients.

use std::path::Path;

use crate::layers::Entries;
use crate::providers;
use crate::security::{KERBEROS_MODULE, OAUTH_MODULE, PLAIN_MODULE, SecurityProtocol, jaas_entry};

const JAAS: &str = "sasl.jaas.config";
const USERNAME: &str = "sasl.username";
const PASSWORD: &str = "sasl.password";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const KEYTAB: &str = "sasl.kerberos.keytab";
const PRINCIPAL: &str = "sasl.kerberos.principal";
const ISSUER_CA: &str = "https.ca.location";
pub(super) const LITERALS: [&str; 3] = [USERNAME, PASSWORD, "sasl.oauthbearer.client.secret"];

/// librdkafka's name, and Java's.
const RENAMED: [(&str, &str); 8] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    (
        "sasl.oauthbearer.client.id",
        "sasl.oauthbearer.client.credentials.client.id",
    ),
    (
        "sasl.oauthbearer.client.secret",
        "sasl.oauthbearer.client.credentials.client.secret",
    ),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.pem", "ssl.keystore.key"),
];
/// librdkafka's key for a file path, and Java's key for the file's content.
const FILES: [(&str, &str); 2] = [
    ("ssl.certificate.location", "ssl.keystore.certificate.chain"),
    ("ssl.key.location", "ssl.keystore.key"),
];
/// These keys are implied by other settings, or apply only to Windows.
const IGNORED: [&str; 4] = [
    "sasl.oauthbearer.grant.type",
    "sasl.oauthbearer.method",
    "ssl.ca.certificate.stores",
    "ssl.providers",
];

pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    let renamed = RENAMED.into_iter().chain(FILES).map(|it| it.0);
    renamed
        .chain(IGNORED)
        .chain([USERNAME, PASSWORD, EXTENSIONS, KEYTAB, PRINCIPAL])
}

pub(super) fn has_credentials(entries: &Entries) -> bool {
    let mut keys = LITERALS.into_iter().chain([KEYTAB]);
    keys.any(|key| entries.get(key).is_some_and(|it| !it.is_empty()))
}

/// Doubles the backslashes in credentials, which are literal, as in all of librdkafka's files.
pub(super) fn escape_literals(text: &str) -> String {
    let lines = text
        .split_inclusive('\n')
        .map(|line| match line.split_once('=') {
            Some((key, _)) if LITERALS.contains(&key.trim_ascii()) => line.replace('\\', r"\\"),
            _ => line.to_owned(),
        });
    lines.collect()
}

/// Adds the Java equivalents of librdkafka's keys. If a file has both, the Java key wins.
pub(super) fn translate(entries: &mut Entries, protocol: SecurityProtocol) -> Result<(), String> {
    // `probe` means the system's CA certificates, which are the default.
    entries.retain(|key, value| !(key.ends_with(".ca.location") && value == "probe"));
    if let Some(algorithm) = entries.get_mut("ssl.endpoint.identification.algorithm")
        && algorithm.eq_ignore_ascii_case("none")
    {
        algorithm.clear();
    }
    for (key, java) in RENAMED {
        if let Some(value) = entries.get(key).cloned() {
            entries.entry(java.to_owned()).or_insert(value);
        }
    }
    for (key, java) in FILES {
        if let Some(path) = entries
            .get(key)
            .filter(|it| protocol.has_tls() && !it.is_empty())
        {
            let text = providers::read_text(Path::new(path))
                .map_err(|reason| format!("`{key}` names no readable file: {reason}"))?;
            entries.entry(java.to_owned()).or_insert(text);
        }
    }
    if protocol.has_sasl()
        && !entries.contains_key(JAAS)
        && let Some(entry) = login(entries)?
    {
        entries.insert(JAAS.to_owned(), entry);
    }
    Ok(())
}

/// The JAAS entry for the credentials, if there are any.
fn login(entries: &Entries) -> Result<Option<String>, String> {
    let get = |key: &str| {
        entries
            .get(key)
            .map(String::as_str)
            .filter(|it| !it.is_empty())
    };
    if get("sasl.mechanism").is_some_and(|it| it.eq_ignore_ascii_case("OAUTHBEARER")) {
        let mut options = Vec::new();
        for pair in get(EXTENSIONS).into_iter().flat_map(|it| it.split(',')) {
            let (name, value) = pair
                .split_once('=')
                .ok_or_else(|| format!("write `{EXTENSIONS}` as NAME=VALUE,NAME=VALUE"))?;
            options.push((format!("extension_{}", name.trim()), value.trim()));
        }
        options.extend(get(ISSUER_CA).map(|it| ("ssl.truststore.location".to_owned(), it)));
        return Ok(Some(jaas_entry(OAUTH_MODULE, options.into_iter())));
    }
    // GSSAPI is the default, but a file without Kerberos keys has more likely omitted its mechanism by mistake.
    let names_kerberos = || entries.keys().any(|it| it.starts_with("sasl.kerberos."));
    if get("sasl.mechanism").map_or_else(names_kerberos, |it| it == "GSSAPI") {
        let options = match (get(KEYTAB), get(PRINCIPAL)) {
            (Some(keytab), Some(principal)) => vec![
                ("useKeyTab", "true"),
                ("keyTab", keytab),
                ("principal", principal),
            ],
            (Some(_), None) => return Err(format!("`{KEYTAB}` needs `{PRINCIPAL}`")),
            // librdkafka passes the principal only to kinit, and then uses whichever principal has a cached ticket.
            (None, Some(principal)) => vec![("useTicketCache", "true"), ("principal", principal)],
            (None, None) => vec![("useTicketCache", "true")],
        };
        let options = options.into_iter().map(|it| (it.0.to_owned(), it.1));
        return Ok(Some(jaas_entry(KERBEROS_MODULE, options)));
    }
    match (get(USERNAME), get(PASSWORD)) {
        (None, None) => Ok(None),
        // This module serves SCRAM too.
        (Some(user), Some(password)) => {
            let options = [
                ("username".to_owned(), user),
                ("password".to_owned(), password),
            ];
            Ok(Some(jaas_entry(PLAIN_MODULE, options.into_iter())))
        }
        _ => Err(format!(
            "`{USERNAME}` and `{PASSWORD}` must be set together"
        )),
    }
}

/// Rewrites a message about Java's keys to use the key names written in the file.
pub(super) fn in_written_names(entries: &Entries, message: &str) -> String {
    let pairs = RENAMED.into_iter().chain(FILES);
    let written = pairs.filter(|(key, _)| entries.contains_key(*key));
    written.fold(message.to_owned(), |message, (key, java)| {
        message.replace(java, key)
    })
}
