//! The regular expressions of `pattern` and `patternProperties`.

use regex_automata::nfa::thompson::pikevm::{Cache, PikeVM};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::syntax;

use crate::SchemaError;
use crate::limits::Steps;

/// The size limit of one compiled pattern in a comparison.
const AUTOMATON_BYTES_MAX: usize = 1 << 20;
/// Parsing a class takes quadratic time.
const PATTERN_BYTES_MAX: usize = 1_024;
const NESTING_MAX: u32 = 32;

/// Finds only errors that every regex dialect rejects. Rust's parser would reject patterns that Java and JavaScript
/// accept.
pub(super) fn flaw(pattern: &str) -> Option<&'static str> {
    // Quoting and comments change what brackets mean.
    if pattern.contains("\\Q") || has_flag(pattern, 'x') {
        return None;
    }
    let (mut open_groups, mut is_in_class, mut is_at_start) = (0_usize, false, true);
    let mut bytes = pattern.bytes().peekable();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if bytes.next().is_none() => return Some("it ends with a backslash"),
            b']' => is_in_class = false,
            _ if is_in_class => {}
            b'[' => {
                is_in_class = true;
                bytes.next_if_eq(&b'^');
                // In Java, a class may start with `]`. In JavaScript, that is an empty class.
                if bytes.peek() == Some(&b']') {
                    return None;
                }
            }
            b'*' | b'+' if is_at_start => return Some("a `*` or `+` has nothing to repeat"),
            b'(' => open_groups += 1,
            b')' if open_groups == 0 => return Some("a `)` closes nothing"),
            b')' => open_groups -= 1,
            _ => {}
        }
        is_at_start = matches!(byte, b'(' | b'|');
    }
    (is_in_class || open_groups > 0).then_some("a `(` or `[` is not closed")
}

/// A pattern whose cost is known before it runs, for comparisons.
pub(super) struct Matcher(PikeVM, Cache);

impl Matcher {
    /// `None` if the pattern is too large or needs backtracking, as lookaround does.
    pub fn new(pattern: &str, steps: &mut Steps) -> Result<Option<Self>, SchemaError> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Ok(None);
        }
        // Folding the case of a class can visit every character of Unicode.
        let properties = pattern.matches("\\p").count() + pattern.matches("\\P").count();
        let folded = match has_flag(pattern, 'i') {
            true => properties + pattern.matches('[').count(),
            false => 0,
        };
        steps.take(1_000 + 20 * pattern.len() + 2_000 * properties + 100_000 * folded)?;
        let config = thompson::Config::new()
            .nfa_size_limit(Some(AUTOMATON_BYTES_MAX))
            .which_captures(WhichCaptures::Implicit);
        let built = PikeVM::builder()
            .syntax(syntax::Config::new().nest_limit(NESTING_MAX))
            .thompson(config)
            .build(&with_ascii_classes(pattern));
        let size_bytes = match &built {
            Ok(it) => it.get_nfa().memory_usage(),
            Err(error) => error.size_limit().unwrap_or(0),
        };
        steps.take(size_bytes / 8)?;
        Ok(built.ok().map(|it| {
            let cache = it.create_cache();
            Self(it, cache)
        }))
    }

    pub fn is_match(&mut self, text: &str, steps: &mut Steps) -> Result<bool, SchemaError> {
        let size = self.0.get_nfa().memory_usage() / 32;
        steps.take(1 + size.saturating_mul(text.len() + 1) / 8)?;
        Ok(self.0.is_match(&mut self.1, text))
    }
}

/// In JSON Schema, `\d`, `\w` and `\s` are ASCII. In Rust, they are Unicode.
pub(super) fn with_ascii_classes(pattern: &str) -> String {
    let mut result = String::new();
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match (character == '\\').then(|| characters.next()).flatten() {
            Some('d') => result.push_str("[0-9]"),
            Some('D') => result.push_str("[^0-9]"),
            Some('w') => result.push_str("[0-9A-Za-z_]"),
            Some('W') => result.push_str("[^0-9A-Za-z_]"),
            Some('s') => result.push_str(r"[\t-\r\x20]"),
            Some('S') => result.push_str(r"[^\t-\r\x20]"),
            Some(literal @ ('<' | '>')) => result.push(literal),
            Some(escaped) => result.extend([character, escaped]),
            None => result.push(character),
        }
    }
    result
}

/// Whether a group such as `(?i)` names the flag.
fn has_flag(pattern: &str, flag: char) -> bool {
    pattern.split("(?").skip(1).any(|rest| {
        let mut flags = rest.chars().take_while(char::is_ascii_alphabetic);
        flags.any(|it| it == flag)
    })
}
