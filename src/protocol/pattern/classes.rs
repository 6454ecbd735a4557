//! The parts of a pattern that match one character: literals, escapes and classes.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

use super::PatternError::Syntax;
use super::Subject;
use super::parser::{Parsed, Parser};

/// The names that RE2/J knows, which are those of Unicode 6.0. Their members follow the newer
/// tables of `regex-syntax`.
const CATEGORIES: &str = "\
    C Cc Cf Co Cs L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So Z \
    Zl Zp Zs";
const SCRIPTS: &str = "\
    Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese Buhid \
    Canadian_Aboriginal Carian Cham Cherokee Common Coptic Cuneiform Cypriot Cyrillic Deseret \
    Devanagari Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek Gujarati Gurmukhi \
    Han Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi \
    Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Latin \
    Lepcha Limbu Linear_B Lisu Lycian Lydian Malayalam Mandaic Meetei_Mayek Mongolian Myanmar \
    New_Tai_Lue Nko Ogham Ol_Chiki Old_Italic Old_Persian Old_South_Arabian Old_Turkic Oriya \
    Osmanya Phags_Pa Phoenician Rejang Runic Samaritan Saurashtra Shavian Sinhala Sundanese \
    Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Tamil Telugu Thaana Thai \
    Tibetan Tifinagh Ugaritic Unknown Vai Yi";
const POSIX_NAMES: &str =
    "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";

type Classes = LazyLock<BTreeMap<&'static str, ClassUnicode>>;

static UNICODE: Classes = LazyLock::new(|| {
    let categories = CATEGORIES
        .split(' ')
        .map(|name| (name, format!(r"[\p{{gc={name}}}--\p{{Cn}}]")));
    let scripts = SCRIPTS.split(' ').map(|name| match name {
        "Unknown" => (name, r"[\p{Cn}\p{Co}]".to_owned()),
        _ => (name, format!(r"\p{{sc={name}}}")),
    });
    let all = categories
        .chain(scripts)
        .chain([("Any", r"\p{Any}".to_owned())]);
    all.map(|(name, syntax)| (name, library_class(&syntax)))
        .collect()
});

static POSIX: Classes = LazyLock::new(|| {
    let class = |name| (name, library_class(&format!("[[:{name}:]]")));
    POSIX_NAMES.split(' ').map(class).collect()
});

/// RE2/J's `\s` has no vertical tab.
static SPACE: LazyLock<ClassUnicode> = LazyLock::new(|| library_class(r"[\t\n\f\r ]"));

/// The characters that have another case, and those of them whose other case is ASCII.
static CASED: LazyLock<ClassUnicode> =
    LazyLock::new(|| library_class(r"\p{Changes_When_Casemapped}"));
static CASED_ASCII: LazyLock<ClassUnicode> = LazyLock::new(|| library_class("(?i)[a-z]"));

impl Parser<'_> {
    pub fn literal(&mut self, code: u32) -> Parsed<Hir> {
        let mut class = range(code, code);
        if self.flags.ignores_case {
            class.case_fold_simple();
        }
        self.charge(1)?;
        Ok(self.leaf(class))
    }

    pub(crate) fn dot(&self, matches_newline: bool) -> Hir {
        let newline = (!matches_newline).then(|| ClassUnicodeRange::new('\n', '\n'));
        self.leaf(negate_if(true, ClassUnicode::new(newline)))
    }

    /// After a backslash outside of brackets.
    pub(crate) fn escape(&mut self) -> Parsed<Hir> {
        if let Some(class) = self.escaped_class()? {
            return Ok(self.leaf(class));
        }
        let code = self.escaped_code()?;
        self.literal(code)
    }

    /// After `[`. Brackets do not nest, and a `]` in the first place is a literal.
    pub(crate) fn brackets(&mut self) -> Parsed<Hir> {
        let is_negated = self.skip("^");
        let mut ranges = Vec::new();
        loop {
            ranges.extend_from_slice(self.bracket_item()?.ranges());
            if self.skip("]") {
                return Ok(self.leaf(negate_if(is_negated, ClassUnicode::new(ranges))));
            }
        }
    }

    fn bracket_item(&mut self) -> Parsed<ClassUnicode> {
        let start = self.rest;
        if self.rest.starts_with("[:") {
            if let Some(item) = self.take_until(":]") {
                return self.named_class(&POSIX, item.get(2..).unwrap_or_default(), false);
            }
            // The failed search scanned to the end of the pattern.
            self.charge(self.rest.len() / 16)?;
        } else if self.skip(r"\")
            && let Some(class) = self.escaped_class()?
        {
            return Ok(class);
        }
        self.rest = start;
        let first = self.bracket_code()?;
        let is_range = !self.rest.starts_with("-]") && self.skip("-");
        let last = if is_range {
            self.bracket_code()?
        } else {
            first
        };
        if last < first {
            return Err(Syntax("a character range runs backwards"));
        }
        self.fold(range(first, last))
    }

    fn bracket_code(&mut self) -> Parsed<u32> {
        match self.take().ok_or(Syntax("`[` is not closed"))? {
            '\\' => self.escaped_code(),
            symbol => Ok(symbol.into()),
        }
    }

    /// The class after a backslash; consumes nothing if there is none.
    fn escaped_class(&mut self) -> Parsed<Option<ClassUnicode>> {
        let start = self.rest;
        let letter = self.take().unwrap_or_default();
        let is_negated = letter.is_ascii_uppercase();
        Ok(Some(match letter.to_ascii_lowercase() {
            'd' => self.named_class(&POSIX, "digit", is_negated)?,
            'w' => self.named_class(&POSIX, "word", is_negated)?,
            's' => negate_if(is_negated, SPACE.clone()),
            'p' => {
                let name = match self.take() {
                    Some('{') => self.take_until("}"),
                    _ => start.get(1..2),
                };
                self.named_class(&UNICODE, name.unwrap_or_default(), is_negated)?
            }
            _ => {
                self.rest = start;
                return Ok(None);
            }
        }))
    }

    fn named_class(
        &mut self,
        classes: &Classes,
        name: &str,
        is_negated: bool,
    ) -> Parsed<ClassUnicode> {
        let inverse = name.strip_prefix('^');
        let class = classes
            .get(inverse.unwrap_or(name))
            .ok_or(Syntax("an unknown class name"))?;
        Ok(negate_if(
            is_negated != inverse.is_some(),
            self.fold(class.clone())?,
        ))
    }

    /// The code point after a backslash.
    fn escaped_code(&mut self) -> Parsed<u32> {
        let start = self.rest;
        let code = match self.take().ok_or(Syntax("a backslash at the end"))? {
            first @ '0'..='7' => {
                let digits = start.chars().take(3).take_while(|it| it.is_digit(8));
                let (digits, rest) = start.split_at(digits.count());
                self.rest = rest;
                // One digit other than 0 would be a backreference.
                code_point(digits, 8).filter(|_| first == '0' || digits.len() > 1)
            }
            'x' if self.skip("{") => self.take_until("}").and_then(|it| code_point(it, 16)),
            'x' => self.rest.split_at_checked(2).and_then(|(digits, rest)| {
                self.rest = rest;
                code_point(digits, 16)
            }),
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'v' => Some(0x0b),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            other => (!other.is_ascii_alphanumeric()).then_some(other.into()),
        };
        code.ok_or(Syntax("an invalid escape, or a backreference"))
    }

    /// Adds the other cases under `(?i)`. Folding visits every character, so it gets only the cased ones.
    fn fold(&mut self, mut class: ClassUnicode) -> Parsed<ClassUnicode> {
        self.charge(class.ranges().len())?;
        if self.flags.ignores_case {
            let mut cased = class.clone();
            cased.intersect(match self.subject {
                Subject::TopicName => &CASED_ASCII,
                Subject::AnyString => &CASED,
            });
            self.charge(cased.iter().map(ClassUnicodeRange::len).sum())?;
            cased.case_fold_simple();
            class.union(&cased);
        }
        Ok(class)
    }

    fn leaf(&self, mut class: ClassUnicode) -> Hir {
        if self.subject == Subject::TopicName {
            class.intersect(&range(0, 0x7f));
        }
        Hir::class(Class::Unicode(class))
    }
}

fn code_point(digits: &str, radix: u32) -> Option<u32> {
    let code = u32::from_str_radix(digits, radix).ok()?;
    (!digits.starts_with('+') && code <= char::MAX.into()).then_some(code)
}

/// A pattern may name surrogates; no string has any.
fn range(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last)))
}

fn negate_if(is_negated: bool, class: ClassUnicode) -> ClassUnicode {
    if !is_negated {
        return class;
    }
    let mut others = range(0, char::MAX.into());
    others.difference(&class);
    others
}

/// A class in the syntax of `regex-syntax`. Empty for the surrogates, which it does not know.
fn library_class(syntax: &str) -> ClassUnicode {
    match regex_syntax::parse(syntax).map(Hir::into_kind) {
        Ok(HirKind::Class(Class::Unicode(class))) => class,
        Ok(HirKind::Literal(only)) => {
            let only = String::from_utf8_lossy(&only.0);
            ClassUnicode::new(only.chars().map(|it| ClassUnicodeRange::new(it, it)))
        }
        _ => ClassUnicode::empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_library_knows_every_class_but_the_surrogates() {
        for (name, class) in UNICODE.iter().chain(POSIX.iter()) {
            assert_eq!(class.ranges().is_empty(), *name == "Cs", "{name}");
        }
    }
}
