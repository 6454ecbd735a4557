//! Key stores and trust stores in PKCS12 form.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive};
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{FromBer, Header, Length};

use super::der::{self, EXPLICIT_0, OCTET_STRING, SEQUENCE};

const VERSION_3: &[u8] = b"\x02\x01\x03";
const DATA_OID: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const SHROUDED_KEY_BAG_OID: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
const CONSTRUCTED: u8 = 0x20;
/// Stores nest about 15 deep.
const DEPTH_MAX: usize = 40;

/// `password_key` names the password's setting in errors.
pub(super) fn open(
    bytes: &[u8],
    password: Option<&str>,
    password_key: &str,
) -> Result<Pkcs12Archive, String> {
    let error = match decode(bytes, password.unwrap_or_default()) {
        Ok(archive) => return Ok(archive),
        Err(error) => error,
    };
    match (error, password) {
        (Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError, None) => {
            open_unverified(bytes).ok_or_else(|| format!("is encrypted; set `{password_key}`"))
        }
        (Error::MacError(_), Some(_)) => Err(format!(
            "does not open with `{password_key}`; check the password"
        )),
        (Error::Pkcs5Error(_) | Error::UnpadError, Some(_)) => Err(format!(
            "has an entry that `{password_key}` does not decrypt; the store and its key must have the same password"
        )),
        (error, _) => Err(format!(
            "is neither PEM nor a PKCS12 store that can be read ({error}); export it again with keytool or `openssl pkcs12 -export`"
        )),
    }
}

/// The library reads only DER, and Bouncy Castle writes BER.
fn decode(bytes: &[u8], password: &str) -> Result<Pkcs12Archive, Error> {
    // The integrity check covers the contents as they were written, so they are converted only after it.
    let outer = to_der(bytes, Nested::Keep, DEPTH_MAX);
    let outer = outer.as_ref().map_or(bytes, |(der, _)| der);
    match Pkcs12Archive::from_pkcs12(outer, password) {
        Err(error @ Error::DerError(_)) => {
            Pkcs12Archive::from_pkcs12(&without_integrity_check(bytes).ok_or(error)?, password)
        }
        outcome => outcome,
    }
}

/// As in Java, a store without a password is read without its integrity check, if nothing in it is encrypted.
fn open_unverified(bytes: &[u8]) -> Option<Pkcs12Archive> {
    Pkcs12Archive::from_pkcs12(&without_integrity_check(bytes)?, "").ok()
}

fn without_integrity_check(bytes: &[u8]) -> Option<Vec<u8>> {
    let (store, _) = to_der(bytes, Nested::Convert, DEPTH_MAX)?;
    let [version, content] = der::fields(&store)?;
    Some(der::encode(SEQUENCE, &[version.encoded, content.encoded]))
}

/// How to treat the BER inside the octet string of a `data` content.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Nested {
    Keep,
    Convert,
}

/// Converts the first BER element to definite lengths and unsplit strings. Also returns the bytes after it.
fn to_der(ber: &[u8], nested: Nested, depth: usize) -> Option<(Vec<u8>, &[u8])> {
    // PKCS12 has no multi-byte tags.
    let tag = *ber.first().filter(|it| *it & 0x1f != 0x1f)?;
    let depth = depth.checked_sub(1)?;
    let (body, header) = Header::from_ber(ber).ok()?;
    let (mut rest, after) = match header.length() {
        Length::Definite(length) => body
            .split_at_checked(length)
            .map(|(it, after)| (it, Some(after)))?,
        Length::Indefinite => (body, None),
    };
    if tag & CONSTRUCTED == 0 {
        return Some((der::encode(tag, &[rest]), after?));
    }
    let mut fields = Vec::new();
    let after = loop {
        match (after, rest) {
            (Some(after), []) | (None, [0, 0, after @ ..]) => break after,
            _ => {
                let (field, next) = to_der(rest, nested, depth)?;
                fields.push(field);
                rest = next;
            }
        }
    };
    if tag == OCTET_STRING | CONSTRUCTED {
        return Some((
            der::encode(OCTET_STRING, &[&joined(&fields.concat())?]),
            after,
        ));
    }
    match &mut fields[..] {
        // EncryptedContentInfo, whose ciphertext is an octet string with an implicit tag.
        [kind, _, ciphertext] if kind[..] == *DATA_OID && ciphertext[0] == EXPLICIT_0 => {
            let pieces = der::elements(ciphertext).next()?.content;
            *ciphertext = der::encode(EXPLICIT_0 & !CONSTRUCTED, &[&joined(pieces)?]);
        }
        [kind, content] if kind[..] == *DATA_OID && nested == Nested::Convert => {
            let [octets] = der::fields(content)?;
            let (inner, _) = to_der(octets.content, nested, depth)?;
            *content = der::encode(EXPLICIT_0, &[&der::encode(OCTET_STRING, &[&inner])]);
        }
        _ => {}
    }
    Some((der::encode(tag, &[&fields.concat()]), after))
}

/// The contents of consecutive octet strings.
fn joined(pieces: &[u8]) -> Option<Vec<u8>> {
    let contents =
        der::elements(pieces).map(|it| (it.encoded[0] == OCTET_STRING).then_some(it.content));
    Some(contents.collect::<Option<Vec<_>>>()?.concat())
}

/// As in Java, the issuers in a key's chain are not trusted. OpenSSL marks nothing as trusted, so in a key store that
/// has only certificates, all of them are trusted.
pub(super) fn trusted(archive: &Pkcs12Archive) -> Vec<CertificateDer<'static>> {
    let bags = archive.certs.iter();
    bags.filter(|it| archive.keys.is_empty() || it.trusted || it.local_key_id.is_some())
        .map(certificate)
        .collect()
}

pub(super) fn certificate(bag: &CertificateBag) -> CertificateDer<'static> {
    bag.cert.as_der().to_vec().into()
}

/// Decrypts a PKCS8 key with the ciphers of PKCS12, such as PBE-SHA1-3DES, which is common for Kafka's PEM keys. The
/// library offers them only for whole stores.
pub(super) fn decrypt_key(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let typed =
        |oid, value: &[u8]| der::encode(SEQUENCE, &[oid, &der::encode(EXPLICIT_0, &[value])]);
    let list_of = |item: &[u8]| {
        typed(
            DATA_OID,
            &der::encode(OCTET_STRING, &[&der::encode(SEQUENCE, &[item])]),
        )
    };
    let content = list_of(&list_of(&typed(SHROUDED_KEY_BAG_OID, encrypted)));
    let store = der::encode(SEQUENCE, &[VERSION_3, &content]);
    let archive = Pkcs12Archive::from_pkcs12(&store, password).ok()?;
    Some(archive.keys.first()?.key.as_der().to_vec())
}
