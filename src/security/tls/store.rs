//! Finds a key store or trust store in the settings, and detects its format from its content.

use std::{fs, io};

use super::pem;
use crate::SecurityError;
use ringmain_base::text::printable;
use ringmain_config::load::read_bytes;
use ringmain_config::secrets::{assigns_secret, without_credentials};
use ringmain_config::security::SecuritySettings;

pub(super) enum Content {
    Pem(String),
    Pkcs12(Vec<u8>),
    Jks(Vec<u8>),
}

/// The key and the file of a store, for messages.
pub(super) struct Origin(String);

impl Origin {
    pub fn of_setting(settings: &SecuritySettings, key: &str) -> Self {
        Self(format!("`{}`", settings.name_of(key)))
    }

    /// `predicate` completes a sentence about the store.
    pub fn error(&self, predicate: impl AsRef<str>) -> SecurityError {
        SecurityError(printable(&format!("{} {}", self.0, predicate.as_ref())))
    }

    pub fn warn(&self, predicate: impl AsRef<str>) {
        ringmain_base::log::warn!("{}", self.error(predicate));
    }
}

/// `store` is `ssl.keystore` or `ssl.truststore`, and `inline_key` the setting that can hold it instead of a file.
pub(super) fn read(
    settings: &SecuritySettings,
    store: &str,
    inline_key: &str,
) -> Result<Option<(Origin, Content)>, SecurityError> {
    let (location_key, type_key) = (format!("{store}.location"), format!("{store}.type"));
    let kind = settings
        .get(&type_key)
        .unwrap_or("JKS")
        .to_ascii_uppercase();
    if !["PEM", "PKCS12", "JKS", "JCEKS"].contains(&&*kind) {
        return Err(Origin::of_setting(settings, &type_key).error("must be PEM, PKCS12 or JKS"));
    }
    let location_key_shown = settings.name_of(&location_key);
    let inline = Origin::of_setting(settings, inline_key);
    let path = match (settings.get(&location_key), settings.get(inline_key)) {
        (None, None) => return Ok(None),
        (None, Some(text)) => return Ok(Some((inline, Content::Pem(text.to_owned())))),
        (Some(_), Some(_)) => {
            return Err(inline.error(format!(
                "and `{location_key_shown}` are both set; remove one, or leave it empty"
            )));
        }
        (Some(path), None) => path,
    };
    // A client's settings are not checked on loading, so the value may be a key or hold the next line's password.
    if assigns_secret(path) {
        let sentence =
            "holds a secret instead of a path; look for a stray backslash at the end of the line";
        return Err(Origin::of_setting(settings, &location_key).error(sentence));
    }
    let origin = Origin(format!(
        "`{location_key_shown}` ({})",
        without_credentials(path)
    ));
    let bytes = match settings.sent_files() {
        Some(sent) => (sent.get(path).cloned()).ok_or_else(|| {
            io::Error::other("a link reads no files; give the PEM text in the setting instead")
        }),
        None => read_file(path),
    };
    let bytes = bytes.map_err(|error| origin.error(format!("cannot be read: {error}")))?;
    let content = match bytes[..] {
        [0xfe, 0xed, 0xfe, 0xed, ..] => Content::Jks(bytes),
        [0xce, 0xce, 0xce, 0xce, ..] => return Err(origin.error(jceks_conversion(path))),
        // A sequence with a long length; as text, it would not be UTF-8.
        [0x30, 0x80..=0x84, ..] => Content::Pkcs12(bytes),
        _ => match String::from_utf8_lossy(&bytes) {
            text if text.contains(pem::BEGIN) => Content::Pem(text.into_owned()),
            _ => return Err(origin.error("is empty, or neither PEM nor PKCS12 nor JKS")),
        },
    };
    Ok(Some((origin, content)))
}

fn jceks_conversion(path: &str) -> String {
    let quoted = |path: &str| format!("'{}'", path.replace('\'', r"'\''"));
    let target = format!("{}.p12", path.trim_end_matches(".jceks"));
    format!(
        "is in Java's JCEKS format, which is not supported; convert it with `keytool -importkeystore -srckeystore {} \
         -srcstoretype JCEKS -destkeystore {} -deststoretype PKCS12` and name the new file",
        quoted(path),
        quoted(&target)
    )
}

pub(super) fn read_file(path: &str) -> io::Result<Vec<u8>> {
    // Opening a pipe could block forever.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    read_bytes(path.as_ref())
}
