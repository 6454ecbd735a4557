//! Text for terminals, logs and labels, above all the escaping of untrusted text such as client ids.

use std::borrow::Cow;

/// Enough for any topic name.
pub const NAME_BYTES_MAX: usize = 256;

/// Whether a character can move the cursor, break a line or reorder text: the C0 and C1 controls,
/// DEL, the line and paragraph separators, and Unicode's `Bidi_Control` characters.
pub fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Returns the name that `unknown` is probably a typo of, within an edit distance of a third of its length.
pub fn nearest_name<'a>(unknown: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let chars = unknown.chars().count();
    let distance_max = (chars / 3).max(2);
    names
        // The length difference is a lower bound on the edit distance, which is expensive to compute for a long name.
        .filter(|name| name.len().abs_diff(chars) <= distance_max)
        .map(|name| (strsim::damerau_levenshtein(unknown, name), name))
        .filter(|(distance, _)| *distance <= distance_max)
        .min()
        .map(|(_, name)| name)
}

/// Returns the text on one line, with escapes such as `\n` and `\u{1b}`. Idempotent.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Truncates a client-supplied name for a log line.
pub fn shortened(name: &str) -> Cow<'_, str> {
    shortened_to(name, NAME_BYTES_MAX)
}

pub fn shortened_to(text: &str, bytes_max: usize) -> Cow<'_, str> {
    let kept = &text[..text.floor_char_boundary(bytes_max)];
    match kept.len() == text.len() {
        true => text.into(),
        false => format!("{kept}... ({} bytes)", text.len()).into(),
    }
}

/// `MessageTooLarge` as `MESSAGE_TOO_LARGE`, which is how Kafka names its errors.
pub fn upper_snake_case(camel_case: &str) -> String {
    let mut name = String::new();
    for letter in camel_case.chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// Formats a number with thousands separators: `12,345`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut shown = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            shown.push(',');
        }
        shown.push(digit);
    }
    shown
}

/// `1 record`, `2 records`.
pub fn counted(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {what}{plural}", grouped(number))
}

/// Formats the first of `count` names as "a, b and 3 more".
pub fn listed(named: impl IntoIterator<Item = impl ToString>, count: usize) -> String {
    let names: Vec<String> = named.into_iter().map(|it| it.to_string()).collect();
    match count - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// `0.83` as `83 %`.
pub fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_other_text_is_kept() {
        let table = [
            ("a\nb\r\tc", r"a\nb\r\tc"),
            ("\0\x1b[2J\x7f", r"\u{0}\u{1b}[2J\u{7f}"),
            ("\u{85}\u{9b}", r"\u{85}\u{9b}"),
            ("\u{202e}\u{2066}\u{61c}", r"\u{202e}\u{2066}\u{61c}"),
            ("\u{2028}", r"\u{2028}"),
            ("größe 注文 \"a\\b\"", "größe 注文 \"a\\b\""),
        ];
        for (text, expected) in table {
            assert_eq!(printable(text), expected);
            assert_eq!(printable(expected), expected);
        }
    }

    #[test]
    fn numbers_are_written_for_people() {
        assert_eq!(grouped(0), "0");
        assert_eq!(grouped(999), "999");
        assert_eq!(grouped(1_234_567), "1,234,567");
        assert_eq!(counted(1, "record"), "1 record");
        assert_eq!(counted(2_000, "record"), "2,000 records");
    }
}
