//! Escaping of untrusted text, such as client ids, for terminals and logs.

/// Whether a character can move the cursor, break a line or reorder text: the C0 and C1 controls,
/// DEL, the line and paragraph separators, and Unicode's `Bidi_Control` characters.
pub(crate) fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// The text on one line, with escapes such as `\n` and `\u{1b}`. Applying it again changes nothing.
pub(crate) fn printable(text: &str) -> String {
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
}
