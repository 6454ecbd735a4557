//! Keeps secrets out of messages and `Debug` output, also where a mistake has put one in the wrong place.

use std::fmt;

use super::layers::Entries;
use super::table;
use super::value::Kind;
use ringmain_base::text::shortened;

pub const HIDDEN: &str = "[hidden]";

/// Whether the key's value is a secret. The key may have a prefix, or be misspelled.
pub(super) fn is_secret(key: &str) -> bool {
    match super::families::setting_of(key) {
        Some(setting) => setting.kind == Kind::Password,
        None => {
            let nearest = table::nearest_broker_setting(key);
            ["password", "secret", "jaas"]
                .iter()
                .any(|word| key.contains(word))
                || secret_names().any(|name| key.ends_with(name) || nearest == Some(name))
        }
    }
}

/// Whether text that should be public assigns a secret, as after a stray backslash or an unclosed quote.
pub fn assigns_secret(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let is_followed_by = |word: &str, separators: &[char]| {
        let mut rests = text.split(word).skip(1);
        rests.any(|rest| rest.starts_with(separators) || rest.trim_start().starts_with('='))
    };
    secret_names().any(|name| is_followed_by(name, &[':', ' ', '\t', '"']))
        || is_followed_by("password", &[])
        || is_followed_by("secret", &[])
        || text.contains("loginmodule ")
        || text.contains("private key-----")
}

/// An unknown key without the part that may be a value whose separator is missing.
pub(super) fn shown_key(key: &str) -> String {
    let is_in_key = |c: char| c.is_alphanumeric() || matches!(c, '.' | '_' | '-');
    let ends = secret_names().filter_map(|name| Some(key.find(name)? + name.len()));
    match ends.chain(key.find(|c| !is_in_key(c))).min() {
        Some(end) if end < key.len() => match key[end..].chars().next() {
            // It looks like a plain space, but is part of the key.
            Some(space) if space.is_whitespace() && !space.is_ascii() => {
                format!("{}<U+{:04X}>...", &key[..end], u32::from(space))
            }
            _ => format!("{}...", &key[..end]),
        },
        _ => key.to_owned(),
    }
}

pub(super) fn shown_value<'a>(key: &str, value: &'a str) -> &'a str {
    if is_secret(key) { HIDDEN } else { value }
}

/// The value of a topic's, group's or broker's setting as the log may show it.
pub fn logged_value(key: &str, value: &str) -> String {
    let is_broker_key =
        table::topic_setting(key).is_none() && table::group::ROWS.iter().all(|it| it.name != key);
    match is_broker_key && (is_secret(key) || assigns_secret(value)) {
        true => HIDDEN.to_owned(),
        false => shortened(value).into_owned(),
    }
}

/// Prints entries without their secrets.
pub(crate) struct Redacted<'a>(pub &'a Entries);

impl fmt::Debug for Redacted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter();
        f.debug_map()
            .entries(entries.map(|(key, value)| (key, shown_value(key, value))))
            .finish()
    }
}

fn secret_names() -> impl Iterator<Item = &'static str> {
    let secrets = table::broker_settings().filter(|it| it.kind == Kind::Password);
    secrets.map(|it| it.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_shows_no_secret() {
        let table = [
            ("retention.ms", "1000", "1000"),
            ("log.retention.ms", "1000", "1000"),
            ("listener.name.a.ssl.key.password", "x", HIDDEN),
            ("listener.name.a.plain.sasl.jaas.config", "x", HIDDEN),
            ("ringmain.tier.s3.session.token", "x", HIDDEN),
            ("ringmain.tier.s3.container.credentials.url", "x", HIDDEN),
            ("ssl.keystore.location", "/a ssl.key.password=x", HIDDEN),
        ];
        for (key, value, expected) in table {
            assert_eq!(logged_value(key, value), expected, "{key}");
        }
    }

    #[test]
    fn a_no_break_space_in_a_key_is_named() {
        assert_eq!(shown_key("\u{a0}super.users"), "<U+00A0>...");
    }
}
