//! Parses and builds DER, to convert keys and key stores into the forms that the libraries accept.

use x509_parser::asn1_rs::{Any, FromDer};

pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const EXPLICIT_0: u8 = 0xa0;

pub(super) struct Element<'a> {
    /// With tag and length.
    pub encoded: &'a [u8],
    pub content: &'a [u8],
}

/// The first `N` fields of a sequence.
pub(super) fn fields<const N: usize>(sequence: &[u8]) -> Option<[Element<'_>; N]> {
    let fields: Vec<_> = elements(elements(sequence).next()?.content)
        .take(N)
        .collect();
    fields.try_into().ok()
}

/// Consecutive elements, up to the first that is malformed.
pub(super) fn elements(mut rest: &[u8]) -> impl Iterator<Item = Element<'_>> {
    std::iter::from_fn(move || {
        let (after, field) = Any::from_der(rest).ok()?;
        let encoded = &rest[..rest.len() - after.len()];
        rest = after;
        Some(Element {
            encoded,
            content: field.data,
        })
    })
}

pub(super) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut encoded = vec![tag];
    match u8::try_from(content.len()) {
        Ok(length @ ..0x80) => encoded.push(length),
        _ => {
            let length = content.len().to_be_bytes();
            let length = &length[content.len().leading_zeros() as usize / 8..];
            encoded.push(0x80 | length.len() as u8);
            encoded.extend(length);
        }
    }
    encoded.extend(content);
    encoded
}
