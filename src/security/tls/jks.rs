//! Key stores and trust stores in Java's JKS form.
//!
//! ```text
//! store:       magic u32, version u32, count u32, entries, SHA-1 of (password, "Mighty Aphrodite", all before)
//! entry:       tag u32, alias text, date u64, then for tag 1: key bytes, count u32, certificates; for tag 2: a certificate
//! certificate: type text (in version 2), bytes
//! ```
//! Numbers are big-endian. Text follows a u16 length, bytes a u32 length. Passwords are hashed as UTF-16BE.
//!
//! Kafka's tutorials and images use this format. The crate `jks` 0.3 is not used, because it lacks bounds checks, so a
//! damaged store would end the process.

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};
use rustls::pki_types::CertificateDer;

use super::der;

const DIGEST_BYTES: usize = 20;
const KEY_TAG: usize = 1;
const CERTIFICATE_TAG: usize = 2;

pub(super) struct Entry<'a> {
    /// Encrypted; `None` for a trusted certificate.
    pub key: Option<&'a [u8]>,
    pub chain: Vec<CertificateDer<'static>>,
}

/// As in Java, the integrity check is skipped without a password. `password_key` names its setting in errors.
pub(super) fn open<'a>(
    bytes: &'a [u8],
    password: Option<&str>,
    password_key: &str,
) -> Result<Vec<Entry<'a>>, String> {
    let mut reader = Reader(bytes);
    let damaged = "is a JKS store that is damaged or cut short; copy or export it again";
    let entries = reader.entries().ok_or(damaged)?;
    let body = &bytes[..bytes.len() - reader.0.len()];
    let stored = reader.take(DIGEST_BYTES).ok_or(damaged)?;
    match password.is_none_or(|it| digest(it, &[b"Mighty Aphrodite", body]) == stored) {
        true => Ok(entries),
        false => Err(format!(
            "does not open with `{password_key}`; check the password"
        )),
    }
}

/// As in Java, the issuers in a key's chain are not trusted.
pub(super) fn trusted(entries: Vec<Entry<'_>>) -> Vec<CertificateDer<'static>> {
    let chains = entries.into_iter().map(|it| it.chain);
    chains.filter_map(|it| it.into_iter().next()).collect()
}

/// The key in PKCS8 form. It is stored as a salt, the key XOR a chain of digests, and a digest of the key.
pub(super) fn decrypt_key(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let [_, data] = der::fields(encrypted)?;
    let (salt, rest) = data.content.split_first_chunk::<DIGEST_BYTES>()?;
    let (ciphertext, check) = rest.split_last_chunk::<DIGEST_BYTES>()?;
    let (mut pad, mut key) = (salt.to_vec(), Vec::new());
    for block in ciphertext.chunks(DIGEST_BYTES) {
        pad = digest(password, &[&pad]);
        key.extend(block.iter().zip(&pad).map(|(byte, mask)| byte ^ mask));
    }
    (digest(password, &[&key]) == check).then_some(key)
}

fn digest(password: &str, parts: &[&[u8]]) -> Vec<u8> {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for unit in password.encode_utf16() {
        context.update(&unit.to_be_bytes());
    }
    parts.iter().for_each(|it| context.update(it));
    context.finish().as_ref().to_vec()
}

/// The unread bytes. No allocation is sized by a count in the file.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn entries(&mut self) -> Option<Vec<Entry<'a>>> {
        let _magic = self.take(4)?;
        let version = self.number(4).filter(|it| matches!(it, 1 | 2))?;
        let count = self.number(4)?;
        (0..count).map(|_| self.entry(version)).collect()
    }

    fn entry(&mut self, version: usize) -> Option<Entry<'a>> {
        let (tag, _alias, _date) = (self.number(4)?, self.sized(2)?, self.take(8)?);
        let (key, count) = match tag {
            KEY_TAG => (Some(self.sized(4)?), self.number(4)?),
            CERTIFICATE_TAG => (None, 1),
            _ => return None,
        };
        let mut chain = Vec::new();
        for _ in 0..count {
            if version == 2 {
                self.sized(2)?;
            }
            chain.push(self.sized(4)?.to_vec().into());
        }
        Some(Entry { key, chain })
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn number(&mut self, width: usize) -> Option<usize> {
        let bytes = self.take(width)?.iter();
        Some(bytes.fold(0, |number, byte| (number << 8) | usize::from(*byte)))
    }

    fn sized(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = self.number(width)?;
        self.take(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: &[u8] = include_bytes!("fixtures/keytool.jks");

    #[test]
    fn every_cut_and_every_changed_byte_is_an_error() {
        let opens = |bytes: &[u8]| open(bytes, Some("test-password"), "key").is_ok();
        assert!(opens(STORE));
        for at in 0..STORE.len() {
            let mut changed = STORE.to_vec();
            changed[at] ^= 0xff;
            assert!(!opens(&STORE[..at]) && !opens(&changed), "at {at}");
            // Without a password, the damage reaches the key's decryption.
            for entry in open(&changed, None, "key").unwrap_or_default() {
                assert_eq!(entry.key.and_then(|it| decrypt_key(it, "wrong")), None);
            }
        }
    }
}
