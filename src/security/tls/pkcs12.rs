//! Key stores and trust stores in PKCS12 form.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive};
use rustls::pki_types::CertificateDer;

use super::der::{self, EXPLICIT_0, OCTET_STRING, SEQUENCE};

const VERSION_3: &[u8] = b"\x02\x01\x03";
const DATA_OID: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const SHROUDED_KEY_BAG_OID: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";

/// `password_key` names the password's setting in errors.
pub(super) fn open(
    bytes: &[u8],
    password: Option<&str>,
    password_key: &str,
) -> Result<Pkcs12Archive, String> {
    let error = match Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default()) {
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

/// As in Java, a store without a password is read without its integrity check, if nothing in it is encrypted.
fn open_unverified(bytes: &[u8]) -> Option<Pkcs12Archive> {
    let [version, content] = der::fields(bytes)?;
    Pkcs12Archive::from_pkcs12(
        &der::encode(SEQUENCE, &[version.encoded, content.encoded]),
        "",
    )
    .ok()
}

/// As in Java, the issuers in a key's chain are not trusted. OpenSSL marks nothing as trusted, so in a store of
/// certificates alone, all are.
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
