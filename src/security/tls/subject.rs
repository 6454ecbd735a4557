//! A certificate's subject as Java's `X500Principal.getName()` prints it (RFC 2253). ACLs hold names in this form.

use x509_parser::asn1_rs::{Any, Class, Tag};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use super::der;

pub(super) fn rfc_2253(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> = name
        .iter_rdn()
        .map(|it| it.iter().map(attribute).collect::<Vec<_>>().join("+"))
        .collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let (oid, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let keyword = match &*oid {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        _ => return format!("{oid}={}", hexadecimal(value)),
    };
    let value = text(value).map_or_else(|| hexadecimal(value), |it| escaped(&it));
    format!("{keyword}={value}")
}

/// `None` also for malformed text, so that two different names never print alike.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        _ if value.class() != Class::Universal => None,
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => match value.data.as_chunks() {
            (units, []) => char::decode_utf16(units.iter().copied().map(u16::from_be_bytes))
                .collect::<Result<_, _>>()
                .ok(),
            _ => None,
        },
        _ => None,
    }
}

fn hexadecimal(value: &Any<'_>) -> String {
    let tag = (value.class() as u8) << 6
        | u8::from(value.header.is_constructed()) << 5
        | value.tag().0.min(0x1f) as u8;
    let digits = der::encode(tag, &[value.data])
        .into_iter()
        .map(|it| format!("{it:02x}"));
    std::iter::once("#".to_owned()).chain(digits).collect()
}

fn escaped(text: &str) -> String {
    let blanks = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(blanks).len()..text.trim_end_matches(blanks).len();
    let mut escaped = String::new();
    for (position, character) in text.char_indices() {
        match character {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(character) || !inner.contains(&position) => {
                escaped.extend(['\\', character])
            }
            _ => escaped.push(character),
        }
    }
    escaped
}
